//! Limits of the engine.

use std::time::Duration;

/// How long the kernel may take to release the name of a killed engine.
pub(crate) const NAME_WAIT: Duration = Duration::from_secs(1);
/// The delay between two attempts to take the name.
pub(crate) const NAME_RETRY: Duration = Duration::from_millis(5);
/// How long the services may fail to start again, because work of the old ones still uses the data directory.
pub(crate) const RESTART_WAIT: Duration = Duration::from_secs(5);
/// The delay between two attempts to start the services again.
pub(crate) const RESTART_RETRY: Duration = Duration::from_millis(20);
/// How long an engine whose manager has failed keeps telling its clients why.
pub(crate) const FAILURE_NOTICE: Duration = Duration::from_secs(2);
/// How long running requests may take once the engine stops. Most of them only wait for events.
pub(crate) const LAST_ANSWERS: Duration = Duration::from_millis(500);
/// How long `orc leave --force` tries to reach the manager.
pub(crate) const FORCED_LEAVE: Duration = Duration::from_secs(1);
/// How long a node waits for the leader at its start, before it answers its own users.
pub(crate) const MANAGER_WAIT: Duration = Duration::from_secs(2);
/// How long a call waits for a route to the leader.
pub(crate) const ROUTE_WAIT: Duration = Duration::from_secs(5);
/// The longest delay before the first attempt to find a new route. It doubles up to [`ROUTE_RETRY_LONGEST`].
pub(crate) const ROUTE_RETRY_MS: u64 = 50;
pub(crate) const ROUTE_RETRY_LONGEST: Duration = Duration::from_secs(1);
/// A node tries another manager if its own is silent for twice this time.
pub(crate) const MANAGER_KEEP_ALIVE: Duration = Duration::from_millis(750);
/// The same if the node cannot change to another manager. After a long cut, a new connection works sooner than the old one.
pub(crate) const ONLY_MANAGER_KEEP_ALIVE: Duration = Duration::from_secs(2);
/// The delay between two attempts to change the role of a node.
pub(crate) const ROLE_RETRY: Duration = Duration::from_secs(5);
/// How long the former address of a node may take to answer. If it does, this machine may be a copy.
pub(crate) const OLD_ADDRESS_WAIT: Duration = Duration::from_millis(100);
/// How long the engine at that address may take to show its certificate.
pub(crate) const TWIN_HANDSHAKE_WAIT: Duration = Duration::from_secs(3);
/// How long `orc cluster recover` waits beyond the election timeout, to see whether the managers have a leader.
pub(crate) const ELECTION_WAIT: Duration = Duration::from_secs(1);
/// How long a node must be without a leader before it asks whether its certificate is the reason.
pub(crate) const CUT_OFF: Duration = Duration::from_secs(1);
/// The longest delay between two attempts to renew or report a certificate.
pub(crate) const RENEWAL_RETRY_LONGEST: Duration = Duration::from_secs(10);
/// The longest wait for the time of a renewal. Timers notice neither a suspended machine nor a corrected clock.
pub(crate) const RENEWAL_CHECK: Duration = Duration::from_secs(30);
/// How long a shutdown waits for an engine that has the lock, but no socket.
pub(crate) const LOCK_WAIT: Duration = Duration::from_secs(60);
/// How long the host check waits for its kernel probe, or for a program to print its version.
pub(crate) const HOST_CHECK: Duration = Duration::from_secs(30);
/// The bytes of output that the host check reads from such a process.
pub(crate) const HOST_CHECK_OUTPUT: u64 = 64 << 10;
/// The connections for metrics at one time.
pub(crate) const SCRAPES: usize = 16;
/// How long each may last.
pub(crate) const SCRAPE_TIME: Duration = Duration::from_secs(20);
/// How long a scrape waits for the leader's view of sources.
pub(crate) const SOURCES_WAIT: Duration = Duration::from_secs(1);
/// How long it waits for the list of problems. Prometheus gives up after ten seconds by default.
pub(crate) const PROBLEMS_WAIT: Duration = Duration::from_secs(7);
/// The lines that `orc engine logs` takes from the end of the journal over SSH.
pub(crate) const JOURNAL_LINES: usize = 100_000;
/// The bytes that it prints at most.
pub(crate) const LOG_BYTES: usize = 16 << 20;
