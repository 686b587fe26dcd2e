//! Finds fixed addresses that services cannot have.
//!
//! Services that never run at the same time can share an address. So these errors are only reported by commands that
//! start services, and only for the services that they start.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::IpNet;

use crate::diagnostic::source::Span;
use crate::diagnostic::{Code, Diagnostic};
use crate::project::{Network, Project, Service};
use crate::yaml::node::Node;

/// A fixed address of a service in a network.
struct Fixed<'a> {
    service: &'a str,
    network: &'a str,
    attribute: &'static str,
    /// The shortest form of the address, so that equal addresses have equal texts.
    address: String,
    span: Span,
}

/// Returns an error for each fixed address that another service uses, or that is not available in its network.
pub(crate) fn check(project: &Project, tree: &Node) -> Vec<Diagnostic> {
    let mut taken: BTreeMap<(&str, String), Fixed<'_>> = BTreeMap::new();
    let mut errors = Vec::new();
    for (name, service) in project
        .services
        .iter()
        .filter(|(_, service)| !is_scaled_to_zero(service))
    {
        for fixed in fixed_addresses(name, service, tree) {
            errors.extend(
                project
                    .networks
                    .get(fixed.network)
                    .and_then(|network| check_network(&fixed, network)),
            );
            match taken.get(&(fixed.network, fixed.address.clone())) {
                Some(first) => errors.push(duplicate(first, &fixed, tree)),
                None => _ = taken.insert((fixed.network, fixed.address.clone()), fixed),
            }
        }
    }
    errors
}

fn is_scaled_to_zero(service: &Service) -> bool {
    service.scale.or_else(|| service.deploy.as_ref()?.replicas) == Some(0)
}

fn fixed_addresses<'a>(name: &'a str, service: &'a Service, tree: &Node) -> Vec<Fixed<'a>> {
    let node = tree.get("services").and_then(|services| services.get(name));
    let mut all = Vec::new();
    for (network, place) in &service.networks {
        let Some(place) = place else { continue };
        let attributes = [
            ("ipv4_address", &place.ipv4_address),
            ("ipv6_address", &place.ipv6_address),
            ("mac_address", &place.mac_address),
        ];
        for (attribute, value) in attributes {
            let Some(value) = value else { continue };
            let node = node.and_then(|node| node.get("networks")?.get(network)?.get(attribute));
            let Some(span) = node.map(|node| node.span) else {
                continue;
            };
            let address = match value.parse::<IpAddr>() {
                Ok(address) => address.to_string(),
                Err(_) => value.to_lowercase().replace('-', ":"),
            };
            all.push(Fixed {
                service: name,
                network,
                attribute,
                address,
                span,
            });
        }
    }
    all
}

fn duplicate(first: &Fixed<'_>, second: &Fixed<'_>, tree: &Node) -> Diagnostic {
    let Fixed {
        service,
        network,
        attribute,
        address,
        ..
    } = second;
    // Services that share a YAML alias have their addresses at the same location.
    let key = |service: &str| Some(tree.get("services")?.as_map()?.get(service)?.key);
    let place = |fixed: &Fixed<'_>| match first.span == second.span {
        true => key(fixed.service).unwrap_or(fixed.span),
        false => fixed.span,
    };
    let message = format!(
        "services `{}` and `{service}` both have the address {address} in network `{network}`",
        first.service
    );
    Diagnostic::error(Code::Consistency, place(second), message)
        .related(place(first), format!("`{}` uses it here", first.service))
        .hint(format!(
            "change or remove one `{attribute}`, or start only one of the services"
        ))
}

/// Checks an IP address against the network in the file. The subnets of external networks are not known.
fn check_network(fixed: &Fixed<'_>, network: &Network) -> Option<Diagnostic> {
    let address: IpAddr = fixed.address.parse().ok()?;
    let reason = (!network.external)
        .then(|| address_problem(address, network))
        .flatten()?;
    let Fixed {
        service, network, ..
    } = fixed;
    let message = format!(
        "service `{service}` cannot have the address {address} in network `{network}`: {reason}"
    );
    Some(Diagnostic::error(Code::Consistency, fixed.span, message))
}

/// Returns why a container cannot have an address.
fn address_problem(address: IpAddr, network: &Network) -> Option<String> {
    let (family, is_enabled) = match address {
        IpAddr::V4(_) => ("IPv4", network.enable_ipv4 != Some(false)),
        IpAddr::V6(_) => ("IPv6", network.has_ipv6()),
    };
    if !is_enabled {
        return Some(format!("the network has no {family}"));
    }
    let pools = || network.ipam.iter().flat_map(|ipam| &ipam.config);
    let mut subnets = pools().filter_map(|pool| pool.subnet.as_deref()?.parse::<IpNet>().ok());
    let Some(subnet) = subnets.find(|subnet| subnet.addr().is_ipv4() == address.is_ipv4()) else {
        return Some(format!(
            "the network has no {family} `subnet` in `ipam.config`"
        ));
    };
    let mut gateways = pools().filter_map(|pool| pool.gateway.as_deref()?.parse::<IpAddr>().ok());
    let gateway = gateways
        .find(|gateway| subnet.contains(gateway))
        .unwrap_or_else(|| first_address(subnet));
    let is_broadcast = address.is_ipv4() && address == subnet.broadcast();
    match address {
        _ if !subnet.contains(&address) => Some(format!("it is not in the subnet {subnet}")),
        _ if address == gateway => Some("it is the address of the gateway".to_owned()),
        _ if address == subnet.network() || is_broadcast => {
            Some(format!("it is reserved in the subnet {subnet}"))
        }
        _ => None,
    }
}

/// Returns the default address of the gateway.
fn first_address(subnet: IpNet) -> IpAddr {
    match subnet.network() {
        IpAddr::V4(network) => Ipv4Addr::from(u32::from(network).saturating_add(1)).into(),
        IpAddr::V6(network) => Ipv6Addr::from(u128::from(network).saturating_add(1)).into(),
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use crate::{LoadRequest, MemoryFiles, check_support, load};

    /// Returns the errors for two services with these settings in the network `net`.
    fn errors(a: &str, b: &str, services: &[&str]) -> Vec<String> {
        let text = format!(
            "services:\n  a: {{image: x, networks: {{net: {{{a}}}}}}}\n  b: {{image: x, networks: {{net: {{{b}}}}}}}\n\
             networks:\n  net:\n    enable_ipv6: true\n    ipam: {{config: [{{subnet: 10.1.0.0/24}}, \
             {{subnet: 'fd01::/64', gateway: 'fd01::9'}}]}}\n"
        );
        let files = MemoryFiles::fixture(Path::new("/p"), &text);
        let services = services.iter().map(|name| (*name).to_owned()).collect();
        let loaded = load(
            &LoadRequest {
                working_dir: "/p".into(),
                services,
                ..LoadRequest::default()
            },
            &files,
        );
        assert!(!loaded.has_errors(), "{:?}", loaded.diagnostics);
        check_support(&loaded)
            .into_iter()
            .map(|error| error.message)
            .collect()
    }

    #[test]
    fn equal_addresses_of_services_that_start_together_are_refused() {
        let same = |address: &str| {
            vec![format!(
                "services `a` and `b` both have the address {address} in network `net`"
            )]
        };
        let address = "ipv4_address: 10.1.0.5";
        assert_eq!(errors(address, address, &[]), same("10.1.0.5"));
        assert_eq!(
            errors(address, address, &["b"]),
            [""; 0],
            "the other one does not start"
        );
        assert_eq!(errors(address, "ipv4_address: 10.1.0.6", &[]), [""; 0]);
        assert_eq!(
            errors("ipv6_address: 'fd01::5'", "ipv6_address: 'FD01:0::5'", &[]),
            same("fd01::5")
        );
        let macs = (
            "mac_address: '02:42:AC:11:00:02'",
            "mac_address: 02-42-ac-11-00-02",
        );
        assert_eq!(errors(macs.0, macs.1, &[]), same("02:42:ac:11:00:02"));
    }

    #[test]
    fn addresses_that_the_network_cannot_give_are_refused() {
        for (address, reason) in [
            ("ipv4_address: 10.1.0.2", ""),
            (
                "ipv4_address: 10.1.1.5",
                "it is not in the subnet 10.1.0.0/24",
            ),
            ("ipv4_address: 10.1.0.1", "it is the address of the gateway"),
            (
                "ipv4_address: 10.1.0.0",
                "it is reserved in the subnet 10.1.0.0/24",
            ),
            (
                "ipv4_address: 10.1.0.255",
                "it is reserved in the subnet 10.1.0.0/24",
            ),
            ("ipv6_address: 'fd01::1'", ""),
            (
                "ipv6_address: 'fd01::9'",
                "it is the address of the gateway",
            ),
            (
                "ipv6_address: 'fd02::1'",
                "it is not in the subnet fd01::/64",
            ),
        ] {
            let found = errors(address, "", &[]).join("\n");
            assert!(
                found.ends_with(reason) && found.is_empty() == reason.is_empty(),
                "{address}: {found}"
            );
        }
    }
}
