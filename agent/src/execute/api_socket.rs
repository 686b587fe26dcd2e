//! Decides whose socket a container gets for Docker's API, and passes those of orc to the engine.

use std::os::unix::net::UnixListener;

use cluster::TaskId;
use runtime::{ContainerConfig, Mount};
use tokio::sync::oneshot;

use super::{ActionResult, Tools, runtime_failure};
use crate::core::{ActionId, Origin, Outcome};

/// The socket at which a running container expects Docker's API.
#[derive(Debug)]
pub struct TaskSocket {
    /// The container's task.
    pub task: TaskId,
    /// Whether the container is the shared dashboard, which expects orc's own API instead.
    pub is_dashboard: bool,
    /// Only that container can connect to it.
    pub listener: UnixListener,
    /// Ends when the container has exited.
    pub exited: oneshot::Receiver<()>,
}

impl Tools {
    /// Creates a container. Its socket is chosen now, so that it does not depend on which daemon starts first after a reboot.
    pub(super) async fn create_container(&self, mut config: ContainerConfig) -> ActionResult {
        self.archive.release(&config.id).await;
        for mut socket in std::mem::take(&mut config.api_sockets) {
            match socket
                .unless
                .take()
                .filter(|path| host_ops::file::is_other_socket(path, &self.run_dir))
            {
                Some(path) => config.mounts.push(Mount::of_file(path, socket.target)),
                None => config.api_sockets.push(socket),
            }
        }
        // The engine of a user without subordinate ids has no other user to offer.
        let is_system = || {
            Origin::from_labels(&config.labels)
                .is_some_and(|origin| origin.service.stack.is_system())
        };
        if self
            .proxies
            .abilities
            .ids
            .is_some_and(|ids| ids.is_single())
            && is_system()
        {
            config.user = None;
        }
        if let Some(origin) = Origin::from_labels(&config.labels)
            && origin.service.stack.is_copy()
        {
            let limit = crate::limits::SEARCHED_FOR_SOCKETS;
            let copies = origin.copies.iter().chain(&origin.writable_copies);
            let bundles = Vec::from_iter(copies.map(|name| self.volumes.path().join(name)));
            tokio::task::block_in_place(|| {
                super::sockets::hide(&mut config.mounts, &bundles, limit);
            });
        }
        let outcome = match config.api_sockets.is_empty() {
            true => Outcome::Done,
            false => Outcome::HasApiSocket,
        };
        self.runtime
            .create(config)
            .await
            .map_err(|error| runtime_failure(&error))?;
        Ok(outcome)
    }

    /// Waits until a container exits, and lets the engine serve its socket meanwhile.
    pub(super) async fn watch_with_socket(
        &self,
        id: ActionId,
        task: TaskId,
        is_dashboard: bool,
    ) -> ActionResult {
        let _served = self.offer_api_socket(task, is_dashboard).await;
        self.watch(id, task).await
    }

    async fn offer_api_socket(
        &self,
        task: TaskId,
        is_dashboard: bool,
    ) -> Option<oneshot::Sender<()>> {
        let found = self.runtime.api_socket(&task.to_string()).await;
        // A container that has just exited needs none.
        let listener = found
            .inspect_err(|error| tracing::debug!(%task, "{}", crate::chain(error)))
            .ok()??;
        let (runs, exited) = oneshot::channel();
        self.api_sockets
            .send(TaskSocket {
                task,
                is_dashboard,
                listener,
                exited,
            })
            .ok()?;
        Some(runs)
    }
}
