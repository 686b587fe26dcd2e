//! Constants that decisions depend on.

use std::net::Ipv4Addr;

/// The default of `monitor` in `update_config`, in milliseconds; the same as in Swarm.
pub const MONITOR_MS: u64 = 5_000;

/// The pools of /24 subnets for networks that declare none, each as its first and last subnet. A
/// later pool is used if nodes route the whole earlier ones elsewhere. VPNs often route all of
/// 10.0.0.0/8. The pools must leave out 10.192.0.0/13, where the nodes have their own addresses.
pub const POOLS: [(Ipv4Addr, Ipv4Addr); 3] = [
    (Ipv4Addr::new(10, 201, 0, 0), Ipv4Addr::new(10, 254, 255, 0)),
    (Ipv4Addr::new(172, 16, 0, 0), Ipv4Addr::new(172, 31, 255, 0)),
    (
        Ipv4Addr::new(192, 168, 0, 0),
        Ipv4Addr::new(192, 168, 255, 0),
    ),
];

/// The range of automatically chosen host ports, which IANA leaves to everyone (RFC 6335, section
/// 6).
pub const FREE_PORTS: std::ops::RangeInclusive<u16> = 49_152..=65_535;

/// The number of rounds after which a dry run returns an incomplete plan. A rolling update takes about ten per group.
pub const PLANNED_ROUNDS: usize = 5_000;
/// The further rounds for each service of the planned stack, which may form one dependency chain.
pub const PLANNED_ROUNDS_PER_SERVICE: usize = 20;

/// The prefix length of the subnets that a full network gets.
pub const FURTHER_PREFIX: u8 = 22;

/// The number of these subnets in one network, which makes room for 10,000 endpoints.
pub const FURTHER_SUBNETS: usize = 10;
/// The nodes that keep each image, so that any one of them may fail.
pub(crate) const IMAGE_COPIES: usize = 2;
/// The delay up to which a run counts as on time.
pub const ON_TIME_MS: u64 = 10_000;
/// Milliseconds after the deadline of a rollout from which it gets its time again instead of failing.
pub(crate) const MISSED_DEADLINE_MS: u64 = 30_000;
/// Milliseconds in which a node that has returned reports what has happened to its containers.
pub(crate) const RETURN_REPORT_MS: u64 = 2_000;
