//! Chooses the subnet of a network: the declared one, or else a free one that no node routes
//! elsewhere. The search starts at a position that depends on the cluster's salt, because two
//! engines on one host may choose at the same moment.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use cluster::{Network, NetworkSpec, StackName, Version, overlap, stable_hash};
use ipnet::{IpNet, Ipv4Net, Ipv6Net};

use crate::decide::Round;
use crate::limits::{FURTHER_PREFIX, FURTHER_SUBNETS, POOLS};
use crate::wait::WaitReason;

pub(crate) fn choose(
    round: &Round<'_>,
    stack: &StackName,
    spec: &NetworkSpec,
) -> Result<Network, WaitReason> {
    let asked: Vec<IpNet> = spec
        .subnets()
        .filter_map(|text| text.parse().ok())
        .collect();
    let asked4 = asked.iter().find_map(|net| match net {
        IpNet::V4(net) => Some(net.trunc()),
        IpNet::V6(_) => None,
    });
    let asked6 = asked.iter().find_map(|net| match net {
        IpNet::V6(net) => Some(net.trunc()),
        IpNet::V4(_) => None,
    });
    let subnet4 = match asked4 {
        _ if !spec.has_ipv4() => None,
        Some(subnet) => Some(check_declared(round, spec, subnet.into(), 30).map(|()| subnet)?),
        None => Some(find_free_subnet(round, spec, &taken(round, spec), 24)?),
    };
    let subnet6 = match asked6 {
        _ if !spec.has_ipv6() => None,
        Some(subnet) => Some(check_declared(round, spec, subnet.into(), 126).map(|()| subnet)?),
        None => Some(unique_local(round, spec, subnet4)?),
    };
    let pools = spec.compose.ipam.iter().flat_map(|ipam| &ipam.config);
    let gateways: Vec<IpAddr> = pools
        .filter_map(|pool| pool.gateway.as_deref()?.parse().ok())
        .collect();
    let gateway4 = gateways.iter().find_map(|ip| match ip {
        IpAddr::V4(ip) => subnet4?.contains(ip).then_some(*ip),
        IpAddr::V6(_) => None,
    });
    let gateway6 = gateways.iter().find_map(|ip| match ip {
        IpAddr::V6(ip) => subnet6?.contains(ip).then_some(*ip),
        IpAddr::V4(_) => None,
    });
    Ok(Network {
        spec: spec.clone(),
        stack: if spec.name.is_shared() {
            StackName(String::new())
        } else {
            stack.clone()
        },
        subnet4,
        further_subnets: Vec::new(),
        gateway4: subnet4.map(|subnet| gateway4.unwrap_or_else(|| first_host(subnet))),
        subnet6,
        gateway6: subnet6.map(|subnet| gateway6.unwrap_or_else(|| nth_v6(subnet, 1))),
        nodes: Default::default(),
        removing: false,
        created_at: Default::default(),
        version: round
            .state
            .networks
            .get(&spec.name)
            .map_or(Version(0), |old| old.version),
    })
}

/// Checks a declared subnet: it must not be too small or overlap with another network. `longest` is
/// the longest prefix that has room for containers.
fn check_declared(
    round: &Round<'_>,
    spec: &NetworkSpec,
    subnet: IpNet,
    longest: u8,
) -> Result<(), WaitReason> {
    if subnet.prefix_len() > longest {
        let message = format!(
            "subnet {subnet} of network `{}` is too small for containers",
            spec.name
        );
        return Err(WaitReason::permanent(message));
    }
    match networks(round, spec).find_map(|other| Some((other, other.overlap(subnet)?))) {
        Some((other, theirs)) => Err(WaitReason::transient(format!(
            "network `{}` is waiting for subnet {subnet}, which overlaps with {theirs} of network `{}`",
            spec.name, other.spec.name
        ))),
        None => Ok(()),
    }
}

/// Gives a full network another subnet, which the next round can use. A subnet that the user chose stays the only one.
pub(super) fn grow(round: &mut Round<'_>, network: &Network) {
    let (spec, name) = (&network.spec, &network.spec.name);
    let is_chosen = spec.subnets().any(|text| text.parse::<Ipv4Net>().is_ok());
    if is_chosen
        || spec.is_lan()
        || network.further_subnets.len() >= FURTHER_SUBNETS
        || round.grown.contains_key(name)
    {
        return;
    }
    let mut taken = taken(round, spec);
    taken.extend(network.subnets());
    if let Ok(subnet) = find_free_subnet(round, spec, &taken, FURTHER_PREFIX) {
        round.grown.insert(name.clone(), subnet);
        round
            .changes
            .push(cluster::ChangeKind::GrowNetwork(name.clone(), subnet));
    }
}

fn find_free_subnet(
    round: &Round<'_>,
    spec: &NetworkSpec,
    taken: &[IpNet],
    prefix: u8,
) -> Result<Ipv4Net, WaitReason> {
    let salt = round.state.salt;
    let pool = round
        .state
        .cluster
        .as_ref()
        .and_then(|cluster| cluster.pool);
    let pools = match pool {
        // The last address is in the last subnet.
        Some(pool) => vec![(pool.network(), pool.broadcast())],
        None => POOLS.to_vec(),
    };
    let mut subnets = pools
        .into_iter()
        .flat_map(|(first, last)| subnets(first.into(), last.into(), salt))
        .map(|subnet| Ipv4Net::new_assert(subnet.addr(), prefix).trunc());
    let taken = Ranges::of(taken);
    subnets
        .find(|subnet| !taken.overlap((*subnet).into()))
        .ok_or_else(|| {
            WaitReason::transient(format!(
                "network `{}` is waiting for a free subnet",
                spec.name
            ))
        })
}

/// Subnets in order. The search for a free one passes all that were chosen before, so it must not compare each with all.
struct Ranges(Vec<(IpAddr, IpAddr)>);

impl Ranges {
    /// Keeps the first address of each subnet, with the highest address of it and all earlier ones.
    fn of(subnets: &[IpNet]) -> Self {
        let mut ranges = Vec::from_iter(subnets.iter().map(|net| (net.network(), net.broadcast())));
        ranges.sort_unstable();
        let mut highest = IpAddr::V4(Ipv4Addr::UNSPECIFIED);
        for (_, last) in &mut ranges {
            highest = highest.max(*last);
            *last = highest;
        }
        Self(ranges)
    }

    fn overlap(&self, subnet: IpNet) -> bool {
        let begun = self
            .0
            .partition_point(|(first, _)| *first <= subnet.broadcast());
        self.0[..begun]
            .last()
            .is_some_and(|(_, highest)| *highest >= subnet.network())
    }
}

/// Returns the /24 subnets of a pool. The salt selects the first one.
fn subnets(first: u32, last: u32, salt: u64) -> impl Iterator<Item = Ipv4Net> {
    const SIZE: u32 = 256;
    let count = (last - first) / SIZE + 1;
    let hash = if salt == 0 {
        0
    } else {
        stable_hash(salt.to_be_bytes())
    };
    // The remainder is smaller than `count`, which is a `u32`.
    let start = u32::try_from(hash % u64::from(count)).unwrap_or(0);
    (0..count)
        .map(move |n| Ipv4Net::new_assert(Ipv4Addr::from(first + (start + n) % count * SIZE), 24))
}

/// Returns the subnets of other networks, and those that nodes route elsewhere.
fn taken(round: &Round<'_>, spec: &NetworkSpec) -> Vec<IpNet> {
    let mut taken: Vec<IpNet> = networks(round, spec).flat_map(Network::subnets).collect();
    taken.extend(round.grown.values().copied().map(IpNet::V4));
    for description in round.state.nodes.values().map(|node| &node.description) {
        taken.extend(description.routes.iter().copied());
        taken.extend(description.addresses.iter().copied().map(IpNet::from));
    }
    let cluster = round.state.cluster.as_ref();
    taken.extend(cluster.map(|cluster| IpNet::from(cluster.node_subnet)));
    taken.extend(round.state.routing.settings.subnet.map(IpNet::V4));
    taken
}

/// Returns all other networks, including those that this round creates.
fn networks<'a>(
    round: &'a Round<'_>,
    spec: &'a NetworkSpec,
) -> impl Iterator<Item = &'a cluster::Network> {
    let known = round
        .state
        .networks
        .values()
        .chain(round.allocations.networks.values());
    known.filter(move |other| other.spec.name != spec.name)
}

fn first_host(subnet: Ipv4Net) -> Ipv4Addr {
    Ipv4Addr::from(u32::from(subnet.network()).saturating_add(1))
}

/// Returns the address at position `n` of an IPv6 subnet.
pub(crate) fn nth_v6(subnet: Ipv6Net, n: u32) -> Ipv6Addr {
    Ipv6Addr::from(u128::from(subnet.network()).saturating_add(u128::from(n)))
}

/// Derives a unique local subnet (RFC 4193) from the network's name, its IPv4 subnet and the
/// cluster's salt. The RFC asks for a random number, but decisions must be deterministic, so this
/// uses a hash.
fn unique_local(
    round: &Round<'_>,
    spec: &NetworkSpec,
    subnet4: Option<Ipv4Net>,
) -> Result<Ipv6Net, WaitReason> {
    let taken = taken(round, spec);
    let beside = subnet4.map(|subnet| subnet.network().octets());
    let candidate = |attempt: u8| {
        let salt = Some(round.state.salt)
            .filter(|salt| *salt > 0)
            .map(|salt| salt.to_be_bytes());
        let more = salt
            .into_iter()
            .flatten()
            .chain((attempt > 0).then_some(attempt));
        let hash = stable_hash(
            spec.name
                .0
                .bytes()
                .chain(beside.into_iter().flatten())
                .chain(more),
        );
        let prefix = (0xfd_u128 << 120) | (u128::from(hash & 0x00ff_ffff_ffff_ffff) << 64);
        Ipv6Net::new_assert(Ipv6Addr::from(prefix), 64)
    };
    (0..=u8::MAX)
        .map(candidate)
        .find(|subnet| !taken.iter().any(|other| overlap(*other, (*subnet).into())))
        .ok_or_else(|| {
            WaitReason::transient(format!(
                "network `{}` is waiting for a free IPv6 subnet",
                spec.name
            ))
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ordered_ranges_find_the_same_overlaps_as_a_comparison_of_all_pairs() {
        let all = "10.0.0.0/8 10.1.0.0/24 10.1.0.255/32 10.1.1.0/24 10.1.0.0/22 10.200.0.0/24 11.0.0.0/24 fd00::/8 fd00:1::/64";
        let all = Vec::from_iter(all.split(' ').map(|text| text.parse::<IpNet>().unwrap()));
        for selection in 0..1 << all.len() {
            let selected = (0..all.len()).filter(|index| selection >> index & 1 == 1);
            let taken = Vec::from_iter(selected.map(|index| all[index]));
            let ranges = Ranges::of(&taken);
            for subnet in &all {
                let expected = taken.iter().any(|other| overlap(*other, *subnet));
                assert_eq!(ranges.overlap(*subnet), expected, "{subnet} in {taken:?}");
            }
        }
    }
}
