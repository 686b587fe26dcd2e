//! Describes the scheduling rules that apply only in a cluster: placement and reservations.

use cluster::view::StackView;
use cluster::{Demand, NodeDescription, ServiceSpec};
use compose_spec::{Project, Service};

use super::Findings;

/// Warns about the rules that would keep services from starting if this machine were a cluster.
pub(super) fn check(project: &Project, capacity: fn() -> Capacity, findings: &mut Findings) {
    let specs = project.services.iter().map(|(name, service)| {
        let spec = ServiceSpec {
            compose: Service::clone(service),
            ..ServiceSpec::default()
        };
        (name, spec)
    });
    let specs = Vec::from_iter(specs);
    let placed = specs.iter().filter(|(_, spec)| !placement(spec).is_empty());
    let placed = Vec::from_iter(placed.map(|(name, _)| name.as_str()));
    if let Some(first) = placed.first() {
        let message = format!(
            "the scheduling rules of `{}` are ignored on a single machine",
            placed.join("`, `")
        );
        let hint =
            "constraints, `max_replicas_per_node` and generic resources apply only in a cluster";
        findings.warning(first, &["deploy"], message, hint);
    }
    let demands = specs
        .iter()
        .map(|(_, spec)| (Demand::of(spec), spec.replicas()));
    let reserving = specs.iter().find(|(_, spec)| reservation(spec).is_some());
    if let Some((name, _)) = reserving
        && let Some(excess) = excess(demands, capacity())
    {
        let message = format!("{excess}, and start anyway");
        let hint = "in a cluster, a replica waits for a node with enough room";
        findings.warning(name, &["deploy", "resources"], message, hint);
    }
}

/// The bytes of memory and the billionths of CPUs of a machine.
pub(super) type Capacity = (u64, u64);

/// Says what replicas reserve beyond a machine's capacity. Each demand comes with its number of replicas.
fn excess(demands: impl Iterator<Item = (Demand, u32)>, (memory, cpu): Capacity) -> Option<String> {
    let (mut bytes, mut nanos) = (0_u64, 0_u64);
    for (demand, replicas) in demands {
        bytes = bytes.saturating_add(demand.memory_bytes.saturating_mul(replicas.into()));
        nanos = nanos.saturating_add(demand.cpu_nanos.saturating_mul(replicas.into()));
    }
    let (reserved, total) = match (bytes > memory, nanos > cpu) {
        (true, _) => (memory_text(bytes), api::size_text(memory)),
        (_, true) => (cpu_text(nanos), cpu_text(cpu)),
        _ => return None,
    };
    Some(format!(
        "the services reserve {reserved} on a machine with {total}"
    ))
}

fn memory_text(bytes: u64) -> String {
    format!("{} of memory", api::size_text(bytes))
}

fn cpu_text(nanos: u64) -> String {
    format!("{} CPUs", (nanos / 1_000_000) as f64 / 1e3)
}

/// Returns the rules that select among nodes: constraints, the limit for each node, and generic resources.
fn placement(spec: &ServiceSpec) -> Vec<String> {
    let constraints = spec.constraints().unwrap_or_default().into_iter();
    let deploy = spec.compose.deploy.as_ref();
    let limit = deploy.and_then(|deploy| deploy.placement.as_ref()?.max_replicas_per_node);
    let limit = limit.filter(|limit| *limit > 0);
    let constraints = constraints.map(|constraint| constraint.to_string());
    let limit = limit.map(|limit| format!("max_replicas_per_node: {limit}"));
    let resources = Demand::of(spec).resources.into_iter();
    let resources = resources.map(|(name, amount)| format!("needs {amount} {name}"));
    constraints.chain(limit).chain(resources).collect()
}

fn reservation(spec: &ServiceSpec) -> Option<String> {
    let demand = Demand::of(spec);
    let memory = (demand.memory_bytes > 0).then(|| memory_text(demand.memory_bytes));
    let cpu = (demand.cpu_nanos > 0).then(|| cpu_text(demand.cpu_nanos));
    let parts = Vec::from_iter(memory.into_iter().chain(cpu));
    (!parts.is_empty()).then(|| format!("reserves {}", parts.join(" and ")))
}

/// Returns a line for each service with rules that begin to apply when its machine becomes this node.
pub fn cluster_rules(stacks: &[StackView], node: &NodeDescription) -> Vec<String> {
    let mut lines = Vec::new();
    let mut demands = Vec::new();
    for stack in stacks {
        for (name, service) in &stack.services {
            let mut rules = placement(&service.spec);
            rules.extend(reservation(&service.spec));
            if !rules.is_empty() && service.spec.one_off.is_none() {
                lines.push(format!("{}/{name}: {}", stack.name, rules.join(", ")));
                demands.push((Demand::of(&service.spec), service.size()));
            }
        }
    }
    let capacity = (node.memory_bytes, node.cpu_nanos);
    lines.extend(excess(demands.into_iter(), capacity));
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_reservations_beyond_the_capacity_are_named() {
        for (gib, cpus, replicas, expect) in [
            (1, 1, 2, None),
            (1, 0, 3, Some("3.0 GiB of memory on a machine with 2.0 GiB")),
            (0, 3, 1, Some("3 CPUs on a machine with 2 CPUs")),
        ] {
            let demand = Demand {
                memory_bytes: gib << 30,
                cpu_nanos: cpus * 1_000_000_000,
                ..Demand::default()
            };
            let found = excess([(demand, replicas)].into_iter(), (2 << 30, 2_000_000_000));
            let expect = expect.map(|text| format!("the services reserve {text}"));
            assert_eq!(found, expect);
        }
    }
}
