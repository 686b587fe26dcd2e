//! An HTTP and HTTPS proxy that chooses a service by host name and path.
//!
//! ```text
//! engine ── link ──► table ──► routing ──┬─► worker ─┐
//!                                        └─► worker ─┴─ connection ─► request ─► forward ─► pool ─► service
//!                                              ▲
//! clients ─────────────────────────────► server (accepts)
//! ```
//!
//! The engine describes all routes in a [`Table`], and sends it through a [`Link`]. The proxy's process calls [`run`].
//!
//! Invariant: a connection stays on one thread, which has its own counters and its own connections to services. Workers share
//! the compiled table, which they read without a lock. Only routes with a rate limit or compression share more.
//! Invariant: a new table closes no connection that is in use, except for the WebSockets that maintenance mode excludes.
//! Invariant: a route with an invalid setting refuses its requests. They do not reach a route with a shorter path.
//!
//! Invariant: a new table is acknowledged only when every thread uses it.

mod access_log;
mod auth;
mod balance;
mod body;
mod compress;
mod connection;
mod cors;
mod counters;
mod early_response;
mod failures;
mod forward;
#[cfg(test)]
#[path = "../../tests/fuzz/inputs.rs"]
mod fuzz;
mod headers;
mod host;
mod limits;
mod link;
mod page;
mod path;
mod pool;
mod proxy_protocol;
mod rate_limit;
mod redirect;
mod request;
mod rewrite;
mod routing;
mod rule;
mod server;
mod session;
mod sticky;
pub mod table;
#[cfg(test)]
mod tests;
mod tls;
mod tunnel;
mod worker;

use std::io::{self, Write};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener};
use std::path::PathBuf;

use rustix::net::{AddressFamily, SocketFlags, SocketType};
use tokio::signal::unix::{SignalKind, signal};

pub use counters::{Counters, ErrorStreak, LATENCY_BOUNDS, RecentFailures};
pub use link::Link;
pub use routing::Problem;
pub use table::Table;

/// The sockets of a proxy.
pub struct Config {
    /// Receives plain HTTP. A listener at `[::]` serves both IP versions.
    pub http: TcpListener,
    /// Receives HTTPS.
    pub https: TcpListener,
    /// Receives the health checks of load balancers.
    pub health: TcpListener,
    /// The unix socket at which the engine listens.
    pub engine_socket: PathBuf,
    /// Receives the causes of errors, and one line for each request while the table turns the access log on.
    pub access_log: Box<dyn Write + Send>,
}

/// Binds a port for both IP versions, or for IPv4 if the kernel has no other. The proxy listens when it has its first table,
/// so an open port means that it is ready.
///
/// # Errors
/// The port is in use.
pub fn bind(port: u16) -> io::Result<TcpListener> {
    let bind = |family, address: IpAddr| {
        let socket =
            rustix::net::socket_with(family, SocketType::STREAM, SocketFlags::CLOEXEC, None)?;
        rustix::net::sockopt::set_socket_reuseaddr(&socket, true)?;
        rustix::net::bind(&socket, &SocketAddr::new(address, port))?;
        Ok(TcpListener::from(socket))
    };
    let both: io::Result<_> = bind(AddressFamily::INET6, Ipv6Addr::UNSPECIFIED.into());
    both.or_else(|_| bind(AddressFamily::INET, Ipv4Addr::UNSPECIFIED.into()))
}

/// Runs the proxy until SIGTERM or SIGINT, and then until the open requests have finished. Creates its own threads and runtimes.
///
/// # Errors
/// Fails if it cannot start. A missing engine is not an error.
pub fn run(config: Config) -> io::Result<()> {
    let limits = limits::Limits::of_this_process();
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    runtime.block_on(async {
        let mut terminate = signal(SignalKind::terminate())?;
        let mut interrupt = signal(SignalKind::interrupt())?;
        let stop = async {
            tokio::select! {
                _ = terminate.recv() => {}
                _ = interrupt.recv() => {}
            }
        };
        server::serve(config, limits, stop).await
    })
}
