//! Networks, the settings of services in them, and published ports.

use std::collections::BTreeMap;

use super::record;

record! {
    /// A network.
    #[serde(deny_unknown_fields)]
    pub struct Network {
        /// Real name; `project_key` unless given.
        pub name: Option<String>,
        /// Whether containers outside the project may attach.
        pub attachable: bool,
        /// Driver; unset means the engine's default.
        pub driver: Option<String>,
        /// Driver options.
        pub driver_opts: BTreeMap<String, String>,
        /// Whether the network has IPv4 addresses.
        pub enable_ipv4: Option<bool>,
        /// Whether the network has IPv6 addresses.
        pub enable_ipv6: Option<bool>,
        /// Whether it exists outside the project.
        pub external: bool,
        /// Whether containers cannot reach other networks or the internet.
        pub internal: bool,
        /// Address management.
        pub ipam: Option<Ipam>,
        /// Labels.
        pub labels: BTreeMap<String, String>,
    }
}

impl Network {
    /// Returns whether the network has IPv6 addresses. Docker also accepts a driver option for that.
    #[must_use]
    pub fn has_ipv6(&self) -> bool {
        let option = self.driver_opts.get("com.docker.network.enable_ipv6");
        let is_set =
            option.is_some_and(|value| matches!(&*value.to_ascii_lowercase(), "1" | "t" | "true"));
        self.enable_ipv6.unwrap_or(is_set)
    }
}

record! {
    /// Address management of a network.
    #[serde(deny_unknown_fields)]
    pub struct Ipam {
        /// Driver.
        pub driver: Option<String>,
        /// Address pools.
        pub config: Vec<IpamPool>,
    }
}

record! {
    /// One address pool.
    #[serde(deny_unknown_fields)]
    pub struct IpamPool {
        /// Subnet in CIDR notation.
        pub subnet: Option<String>,
        /// Part of the subnet that addresses come from.
        pub ip_range: Option<String>,
        /// Gateway.
        pub gateway: Option<String>,
        /// Reserved addresses, by host name.
        pub aux_addresses: BTreeMap<String, String>,
    }
}

record! {
    /// A service's settings for one network.
    #[serde(deny_unknown_fields)]
    pub struct ServiceNetwork {
        /// Additional names.
        pub aliases: Vec<String>,
        /// Driver options.
        pub driver_opts: BTreeMap<String, String>,
        /// The network with the highest number has the default gateway.
        pub gw_priority: Option<i64>,
        /// Name of the interface in the container.
        pub interface_name: Option<String>,
        /// Fixed IPv4 address.
        pub ipv4_address: Option<String>,
        /// Fixed IPv6 address.
        pub ipv6_address: Option<String>,
        /// Link-local addresses.
        pub link_local_ips: Vec<String>,
        /// MAC address.
        pub mac_address: Option<String>,
        /// Networks with a higher number are joined first.
        pub priority: Option<i64>,
    }
}

record! {
    /// A published port.
    #[serde(deny_unknown_fields)]
    pub struct Port {
        /// Name, for information only.
        pub name: Option<String>,
        /// `ingress` or `host`.
        pub mode: Option<String>,
        /// Host address to listen on; unset means all.
        pub host_ip: Option<String>,
        /// Port in the container. The format allows any number; `up` refuses those above 65535.
        pub target: u32,
        /// Host port, or a range such as `8000-8010` from which one is chosen; unset means any free port.
        pub published: Option<String>,
        /// `tcp` or `udp`.
        pub protocol: Option<String>,
        /// Protocol of the application, such as `http`; for information only.
        pub app_protocol: Option<String>,
    }
}
