//! The actions for routes: follows a container of the proxy, and waits for the requests to a replica that leaves.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use cluster::TaskId;
use tokio::net::UnixListener;

use super::{ActionResult, Tools};
use crate::core::{ActionId, Outcome};
use crate::limits::DRAIN_PAUSE;

impl Tools {
    pub(super) async fn watch_proxy(&self, id: ActionId, task: TaskId) -> ActionResult {
        let serve = async {
            let listener = self.runtime.api_socket(&task.to_string()).await.ok()??;
            listener.set_nonblocking(true).ok()?;
            self.proxies
                .serve(task, UnixListener::from_std(listener).ok()?)
                .await;
            Some(())
        };
        let mut exit = std::pin::pin!(self.watch(id, task));
        let result = tokio::select! {
            result = &mut exit => result,
            // The container has just exited, or the agent stops.
            _ = serve => exit.await,
        };
        self.proxies.forget(task);
        result
    }
}

pub(super) async fn drain(pid: u32, proxies: BTreeSet<IpAddr>, ms: u64) -> ActionResult {
    let closed = async {
        while tokio::task::block_in_place(|| overlay_net::is_connected(pid, &proxies)) {
            // The kernel announces the end of a connection only to its two processes.
            tokio::time::sleep(DRAIN_PAUSE).await;
        }
    };
    let _ = tokio::time::timeout(Duration::from_millis(ms), closed).await;
    Ok(Outcome::Done)
}
