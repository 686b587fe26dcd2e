//! Adds up what the tasks of a node use.

use std::collections::BTreeMap;

use crate::ServiceSpec;
use crate::view::{PortChoice, PublishedPort, port_choice};

/// The resources that one task uses on its node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Demand {
    /// Billionths of a core that the task reserves.
    pub cpu_nanos: u64,
    /// Bytes of memory that the task reserves.
    pub memory_bytes: u64,
    /// Amounts of generic resources, by name.
    pub resources: BTreeMap<String, u64>,
    /// Host ports with `mode: host`, which are bound only on the task's node and only once there.
    pub host_ports: Vec<PublishedPort>,
}

/// The resources that all tasks of a node use together.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// The number of tasks.
    pub tasks: usize,
    /// The sum of their demands.
    pub total: Demand,
}

impl Demand {
    /// Returns the demand of one task with this spec.
    #[must_use]
    pub fn of(spec: &ServiceSpec) -> Self {
        let deploy = spec.compose.deploy.as_ref();
        let resources = deploy.and_then(|deploy| deploy.resources.as_ref());
        let reserved = resources.and_then(|resources| resources.reservations.as_ref());
        let cpus = reserved
            .and_then(|reserved| reserved.cpus)
            .unwrap_or(0.0)
            .clamp(0.0, 1e6);
        #[expect(
            clippy::cast_possible_truncation,
            clippy::cast_sign_loss,
            reason = "clamped above"
        )]
        let cpu_nanos = (cpus * 1e9) as u64;
        let memory = reserved
            .and_then(|reserved| reserved.memory)
            .or(spec.compose.mem_reservation);
        let generic = reserved
            .into_iter()
            .flat_map(|reserved| &reserved.generic_resources)
            .filter_map(|resource| resource.discrete_resource_spec.as_ref());
        let amount = |value: i64| u64::try_from(value).unwrap_or(0);
        Self {
            cpu_nanos,
            memory_bytes: memory.map_or(0, |bytes| amount(bytes.0)),
            resources: generic
                .map(|resource| (resource.kind.clone(), amount(resource.value)))
                .collect(),
            host_ports: host_mode_ports(spec),
        }
    }
}

fn host_mode_ports(spec: &ServiceSpec) -> Vec<PublishedPort> {
    let ports = spec.compose.ports.iter();
    let fixed = ports
        .filter(|port| port.mode.as_deref() == Some("host"))
        .filter_map(|port| match port_choice(port) {
            PortChoice::Fixed(host_port) => PublishedPort::of(port, host_port, None),
            _ => None,
        });
    fixed.collect()
}

impl Usage {
    /// Adds a task.
    pub fn add(&mut self, demand: &Demand) {
        self.tasks += 1;
        let total = &mut self.total;
        total.cpu_nanos = total.cpu_nanos.saturating_add(demand.cpu_nanos);
        total.memory_bytes = total.memory_bytes.saturating_add(demand.memory_bytes);
        for (name, amount) in &demand.resources {
            let sum = total.resources.entry(name.clone()).or_default();
            *sum = sum.saturating_add(*amount);
        }
        total.host_ports.extend(demand.host_ports.iter().cloned());
        total.host_ports.sort();
    }

    /// Removes a task that was counted.
    pub fn remove(&mut self, demand: &Demand) {
        self.tasks = self.tasks.saturating_sub(1);
        let total = &mut self.total;
        total.cpu_nanos = total.cpu_nanos.saturating_sub(demand.cpu_nanos);
        total.memory_bytes = total.memory_bytes.saturating_sub(demand.memory_bytes);
        for (name, amount) in &demand.resources {
            if let Some(sum) = total.resources.get_mut(name) {
                *sum = sum.saturating_sub(*amount);
            }
        }
        total.resources.retain(|_, sum| *sum > 0);
        for port in &demand.host_ports {
            if let Some(index) = total.host_ports.iter().position(|other| other == port) {
                total.host_ports.remove(index);
            }
        }
    }
}
