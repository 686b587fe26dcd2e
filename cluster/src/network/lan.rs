//! `macvlan` and `ipvlan` networks, which put containers directly on a LAN of their node. The options have Docker's names.

use std::net::Ipv6Addr;

use crate::{HostNeed, NetworkName, NetworkSpec, Service, ServiceSpec, StackName, State};

/// The option that names the interface of the host.
pub const PARENT: &str = "parent";
const MACVLAN_MODE: &str = "macvlan_mode";
const IPVLAN_MODE: &str = "ipvlan_mode";
const IPVLAN_FLAG: &str = "ipvlan_flag";
/// The longest name of an interface in bytes.
const INTERFACE_NAME_BYTES: usize = 15;
/// The usable VLAN ids (IEEE 802.1Q).
const VLAN_IDS: std::ops::RangeInclusive<u16> = 1..=4094;
/// A [`HostNeed::Path`] below this directory asks for a parent interface.
pub(crate) const INTERFACES: &str = "/sys/class/net/";

/// The parsed driver options of such a network.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Lan {
    /// The driver and its mode.
    pub driver: Driver,
    /// The interface of the host. Without one, containers only reach each other.
    pub parent: Option<String>,
    /// The IPv6 gateway that the file names. It may be a link-local address.
    pub router6: Option<Ipv6Addr>,
}

/// The driver of such a network.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Driver {
    /// Each container has its own MAC address.
    Macvlan {
        /// The option `macvlan_mode`.
        mode: MacvlanMode,
    },
    /// Containers share the MAC address of the parent.
    Ipvlan {
        /// The option `ipvlan_mode`.
        mode: IpvlanMode,
        /// The option `ipvlan_flag`.
        flag: IpvlanFlag,
    },
}

/// The values of `macvlan_mode`; see ip-link(8).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MacvlanMode {
    /// Containers reach each other directly.
    Bridge,
    /// Containers do not reach each other.
    Private,
    /// Containers reach each other through the external switch.
    Vepa,
    /// One container takes over the parent.
    Passthru,
}

/// The values of `ipvlan_mode`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IpvlanMode {
    /// Containers are on the parent's link.
    L2,
    /// The parent routes their packets.
    L3,
    /// Like `L3`, and incoming packets pass the host's packet filter.
    L3s,
}

/// The values of `ipvlan_flag`, which mean the same as those of [`MacvlanMode`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IpvlanFlag {
    /// Containers reach each other directly.
    Bridge,
    /// Containers do not reach each other.
    Private,
    /// Containers reach each other through the external switch.
    Vepa,
}

/// A driver option that a network cannot have.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("`driver_opts.{option}` {reason}")]
pub struct OptionError {
    /// The name of the option.
    pub option: String,
    reason: String,
}

impl OptionError {
    fn new(option: &str, reason: String) -> Self {
        let option = option.to_owned();
        Self { option, reason }
    }
}

impl Driver {
    /// Returns whether each container has its own MAC address.
    #[must_use]
    pub fn has_own_mac(self) -> bool {
        matches!(self, Self::Macvlan { mode } if mode != MacvlanMode::Passthru)
    }
}

/// Returns whether a network has the driver `macvlan` or `ipvlan`.
#[must_use]
pub fn is_lan(network: &compose_spec::Network) -> bool {
    matches!(network.driver.as_deref(), Some("macvlan" | "ipvlan"))
}

/// Returns whether the host cannot reach a container in these networks, because the only ones that lead out are LANs.
pub fn is_lan_only<'a>(networks: impl IntoIterator<Item = &'a compose_spec::Network>) -> bool {
    let mut has_lan = false;
    for network in networks {
        if !is_lan(network) && !network.internal {
            return false;
        }
        has_lan |= is_lan(network);
    }
    has_lan
}

/// Splits the name of a VLAN interface such as `eth0.10` into its base interface and its VLAN id.
#[must_use]
pub fn split_vlan(parent: &str) -> Option<(&str, u16)> {
    let (base, id) = parent.rsplit_once('.')?;
    let id = id.parse().ok().filter(|id| VLAN_IDS.contains(id))?;
    (!base.is_empty()).then_some((base, id))
}

/// Returns whether a host has a parent interface, or the base interface from which the engine creates it.
pub fn has_parent(parent: &str, exists: impl Fn(&str) -> bool) -> bool {
    exists(parent) || split_vlan(parent).is_some_and(|(base, _)| exists(base))
}

/// Parses the driver options of a network. Returns `None` for the other drivers.
///
/// # Errors
/// An option is invalid, or belongs to another driver.
pub fn parse(network: &compose_spec::Network) -> Result<Option<Lan>, OptionError> {
    let (driver, options): (_, &[&str]) = match network.driver.as_deref() {
        Some("macvlan") => (macvlan(network)?, &[MACVLAN_MODE]),
        Some("ipvlan") => (ipvlan(network)?, &[IPVLAN_MODE, IPVLAN_FLAG]),
        _ => return Ok(None),
    };
    let options = [&[PARENT], options, &[super::options::MTU]].concat();
    let mut names = network.driver_opts.keys();
    if let Some(name) = names.find(|name| !options.contains(&name.as_str())) {
        let reason = format!(
            "does not apply to this driver, which accepts `{}`",
            options.join("`, `")
        );
        return Err(OptionError::new(name, reason));
    }
    let parent = network.driver_opts.get(PARENT);
    let parent = parent.filter(|parent| !parent.is_empty());
    if let Some(parent) = parent.filter(|parent| !is_parent_name(parent)) {
        let reason =
            format!("cannot be `{parent}`: expected an interface such as `eth0` or `eth0.10`");
        return Err(OptionError::new(PARENT, reason));
    }
    let mut pools = network.ipam.iter().flat_map(|ipam| &ipam.config);
    Ok(Some(Lan {
        driver,
        parent: parent.cloned(),
        router6: pools.find_map(|pool| pool.gateway.as_deref()?.parse().ok()),
    }))
}

/// Returns an error if a network has an option of these drivers, but another driver.
#[must_use]
pub fn misplaced_option(network: &compose_spec::Network) -> Option<OptionError> {
    let mut options = [PARENT, MACVLAN_MODE, IPVLAN_MODE, IPVLAN_FLAG].into_iter();
    let option = options.find(|name| network.driver_opts.contains_key(*name))?;
    let reason = "needs `driver: macvlan` or `driver: ipvlan`".to_owned();
    (!is_lan(network)).then(|| OptionError::new(option, reason))
}

fn macvlan(network: &compose_spec::Network) -> Result<Driver, OptionError> {
    use MacvlanMode::{Bridge, Passthru, Private, Vepa};
    let modes = [
        ("bridge", Bridge),
        ("private", Private),
        ("vepa", Vepa),
        ("passthru", Passthru),
    ];
    let mode = choose(network, MACVLAN_MODE, &modes)?;
    Ok(Driver::Macvlan { mode })
}

fn ipvlan(network: &compose_spec::Network) -> Result<Driver, OptionError> {
    use IpvlanFlag::{Bridge, Private, Vepa};
    use IpvlanMode::{L2, L3, L3s};
    let modes = [("l2", L2), ("l3", L3), ("l3s", L3s)];
    let flags = [("bridge", Bridge), ("private", Private), ("vepa", Vepa)];
    Ok(Driver::Ipvlan {
        mode: choose(network, IPVLAN_MODE, &modes)?,
        flag: choose(network, IPVLAN_FLAG, &flags)?,
    })
}

/// Returns the value of an option with fixed choices. The first choice is the default.
fn choose<T: Copy>(
    network: &compose_spec::Network,
    option: &str,
    choices: &[(&str, T)],
) -> Result<T, OptionError> {
    let text = network.driver_opts.get(option).map_or("", String::as_str);
    let found = choices
        .iter()
        .find(|(name, _)| text.is_empty() || text == *name);
    found.map(|(_, value)| *value).ok_or_else(|| {
        let names = Vec::from_iter(choices.iter().map(|(name, _)| *name)).join("`, `");
        OptionError::new(
            option,
            format!("cannot be `{text}`: expected one of `{names}`"),
        )
    })
}

fn is_parent_name(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_graphic() && !b"/:%".contains(&byte);
    name.len() <= INTERFACE_NAME_BYTES
        && name.bytes().all(is_allowed)
        && !matches!(name, "lo" | "." | "..")
}

impl NetworkSpec {
    /// Returns whether the driver is `macvlan` or `ipvlan`.
    #[must_use]
    pub fn is_lan(&self) -> bool {
        is_lan(&self.compose)
    }

    /// Returns the options of a `macvlan` or `ipvlan` network. The state refuses those that are invalid.
    #[must_use]
    pub fn lan(&self) -> Option<Lan> {
        parse(&self.compose).ok().flatten()
    }
}

impl HostNeed {
    /// Returns the parent interface that this need asks for.
    #[must_use]
    pub fn parent_interface(&self) -> Option<&str> {
        match self {
            Self::Path(path) => path
                .strip_prefix(INTERFACES)
                .filter(|name| is_parent_name(name)),
            _ => None,
        }
    }
}

impl State {
    /// Returns the spec that a network has or will get when a stack uses it. `declared` contains the networks of the stack.
    pub(crate) fn spec_of_network<'a>(
        &'a self,
        stack: &StackName,
        declared: impl IntoIterator<Item = &'a NetworkSpec>,
        name: &NetworkName,
    ) -> Option<&'a NetworkSpec> {
        let mut declared = declared.into_iter();
        let own = declared.find(|spec| spec.name == *name && !spec.compose.external);
        match self.networks.get(name) {
            Some(existing) if own.is_none() || existing.stack != *stack => Some(&existing.spec),
            _ => own,
        }
    }

    /// Returns the parent interfaces that a node must have to run a service.
    #[must_use]
    pub fn parent_needs(&self, stack: &StackName, spec: &ServiceSpec) -> Vec<HostNeed> {
        // The node of a standalone container is fixed, and its agent reports what is missing.
        let declared = self.stacks.get(stack).filter(|_| !stack.is_standalone());
        let Some(declared) = declared else {
            return Vec::new();
        };
        let parents = spec.networks.keys().filter_map(|name| {
            let network = self.spec_of_network(stack, declared.networks.values(), name)?;
            network.lan()?.parent
        });
        let need = |parent| HostNeed::Path(format!("{INTERFACES}{parent}"));
        parents.map(need).collect()
    }

    /// Returns whether a service has an address on a LAN.
    #[must_use]
    pub fn is_on_lan(&self, service: &Service) -> bool {
        let mut names = service.spec.networks.keys();
        names.any(|name| {
            let lan = self
                .networks
                .get(name)
                .and_then(|network| network.spec.lan());
            lan.is_some_and(|lan| lan.parent.is_some())
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn parsed(driver: &str, option: &str, value: &str) -> Result<Option<Lan>, OptionError> {
        let network = json!({"driver": driver, "driver_opts": {option: value}});
        parse(&serde_json::from_value(network).unwrap())
    }

    #[test]
    fn options_have_dockers_defaults() {
        let driver = |name, option, value| parsed(name, option, value).unwrap().unwrap().driver;
        let mode = MacvlanMode::Bridge;
        assert_eq!(driver("macvlan", PARENT, ""), Driver::Macvlan { mode });
        let (mode, flag) = (IpvlanMode::L3s, IpvlanFlag::Bridge);
        assert_eq!(
            driver("ipvlan", IPVLAN_MODE, "l3s"),
            Driver::Ipvlan { mode, flag }
        );
        assert_eq!(parsed("bridge", PARENT, "eth0"), Ok(None));
    }

    #[test]
    fn invalid_options_are_refused() {
        for (driver, option, value, reason) in [
            ("macvlan", MACVLAN_MODE, "l2", "expected one of `bridge`"),
            ("ipvlan", IPVLAN_FLAG, "passthru", "expected one of"),
            ("ipvlan", MACVLAN_MODE, "bridge", "does not apply"),
            ("macvlan", "encrypted", "", "does not apply"),
            ("macvlan", PARENT, "lo", "expected an interface"),
            ("macvlan", PARENT, "../all", "expected an interface"),
            ("macvlan", PARENT, "enx0123456789ab.10", "expected an"),
        ] {
            let error = parsed(driver, option, value).unwrap_err();
            assert_eq!(error.option, option);
            assert!(error.to_string().contains(reason), "{error}");
        }
    }

    #[test]
    fn a_vlan_parent_needs_only_its_base_interface() {
        for (parent, expected) in [
            ("eth0", true),
            ("eth0.10", true),
            ("eth0.0", false),
            ("eth0.4095", false),
            ("eth1.10", false),
        ] {
            assert_eq!(
                has_parent(parent, |name| name == "eth0"),
                expected,
                "{parent}"
            );
        }
    }
}
