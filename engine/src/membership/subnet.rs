//! Chooses the subnet of the nodes' own addresses in the overlay network.

use std::net::Ipv4Addr;

use cluster::{overlap, stable_hash};
use ipnet::{IpNet, Ipv4Net};

/// Room for 16,382 nodes.
const PREFIX: u8 = 18;
/// The smallest pool. The nodes get at most a quarter of a pool, and networks the rest.
const SMALLEST_POOL: u8 = 22;
/// Where the subnet lies unless the user chooses a pool. Networks get no subnets from this range, so those of a machine
/// that joins later cannot collide with it.
const DEFAULT_POOL: Ipv4Net = Ipv4Net::new_assert(Ipv4Addr::new(10, 192, 0, 0), 13);

/// Returns a free subnet in the pool. `seed` decides where the search begins, so that two clusters on one host differ.
/// `taken` contains the subnets of networks, and those that this host routes elsewhere.
pub(super) fn choose(
    pool: Option<Ipv4Net>,
    seed: &str,
    taken: &[IpNet],
) -> Result<Ipv4Net, String> {
    if let Some(pool) = pool {
        let route = taken.iter().find(|other| overlap(**other, pool.into()));
        if let Some(route) = route {
            return Err(format!("pool {pool} overlaps route {route}"));
        }
    }
    let pool = pool.unwrap_or(DEFAULT_POOL);
    if pool.prefix_len() > SMALLEST_POOL {
        return Err(format!("pool {pool} is smaller than a /{SMALLEST_POOL}"));
    }
    let prefix = PREFIX.max(pool.prefix_len() + 2);
    let subnets: Vec<Ipv4Net> = pool.subnets(prefix).into_iter().flatten().collect();
    let start = stable_hash(seed.bytes()) % subnets.len().max(1) as u64;
    let (before, after) = subnets.split_at(usize::try_from(start).unwrap_or(0));
    let is_free = |subnet: &&Ipv4Net| !taken.iter().any(|other| overlap(*other, (**subnet).into()));
    let free = after.iter().chain(before).find(is_free);
    free.copied()
        .ok_or_else(|| format!("pool {pool} has no free subnet for the nodes"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_machine_gives_a_network_a_part_of_the_default_subnet() {
        let first_network = Ipv4Addr::new(10, 201, 0, 0);
        for seed in 0..200 {
            let nodes = choose(None, &seed.to_string(), &[]).unwrap();
            assert!(nodes.broadcast() < first_network, "{nodes}");
        }
    }

    #[test]
    fn the_subnet_is_free_and_lies_in_the_pool() {
        let net = |text: &str| -> Ipv4Net { text.parse().unwrap() };
        let taken: Vec<IpNet> = vec!["10.201.4.0/22".parse().unwrap()];
        let first = choose(None, "7c1f", &taken).unwrap();
        assert!(DEFAULT_POOL.contains(&first) && first.prefix_len() == PREFIX);
        let next = choose(None, "7c1f", &[first.into()]).unwrap();
        assert_ne!(first, next);
        assert_eq!(
            choose(Some(net("10.201.0.0/16")), "7c1f", &taken),
            Err("pool 10.201.0.0/16 overlaps route 10.201.4.0/22".to_owned())
        );
        assert_eq!(
            choose(Some(net("10.9.0.0/22")), "7c1f", &taken).map(|net| net.prefix_len()),
            Ok(24)
        );
        assert!(choose(Some(net("10.9.0.0/24")), "7c1f", &taken).is_err());
    }
}
