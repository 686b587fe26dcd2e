//! Describes this node to the manager, from what the kernel reports.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use cluster::NodeDescription;
use ipnet::{IpNet, Ipv4Net, Ipv6Net};

use crate::MemberConfig;

/// The prefix length of the largest private ranges, `10.0.0.0/8` and `fd00::/8`. A wider route says nothing about subnets
/// in use: it is the default route, or a part of it such as the `0.0.0.0/1` of a VPN.
const SHORTEST_PREFIX: u8 = 8;

/// This machine, as the manager knows it.
pub(crate) struct Machine {
    /// The node's labels.
    pub(crate) labels: BTreeMap<String, String>,
    /// The prefix of this engine's bridges. Their routes are ignored: the manager knows its subnets, and removed ones
    /// must not seem to be in use.
    pub(crate) own_bridges: String,
    pub(crate) member: Option<MemberConfig>,
}

impl Machine {
    /// Returns processors, memory, addresses and routes. Missing information is left out.
    pub(crate) fn describe(&self) -> NodeDescription {
        let (addresses, routes) = self.addresses_and_routes();
        let member = self.member.as_ref();
        let name = member.map(|member| member.name.clone());
        let host_name = || read("/proc/sys/kernel/hostname").trim().to_owned();
        NodeDescription {
            name: name
                .filter(|name| !name.is_empty())
                .unwrap_or_else(host_name),
            cpu_nanos: u64::from(processors()) * 1_000_000_000,
            memory_bytes: memory_bytes(),
            os: "linux".to_owned(),
            architecture: images::ARCHITECTURE.to_owned(),
            labels: self.labels.clone(),
            addresses,
            routes,
            control: member.map(|member| member.control),
            data: member.map(|member| member.data),
            program: env!("CARGO_PKG_VERSION").to_owned(),
            port_problems: Vec::new(),
            provides: Vec::new(),
            wireguard_key: member.map(|member| member.wireguard.public().to_string()),
        }
    }

    fn addresses_and_routes(&self) -> (Vec<IpAddr>, Vec<IpNet>) {
        let (v6, route4, route6) = (
            read("/proc/net/if_inet6"),
            read("/proc/net/route"),
            read("/proc/net/ipv6_route"),
        );
        let mut addresses: BTreeSet<IpAddr> = local_v4(&read("/proc/net/fib_trie"))
            // The reserved range has the addresses inside WireGuard.
            .filter(|address| address.octets()[0] < 240)
            .map(IpAddr::V4)
            .collect();
        addresses.extend(local_v6(&v6).map(IpAddr::V6));
        let all = routes_v4(&route4)
            .map(|(interface, route)| (interface, IpNet::V4(route)))
            .chain(routes_v6(&route6).map(|(interface, route)| (interface, IpNet::V6(route))));
        let own = &self.own_bridges;
        let (ours, routes): (Vec<_>, Vec<_>) =
            all.partition(|(interface, _)| !own.is_empty() && interface.starts_with(own));
        addresses.retain(|address| !ours.iter().any(|(_, route)| route.contains(address)));
        let routes: BTreeSet<IpNet> = routes.into_iter().map(|(_, route)| route).collect();
        (
            addresses.into_iter().collect(),
            routes.into_iter().collect(),
        )
    }
}

/// Returns the number of processors that the engine can use.
pub(crate) fn processors() -> u32 {
    let count = std::thread::available_parallelism().map_or(1, usize::from);
    u32::try_from(count).unwrap_or(u32::MAX)
}

/// Returns the size of the machine's memory.
pub(crate) fn memory_bytes() -> u64 {
    memory(&read("/proc/meminfo"), "MemTotal:").unwrap_or(0)
}

/// Returns the bytes of memory that programs cannot get, and the milliseconds that all processors have worked.
pub(crate) fn usage() -> (u64, u64) {
    let (sizes, times) = (read("/proc/meminfo"), read("/proc/stat"));
    let size = |key| memory(&sizes, key).unwrap_or(0);
    let ticks = times
        .split_whitespace()
        .skip(1)
        .take(7)
        .map(|word| word.parse().unwrap_or(0));
    // The fourth and fifth numbers are the times of waiting.
    let busy: u64 = ticks
        .enumerate()
        .filter(|(index, _)| !matches!(index, 3 | 4))
        .map(|(_, ticks)| ticks)
        .sum();
    (
        size("MemTotal:").saturating_sub(size("MemAvailable:")),
        busy * 1000 / rustix::param::clock_ticks_per_second(),
    )
}

/// Returns the content of a file, or nothing if it cannot be read.
fn read(path: &str) -> String {
    fs::read_to_string(path).unwrap_or_default()
}

/// Parses a line such as `MemTotal:  16316412 kB`.
fn memory(text: &str, key: &str) -> Option<u64> {
    let line = text.lines().find_map(|line| line.strip_prefix(key))?;
    let kib: u64 = line.trim().strip_suffix("kB")?.trim().parse().ok()?;
    kib.checked_mul(1024)
}

/// Returns the local addresses, which precede lines with `/32 host LOCAL`, without loopback.
fn local_v4(text: &str) -> impl Iterator<Item = Ipv4Addr> {
    let lines: Vec<&str> = text.lines().collect();
    let pairs: Vec<(&str, &str)> = lines
        .iter()
        .copied()
        .zip(lines.iter().copied().skip(1))
        .collect();
    pairs
        .into_iter()
        .filter(|(_, below)| below.trim() == "/32 host LOCAL")
        .filter_map(|(address, _)| {
            address
                .trim()
                .strip_prefix("|-- ")?
                .parse::<Ipv4Addr>()
                .ok()
        })
        .filter(|address| !address.is_loopback())
}

/// Parses lines such as `fd00000000000000000000000000000a 02 40 00 80     eth0`: address, index,
/// prefix and scope (20 is link-local).
fn local_v6(text: &str) -> impl Iterator<Item = Ipv6Addr> {
    text.lines().filter_map(|line| {
        let mut words = line.split_whitespace();
        let address = v6_address(words.next()?)?;
        let scope = words.nth(2)?;
        (scope != "20" && !address.is_loopback()).then_some(address)
    })
}

/// Parses lines such as `eth0 0001000A 00000000 0001 0 0 0 00FFFFFF ...`: interface, destination
/// and mask in the host's byte order.
fn routes_v4(text: &str) -> impl Iterator<Item = (&str, Ipv4Net)> {
    text.lines().skip(1).filter_map(|line| {
        let words: Vec<&str> = line.split_whitespace().collect();
        let number = |word: &str| u32::from_str_radix(word, 16).ok().map(u32::to_le_bytes);
        let address = Ipv4Addr::from(number(words.get(1)?)?);
        let mask = Ipv4Addr::from(number(words.get(7)?)?);
        let network = Ipv4Net::with_netmask(address, mask).ok()?;
        (network.prefix_len() >= SHORTEST_PREFIX).then_some((*words.first()?, network))
    })
}

/// Parses lines such as `fd00... 40 0000... 00 ... eth0`: destination and prefix in hexadecimal,
/// and the interface at the end.
fn routes_v6(text: &str) -> impl Iterator<Item = (&str, Ipv6Net)> {
    text.lines().filter_map(|line| {
        let mut words = line.split_whitespace();
        let address = v6_address(words.next()?)?;
        let prefix = u8::from_str_radix(words.next()?, 16).ok()?;
        let network = Ipv6Net::new(address, prefix).ok()?;
        let ours =
            !address.is_loopback() && !address.is_multicast() && !address.is_unicast_link_local();
        ((SHORTEST_PREFIX..128).contains(&prefix) && ours)
            .then_some((line.split_whitespace().last()?, network))
    })
}

/// Parses an address of 32 hexadecimal digits without colons.
fn v6_address(digits: &str) -> Option<Ipv6Addr> {
    (digits.len() == 32)
        .then(|| u128::from_str_radix(digits, 16).ok())
        .flatten()
        .map(Ipv6Addr::from)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list<T: ToString>(all: impl Iterator<Item = T>) -> String {
        all.map(|one| one.to_string()).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn the_kernels_tables_are_read() {
        let trie = "Main:\n  +-- 0.0.0.0/0 3 0 5\n     |-- 10.0.0.0\n        /24 link UNICAST\n     \
                    |-- 10.0.0.5\n        /32 host LOCAL\n     |-- 127.0.0.1\n        /32 host LOCAL\n";
        assert_eq!(list(local_v4(trie)), "10.0.0.5");
        let inet6 = "fd00000000000000000000000000000a 02 40 00 80     eth0\n\
                     fe800000000000000000000000000001 02 40 20 80     eth0\n\
                     00000000000000000000000000000001 01 80 10 80       lo\n";
        assert_eq!(list(local_v6(inet6)), "fd00::a");
        let route = "Iface\tDestination\tGateway\tFlags\tRefCnt\tUse\tMetric\tMask\n\
                     eth0\t00000000\t0100000A\t0003\t0\t0\t0\t00000000\t0\t0\t0\n\
                     eth0\t0000000A\t00000000\t0001\t0\t0\t0\t00FFFFFF\t0\t0\t0\n";
        assert_eq!(
            list(routes_v4(route).map(|(interface, route)| format!("{interface} {route}"))),
            "eth0 10.0.0.0/24"
        );
        let zeros = "0".repeat(32);
        let route6 = format!(
            "fd000000000000000000000000000000 40 {zeros} 00 eth0\nfe800000000000000000000000000000 40 {zeros} 00 eth0\n\
             {zeros} 00 {zeros} 00 lo\n"
        );
        assert_eq!(
            list(routes_v6(&route6).map(|(interface, route)| format!("{interface} {route}"))),
            "eth0 fd00::/64"
        );
        assert_eq!(
            memory("MemFree: 1 kB\nMemTotal:       2048 kB\n", "MemTotal:"),
            Some(2 << 20)
        );
    }

    #[test]
    fn the_parts_of_a_default_route_are_ignored() {
        let route = "Iface Destination Gateway Flags RefCnt Use Metric Mask\n\
                     tun0 00000000 0100080A 0003 0 0 0 00000080\n\
                     tun0 00000080 0100080A 0003 0 0 0 00000080\n\
                     tun0 0000000A 0100080A 0003 0 0 0 000000FF\n";
        assert_eq!(list(routes_v4(route).map(|(_, route)| route)), "10.0.0.0/8");
        let zeros = "0".repeat(30);
        let routes = [("00", 1), ("80", 1), ("20", 3), ("fc", 7), ("fd", 8)];
        let lines = routes.map(|(start, prefix)| format!("{start}{zeros} {prefix:02x} tun0\n"));
        let route6 = lines.concat();
        assert_eq!(list(routes_v6(&route6).map(|(_, route)| route)), "fd00::/8");
    }

    #[test]
    fn nonsense_gives_nothing() {
        for text in [
            "",
            "\n\n",
            "a b c d e f g h i",
            "zz 40\n|-- x\n/32 host LOCAL",
        ] {
            assert_eq!(list(local_v4(text)), "");
            assert_eq!(list(local_v6(text)), "");
            assert_eq!(routes_v4(text).count(), 0);
            assert_eq!(routes_v6(text).count(), 0);
            assert_eq!(memory(text, "MemTotal:"), None);
        }
    }

    #[test]
    fn this_machine_has_something() {
        let machine = Machine {
            labels: BTreeMap::new(),
            own_bridges: String::new(),
            member: None,
        };
        let machine = machine.describe();
        assert!(
            machine.cpu_nanos >= 1_000_000_000
                && machine.memory_bytes > 0
                && !machine.name.is_empty()
        );
    }
}
