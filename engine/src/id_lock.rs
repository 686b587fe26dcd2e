//! Prevents two engines with the same id. The id marks everything that an engine creates in the kernel, so each would
//! take the other's objects for its own. Two data directories have the same id if one is a copy of the other, for
//! example after cloning a disk.

use std::io::ErrorKind;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixListener};
use std::path::Path;

use rustix::net::{self, AddressFamily, SocketAddrUnix, SocketFlags, SocketType};

use crate::limits;
use client::failure::{Context, Failure, Outcome};

/// Held while the engine runs: an abstract socket name, which can exist only once in a network namespace. The
/// engine's interfaces and rules are in the same namespace.
#[derive(Debug)]
pub(crate) struct IdLock(
    #[expect(dead_code, reason = "the name is held as long as the listener is open")] UnixListener,
);

impl IdLock {
    /// Takes the lock. Returns `None` unless the holder of the name proves to be an engine of root or of this user: any user
    /// can take an abstract name.
    ///
    /// # Errors
    /// Another engine of this user has the same id.
    pub(crate) fn take(engine_id: &str, data: &Path) -> Outcome<Option<Self>> {
        let action = || "cannot check whether another engine has the same id".to_owned();
        let name = format!("orc-engine-{engine_id}");
        let address = SocketAddr::from_abstract_name(&name).doing(action)?;
        let start = std::time::Instant::now();
        loop {
            match UnixListener::bind_addr(&address) {
                Ok(listener) => return Ok(Some(Self(listener))),
                Err(error) if error.kind() == ErrorKind::AddrInUse => {}
                Err(error) => return Err(Failure::new(action()).because(&error)),
            }
            // The kernel releases the locks and names of a killed engine one after the other, so this may take a
            // moment.
            if start.elapsed() > limits::NAME_WAIT {
                if !is_ours(&name) {
                    return Ok(None);
                }
                let message = format!(
                    "an engine with the id {engine_id} is already running; `{}` seems to be a copy of its data directory",
                    data.display()
                );
                return Err(Failure::new(message)
                    .hint("stop the other engine, or move `engine.id` and `manager` out of the copy so that it gets its own id"));
            }
            std::thread::sleep(limits::NAME_RETRY);
        }
    }
}

/// Returns whether a process of root or of this user listens on the name.
fn is_ours(name: &str) -> bool {
    let listener = || {
        // A full queue would block the connection for ever.
        let flags = SocketFlags::NONBLOCK | SocketFlags::CLOEXEC;
        let socket = net::socket_with(AddressFamily::UNIX, SocketType::STREAM, flags, None)?;
        net::connect(
            &socket,
            &SocketAddrUnix::new_abstract_name(name.as_bytes())?,
        )?;
        host_ops::peer::of(&socket)
    };
    listener().is_ok_and(|peer| peer.uid.is_root() || peer.uid == rustix::process::geteuid())
}
