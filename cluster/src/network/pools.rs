//! Address pools from lists of subnets, ranges and gateways, as `docker network create` takes them.

use std::collections::BTreeMap;
use std::net::IpAddr;

use compose_spec::{Ipam, IpamPool};
use ipnet::IpNet;

/// The flags of `network create` that define the addresses of a network.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PoolFlags {
    /// Subnets in CIDR notation.
    pub subnets: Vec<String>,
    /// The parts of the subnets from which containers get addresses.
    pub ip_ranges: Vec<String>,
    /// Addresses of the gateway.
    pub gateways: Vec<String>,
    /// Reserved addresses, by host name.
    pub aux_addresses: BTreeMap<String, String>,
}

impl PoolFlags {
    /// Assigns each range and address to the subnet that contains it. Returns `None` if there are no flags.
    ///
    /// # Errors
    /// A text is not an address or subnet, or no subnet contains it.
    pub fn ipam(&self) -> Result<Option<Ipam>, String> {
        let mut pools = Vec::new();
        for text in &self.subnets {
            let subnet: IpNet = text
                .parse()
                .map_err(|_| format!("`{text}` is not a subnet in CIDR notation"))?;
            pools.push((
                subnet,
                IpamPool {
                    subnet: Some(subnet.trunc().to_string()),
                    ..IpamPool::default()
                },
            ));
        }
        for text in &self.ip_ranges {
            let range: IpNet = text
                .parse()
                .map_err(|_| format!("`{text}` is not an address range in CIDR notation"))?;
            let pool = containing(&mut pools, "range", text, |subnet| subnet.contains(&range))?;
            set(&mut pool.ip_range, text, "range")?;
        }
        for text in &self.gateways {
            let gateway: IpAddr = text
                .parse()
                .map_err(|_| format!("`{text}` is not an address"))?;
            let pool = containing(&mut pools, "gateway", text, |subnet| {
                subnet.contains(&gateway)
            })?;
            set(&mut pool.gateway, text, "gateway")?;
        }
        for (name, text) in &self.aux_addresses {
            let address: IpAddr = text
                .parse()
                .map_err(|_| format!("`{text}` is not an address"))?;
            let pool = containing(&mut pools, "address", text, |subnet| {
                subnet.contains(&address)
            })?;
            pool.aux_addresses.insert(name.clone(), text.clone());
        }
        let config: Vec<IpamPool> = pools.into_iter().map(|(_, pool)| pool).collect();
        Ok((!config.is_empty()).then_some(Ipam {
            driver: None,
            config,
        }))
    }
}

fn containing<'p>(
    pools: &'p mut [(IpNet, IpamPool)],
    what: &str,
    text: &str,
    contains: impl Fn(&IpNet) -> bool,
) -> Result<&'p mut IpamPool, String> {
    let pool = pools.iter_mut().find(|(subnet, _)| contains(subnet));
    pool.map(|(_, pool)| pool)
        .ok_or_else(|| format!("no subnet contains the {what} {text}"))
}

fn set(field: &mut Option<String>, text: &str, what: &str) -> Result<(), String> {
    match field.replace(text.to_owned()) {
        Some(other) => Err(format!(
            "{other} and {text} are both a {what} of the same subnet"
        )),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_and_gateways_belong_to_the_subnet_that_contains_them() {
        let check =
            |subnets: &[&str], ranges: &[&str], gateways: &[&str], expect: Result<&str, &str>| {
                let list = |texts: &[&str]| {
                    texts
                        .iter()
                        .map(|&text| text.to_owned())
                        .collect::<Vec<_>>()
                };
                let flags = PoolFlags {
                    subnets: list(subnets),
                    ip_ranges: list(ranges),
                    gateways: list(gateways),
                    aux_addresses: BTreeMap::new(),
                };
                let shown = flags.ipam().map(|ipam| {
                    let pools = ipam.into_iter().flat_map(|ipam| ipam.config);
                    let fields = |pool: IpamPool| [pool.subnet, pool.ip_range, pool.gateway];
                    let line = |pool| {
                        fields(pool)
                            .map(|field| field.unwrap_or("-".into()))
                            .join(" ")
                    };
                    pools.map(line).collect::<Vec<_>>().join(", ")
                });
                assert_eq!(shown, expect.map(str::to_owned).map_err(str::to_owned));
            };
        check(&[], &[], &[], Ok(""));
        check(
            &["10.9.0.0/16"],
            &["10.9.4.0/24"],
            &["10.9.0.9"],
            Ok("10.9.0.0/16 10.9.4.0/24 10.9.0.9"),
        );
        check(&["10.9.0.7/16"], &[], &[], Ok("10.9.0.0/16 - -"));
        let both = Ok("10.9.0.0/24 - 10.9.0.1, fd00:9::/64 - fd00:9::1");
        check(
            &["10.9.0.0/24", "fd00:9::/64"],
            &[],
            &["fd00:9::1", "10.9.0.1"],
            both,
        );
        check(
            &["10.9.0.0"],
            &[],
            &[],
            Err("`10.9.0.0` is not a subnet in CIDR notation"),
        );
        check(
            &[],
            &[],
            &["10.9.0.1"],
            Err("no subnet contains the gateway 10.9.0.1"),
        );
        check(
            &["10.9.0.0/24"],
            &["10.8.0.0/28"],
            &[],
            Err("no subnet contains the range 10.8.0.0/28"),
        );
        let twice = Err("10.9.0.1 and 10.9.0.2 are both a gateway of the same subnet");
        check(&["10.9.0.0/24"], &[], &["10.9.0.1", "10.9.0.2"], twice);
    }
}
