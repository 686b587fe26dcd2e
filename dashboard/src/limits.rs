//! The limits of this crate.

use std::time::Duration;

/// The connections at one time. Each open page has one.
pub(crate) const CONNECTIONS: usize = 128;
/// The size of the form of an action.
pub(crate) const FORM_BYTES: usize = 4 << 10;
/// How long the answer to an action waits for its end. The page shows the rest.
pub(crate) const ACTION_WAIT: Duration = Duration::from_secs(3);

/// The shortest time between two updates of a page.
pub(crate) const PUSH_PAUSE: Duration = Duration::from_millis(150);
/// The delay before the next attempt to reach the engine.
pub(crate) const RECONNECT: Duration = Duration::from_millis(500);
/// The shortest time between two requests for the parts of the state that a watch does not carry.
pub(crate) const DETAILS_PAUSE: Duration = Duration::from_millis(500);
/// How long the first page waits for the state.
pub(crate) const FIRST_STATE: Duration = Duration::from_secs(3);
/// How long sampling continues without an open page, so that a click on a link keeps the plots.
pub(crate) const LINGER: Duration = Duration::from_secs(10);
/// The samples in a plot.
pub(crate) const SAMPLES: usize = 60;
/// The nodes that are sampled.
pub(crate) const SAMPLED_NODES: usize = 100;

/// The rows of a list on one page.
pub(crate) const ROWS: usize = 50;
/// The replicas of each service on the page of a stack.
pub(crate) const FIRST_REPLICAS: usize = 6;
/// The problems with their explanation.
pub(crate) const PROBLEMS: usize = 12;
/// The services in a graph.
pub(crate) const GRAPH_SERVICES: usize = 100;

/// The containers whose logs a page follows.
pub(crate) const LOG_TASKS: usize = 200;
/// The old lines of all containers together that a page begins with.
pub(crate) const OLD_LINES: u64 = 400;
/// The old lines that a search reads.
pub(crate) const SEARCHED_LINES: u64 = 100_000;
/// The lines of one update. Earlier ones are counted, and left out.
pub(crate) const LINES_AT_ONCE: usize = 400;
/// The characters of a line that are shown.
pub(crate) const LINE_CHARS: usize = 2_000;
/// Jobs on the page of a stack.
pub(crate) const JOBS: usize = 50;
/// Routes on the page of a stack.
pub(crate) const ROUTES: usize = 50;
