//! Connects this host to the other nodes of its cluster: one VXLAN device, one route per node and per task on another
//! node, and the elements of the packet filter.
//!
//! New routes exist before the load balancers use them, and old ones until the load balancers do not use them.
//!
//! Moving a task means replacing one route. For encrypted networks, the routes send the VXLAN traffic through
//! WireGuard.
//!
//! A connection that another node forwards to this node gets a firewall mark that identifies the forwarding node. A
//! routing rule for that mark sends the replies back the same way (`link::policy`).

mod facts;
pub(crate) mod plan;
pub(crate) mod probe;

use std::collections::BTreeSet;
use std::net::IpAddr;

use rustix::io::Errno;

use crate::host::Host;
use crate::link::policy::Policy;
use crate::link::requests::Requests;
use crate::link::tunnel::Destination;
use crate::link::{Link, sysctl};
use crate::nft::routing::BRIDGE_GROUP;
use crate::plan::NetOp;
use crate::spec::{BalancerSpec, Conflict, NetworkSpec, Protocol};
use crate::tables::Changes;
use crate::{Error, Result};
use facts::Fact;
use plan::{Device, Tunnels};

/// The last applied connection to other nodes.
#[derive(Debug, Default)]
pub(crate) struct Overlay {
    tunnels: Option<Tunnels>,
    /// Whether the kernel has the device and every route. Otherwise its state must be read before the next change.
    is_complete: bool,
    facts: BTreeSet<Fact>,
    /// See [`crate::NetConfig::is_translated`].
    is_translated: bool,
}

impl Overlay {
    pub(crate) fn new(config: &crate::NetConfig) -> Self {
        Self {
            is_translated: config.is_translated,
            ..Self::default()
        }
    }

    /// Returns whether this host is not connected to other nodes.
    pub(crate) fn is_empty(&self) -> bool {
        self.facts.is_empty()
    }
}

/// A change that begins before the load balancers change, and ends after that.
#[derive(Debug)]
pub(crate) struct Transition {
    tunnels: Option<Tunnels>,
    stale: Stale,
    facts: BTreeSet<Fact>,
    /// The reason why encrypted traffic has stopped.
    pub(crate) conflict: Option<Conflict>,
}

/// Routes and rules that are not needed after a change.
#[derive(Debug, Default)]
struct Stale {
    routes: Vec<Destination>,
    policies: Vec<Policy>,
}

impl Host {
    /// Creates the device and the new routes.
    pub(crate) fn begin_overlay(&mut self, wanted: &BalancerSpec) -> Result<Transition> {
        let marks = self.names.marks();
        let mut transition = Transition {
            tunnels: Tunnels::new(wanted, marks, sysctl::has_ipv6),
            stale: Stale::default(),
            conflict: None,
            facts: Fact::all(wanted, marks, &self.observed.bridges()),
        };
        if let Some(tunnels) = transition
            .tunnels
            .as_mut()
            .filter(|_| self.overlay.is_translated)
        {
            let own = crate::source_towards(tunnels.device.underlay);
            tunnels.send_from(
                own.map_err(|source| Error::system("find the route to other nodes", source))?,
            );
        }
        if let Some(tunnels) = &transition.tunnels {
            if self.overlay_device(&tunnels.device).is_none() {
                // The packet filter must protect the port before it is open.
                let changes = self.change_facts(&transition.facts);
                self.tables.update(changes)?;
            }
            transition.stale = self.raise_tunnels(tunnels)?;
            // All other traffic continues.
            let failure = self
                .raise_encryption(tunnels)
                .err()
                .zip(tunnels.wireguard.as_ref());
            transition.conflict = failure.map(|(error, config)| Conflict {
                protocol: Protocol::Udp,
                host_ip: None,
                host_port: config.port,
                owner: None,
                reason: error.with_cause(),
            });
        }
        Ok(transition)
    }

    /// Returns the changes of the packet filter, which the caller must apply.
    pub(crate) fn overlay_changes(&mut self, transition: &Transition) -> Changes {
        self.change_facts(&transition.facts)
    }

    fn change_facts(&mut self, wanted: &BTreeSet<Fact>) -> Changes {
        let changes = facts::changes(&self.overlay.facts, wanted, &self.observed.bridges());
        if !changes.is_empty() {
            self.overlay.facts.clone_from(wanted);
        }
        changes
    }

    /// Removes routes, or the device, after the load balancers stopped using them.
    pub(crate) fn end_overlay(&mut self, transition: Transition) -> Result<()> {
        self.overlay.is_complete = transition.tunnels.is_some();
        self.overlay.tunnels = transition.tunnels;
        let name = self.names.overlay();
        let Some(device) = self.observed.links.get(&name) else {
            return Ok(());
        };
        if let Some(tunnels) = &self.overlay.tunnels {
            let mut requests = Requests::default();
            for destination in transition.stale.routes {
                requests.remove_tunnel_route(destination, device.index);
            }
            self.links.apply_unless(Errno::SRCH, requests)?;
            if tunnels.wireguard.is_none() {
                self.remove_wireguard()?;
            }
            return self
                .links
                .remove_policies(&self.names, &transition.stale.policies);
        }
        self.run(&[NetOp::RemoveLink { name }])?;
        self.remove_overlay_remains()?;
        if self.balancer.is_empty() {
            self.clean_up_if_empty()?;
        }
        Ok(())
    }

    /// Removes what does not end with the VXLAN device.
    pub(crate) fn remove_overlay_remains(&mut self) -> Result<()> {
        self.remove_wireguard()?;
        let policies = self.links.policies(&self.names)?;
        self.links.remove_policies(&self.names, &policies)
    }

    /// Restores the device and the routes after other programs changed them.
    pub(crate) fn restore_overlay(&mut self) -> Result<()> {
        let Some(tunnels) = self.overlay.tunnels.take() else {
            return Ok(());
        };
        let result = self
            .raise_tunnels(&tunnels)
            .and_then(|_| self.restore_encryption(&tunnels));
        self.overlay.tunnels = Some(tunnels);
        self.overlay.is_complete = result.is_ok();
        result
    }

    /// Returns the elements of the packet filter.
    pub(crate) fn overlay_entries(&self) -> Changes {
        facts::entries(&self.overlay.facts, &self.observed.bridges())
    }

    /// Returns the largest packet that fits through the device, if there is one.
    pub(crate) fn overlay_mtu(&self) -> Option<u32> {
        let device = self.observed.links.get(&self.names.overlay());
        device.map(|link| link.mtu)
    }

    /// Returns the largest packet for new members of a network, unless the kernel's default fits.
    pub(crate) fn member_mtu(&self, network: &NetworkSpec) -> Option<u32> {
        let plain = self.overlay_mtu();
        let wireguard = self
            .observed
            .links
            .get(&self.names.wireguard())
            .map(|link| link.mtu);
        // The first member comes before the device.
        let wireguard =
            wireguard.or(plain.map(|mtu| crate::wireguard::mtu(mtu + plan::OVERHEAD.0)));
        let encrypted = wireguard
            .filter(|_| network.is_encrypted)
            .map(plan::encrypted_mtu);
        network.mtu.or(encrypted).or(plain)
    }

    fn raise_encryption(&mut self, tunnels: &Tunnels) -> Result<()> {
        match &tunnels.wireguard {
            Some(config) => self.raise_wireguard(config, tunnels.device.underlay),
            None => Ok(()),
        }
    }

    /// Unlike [`Host::raise_encryption`], this does not assume that an unchanged device still has its routes.
    fn restore_encryption(&mut self, tunnels: &Tunnels) -> Result<()> {
        let Some(config) = &tunnels.wireguard else {
            return Ok(());
        };
        self.raise_wireguard(config, tunnels.device.underlay)?;
        let index = self.links.get(&self.names.wireguard())?.index;
        self.route_wireguard(index, config, tunnels.device.underlay)
    }

    /// Returns the device if it is complete and has these settings.
    fn overlay_device(&self, device: &Device) -> Option<&Link> {
        let link = self.observed.links.get(&self.names.overlay());
        link.filter(|link| link.alias == Some(device.alias()))
    }

    /// Creates or completes the device and its routes.
    fn raise_tunnels(&mut self, wanted: &Tunnels) -> Result<Stale> {
        // If this fails, the next call reads the kernel's state.
        let is_complete = std::mem::take(&mut self.overlay.is_complete);
        let known = self.overlay.tunnels.take();
        let known = known.filter(|known| is_complete && known.device == wanted.device);
        let (index, former, policies) = match (self.overlay_device(&wanted.device), known) {
            (Some(link), Some(known)) => (link.index, known.routes, known.policies),
            _ => {
                let index = self.raise_device(&wanted.device)?;
                (
                    index,
                    self.links.tunnel_routes(index)?,
                    self.links.policies(&self.names)?,
                )
            }
        };
        let mut requests = Requests::default();
        // The rule that blocks unencrypted packets comes before all others, and before the routes.
        for policy in Vec::from_iter(wanted.policies.difference(&policies))
            .into_iter()
            .rev()
        {
            requests.policy(&self.names, *policy);
        }
        for (destination, tunnel) in &wanted.routes {
            if former.get(destination) != Some(tunnel) {
                let source = wanted.device.source(destination.example());
                requests.tunnel_route(*destination, *tunnel, index, source);
            }
        }
        self.links.apply(requests)?;
        Ok(Stale {
            routes: former
                .into_keys()
                .filter(|destination| !wanted.routes.contains_key(destination))
                .collect(),
            policies: policies.difference(&wanted.policies).copied().collect(),
        })
    }

    /// Creates the device, or adopts the one of a previous engine, and sets its addresses and MTU.
    fn raise_device(&mut self, device: &Device) -> Result<u32> {
        let name = self.names.overlay();
        let mtu = device.mtu(self.underlay_mtu(device.underlay)?);
        self.prepare_machine(device.v6)?;
        if self.overlay_device(device).is_none() {
            self.run(&[NetOp::RemoveLink { name: name.clone() }])?;
            self.links
                .add_tunnel_device(&name, device.port)
                .map_err(|error| explain(error, device.port))?;
        }
        set_sysctls(&name)?;
        let index = self.links.get(&name)?.index;
        let mut requests = Requests::default();
        requests.mtu(index, mtu);
        for address in device.addresses() {
            requests.address(index, address.into(), false);
        }
        // Other engines on this host let packets of the group pass.
        requests.group(index, BRIDGE_GROUP);
        requests.up(index);
        // The packet filter answers forwarded probes, but the kernel only forwards what it has a route for.
        let probed = IpAddr::V4(probe::forwarded_address(device.address));
        requests.route(probed.into(), None, index, None);
        if let Err(error) = self.links.apply(requests) {
            self.links.remove(&[&name], self.names.group())?;
            return Err(explain(error, device.port));
        }
        let mut requests = Requests::default();
        requests.alias(index, &device.alias());
        self.links.apply(requests)?;
        let link = self.links.get(&name)?;
        self.observed.links.insert(name, link);
        self.check_firewall()?;
        Ok(index)
    }

    /// Returns the MTU of the link that has this address.
    pub(crate) fn underlay_mtu(&mut self, address: IpAddr) -> Result<u32> {
        let index = self.links.with_address(address)?;
        let links = self.links.list()?;
        let link = links.iter().find(|link| Some(link.index) == index);
        link.map(|link| link.mtu).ok_or_else(|| {
            Error::Invalid(format!(
                "cannot connect to other nodes: no interface of this host has the address {address}"
            ))
        })
    }
}

pub(crate) fn set_sysctls(name: &str) -> Result<()> {
    for (setting, value) in [
        // Allows connections from 127.0.0.1 of the host to containers; the guard chain blocks other hosts.
        (format!("net/ipv4/conf/{name}/route_localnet"), "1"),
        (format!("net/ipv4/conf/{name}/send_redirects"), "0"),
        // The route back to a client depends on the mark, and `rp_filter` looks for it.
        (format!("net/ipv4/conf/{name}/src_valid_mark"), "1"),
        (format!("net/ipv6/conf/{name}/addr_gen_mode"), "1"),
        (format!("net/ipv6/conf/{name}/accept_ra"), "0"),
    ] {
        sysctl::write_if_known(&setting, value)?;
    }
    Ok(())
}

/// Replaces errors of the kernel that have a known cause.
fn explain(error: Error, port: u16) -> Error {
    let Error::System { source, .. } = &error else {
        return error;
    };
    let cause = match Errno::from_io_error(source) {
        Some(Errno::EXIST) => {
            "another VXLAN device uses this port; choose another one with `--data-port`"
        }
        Some(Errno::ADDRINUSE) => {
            "another process uses this port; choose another one with `--data-port`"
        }
        Some(Errno::OPNOTSUPP) => "this kernel lacks VXLAN, which `--data-port` needs",
        _ => return error,
    };
    Error::Invalid(format!(
        "cannot open UDP port {port} for other nodes: {cause}"
    ))
}
