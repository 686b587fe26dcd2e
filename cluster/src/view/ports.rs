//! Published ports: translates a service's `ports` to ports on the host.

use std::collections::{BTreeMap, BTreeSet};

use crate::view::{PublishedPort, ServiceEndpoints};
use crate::{NodeId, RunState, Service, ServiceKey, ServiceSpec, State};

/// Parses the attribute `published`: one port or `FROM-TO`.
pub fn host_port_range(published: &str) -> Option<(u16, u16)> {
    match published.split_once('-') {
        Some((from, to)) => {
            let (from, to) = (from.trim().parse().ok()?, to.trim().parse().ok()?);
            (0 < from && from <= to).then_some((from, to))
        }
        None => published
            .trim()
            .parse()
            .ok()
            .filter(|port| *port > 0)
            .map(|port| (port, port)),
    }
}

/// How the host port for an entry of `ports` is chosen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PortChoice {
    /// The file defines it.
    Fixed(u16),
    /// The engine chooses any free port, the same for all slots.
    Any,
    /// The engine chooses a port from this range for each slot.
    Range(u16, u16),
}

/// Returns how the host port is chosen. `published` is valid here, because compose-spec has checked it.
#[must_use]
pub fn port_choice(port: &compose_spec::Port) -> PortChoice {
    match port
        .published
        .as_deref()
        .filter(|text| !text.is_empty() && *text != "0")
        .and_then(host_port_range)
    {
        None => PortChoice::Any,
        Some((from, to)) if from == to => PortChoice::Fixed(from),
        Some((from, to)) => PortChoice::Range(from, to),
    }
}

/// Returns the key in [`Service::host_ports`] for an entry of `ports` and a slot (0: all slots).
#[must_use]
pub fn host_port_key(entry: usize, slot: u32) -> String {
    format!("{entry}/{slot}")
}

/// Returns the slot in a key of [`Service::host_ports`].
#[must_use]
pub fn host_port_slot(key: &str) -> u32 {
    key.rsplit('/')
        .next()
        .and_then(|slot| slot.parse().ok())
        .unwrap_or_default()
}

impl Service {
    /// Returns the host ports that forward to the service now: those of the running version.
    #[must_use]
    pub fn published_ports(&self) -> Vec<PublishedPort> {
        match &self.former {
            Some(former) => self.ports_of(&former.spec, &former.host_ports),
            None => self.declared_ports(),
        }
    }

    /// Returns the host ports that forward to the service now or after its update. Other services cannot use them.
    #[must_use]
    pub fn claimed_ports(&self) -> BTreeSet<PublishedPort> {
        self.published_ports()
            .into_iter()
            .chain(self.declared_ports())
            .collect()
    }

    /// Returns the host ports that only the next version publishes, which is being prepared.
    pub(crate) fn reserved_ports(&self) -> Vec<PublishedPort> {
        let published = self.published_ports();
        let declared = self.declared_ports();
        declared
            .into_iter()
            .filter(|port| !published.iter().any(|other| other.collides_with(port)))
            .collect()
    }

    /// Returns the host ports of the current spec.
    #[must_use]
    pub fn declared_ports(&self) -> Vec<PublishedPort> {
        self.ports_of(&self.spec, &self.host_ports)
    }

    /// Returns the host ports of a version: fixed ones, and those that were chosen already. The result is empty if
    /// the service has no replicas or is being removed. A stopped service has no fixed ports, so that others can use
    /// them.
    fn ports_of(
        &self,
        spec: &ServiceSpec,
        host_ports: &BTreeMap<String, u16>,
    ) -> Vec<PublishedPort> {
        if self.removing || self.replicas == 0 {
            return Vec::new();
        }
        let mut ports = BTreeSet::new();
        for (entry, port) in spec.compose.ports.iter().enumerate() {
            let mut publish = |host_port: u16, slot: Option<u32>| {
                ports.extend(PublishedPort::of(port, host_port, slot));
            };
            match port_choice(port) {
                PortChoice::Fixed(host_port) if self.run == RunState::Started => {
                    publish(host_port, None)
                }
                PortChoice::Fixed(_) => {}
                PortChoice::Any => {
                    if let Some(host_port) = host_ports.get(&host_port_key(entry, 0)) {
                        publish(*host_port, None);
                    }
                }
                PortChoice::Range(..) => {
                    for slot in 1..=self.replicas {
                        if let Some(host_port) = host_ports.get(&host_port_key(entry, slot)) {
                            publish(*host_port, Some(slot));
                        }
                    }
                }
            }
        }
        ports.into_iter().collect()
    }
}

impl State {
    /// Returns whether all nodes need the endpoints of a service, because they publish its ports or serve its routes.
    pub(crate) fn is_published(&self, key: &ServiceKey, service: &Service) -> bool {
        let running = service.former.as_ref().map(|former| &former.spec);
        let mut specs = running.into_iter().chain([&service.spec]);
        self.cluster.is_some()
            && (specs.any(|spec| !spec.compose.ports.is_empty() && spec.brought_by().is_none())
                || !self.lookup.routes.ports_of(key).is_empty())
    }

    /// Returns the published ports of a service that have `mode: host`. The mode has no effect on a single machine.
    pub(crate) fn host_mode_ports(&self, service: &Service) -> Vec<PublishedPort> {
        let ports = self.cluster.iter().flat_map(|_| service.published_ports());
        ports
            .filter(|port| service.specs().any(|spec| spec.is_host_mode(port)))
            .collect()
    }
}

impl ServiceEndpoints {
    /// Removes the names and ports that do not concern a node outside of the service's networks.
    pub(crate) fn keep_published(&mut self, host_mode: &[PublishedPort]) {
        self.aliases.clear();
        self.vips.clear();
        self.cached_addresses.clear();
        self.ports.retain(|port| !host_mode.contains(port));
    }

    /// Limits the ports with `mode: host` to the tasks on this node.
    pub(crate) fn bind_host_ports(&mut self, node: NodeId, host_mode: &[PublishedPort]) {
        self.ports.retain(|port| !host_mode.contains(port));
        for port in host_mode {
            let local = self.tasks.values().filter(|task| task.node == node);
            let slots: BTreeSet<_> = local.map(|task| Some(task.slot)).collect();
            self.ports
                .extend(slots.into_iter().map(|slot| PublishedPort {
                    slot,
                    ..port.clone()
                }));
        }
    }
}

impl ServiceSpec {
    /// Returns whether a published port of the service has `mode: host`: only the nodes of its tasks publish it.
    pub(crate) fn is_host_mode(&self, port: &PublishedPort) -> bool {
        let declared = self.compose.ports.iter();
        let mut same = declared.filter(|declared| {
            let with_mode = PublishedPort::of(declared, port.host_port, port.slot);
            with_mode.as_ref() == Some(port)
        });
        port.slot.is_none() && same.any(|declared| declared.mode.as_deref() == Some("host"))
    }
}

impl PublishedPort {
    /// Creates the published port for an entry of `ports`. Returns `None` if its container port is invalid.
    #[must_use]
    pub fn of(port: &compose_spec::Port, host_port: u16, slot: Option<u32>) -> Option<Self> {
        let target = u16::try_from(port.target).ok()?;
        Some(Self {
            host_ip: port.host_ip.as_deref().and_then(|ip| ip.parse().ok()),
            host_port,
            protocol: port.protocol.clone().unwrap_or_else(|| "tcp".to_owned()),
            target,
            slot,
        })
    }

    /// Returns whether the two cannot be bound on one host: same protocol and port, and overlapping addresses.
    #[must_use]
    pub fn collides_with(&self, other: &PublishedPort) -> bool {
        self.host_port == other.host_port
            && self.protocol == other.protocol
            && match (self.host_ip, other.host_ip) {
                (Some(a), Some(b)) => {
                    let has_wildcard = a.is_unspecified() || b.is_unspecified();
                    a == b || has_wildcard && a.is_ipv4() == b.is_ipv4()
                }
                _ => true,
            }
    }
}
