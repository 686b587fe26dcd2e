//! Keeps one SSH connection to each host for a whole command. Hardened hosts refuse the sixth connection within half a
//! minute, and a password or hardware key must be confirmed for each one.

use std::process::{Command, Stdio};

use client::failure::{Context, Outcome};
use client::remote::Address;
use tempfile::TempDir;

/// Dropping it closes the connections.
pub(super) struct Connections(TempDir);

impl Connections {
    pub(super) fn new() -> Outcome<Self> {
        // `TMPDIR` can be too long for the path of a socket, as on macOS.
        let mut builder = tempfile::Builder::new();
        builder
            .prefix("orc-")
            .permissions(std::os::unix::fs::PermissionsExt::from_mode(0o700));
        let directory = builder.tempdir_in("/tmp");
        directory
            .map(Self)
            .doing(|| "cannot create a directory in `/tmp`".to_owned())
    }

    pub(super) fn share(&self, address: &Address) -> Address {
        address.shared_through(self.0.path())
    }
}

impl Drop for Connections {
    fn drop(&mut self) {
        for socket in self.0.path().read_dir().into_iter().flatten().flatten() {
            let mut ssh = Command::new("ssh");
            // The socket says which host is meant.
            ssh.args(["-O", "exit", "-S"]).arg(socket.path()).arg("any");
            // An idle connection also ends without this.
            let _ = ssh.stdin(Stdio::null()).stderr(Stdio::null()).status();
        }
    }
}
