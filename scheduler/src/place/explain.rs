//! Explains why no node can run a task: `no node fits: 2 without disk=ssd, 1 has 64 MiB of 512 MiB
//! free`.

use std::collections::BTreeMap;

use crate::place::filter::Reason;
use crate::place::pins::Cause;
use crate::wait::WaitReason;

/// Summarizes why no node fits. `replicas` is the number of replicas of the service.
pub(crate) fn no_node(reasons: &[Reason], replicas: u64) -> WaitReason {
    if reasons.is_empty() {
        return WaitReason::transient("no node has joined yet".to_owned());
    }
    if reasons.iter().all(|reason| *reason == Reason::Down) {
        return WaitReason::transient(format!("no node is ready: {} down", reasons.len()));
    }
    let mut groups: BTreeMap<String, Vec<&Reason>> = BTreeMap::new();
    for reason in reasons {
        groups.entry(group(reason)).or_default().push(reason);
    }
    let mut groups: Vec<_> = groups.into_values().collect();
    groups.sort_by_key(|group| (std::cmp::Reverse(group.len()), group[0].clone()));
    let words: Vec<String> = groups.iter().map(|group| describe(group)).collect();
    let text = format!("no node fits: {}", words.join(", "));
    let share = replicas.div_ceil(reasons.len() as u64);
    if reasons.iter().all(|reason| is_permanent(reason, share)) {
        WaitReason::permanent(text)
    } else {
        WaitReason::transient(text)
    }
}

/// Returns whether only another spec or another node can help. `share` is the number of replicas
/// that at least one node would have to run.
fn is_permanent(reason: &Reason, share: u64) -> bool {
    match reason {
        Reason::Platform(_) | Reason::Constraint(_) | Reason::Address(_) | Reason::Lacks(_) => true,
        Reason::Resource { exists, .. } => !exists,
        Reason::Memory {
            requested, total, ..
        }
        | Reason::Cpu {
            requested, total, ..
        } => requested > total,
        Reason::MaxReplicas(most) => *most < share,
        Reason::DatabaseInUse => 1 < share,
        Reason::Down | Reason::Suspect | Reason::Cordoned | Reason::Drained => false,
        Reason::Full | Reason::Elsewhere(_) | Reason::HostPort(_) => false,
    }
}

/// Returns a key by which reasons are grouped in the message.
fn group(reason: &Reason) -> String {
    match reason {
        Reason::Memory { .. } => "memory".to_owned(),
        Reason::Cpu { .. } => "cpu".to_owned(),
        other => format!("{other:?}"),
    }
}

fn describe(group: &[&Reason]) -> String {
    let count = group.len();
    let has = if count == 1 { "has" } else { "have at most" };
    match group[0] {
        Reason::Down => format!("{count} down"),
        Reason::Suspect => format!("{count} suspect"),
        Reason::Lacks(need) => format!("{count} without {need}"),
        Reason::Platform(found) => format!("{count} of platform {found}"),
        Reason::Constraint(text) => format!("{count} without `{text}`"),
        Reason::Full => format!("{count} with a full disk"),
        Reason::Cordoned => format!("{count} cordoned"),
        Reason::Drained => format!("{count} being drained"),
        Reason::Address(address) => format!("{count} without address {address}"),
        Reason::Elsewhere(Cause::Volume(name) | Cause::Anonymous(name)) => {
            format!("{count} without the data of volume `{name}`")
        }
        Reason::Elsewhere(Cause::Home(place)) => format!("{count} without the data in `{place}`"),
        Reason::Elsewhere(Cause::Paths) => format!("{count} without the paths that it mounts"),
        Reason::Elsewhere(Cause::Container(name)) => format!("{count} without container `{name}`"),
        Reason::Elsewhere(Cause::Service(name)) => format!("{count} without `{name}`"),
        Reason::Resource {
            name, requested, ..
        } => format!("{count} without {requested} free `{name}`"),
        Reason::HostPort(port) => format!("{count} with host port {port} taken"),
        Reason::DatabaseInUse => format!("{count} with another replica on the same database files"),
        Reason::MaxReplicas(1) => format!("{count} already running 1 replica"),
        Reason::MaxReplicas(max) => format!("{count} already running {max} replicas"),
        Reason::Memory { requested, .. } => {
            let free = group.iter().filter_map(|reason| match reason {
                Reason::Memory { free, .. } => Some(*free),
                _ => None,
            });
            format!(
                "{count} {has} {} of {} free",
                bytes(free.max().unwrap_or(0)),
                bytes(*requested)
            )
        }
        Reason::Cpu { requested, .. } => {
            let free = group.iter().filter_map(|reason| match reason {
                Reason::Cpu { free, .. } => Some(*free),
                _ => None,
            });
            format!(
                "{count} {has} {} of {} cores free",
                cores(free.max().unwrap_or(0)),
                cores(*requested)
            )
        }
    }
}

/// Formats a size precisely enough to show that a node is one mebibyte short.
fn bytes(size: u64) -> String {
    units::SizeStyle::Digits(4).format(size)
}

/// Formats billionths of a core as a number of cores with up to two decimals.
fn cores(nanos: u64) -> String {
    let hundredths = nanos / 10_000_000;
    match hundredths % 100 {
        0 => format!("{}", hundredths / 100),
        rest => format!("{}.{rest:02}", hundredths / 100),
    }
}
