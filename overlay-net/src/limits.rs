//! Every limit of this crate, in one place.

use std::num::NonZeroU32;
use std::time::Duration;

/// Longest id of a network or namespace, in bytes: both fit into a port's alias (255 bytes) with its addresses.
pub const MAX_ID: usize = 72;

/// Longest name of an interface inside a namespace, in bytes (`IFNAMSIZ` less the final zero).
pub const MAX_INTERFACE: usize = 15;

/// Most backends of one VIP or published port that receive connections; more are left out.
pub const MAX_BACKENDS: usize = 256;

/// Connections that one proxy carries at a time; more wait.
pub const PROXY_CONNECTIONS: usize = 1_024;

/// Connections that wait to be accepted by one proxy.
pub const PROXY_BACKLOG: i32 = 1_024;

/// UDP flows that are forwarded at a time for one port, and by the relay to other hosts; a further one replaces the oldest.
pub const UDP_FLOWS: usize = 2_048;

/// Longest datagram a proxy carries, in bytes.
pub const UDP_PACKET: usize = 65_535;

/// How long a proxy waits for one backend.
pub const PROXY_CONNECT: Duration = Duration::from_secs(5);

/// How long a forwarded UDP flow may be silent before it is forgotten.
pub const UDP_SILENCE: Duration = Duration::from_secs(120);

/// Questions one container may ask per second, in the long run; more get no answer.
pub const DNS_PER_SECOND: NonZeroU32 = NonZeroU32::new(5_000).unwrap();

/// Questions one container may ask at once after a silence.
pub const DNS_BURST: NonZeroU32 = NonZeroU32::new(10_000).unwrap();

/// Longest question that is read, in bytes.
pub const DNS_QUESTION: usize = 4_096;

/// Longest answer by UDP, in bytes: it passes every network unfragmented (the "DNS flag day 2020" value).
pub const DNS_UDP: usize = 1_232;

/// Questions of one container that wait for the machine's resolvers at a time.
pub const DNS_FORWARDS: usize = 64;

/// The longest wait for one of the machine's resolvers, whatever `options timeout` says.
pub const DNS_FORWARD: Duration = Duration::from_secs(30);

/// Sets of servers that services ask for themselves; each has a resolver with a cache of its own.
pub const DNS_RESOLVERS: usize = 256;
/// Foreign answers that are remembered.
pub const DNS_CACHE: u64 = 256;

/// TCP connections of one container at a time.
pub const DNS_CONNECTIONS: usize = 16;

/// Questions on one TCP connection.
pub const DNS_PER_CONNECTION: usize = 1_000;

/// How long a TCP connection may be silent.
pub const DNS_IDLE: Duration = Duration::from_secs(10);

/// Queries of one namespace that are answered after a restart of the engine. The default buffer of a socket holds as many.
pub const DNS_HELD: usize = 256;

/// How long a restart waits for a sign that the engine serves names in a namespace, before it asks again.
pub const DNS_PROBE: Duration = Duration::from_millis(50);

/// How long a new engine may take to serve names in all namespaces.
pub const DNS_RESUME: Duration = Duration::from_secs(5);

/// Connections that the relay carries at a time for one port, and to other hosts; more wait.
pub const RELAY_CONNECTIONS: usize = 8_192;

/// The most bytes of a relayed connection that are on their way in one direction.
pub const RELAY_BUFFER: usize = 1 << 20;

/// Buffers of that size that the relay keeps for later.
pub const RELAY_IDLE_PIPES: usize = 4;

/// How long the relay may take to start or to answer.
pub const RELAY_ANSWER: Duration = Duration::from_secs(30);

/// How long a connection to another host waits for its container to finish the handshake.
pub const RELAY_HANDSHAKE: Duration = Duration::from_secs(10);

/// The pause after a failure to start the relay or to accept a connection.
pub const RELAY_RETRY: Duration = Duration::from_millis(100);

/// How long a relayed connection may be silent before it is probed.
pub const RELAY_SILENCE: Duration = Duration::from_secs(120);

/// The most other nodes with which tasks see the addresses of their clients. Each node adds routing rules, which the kernel
/// reads one by one for each packet.
pub const ANSWERED_NODES: usize = 256;

/// The most new peers with which WireGuard shakes hands before there is traffic.
pub const GREETED_PEERS: usize = 256;

/// How long the process for WireGuard may take to start or to answer.
pub const WIREGUARD_ANSWER: Duration = Duration::from_secs(10);

/// The milliseconds for each attempt to reach another node. The first ones may fail because the nodes have just learned each
/// other's addresses.
pub const PATH_ATTEMPTS_MS: [u64; 9] = [2, 4, 8, 20, 40, 80, 200, 400, 800];

/// The threads that close the DNS sockets of all containers when the engine stops.
pub(crate) const DNS_CLOSERS: usize = 64;

/// How long a decrypted segment of a TCP stream waits for the next one.
pub(crate) const SEGMENT_WAIT: Duration = Duration::from_micros(100);

/// The first pause before a failed repair is repeated. It doubles up to the longest one.
pub(crate) const REPAIR_RETRY: Duration = Duration::from_millis(100);
pub(crate) const REPAIR_RETRY_LONGEST: Duration = Duration::from_secs(3);

/// Failed repairs in a row that are not a fault yet, because a network service that restarts removes addresses for a moment.
pub(crate) const UNREPORTED_REPAIR_FAILURES: u32 = 4;
