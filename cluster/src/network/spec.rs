//! The properties of a network's spec, and the network that all stacks share.

use crate::{NetworkName, NetworkSpec};

/// The network of all services with `network_mode: bridge` in every stack, as in Docker. It belongs to no stack and
/// has no DNS names.
const SHARED_NETWORK: &str = "bridge";

impl NetworkName {
    /// Returns the name of the network that all stacks share.
    #[must_use]
    pub fn shared() -> Self {
        Self(SHARED_NETWORK.to_owned())
    }

    /// Returns whether this is the network that all stacks share.
    #[must_use]
    pub fn is_shared(&self) -> bool {
        self.0 == SHARED_NETWORK
    }
}

impl NetworkSpec {
    /// Returns the spec of the network that all stacks share.
    #[must_use]
    pub fn shared() -> Self {
        Self {
            name: NetworkName::shared(),
            compose: compose_spec::Network::default(),
        }
    }

    /// Returns whether containers get IPv4 addresses.
    #[must_use]
    pub fn has_ipv4(&self) -> bool {
        self.compose.enable_ipv4.unwrap_or(true)
    }

    /// Returns whether containers get IPv6 addresses.
    #[must_use]
    pub fn has_ipv6(&self) -> bool {
        self.compose.has_ipv6()
    }

    /// Returns whether two specs differ only in their labels, or in how they spell a default.
    pub(crate) fn works_like(&self, other: &Self) -> bool {
        let settings = |spec: &Self| {
            let compose = spec.compose.clone();
            let driver = compose.driver.filter(|driver| driver != "bridge");
            let pools = compose.ipam.map(|ipam| ipam.config).unwrap_or_default();
            let families = (spec.has_ipv4(), spec.has_ipv6());
            (
                driver,
                compose.driver_opts,
                compose.internal,
                families,
                pools,
            )
        };
        settings(self) == settings(other)
    }

    /// Returns the subnets that the file defines.
    pub fn subnets(&self) -> impl Iterator<Item = &str> {
        let pools = self.compose.ipam.iter().flat_map(|ipam| &ipam.config);
        pools.filter_map(|pool| pool.subnet.as_deref())
    }
}
