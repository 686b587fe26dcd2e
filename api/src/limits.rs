//! Limits for data that crosses a process boundary.

use std::time::Duration;

/// Maximum size of a message in bytes. Images, blobs and logs are sent as streams of [`CHUNK_BYTES`], so the largest
/// messages are the specs of stacks.
pub const MAX_MESSAGE_BYTES: usize = 32 * 1024 * 1024;
/// Maximum size of a stack's spec in bytes. Its log entry must fit into a message.
pub const MAX_STACK_BYTES: usize = 30 * 1024 * 1024;
/// Maximum size of a manager's answer to a command. It may list the whole state, which has the same limit.
pub const MAX_LISTING_BYTES: usize = 2 * 1024 * 1024 * 1024 - 1;
/// Bytes of specs up to which a view repeats them for each task.
pub const REPEATED_SPEC_BYTES: usize = 1024 * 1024;
/// Size of a chunk in a stream, in bytes.
pub const CHUNK_BYTES: usize = 128 * 1024;
/// Bytes of assignments in one message. Each session keeps a buffer of twice this size, and 312 bytes for each message of
/// its largest update.
pub const ASSIGNMENT_BYTES: usize = 2_000;
/// The first size in bytes of the buffers of a call.
pub(crate) const FIRST_BUFFER_BYTES: usize = 256;
/// Bytes up to which the waiting messages of a stream are sent together.
pub(crate) const JOINED_MESSAGES_BYTES: usize = 32 * 1024;
/// Maximum size of a secret or config in bytes. Docker Swarm has the same limit for configs.
pub const MAX_BLOB_BYTES: usize = 1_000 * 1024;
/// Maximum length of an error message in bytes. It is sent in a header, and all headers together are limited to 16
/// KiB.
pub const MAX_ERROR_TEXT_BYTES: usize = 3 * 1024;
/// Maximum length of the error details in bytes, for the same reason.
pub const MAX_ERROR_DETAIL_BYTES: usize = 6 * 1024;
/// Concurrent requests on one connection.
pub const MAX_CONCURRENT_REQUESTS: u32 = 1_024;
/// Concurrent connections to one socket. Further ones are closed.
pub const MAX_CLIENTS: usize = 1_024;
/// Concurrent connections of other nodes. They do not count as [`MAX_CLIENTS`]. Further ones are closed. A node
/// has one for its session, and may have another one for commands or images.
pub const MAX_NODE_CONNECTIONS: usize = 2 * cluster::limits::NODES;
/// Concurrent connections of clients that have not shown a certificate. Further ones are closed.
pub const MAX_STRANGERS: usize = 256;
/// Concurrent requests of clients without a certificate. Each can fill the memory up to the limit of its message.
pub const MAX_STRANGER_REQUESTS: usize = 16;
/// How long a client may take to prove its identity.
pub const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a client without a certificate may stay. It needs only one request, to join.
pub const STRANGER_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a client waits for another node to answer.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a client waits for one address of a node before it also tries the next one.
pub const CONNECT_STAGGER: Duration = Duration::from_millis(100);
/// The time between attempts to connect to a host that does not answer.
pub const CONNECT_AGAIN: Duration = Duration::from_millis(250);
/// How long a forwarded connection may take to deliver what it has got from an end that has left.
pub(crate) const LAST_BYTES: Duration = Duration::from_secs(2);
/// The length of the line that names the user of a connection.
pub(crate) const CREDENTIAL_BYTES: usize = 1_024;
/// The blobs and build contexts that are remembered for each user.
pub(crate) const REMEMBERED_UPLOADS: usize = 10_000;
/// How long a call waits for its entry in the audit log.
pub(crate) const AUDIT_WAIT: Duration = Duration::from_secs(10);
/// The shortest time between two checks whether the caller of an open call still has its role.
pub(crate) const ACCESS_CHECK_PAUSE: Duration = Duration::from_millis(500);
/// The longest such time.
pub(crate) const ACCESS_CHECK_INTERVAL: Duration = Duration::from_secs(30);
/// The smallest change of the system clock that an engine follows, in milliseconds.
#[cfg(target_os = "linux")]
pub(crate) const CLOCK_STEP_MS: u64 = 2_000;
