//! The policy of an update: `update_config` or `rollback_config` of a service.

use cluster::compose_spec::UpdateConfig;
use cluster::{Service, ServiceKey, State, Update, UpdateState};

use crate::limits::MONITOR_MS;

/// The rules by which the tasks of a service are replaced.
pub(super) struct Policy {
    /// How many slots are replaced at a time.
    pub(super) parallelism: usize,
    pub(super) start_first: bool,
    /// Milliseconds between the success of one slot and the replacement of the next.
    pub(super) delay_ms: u64,
    /// Milliseconds for which a new task is monitored after it became ready.
    pub(super) monitor_ms: u64,
    pub(super) failure: OnFailure,
    /// The share of slots that may fail, from 0 to 1.
    pub(super) max_failure_ratio: f64,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum OnFailure {
    Pause,
    Continue,
    RollBack,
}

impl Policy {
    pub(super) fn of(service: &Service) -> Policy {
        let config = match &service.update {
            None => return Policy::AT_ONCE,
            Some(Update {
                state: UpdateState::RollingBack(_),
                previous_spec,
                ..
            }) => previous_spec.rollback_config(),
            Some(_) => service.spec.update_config(),
        };
        let default = UpdateConfig::default();
        let config = config.unwrap_or(&default);
        let ms = |duration: cluster::compose_spec::Duration| {
            u64::try_from(duration.as_nanos()).unwrap_or(0) / 1_000_000
        };
        Policy {
            parallelism: match config.parallelism {
                None => 1,
                Some(0) => usize::MAX,
                Some(count) => usize::try_from(count).unwrap_or(usize::MAX),
            },
            start_first: config.order.as_deref() == Some("start-first"),
            delay_ms: config.delay.map_or(0, ms),
            monitor_ms: config
                .monitor
                .map(ms)
                .filter(|ms| *ms > 0)
                .unwrap_or(MONITOR_MS),
            failure: match config.failure_action.as_deref() {
                Some("continue") => OnFailure::Continue,
                Some("rollback") => OnFailure::RollBack,
                _ => OnFailure::Pause,
            },
            max_failure_ratio: config.max_failure_ratio.unwrap_or(0.0),
        }
    }

    const AT_ONCE: Policy = Policy {
        parallelism: usize::MAX,
        start_first: false,
        delay_ms: 0,
        monitor_ms: 0,
        failure: OnFailure::Continue,
        max_failure_ratio: 0.0,
    };
}

/// Returns whether a service has a fixed address, which two containers cannot have at once.
pub(super) fn has_fixed_address(service: &Service) -> bool {
    let mut attachments = service.spec.networks.values();
    attachments.any(|attachment| attachment.ipv4.is_some() || attachment.ipv6.is_some())
}

/// Returns why a service with `order: start-first` cannot start its new tasks before the old ones stop, or
/// `None` if it can or has another order.
pub(crate) fn start_first_blocker(
    state: &State,
    key: &ServiceKey,
    service: &Service,
) -> Option<&'static str> {
    if !Policy::of(service).start_first {
        return None;
    }
    let spec = &service.spec;
    if has_fixed_address(service) {
        return Some("its address is fixed");
    }
    if state.is_on_lan(service) {
        return Some("the new one takes over its address on the LAN");
    }
    if state.hands_over_database(key, spec) {
        return Some("the new one takes over its data");
    }
    if spec
        .compose
        .ports
        .iter()
        .any(|port| port.mode.as_deref() == Some("host"))
    {
        return Some("only one container can use its host port at a time");
    }
    match spec.compose.network_mode.as_deref() {
        Some("host") => Some("it uses the host's network"),
        Some(mode) if mode.contains(':') => Some("it shares another container's network"),
        _ => None,
    }
}
