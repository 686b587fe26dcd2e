//! The limits of the proxy. By default, none of them restricts the duration or the size of a request that makes progress.

use std::num::NonZeroUsize;
use std::time::Duration;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::time::Instant;

use crate::table::Front;

/// Bytes of the headers of a request.
pub(crate) const HEADER_BYTES: u32 = 64 << 10;
/// The time for which the body of a request is still read after its refusal.
pub(crate) const DISCARD: Duration = Duration::from_secs(10);
/// Headers of a response. hyper's default is 100.
pub(crate) const RESPONSE_HEADERS: usize = 512;
/// Bytes of the addresses and extensions in a header of the PROXY protocol, version 2.
pub(crate) const PROXY_HEADER_BYTES: usize = 4 << 10;
/// Responses that the whole proxy compresses at once. Further ones stay uncompressed.
pub(crate) const COMPRESSED_RESPONSES: usize = 256;
/// A smaller response fits into one packet anyway.
pub(crate) const SMALLEST_COMPRESSED_BYTES: u64 = 1_024;
/// Pairs of a route and a client whose request rate the proxy remembers. Each takes about 150 bytes.
pub(crate) const RATE_LIMITED_CLIENTS: NonZeroUsize = NonZeroUsize::new(100_000).unwrap();
/// Bytes of a compiled pattern, and of its cache in each worker. Compose files have a lower limit.
pub(crate) const PATTERN_BYTES: usize = 256 << 10;
/// Placeholders that are filled in on one error page, so that a long message cannot make it huge.
pub(crate) const PLACEHOLDERS: usize = 32;
/// The least time between two lines of a worker about the errors of a route.
pub(crate) const ERROR_LOG_PAUSE: Duration = Duration::from_secs(1);
/// The time without an error after which the earlier errors of a route no longer count.
pub(crate) const ERROR_MEMORY: Duration = Duration::from_secs(120);
/// Bytes that wait in the proxy for each direction of a request, beyond the window of HTTP/2.
pub(crate) const BUFFER_BYTES: usize = 128 << 10;
/// Bytes that wait for each direction of a WebSocket.
pub(crate) const TUNNEL_BYTES: usize = 8 << 10;
/// Open requests on an HTTP/2 connection. Servers should allow at least this many.
pub(crate) const STREAMS: u32 = 100;
/// Bytes that a service may send ahead on one HTTP/2 stream.
pub(crate) const STREAM_WINDOW: u32 = 256 << 10;
/// Connections that wait in the kernel.
pub(crate) const BACKLOG: i32 = 4_096;
/// The pause after `accept` has failed, usually for lack of file descriptors.
pub(crate) const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// The time to connect to a backend. It allows for one lost packet.
pub(crate) const CONNECT: Duration = Duration::from_secs(2);
/// The least time for which a backend gets no request after a failed connect.
pub(crate) const CONNECT_PAUSE: Duration = Duration::from_millis(100);
/// How often a request that is safe to repeat is sent again.
pub(crate) const RETRIES: u32 = 2;
/// The cost of a bcrypt hash. A check at this cost takes a few seconds.
pub(crate) const BCRYPT_COST: u32 = 15;
/// Threads of a worker that check passwords.
pub(crate) const PASSWORD_THREADS: usize = 1;
/// Bytes of a message on the link.
pub(crate) const TABLE_BYTES: usize = 128 << 20;
/// The time in which the proxy must answer the engine.
pub(crate) const LINK_ANSWER: Duration = Duration::from_secs(30);
/// The first and the longest pause before the proxy connects to the engine again.
pub(crate) const LINK_PAUSE: (Duration, Duration) =
    (Duration::from_millis(20), Duration::from_secs(5));
/// Lines of the access log that wait for their reader. Further lines are dropped and counted.
pub(crate) const LOG_LINES: usize = 4_096;
/// Bytes of each text from a client in the access log.
pub(crate) const LOG_TEXT_BYTES: usize = 1_024;

/// The limits that depend on the machine, or that tests lower.
#[derive(Clone, Copy)]
pub(crate) struct Limits {
    /// Threads that serve connections.
    pub(crate) workers: usize,
    /// Open connections from clients. Further ones wait in the kernel.
    pub(crate) connections: u32,
    /// Requests of one route that wait for a backend in one worker.
    pub(crate) held_requests: usize,
    /// The time for which a request waits for a backend, or for the check of its password.
    pub(crate) hold: Duration,
    /// The time for the TLS handshake and the headers of the first request.
    pub(crate) first_request: Duration,
    /// The time from the end of a request to the end of the next headers. Load balancers commonly keep connections for 60 s.
    pub(crate) idle: Duration,
    /// The time for which open requests may transfer nothing.
    pub(crate) silence: Duration,
    /// The same for a WebSocket.
    pub(crate) tunnel_silence: Duration,
    /// The same for an answer from a backend that has left the table, unless the table had its time. Its machine may be gone, and then nothing closes the connection.
    pub(crate) leaving_silence: Duration,
    /// The time for which an unused connection to a backend stays open. Node.js closes its end after 5 s.
    pub(crate) backend_idle: Duration,
    /// The same for a request that cannot be repeated. gunicorn closes its end after 2 s, and a request could cross that.
    pub(crate) backend_fresh: Duration,
    /// The time between two questions to a login service about an open request.
    pub(crate) login_recheck: Duration,
    /// The time in which a connection that should close may still send.
    pub(crate) linger: Duration,
    /// The time in which open requests must finish after SIGTERM.
    pub(crate) stop: Duration,
}

impl Limits {
    pub(crate) const DEFAULT: Self = Self {
        workers: 16,
        connections: 50_000,
        held_requests: 4_096,
        hold: Duration::from_secs(30),
        first_request: Duration::from_secs(10),
        idle: Duration::from_secs(75),
        silence: Duration::from_secs(600),
        tunnel_silence: Duration::from_secs(3_600),
        leaving_silence: Duration::from_secs(40),
        backend_idle: Duration::from_secs(4),
        backend_fresh: Duration::from_secs(1),
        login_recheck: Duration::from_secs(5),
        linger: Duration::from_secs(1),
        stop: Duration::from_secs(35),
    };

    /// Returns these limits with the timeouts that a table sets.
    pub(crate) fn with(self, front: &Front) -> Self {
        Self {
            idle: front.idle_timeout.unwrap_or(self.idle),
            silence: front.request_timeout.unwrap_or(self.silence),
            tunnel_silence: front.websocket_timeout.unwrap_or(self.tunnel_silence),
            ..self
        }
    }

    /// Raises the limit of open files as far as allowed, and returns the limits that suit it and the processors.
    pub(crate) fn of_this_process() -> Self {
        let maximum = getrlimit(Resource::Nofile).maximum;
        let current = maximum;
        // After a failure, the old limit counts.
        let _ = setrlimit(Resource::Nofile, Rlimit { current, maximum });
        let files = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
        // A client needs a second descriptor for its backend, and the pools need some more.
        let connections = u32::try_from(files / 3).unwrap_or(u32::MAX);
        let processors = std::thread::available_parallelism().map_or(1, usize::from);
        Self {
            workers: processors.min(Self::DEFAULT.workers),
            connections: connections.min(Self::DEFAULT.connections),
            ..Self::DEFAULT
        }
    }
}

/// Waits for a deadline that moves, so that progress costs a store instead of a new timer. A deadline that moves closer is
/// noticed within `step`.
pub(crate) async fn expiry(step: Duration, deadline: impl Fn() -> Instant) {
    loop {
        let (now, deadline) = (Instant::now(), deadline());
        if deadline <= now {
            return;
        }
        // The passing of time is the event itself.
        tokio::time::sleep_until(deadline.min(now + step)).await;
    }
}
