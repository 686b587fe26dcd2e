//! The limits of this crate.

use std::time::Duration;

/// The connections at one time. Each open page has one.
pub(crate) const CONNECTIONS: usize = 128;
/// The size of the form of an action.
pub(crate) const FORM_BYTES: usize = 4 << 10;
/// How long the answer to an action waits for its end. The page shows the rest.
pub(crate) const ACTION_WAIT: Duration = Duration::from_secs(120);
/// The shells at one time.
pub(crate) const SHELLS: usize = 16;
/// The size of a message to a shell. The page splits longer input.
pub(crate) const SHELL_MESSAGE_BYTES: usize = 16 << 10;
/// The messages that wait for a shell to read them.
pub(crate) const SHELL_INPUTS: usize = 1_024;
/// The messages of a shell that its page may have yet to draw.
pub(crate) const SHELL_BACKLOG: usize = 16;
/// After Ctrl-C, a shell's output counts as ended after this pause.
pub(crate) const SHELL_QUIET: Duration = Duration::from_millis(100);
/// The longest time for which that output is discarded.
pub(crate) const SHELL_FLUSH: Duration = Duration::from_secs(2);

/// The shortest time between two updates of a page.
pub(crate) const PUSH_PAUSE: Duration = Duration::from_millis(150);
/// The time between two events that tell a page that its connection works. `page.js` expects one within 10 seconds.
pub(crate) const HEARTBEAT: Duration = Duration::from_secs(3);
/// How long the engine may take to answer before a page says that it does not respond.
pub(crate) const ENGINE_SILENCE: Duration = Duration::from_secs(5);
/// The delay before the next attempt to reach the engine.
pub(crate) const RECONNECT: Duration = Duration::from_millis(500);
/// The shortest time between two requests for the parts of the state that a watch does not carry.
pub(crate) const DETAILS_PAUSE: Duration = Duration::from_millis(500);
/// How long the first page waits for the state.
pub(crate) const FIRST_STATE: Duration = Duration::from_secs(3);
/// How long sampling continues without an open page, so that a click on a link keeps the plots.
pub(crate) const LINGER: Duration = Duration::from_secs(10);
/// The longest and the shortest time in a plot.
pub(crate) const PLOT_MS: (u64, u64) = (3_600_000, 60_000);
/// The newest samples, which are kept singly. Older ones are joined.
pub(crate) const FINE_SAMPLES: usize = 150;
/// The time that joined and recorded samples stand for.
pub(crate) const COARSE_MS: u64 = 10_000;
/// The time between two measurements of the disks, while a page shows them.
pub(crate) const DISK_PAUSE: Duration = Duration::from_secs(60);
/// The nodes that are sampled.
pub(crate) const SAMPLED_NODES: usize = 100;

/// The rows of a list on one page.
pub(crate) const ROWS: usize = 50;
/// The replicas of each service on the page of a stack.
pub(crate) const FIRST_REPLICAS: usize = 6;
/// The events that are kept for each replica.
pub(crate) const REPLICA_EVENTS: usize = 50;
/// The problems with their explanation.
pub(crate) const PROBLEMS: usize = 12;
/// The problems that the overview shows before a click.
pub(crate) const FIRST_PROBLEMS: usize = 8;
/// The same for the page of a stack, whose table shows the failing services too.
pub(crate) const FIRST_STACK_PROBLEMS: usize = 3;
/// The lines of its log that a problem shows.
pub(crate) const LAST_LINES: u64 = 5;
/// The published ports in the row of a service.
pub(crate) const PORTS: usize = 4;
/// The services in a graph that is expanded at first.
pub(crate) const OPEN_GRAPH_SERVICES: usize = 8;
/// The services in a graph.
pub(crate) const GRAPH_SERVICES: usize = 100;

/// The containers whose logs a page follows.
pub(crate) const LOG_TASKS: usize = 200;
/// The old lines that a page begins with, and the lines of one update. Earlier ones are counted, and left out.
pub(crate) const LINES_AT_ONCE: usize = 400;
/// The lines on each side of a match that a page shows on request.
pub(crate) const CONTEXT_LINES: u64 = 10;
/// The lines of a stack trace that form one entry.
pub(crate) const TRACE_LINES: usize = 1_000;
/// The longest time between two lines of a stack trace.
pub(crate) const TRACE_PAUSE_MS: u64 = 1_000;
/// The characters of a line that are shown.
pub(crate) const LINE_CHARS: usize = 2_000;
/// The bytes on each side of a match that is shown apart from the beginning of its line.
pub(crate) const EXCERPT_BYTES: usize = 80;
/// The size of a line of JSON that unfolds.
pub(crate) const JSON_BYTES: usize = 16 << 10;
/// The last lines of a run's output.
pub(crate) const OUTPUT_LINES: usize = 500;

/// The newest entries of the audit log that a page can show.
pub(crate) const AUDIT_ENTRIES: usize = 1_000;
/// The time between two requests for them, or for the output of a running job.
pub(crate) const POLL_PAUSE: Duration = Duration::from_secs(3);

/// The connections of the shared dashboard at one time.
pub(crate) const SHARED_CONNECTIONS: usize = 1_000;
/// The sessions that one of its containers serves at one time.
pub(crate) const SESSIONS: usize = 200;
/// The time between two checks whether a page still uses the state of a session.
pub(crate) const SESSION_IDLE: Duration = Duration::from_secs(60);
/// The length of a token or of a user's name in a request.
pub(crate) const TOKEN_BYTES: usize = 128;
/// How long a request waits for the engine to check its session.
pub(crate) const ENGINE_ANSWER: Duration = Duration::from_secs(10);
