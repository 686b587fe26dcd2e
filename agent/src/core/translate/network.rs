//! Translates networks, and the interfaces of a task.

use std::collections::{BTreeMap, BTreeSet};

use ::core::net::Ipv4Addr;
use cluster::compose_spec::Port;
use cluster::{Network, Task, lan};
use overlay_net::{
    EndpointSpec, GatewayMode, IpvlanFlag, IpvlanMode, LanDriver, LanSpec, MacvlanMode,
    NetworkSpec, NetworkV4, NetworkV6, Protocol,
};

/// The beginning of the id of a network whose name is too long to be its id. No name begins with it.
pub(crate) const SHORTENED: &str = "_long-";

/// Returns the id by which [`overlay_net`] knows a network.
pub(crate) fn network_id(name: &cluster::NetworkName) -> String {
    match name.0.len() <= overlay_net::limits::MAX_ID {
        true => name.0.clone(),
        false => format!(
            "{SHORTENED}{}",
            &images::Digest::of(name.0.as_bytes()).hex()[..32]
        ),
    }
}

/// Translates a network for this node.
pub(crate) fn network_spec(network: &Network) -> NetworkSpec {
    // Specs with invalid options are refused.
    let options = network.spec.options().ok();
    NetworkSpec {
        id: network_id(&network.spec.name),
        v4: network
            .subnet4
            .zip(network.gateway4)
            .map(|(subnet, gateway)| NetworkV4 { subnet, gateway }),
        v6: network
            .subnet6
            .zip(network.gateway6)
            .map(|(subnet, gateway)| NetworkV6 { subnet, gateway }),
        further_subnets: network.further_subnets.clone(),
        internal: network.spec.compose.internal,
        mtu: options.and_then(|options| options.mtu),
        is_encrypted: network.spec.is_encrypted(),
        enable_icc: options.is_none_or(|options| options.enable_icc),
        masquerade: options.is_none_or(|options| options.masquerade),
        reach4: options.map_or(GatewayMode::Nat, |options| gateway_mode(options.gateway4)),
        reach6: options.map_or(GatewayMode::Nat, |options| gateway_mode(options.gateway6)),
        lan: network.spec.lan().map(lan_spec),
    }
}

/// Returns an IPv4 bridge network with the default options, for the engine's own use.
pub(crate) fn plain_network(id: &str, addresses: NetworkV4) -> NetworkSpec {
    NetworkSpec {
        id: id.to_owned(),
        v4: Some(addresses),
        v6: None,
        further_subnets: Vec::new(),
        internal: false,
        mtu: None,
        is_encrypted: false,
        enable_icc: true,
        masquerade: true,
        reach4: GatewayMode::Nat,
        reach6: GatewayMode::Nat,
        lan: None,
    }
}

/// Returns an IPv4 interface with the default options.
pub(crate) fn plain_endpoint(network: &str, interface: &str, address: Ipv4Addr) -> EndpointSpec {
    EndpointSpec {
        network: network.to_owned(),
        interface: interface.to_owned(),
        addr4: Some(address),
        addr6: None,
        mac: None,
        gateway_priority: 0,
        sysctls: BTreeMap::new(),
        link_local: BTreeSet::new(),
        open_ports: BTreeSet::new(),
        is_kept_from_host: false,
        is_kept_from_nodes: false,
        is_router: false,
    }
}

fn lan_spec(options: lan::Lan) -> LanSpec {
    let driver = match options.driver {
        lan::Driver::Macvlan { mode } => LanDriver::Macvlan {
            mode: match mode {
                lan::MacvlanMode::Bridge => MacvlanMode::Bridge,
                lan::MacvlanMode::Private => MacvlanMode::Private,
                lan::MacvlanMode::Vepa => MacvlanMode::Vepa,
                lan::MacvlanMode::Passthru => MacvlanMode::Passthru,
            },
        },
        lan::Driver::Ipvlan { mode, flag } => LanDriver::Ipvlan {
            mode: match mode {
                lan::IpvlanMode::L2 => IpvlanMode::L2,
                lan::IpvlanMode::L3 => IpvlanMode::L3,
                lan::IpvlanMode::L3s => IpvlanMode::L3s,
            },
            flag: match flag {
                lan::IpvlanFlag::Bridge => IpvlanFlag::Bridge,
                lan::IpvlanFlag::Private => IpvlanFlag::Private,
                lan::IpvlanFlag::Vepa => IpvlanFlag::Vepa,
            },
        },
    };
    let vlan = options.parent.as_deref().and_then(lan::split_vlan);
    LanSpec {
        driver,
        vlan: vlan.map(|(base, id)| (base.to_owned(), id)),
        parent: options.parent,
        router6: options.router6,
    }
}

fn gateway_mode(mode: cluster::GatewayMode) -> GatewayMode {
    match mode {
        cluster::GatewayMode::Nat => GatewayMode::Nat,
        cluster::GatewayMode::NatUnprotected => GatewayMode::NatUnprotected,
        cluster::GatewayMode::Routed => GatewayMode::Routed,
    }
}

/// Returns the interfaces of a task, `eth0` first. The service's `mac_address` belongs to the first
/// one.
///
/// # Errors
///
/// Fails if a hardware address is invalid, or if several replicas would share one.
pub(crate) fn endpoints(task: &Task) -> Result<Vec<EndpointSpec>, String> {
    let compose = &task.spec.compose;
    let mut specs = Vec::with_capacity(task.endpoints.len());
    for (index, endpoint) in task.endpoints.iter().enumerate() {
        let asked = task.spec.networks.get(&endpoint.network);
        let own = asked.and_then(|attachment| attachment.mac.as_ref());
        let mac = own.or(compose.mac_address.as_ref().filter(|_| index == 0));
        if mac.is_some() && task.slot > 1 {
            return Err("replicas cannot share one `mac_address`".to_owned());
        }
        specs.push(EndpointSpec {
            network: network_id(&endpoint.network),
            interface: asked
                .and_then(|attachment| attachment.interface.clone())
                .unwrap_or_else(|| format!("eth{index}")),
            addr4: endpoint.v4,
            addr6: endpoint.v6,
            mac: mac.map(|text| hardware_address(text)).transpose()?,
            gateway_priority: asked.map_or(0, |attachment| attachment.gateway_priority),
            sysctls: asked
                .map(|attachment| attachment.sysctls.clone())
                .unwrap_or_default(),
            link_local: asked
                .map(|attachment| attachment.link_local.clone())
                .unwrap_or_default(),
            open_ports: compose.ports.iter().filter_map(open_port).collect(),
            is_kept_from_host: task.spec.is_kept_from_host(),
            is_kept_from_nodes: task.spec.is_kept_from_host() && task.spec.marks.is_preview,
            is_router: has_net_admin(compose),
        });
    }
    Ok(specs)
}

/// Returns whether each run of a task gets a new network namespace. Its routes, addresses and firewall rules must end with
/// the process that has set them, and the containers behind a VPN client must not outlive its tunnel.
pub(crate) fn renews_netns(task: &Task) -> bool {
    let has_netns = !task.endpoints.is_empty() || super::is_isolated(task);
    has_netns && has_net_admin(&task.spec.compose)
}

fn has_net_admin(service: &cluster::compose_spec::Service) -> bool {
    let grants = |name: &String| {
        let name = name.to_uppercase();
        matches!(name.trim_start_matches("CAP_"), "NET_ADMIN" | "ALL")
    };
    service.privileged || service.cap_add.iter().any(grants)
}

/// Returns a published port of the container, without its host port.
fn open_port(port: &Port) -> Option<(Protocol, u16)> {
    Some((
        protocol(port.protocol.as_deref().unwrap_or("tcp"))?,
        u16::try_from(port.target).ok()?,
    ))
}

/// Parses a protocol. Ports with other protocols are refused.
pub(crate) fn protocol(name: &str) -> Option<Protocol> {
    match name {
        "tcp" => Some(Protocol::Tcp),
        "udp" => Some(Protocol::Udp),
        _ => None,
    }
}

/// Parses a hardware address such as `02:42:ac:11:00:02`. Multicast addresses are invalid.
fn hardware_address(text: &str) -> Result<[u8; 6], String> {
    let bytes: Vec<u8> = text
        .split([':', '-'])
        .map_while(|part| u8::from_str_radix(part, 16).ok())
        .collect();
    match <[u8; 6]>::try_from(bytes) {
        Ok(address) if address[0] & 1 == 0 && text.len() == 17 => Ok(address),
        _ => Err(format!(
            "`mac_address: {text}` is not a valid unicast MAC address"
        )),
    }
}
