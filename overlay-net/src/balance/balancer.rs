//! Stores the current virtual addresses and published ports, and computes what changes for a new [`BalancerSpec`].

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use tokio::runtime::Handle;

use crate::balance::conntrack::StaleFlows;
use crate::balance::port_owner::Listeners;
use crate::balance::ports::HeldPort;
use crate::balance::{self, BackendList};
use crate::spec::{BalancerSpec, Conflict, NetworkId, PortForward, Vip};
use crate::tables::Changes;
use crate::{Error, PortOwner, Protocol, Result};

/// A published port that is active.
#[derive(Debug)]
struct Held {
    published: PortForward,
    port: HeldPort,
    slots: BackendList,
}

/// An active VIP, with the bridge in its elements.
#[derive(Debug)]
struct Virtual {
    vip: Vip,
    bridge: String,
    slots: BackendList,
}

/// The changes for a new [`BalancerSpec`].
#[derive(Debug, Default)]
pub(crate) struct BalancerChange {
    pub(crate) changes: Changes,
    pub(crate) stale: StaleFlows,
    /// Ports that other programs use.
    pub(crate) conflicts: Vec<Conflict>,
}

/// The names of the networks' bridges.
pub(crate) type Bridges = BTreeMap<NetworkId, String>;

/// All VIPs and published ports of this engine.
#[derive(Debug)]
pub(crate) struct Balancer {
    vips: BTreeMap<IpAddr, Virtual>,
    held: BTreeMap<String, Held>,
    runtime: Handle,
}

impl Balancer {
    /// Creates an empty balancer, whose proxies run on `runtime`.
    pub(crate) fn new(runtime: Handle) -> Balancer {
        Balancer {
            vips: BTreeMap::new(),
            held: BTreeMap::new(),
            runtime,
        }
    }

    /// Returns whether this port is published.
    pub(crate) fn holds(
        &self,
        protocol: crate::spec::Protocol,
        ip: Option<IpAddr>,
        port: u16,
    ) -> bool {
        let mut all = self.held.values().map(|held| &held.published);
        all.any(|own| (own.protocol, own.host_ip, own.host_port) == (protocol, ip, port))
    }

    /// Changes the balancer to `wanted`, and returns the differences. `bridges` are the networks' bridges.
    pub(crate) fn change(
        &mut self,
        wanted: &BalancerSpec,
        bridges: &Bridges,
    ) -> Result<BalancerChange> {
        let mut outcome = BalancerChange::default();
        for (ip, vip) in &wanted.vips {
            let Some(bridge) = bridges.get(&vip.network) else {
                let network = &vip.network;
                return Err(Error::Invalid(format!(
                    "the VIP {ip} is in the network {network}, which does not exist"
                )));
            };
            self.change_vip(*ip, vip, bridge, &mut outcome);
        }
        self.vips.retain(|ip, former| {
            let stays = wanted.vips.contains_key(ip);
            if !stays {
                outcome.stale.backends.extend(former.slots.all());
                outcome.changes.insert(balance::vip_owner(*ip), None);
            }
            stays
        });
        self.change_ports(&wanted.published, &mut outcome);
        Ok(outcome)
    }

    fn change_vip(&mut self, ip: IpAddr, vip: &Vip, bridge: &str, outcome: &mut BalancerChange) {
        let former = self.vips.get(&ip);
        if former.is_some_and(|former| former.vip == *vip && former.bridge == bridge) {
            return;
        }
        let former = former
            .map(|former| former.slots.clone())
            .unwrap_or_default();
        let slots = former.assign(&vip.backends);
        outcome
            .stale
            .backends
            .extend(balance::removed_backends(&former, &slots));
        outcome.changes.insert(
            balance::vip_owner(ip),
            Some(balance::vip_entry(ip, bridge, &slots)),
        );
        self.vips.insert(
            ip,
            Virtual {
                vip: vip.clone(),
                bridge: bridge.to_owned(),
                slots,
            },
        );
    }

    fn change_ports(&mut self, wanted: &[PortForward], outcome: &mut BalancerChange) {
        let double = balance::duplicates(wanted);
        let mut former = std::mem::take(&mut self.held);
        let owners: Vec<_> = wanted.iter().map(balance::published_owner).collect();
        let stays: BTreeSet<_> = owners.iter().collect();
        // Old ports are released before new ones are reserved.
        former.retain(|owner, held| {
            let stays = stays.contains(owner);
            if !stays {
                outcome.stale.backends.extend(held.slots.all());
                outcome.changes.insert(owner.clone(), None);
            }
            stays
        });
        let listeners = Listeners::of_thread();
        for (index, (owner, published)) in owners.into_iter().zip(wanted).enumerate() {
            if double.contains(&index) {
                outcome.conflicts.push(conflict(
                    published,
                    None,
                    "it is published twice".to_owned(),
                ));
                continue;
            }
            let held = match former.remove(&owner) {
                Some(held) if held.published == *published => {
                    self.held.insert(owner, held);
                    continue;
                }
                Some(held) => Ok((held.port, held.slots)),
                None => HeldPort::take(published, &self.runtime)
                    .map(|port| (port, BackendList::default())),
            };
            match held {
                Ok((port, slots)) => self.change_port(owner, published, (port, slots), outcome),
                Err(error) => {
                    let process =
                        listeners.owner(published.protocol, published.host_ip, published.host_port);
                    outcome
                        .conflicts
                        .push(conflict(published, process, error.to_string()));
                }
            }
        }
    }

    fn change_port(
        &mut self,
        owner: String,
        published: &PortForward,
        (port, former): (HeldPort, BackendList),
        outcome: &mut BalancerChange,
    ) {
        let slots = former.assign(&published.backends);
        if published.protocol == Protocol::Udp {
            outcome
                .stale
                .backends
                .extend(balance::removed_backends(&former, &slots));
            if former == BackendList::default() {
                outcome.stale.ports.insert(published.host_port);
            }
        }
        port.set_backends(published, &slots);
        outcome.changes.insert(
            owner.clone(),
            Some(balance::published_entry(published, &slots)),
        );
        self.held.insert(
            owner,
            Held {
                published: published.clone(),
                port,
                slots,
            },
        );
    }

    /// Returns new entries for VIPs whose network has a new bridge name.
    pub(crate) fn renamed_bridges(&mut self, bridges: &Bridges) -> Changes {
        let mut changes = Changes::new();
        for (ip, known) in &mut self.vips {
            if let Some(name) = bridges
                .get(&known.vip.network)
                .filter(|name| **name != known.bridge)
            {
                changes.insert(
                    balance::vip_owner(*ip),
                    Some(balance::vip_entry(*ip, name, &known.slots)),
                );
                known.bridge.clone_from(name);
            }
        }
        changes
    }

    /// Returns whether there are neither VIPs nor published ports.
    pub(crate) fn is_empty(&self) -> bool {
        self.vips.is_empty() && self.held.is_empty()
    }

    /// Releases all ports.
    pub(crate) fn clear(&mut self) {
        self.vips.clear();
        self.held.clear();
    }
}

pub(crate) fn conflict(
    published: &PortForward,
    owner: Option<PortOwner>,
    reason: String,
) -> Conflict {
    let PortForward {
        protocol,
        host_ip,
        host_port,
        ..
    } = *published;
    Conflict {
        protocol,
        host_ip,
        host_port,
        owner,
        reason,
    }
}
