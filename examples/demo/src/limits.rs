//! The limits of the tools.

use std::time::Duration;

/// The size of a request line with its headers, in bytes.
pub(super) const HEAD_BYTES: usize = 16 * 1024;
/// The size of a request body, response body, or stored value, in bytes.
pub(super) const BODY_BYTES: usize = 1024 * 1024;
/// The number of connections at the same time. Others wait in the kernel.
pub(super) const CONNECTIONS: usize = 256;
/// The number of requests per connection.
pub(super) const REQUESTS_PER_CONNECTION: usize = 100_000;
/// The time that a connection may be idle, or a request may take to arrive.
pub(super) const IDLE: Duration = Duration::from_secs(30);
/// The time to finish open requests after SIGTERM.
pub(super) const DRAIN: Duration = Duration::from_secs(5);
/// The part of that time in which a new connection can still send its first request.
pub(super) const FIRST_REQUEST: Duration = Duration::from_millis(500);
/// The time for a request of the client and its response.
pub(super) const EXCHANGE: Duration = Duration::from_secs(5);
/// The time for an answer of a DNS server.
pub(super) const DNS_ANSWER: Duration = Duration::from_secs(2);
/// The number of attempts per DNS server.
pub(super) const DNS_ATTEMPTS: usize = 2;
/// The size of a DNS answer over UDP, in bytes. RFC 1035 (4.2.1) allows 512; some servers send
/// more.
pub(super) const DNS_MESSAGE: usize = 4096;
/// The length of a key in characters.
pub(super) const KEY_CHARS: usize = 128;
/// The size of an echoed datagram, in bytes.
pub(super) const DATAGRAM: usize = 2048;
/// The size of an echoed line, in bytes.
pub(super) const LINE: u64 = 64 * 1024;
