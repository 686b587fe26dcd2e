//! Prints the changes of a decision as text that tests compare.

use cluster::{ChangeKind, DesiredState, Forgotten, Gate, State, TaskId, UpdateStep};

/// Describes a change in one line. `state` must be the state before the change.
pub(super) fn line(state: &State, change: &ChangeKind) -> String {
    let task = |id: &TaskId| {
        state.tasks.get(id).map_or_else(
            || id.to_string(),
            |task| format!("{}-{}", task.service.service, task.slot),
        )
    };
    match change {
        ChangeKind::PutNetwork(network) => {
            let subnets = network.subnets_text();
            format!("network {} gets {subnets}", network.spec.name)
        }
        ChangeKind::GrowNetwork(name, subnet) => format!("network {name} also gets {subnet}"),
        ChangeKind::Allocate { .. } => allocation(change),
        ChangeKind::CreateTask { .. } => creation(state, change),
        ChangeKind::Update { service, step, .. } => match step {
            UpdateStep::Fail { reason, .. } => format!("update of {}: {reason}", service.service),
            UpdateStep::Pause(_) => format!("pause update of {}", service.service),
            UpdateStep::RollBack(_) => format!("roll {} back", service.service),
            UpdateStep::Finish => format!("finish update of {}", service.service),
            UpdateStep::Withdraw => format!("withdraw the release of {}", service.service),
        },
        ChangeKind::AssignSlots {
            service,
            nodes,
            skipped,
            ..
        } => {
            let name = |node| state.nodes.get(node).map_or("?", |node| node.name());
            let used = nodes.iter().filter(|(slot, _)| !skipped.contains(slot));
            let slots: Vec<_> = used
                .map(|(slot, node)| format!("{slot}={}", name(node)))
                .collect();
            format!("{} runs on {}", service.service, slots.join(", "))
        }
        ChangeKind::SetOutdated {
            task: id, outdated, ..
        } => {
            let verb = if *outdated { "move" } else { "keep" };
            format!("{verb} {}", task(id))
        }
        ChangeKind::RestartElsewhere { task: id, .. } => format!("restart {} elsewhere", task(id)),
        ChangeKind::FinishRollout { stack, revision } => format!("finish r{revision} of {stack}"),
        ChangeKind::FailRollout { stack, .. } => format!("fail the rollout of {stack}"),
        ChangeKind::Supervise { stack, step, .. } => format!("{} {stack}", supervision_text(step)),
        ChangeKind::OpenGate { task: id, .. } => format!("open {}", task(id)),
        ChangeKind::SetDesired {
            task: id, desired, ..
        } => {
            let verb = match desired {
                DesiredState::Run => "run",
                DesiredState::Stop(_) => "stop",
                DesiredState::Remove(_) => "remove",
            };
            format!("{verb} {}", task(id))
        }
        ChangeKind::Forget(object) => match object {
            Forgotten::Task(id) => format!("forget task {}", task(id)),
            Forgotten::Slot(service, slot) => format!("forget slot {}-{slot}", service.service),
            Forgotten::Service(service) => format!("forget service {}", service.service),
            Forgotten::Network(name) => format!("forget network {name}"),
            Forgotten::Volume(name) => format!("forget volume {name}"),
            Forgotten::Stack(name) => format!("forget stack {name}"),
        },
        // The scheduler decides no other changes.
        other => format!("{other:?}"),
    }
}

/// Lists what the slots of a service get: `web gets 1=10.201.0.2 in shop_default`.
fn allocation(change: &ChangeKind) -> String {
    let ChangeKind::Allocate {
        service,
        addresses,
        vips,
        host_ports,
        ..
    } = change
    else {
        return String::new();
    };
    let mut parts = Vec::new();
    for (slot, addresses) in addresses {
        let first = addresses
            .iter()
            .filter_map(|(network, addresses)| Some((network, addresses.each().next()?)));
        parts.extend(first.map(|(network, ip)| format!("{slot}={ip} in {network}")));
    }
    let vips = vips.iter();
    parts.extend(vips.map(|(network, vip)| format!("vip {vip} in {network}")));
    let ports = host_ports.iter();
    parts.extend(ports.map(|(key, port)| format!("port {key}={port}")));
    format!("{} gets {}", service.service, parts.join(", "))
}

/// Describes a new task: `create web-1 on a, held`.
fn creation(state: &State, change: &ChangeKind) -> String {
    let ChangeKind::CreateTask {
        service,
        slot,
        node,
        gate,
        beside,
        replaces,
        ..
    } = change
    else {
        return String::new();
    };
    let node = state.nodes.get(node);
    let node = node.map_or("?", |node| node.name());
    let object = format!("{}-{slot} on {node}", service.service);
    if replaces.is_some() {
        return format!("prepare {object}");
    }
    let held = if *gate == Gate::Held { ", held" } else { "" };
    let order = if beside.is_some() {
        ", before the old one stops"
    } else {
        ""
    };
    format!("create {object}{held}{order}")
}

fn supervision_text(step: &cluster::Supervision) -> &'static str {
    match step {
        cluster::Supervision::EndWatch => "end the watch of",
        cluster::Supervision::Pause(_) => "pause the rollout of",
        cluster::Supervision::Resume => "resume the rollout of",
        cluster::Supervision::Retry(_) => "restart the interrupted services of",
        cluster::Supervision::AwaitReports | cluster::Supervision::Silence(_) => {
            "await the reports about"
        }
        cluster::Supervision::RouteFault(_) | cluster::Supervision::OpenRoutes(_) => {
            "record the state of the routes of"
        }
    }
}
