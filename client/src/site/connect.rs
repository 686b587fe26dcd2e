//! Connects to the engine of a site.

use std::os::unix::fs::MetadataExt;
use std::path::Path;

use api::control::VersionRequest;
use api::unix::ConnectError;

use super::Site;
use crate::Client;
use crate::engine::identity::{check_engine, is_unsupported};
use crate::engine::start;
use crate::failure::{Failure, Outcome};
use crate::requests::refusal::is_disconnected;

impl Site {
    /// Connects to the engine, and starts it if needed. Refuses an engine that this release cannot work with.
    pub async fn connect(&self) -> Outcome<Client> {
        if let Some(mut client) = self.running().await? {
            match self.dirs().filter(|dirs| dirs.has_format_1()) {
                // This program cannot read the answers of that engine.
                Some(dirs) => start::replace_outdated(dirs)?,
                None => match client.control.version(VersionRequest {}).await {
                    Ok(engine) => {
                        return self
                            .check_engine(&engine.get_ref().program)
                            .map(|()| client);
                    }
                    // The engine was exiting.
                    Err(status) if is_disconnected(&status) && self.dirs().is_some() => {}
                    // The caller's own request fails with a better message.
                    Err(_) => return Ok(client),
                },
            }
        }
        let dirs = self.own_dirs()?;
        start::start(dirs)?;
        let client = self.running().await?;
        client.ok_or_else(|| start::exited_early(dirs))
    }

    fn check_engine(&self, version: &str) -> Outcome {
        // A single machine may skip releases, but only when its user asks for that, because it cannot go back.
        let can_skip = is_unsupported(version) && self.dirs().is_some() && !self.is_node();
        check_engine(version).map_err(|failure| match can_skip {
            true => failure
                .hint("run `orc engine restart` to upgrade the engine; containers keep running"),
            false => failure,
        })
    }

    /// Connects to the engine, if it is running.
    pub async fn running(&self) -> Outcome<Option<Client>> {
        if let Some(remote) = self.remote() {
            return Ok(Some(Client::new(remote.channel(), self.clone())));
        }
        let socket = self.own_dirs()?.socket();
        check_socket_owner(&socket)?;
        match api::unix::connect(&socket).await {
            Ok(channel) => Ok(Some(Client::new(channel, self.clone()))),
            Err(ConnectError::Absent { .. }) => Ok(None),
            Err(error @ ConnectError::WrongOwner { .. }) => Err(Failure::new(error.to_string())
                .hint("it may not be the engine, so nothing was sent to it")),
            Err(error) => Err(Failure::new("cannot reach the engine").because(&error)),
        }
    }
}

/// Rejects a socket that belongs to neither this user nor root, because its owner decides which process listens there.
pub(crate) fn check_socket_owner(socket: &Path) -> Outcome {
    // A missing socket is not an error here.
    let Ok(found) = std::fs::symlink_metadata(socket) else {
        return Ok(());
    };
    let user = rustix::process::geteuid().as_raw();
    if found.uid() == user || found.uid() == 0 {
        return Ok(());
    }
    let message = format!(
        "the socket `{}` belongs to user {}, not to user {user}",
        socket.display(),
        found.uid()
    );
    Err(Failure::new(message).hint("it may not belong to the engine, so nothing was sent to it"))
}
