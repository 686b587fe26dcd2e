//! Connects the networks of an ordinary user's engine with those of the host.
//!
//! ```text
//! containers ── bridges ── [inner] ══ cable ══ [outer] ── sockets ── relay ── sockets ── the host's network
//! ```
//!
//! The engine treats the namespace *inner* as root's engine treats the host. In *outer*, every address is local. There the
//! relay accepts connections to any destination, and opens connections from the address of any client.
//!
//! The relay is a process of its own, so that it outlives the engine. It also keeps the engine's user and mount namespaces.
//! An engine may meet the relay of an earlier release, so their protocol must not change:
//!
//! - The relay greets with a line that has its pid, or the reason why it cannot start.
//! - The engine sends a line with all published ports, such as `tcp,127.0.0.1,8080,4` or `udp,*,53,6`. The last part is 6 if
//!   containers have IPv6. The answer has, for each, the port in *inner* that connections go to, or a negative error number.

mod cable;
mod control;
mod handshake;
mod server;
mod tcp;

use std::path::{Path, PathBuf};

pub(crate) use cable::host_addresses;
pub use control::Connection;
pub(crate) use control::Uplink;
pub use server::serve;
#[cfg(test)]
pub(crate) use server::start;

use crate::link::netns::Namespaces;

pub(crate) const INNER: &str = "inner";
const OUTER: &str = "outer";

pub(crate) fn namespaces(run_dir: &Path) -> Namespaces {
    Namespaces::new(&run_dir.join("relay"))
}

fn socket_path(run_dir: &Path) -> PathBuf {
    run_dir.join("relay.sock")
}
