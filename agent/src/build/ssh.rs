//! SSH agents: a step gets its own socket, whose connections go to the agent of the user.
//!
//! The user's socket itself would only be accessible to its owner.

use std::fs::Permissions;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{PermissionsExt, chown};
use std::path::{Path, PathBuf};

use tokio::net::{UnixListener, UnixStream};
use tokio::task::JoinHandle;

use super::remote::Temporary;

/// A socket that forwards to an agent until it is dropped.
pub(super) struct AgentSocket {
    pub(super) path: PathBuf,
    forwarding: JoinHandle<()>,
    _directory: Temporary,
}

impl Drop for AgentSocket {
    fn drop(&mut self) {
        self.forwarding.abort();
    }
}

impl AgentSocket {
    pub(super) fn open(
        directory: Temporary,
        agent: &Path,
        owner: (u32, u32),
        mode: u32,
    ) -> std::io::Result<AgentSocket> {
        let path = directory.path().join("agent");
        // The path itself may be too long for the address of a socket.
        let parent = std::fs::File::open(directory.path())?;
        let listener = UnixListener::bind(format!("/proc/self/fd/{}/agent", parent.as_raw_fd()))?;
        chown(&path, Some(owner.0), Some(owner.1))?;
        std::fs::set_permissions(&path, Permissions::from_mode(mode))?;
        let agent = agent.to_owned();
        let forwarding = host_ops::task::spawn(async move {
            while let Ok((mut near, _)) = listener.accept().await {
                let agent = agent.clone();
                host_ops::task::spawn(async move {
                    // A broken connection is the step's problem, which reports it.
                    if let Ok(mut far) = UnixStream::connect(agent).await {
                        let _ = tokio::io::copy_bidirectional(&mut near, &mut far).await;
                    }
                });
            }
        });
        Ok(AgentSocket {
            path,
            forwarding,
            _directory: directory,
        })
    }
}
