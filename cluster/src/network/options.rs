//! The driver options of networks and volumes, with the names that Docker's `bridge` and `local` drivers use.

use std::collections::BTreeMap;
use std::net::IpAddr;

use crate::{NetworkSpec, VolumeSpec};

const ENCRYPTED: &str = "encrypted";
pub(crate) const MTU: &str = "com.docker.network.driver.mtu";
const ICC: &str = "com.docker.network.bridge.enable_icc";
const MASQUERADE: &str = "com.docker.network.bridge.enable_ip_masquerade";
/// The option for the gateway mode, without the number of the address family (4 or 6) at its end.
const GATEWAY: &str = "com.docker.network.bridge.gateway_mode_ipv";
const BINDING: &str = "com.docker.network.bridge.host_binding_ipv4";
/// The option for the name of a container's interface.
const INTERFACE: &str = "com.docker.network.endpoint.ifname";
const SYSCTLS: &str = "com.docker.network.endpoint.sysctls";
/// Stands for the name of the interface in [`SYSCTLS`].
const PLACEHOLDER: &str = "IFNAME";
/// The allowed MTU in bytes: from the IPv6 minimum (RFC 8200) to the maximum of an interface.
const MTU_RANGE: std::ops::RangeInclusive<u32> = 1_280..=65_535;

/// The parsed driver options of a network.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NetworkOptions {
    /// The maximum size of a packet in bytes.
    pub mtu: Option<u32>,
    /// Whether containers can connect to all ports of one another, not only to published ones.
    pub enable_icc: bool,
    /// Whether outgoing connections get the address of the host.
    pub masquerade: bool,
    /// The host address for published ports that do not name any.
    pub binding: Option<IpAddr>,
    /// How the outside reaches the containers' IPv4 addresses.
    pub gateway4: GatewayMode,
    /// How the outside reaches the containers' IPv6 addresses.
    pub gateway6: GatewayMode,
}

/// How the outside reaches the addresses of a network's containers. The names are Docker's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GatewayMode {
    /// The containers are behind the host's address and reachable through published ports.
    Nat,
    /// Like `Nat`, but hosts with a route to the network can also reach all container ports.
    NatUnprotected,
    /// Containers keep their addresses. Hosts with a route to the network can reach their published ports.
    Routed,
}

/// The file system that a volume mounts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VolumeDevice {
    /// The type of the file system; `none` for a directory of the host.
    pub kind: String,
    /// The device, directory or server.
    pub source: String,
    /// The mount options, as in `mount -o`.
    pub options: String,
}

/// The parsed driver options of a service's endpoint in a network.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct EndpointOptions {
    pub(crate) interface: Option<String>,
    pub(crate) sysctls: BTreeMap<String, String>,
}

impl NetworkSpec {
    /// Returns whether the network's traffic between nodes is encrypted. As in Swarm, the option needs no value.
    #[must_use]
    pub fn is_encrypted(&self) -> bool {
        let value = self.compose.driver_opts.get(ENCRYPTED);
        value.is_some_and(|value| !matches!(value.as_str(), "false" | "0"))
    }

    /// Parses the network's driver options.
    ///
    /// # Errors
    /// An option has an invalid value.
    pub fn options(&self) -> Result<NetworkOptions, String> {
        let get = |name: &str| self.compose.driver_opts.get(name).map(String::as_str);
        let invalid = |name: &str, expect: &str| {
            let value = get(name).unwrap_or_default();
            format!(
                "network `{}`: `driver_opts.{name}: {value}` is not {expect}",
                self.name
            )
        };
        let switch = |name: &str| match get(name) {
            None | Some("true" | "1") => Ok(true),
            Some("false" | "0") => Ok(false),
            Some(_) => Err(invalid(name, "`true` or `false`")),
        };
        super::lan::parse(&self.compose)
            .map_err(|error| format!("network `{}`: {error}", self.name))?;
        if get(ENCRYPTED) != Some("") {
            switch(ENCRYPTED)?;
        }
        let mtu = get(MTU).map(|text| text.parse().ok().filter(|mtu| MTU_RANGE.contains(mtu)));
        let size = format!(
            "a number of bytes from {} to {}",
            MTU_RANGE.start(),
            MTU_RANGE.end()
        );
        let binding = get(BINDING).map(|text| text.parse::<IpAddr>().ok().filter(IpAddr::is_ipv4));
        let binding = binding
            .map(|ip| ip.ok_or_else(|| invalid(BINDING, "an IPv4 address")))
            .transpose()?;
        // Docker's `isolated` mode has no gateway. Here the host routes every packet, so no container could reach
        // another.
        let gateway = |family: char| match get(&format!("{GATEWAY}{family}")) {
            None | Some("nat") => Ok(GatewayMode::Nat),
            Some("nat-unprotected") => Ok(GatewayMode::NatUnprotected),
            Some("routed") => Ok(GatewayMode::Routed),
            Some(_) => Err(invalid(
                &format!("{GATEWAY}{family}"),
                "`nat`, `nat-unprotected` or `routed`",
            )),
        };
        Ok(NetworkOptions {
            mtu: mtu
                .map(|mtu| mtu.ok_or_else(|| invalid(MTU, &size)))
                .transpose()?,
            enable_icc: switch(ICC)?,
            masquerade: switch(MASQUERADE)?,
            binding: binding.filter(|ip| !ip.is_unspecified()),
            gateway4: gateway('4')?,
            gateway6: gateway('6')?,
        })
    }
}

/// The file systems of servers, which every node can mount.
const REMOTE: [&str; 5] = ["nfs", "nfs4", "cifs", "smb3", "ceph"];

/// Returns whether a server has the data of a volume.
#[must_use]
pub fn is_remote_volume(volume: &compose_spec::Volume) -> bool {
    let kind = volume.driver_opts.get("type");
    kind.is_some_and(|kind| REMOTE.contains(&kind.as_str()))
}

impl VolumeSpec {
    /// Returns whether a server has the volume's data, so that every node can use it.
    #[must_use]
    pub fn is_remote(&self) -> bool {
        is_remote_volume(&self.compose)
    }

    /// Returns the file system that the volume mounts, or `None` if the engine stores its data.
    ///
    /// # Errors
    /// Options are missing or invalid.
    pub fn device(&self) -> Result<Option<VolumeDevice>, String> {
        let options = &self.compose.driver_opts;
        let get = |name: &str| options.get(name).cloned().unwrap_or_default();
        if options.is_empty() {
            return Ok(None);
        }
        let device = VolumeDevice {
            kind: get("type"),
            source: get("device"),
            options: get("o"),
        };
        match device.kind.is_empty() || device.source.is_empty() {
            true => Err(format!(
                "volume `{}`: `driver_opts` needs `type` and `device`",
                self.name
            )),
            false => Ok(Some(device)),
        }
    }
}

impl EndpointOptions {
    /// Returns whether a kernel parameter affects only the endpoint's own interface.
    pub(crate) fn is_sysctl(name: &str) -> bool {
        let is_plain =
            |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'_';
        match Vec::from_iter(name.split('.'))[..] {
            [
                "net",
                "ipv4" | "ipv6" | "mpls",
                "conf" | "neigh",
                PLACEHOLDER,
                last,
            ] => !last.is_empty() && last.bytes().all(is_plain),
            _ => false,
        }
    }

    /// Parses the driver options of an endpoint.
    pub(crate) fn read(options: &BTreeMap<String, String>) -> Result<Self, String> {
        let mut read = Self {
            interface: options.get(INTERFACE).cloned(),
            ..Self::default()
        };
        for entry in options.get(SYSCTLS).iter().flat_map(|text| text.split(',')) {
            let entry = entry.trim();
            let invalid = || {
                format!(
                    "`{SYSCTLS}`: `{entry}` is not like `net.ipv4.conf.{PLACEHOLDER}.NAME=VALUE`"
                )
            };
            let (name, value) = entry.split_once('=').ok_or_else(invalid)?;
            if !Self::is_sysctl(name) {
                return Err(invalid());
            }
            read.sysctls.insert(name.to_owned(), value.to_owned());
        }
        Ok(read)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{NetworkName, VolumeName};

    fn options(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
        pairs
            .iter()
            .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
            .collect()
    }

    #[test]
    fn network_options_are_parsed_or_refused() {
        let read = |pairs: &[(&str, &str)]| {
            let compose = compose_spec::Network {
                driver_opts: options(pairs),
                ..Default::default()
            };
            NetworkSpec {
                name: NetworkName("n".to_owned()),
                compose,
            }
            .options()
        };
        let plain = NetworkOptions {
            mtu: None,
            enable_icc: true,
            masquerade: true,
            binding: None,
            gateway4: GatewayMode::Nat,
            gateway6: GatewayMode::Nat,
        };
        assert_eq!(read(&[]), Ok(plain));
        let modes = [format!("{GATEWAY}4"), format!("{GATEWAY}6")];
        let all = [
            (MTU, "1400"),
            (ICC, "false"),
            (MASQUERADE, "false"),
            (BINDING, "127.0.0.1"),
            (&modes[0], "nat-unprotected"),
            (&modes[1], "routed"),
        ];
        let expect = NetworkOptions {
            mtu: Some(1400),
            enable_icc: false,
            masquerade: false,
            binding: Some(IpAddr::from([127, 0, 0, 1])),
            gateway4: GatewayMode::NatUnprotected,
            gateway6: GatewayMode::Routed,
        };
        assert_eq!(read(&all), Ok(expect));
        for (name, value) in [
            (MTU, "12"),
            (ICC, "maybe"),
            (BINDING, "::1"),
            (&modes[1], "isolated"),
        ] {
            assert!(
                read(&[(name, value)]).unwrap_err().contains(value),
                "{name}"
            );
        }
    }

    #[test]
    fn incomplete_volume_options_are_refused() {
        let read = |pairs: &[(&str, &str)]| {
            let compose = compose_spec::Volume {
                driver_opts: options(pairs),
                ..Default::default()
            };
            VolumeSpec {
                name: VolumeName("v".to_owned()),
                compose,
            }
            .device()
        };
        assert_eq!(read(&[]), Ok(None));
        let tmpfs = VolumeDevice {
            kind: "tmpfs".into(),
            source: "tmpfs".into(),
            options: "size=1m".into(),
        };
        assert_eq!(
            read(&[("type", "tmpfs"), ("device", "tmpfs"), ("o", "size=1m")]),
            Ok(Some(tmpfs))
        );
        assert!(
            read(&[("type", "nfs")])
                .unwrap_err()
                .contains("needs `type` and `device`")
        );
    }

    #[test]
    fn endpoints_only_accept_kernel_parameters_of_their_interface() {
        let read = |text: &str| EndpointOptions::read(&options(&[(SYSCTLS, text)]));
        let good =
            read("net.ipv4.conf.IFNAME.log_martians=1, net.ipv6.conf.IFNAME.accept_ra=0").unwrap();
        assert_eq!(good.sysctls.len(), 2);
        for bad in [
            "net.ipv4.ip_forward=1",
            "net.ipv4.conf.IFNAME./../x=1",
            "net.ipv4.conf.all.x=1",
            "x",
        ] {
            assert!(read(bad).is_err(), "{bad}");
        }
    }
}
