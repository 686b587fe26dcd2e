//! Translates Docker's state of a container.

use bollard::models::ContainerState;
use runtime::{Exit, FoundState, Started};

pub(super) fn found_state(state: &ContainerState) -> FoundState {
    let ms = |time: &Option<String>| {
        time.as_ref()?
            .parse::<jiff::Timestamp>()
            .ok()?
            .as_millisecond()
            .try_into()
            .ok()
    };
    let (started_at_ms, code) = (
        ms(&state.started_at).unwrap_or(0),
        state
            .exit_code
            .and_then(|code| code.try_into().ok())
            .unwrap_or(0),
    );
    match (
        state.pid.and_then(|pid| pid.try_into().ok()),
        ms(&state.finished_at),
    ) {
        (Some(pid @ 1..), _) => FoundState::Running(Started {
            pid,
            started_at_ms,
            joined: Default::default(),
        }),
        (_, None) => FoundState::Created,
        (_, Some(finished_at_ms)) => FoundState::Exited(Exit {
            code,
            signal: None,
            oom: state.oom_killed == Some(true),
            // Docker gives this code to the containers that were running when the machine went down.
            error: (code == 255
                && started_at_ms.saturating_add(runtime::uptime_ms()) < api::now_ms())
            .then(|| runtime::INTERRUPTED.to_owned()),
            started_at_ms,
            finished_at_ms,
        }),
    }
}
