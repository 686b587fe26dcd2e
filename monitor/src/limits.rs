//! The limits of this crate.

use std::time::Duration;

/// How long a round waits for the readings of nodes. Later ones count in the next round.
pub(crate) const READINGS_WAIT: Duration = Duration::from_millis(1_500);

/// The shortest time between two looks at the state for notifications.
pub(crate) const LOOK_PAUSE: Duration = Duration::from_secs(1);
/// A container that has restarted after a failure still counts as failing for this long.
pub(crate) const RECOVERY_MS: u64 = 10_000;
/// A service that crashes again within this time has the same problem.
pub(crate) const RELAPSE_MS: u64 = 30_000;
/// How long a service must fail before a message says so. A single crash takes less.
pub(crate) const FAILING_MS: u64 = 15_000;
/// The characters of a message's text.
pub(crate) const TEXT_CHARS: usize = 1_000;
/// The messages that wait for one receiver. Further ones are dropped.
pub(crate) const WAITING_MESSAGES: usize = 100;
/// How long a receiver may take to answer.
pub(crate) const DELIVERY_TIME: Duration = Duration::from_secs(10);
/// The seconds before each attempt to deliver a message.
pub(crate) const ATTEMPT_DELAYS: [u64; 4] = [0, 2, 10, 60];

/// The connections for metrics at one time.
pub(crate) const SCRAPES: usize = 16;
/// How long each may last.
pub(crate) const SCRAPE_TIME: Duration = Duration::from_secs(20);
/// How long a scrape waits for the leader's view of sources.
pub(crate) const SOURCES_WAIT: Duration = Duration::from_secs(1);

/// The pause between two checks of firewalls and clocks, for each hundred nodes.
pub(crate) const CHECK_PAUSE: Duration = Duration::from_secs(10);
/// The pause before the check that confirms a new problem.
pub(crate) const CHECK_AGAIN: Duration = Duration::from_secs(2);
/// The least time between two looks at the spare copies of a stack. Each look reads all revisions.
pub(crate) const COPIES_PAUSE: Duration = Duration::from_millis(25);
