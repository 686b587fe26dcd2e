//! Keeps the view up to date. While no manager answers it stays as it is, so that a proxy keeps its routes.

use std::path::PathBuf;

use api::control::WatchRequest;
use api::convert::{WatchUpdate, to_json};
use client::Kind;
use cluster::{TaskId, Timestamp};
use http::StatusCode;
use tonic::Status;

use crate::Api;
use crate::error::{Error, Result};
use crate::limits::{RETRY, SAVE_PAUSE, STATE_WAIT};
use crate::view::View;

pub(crate) async fn run(api: &Api) {
    loop {
        api.wanted.notified().await;
        if api.config.is_worker
            && let Some(saved) = std::fs::read(file(api))
                .ok()
                .and_then(|json| serde_json::from_slice(&json).ok())
        {
            api.view.send_replace(saved);
        }
        let refusal = tokio::select! {
            refusal = follow(api) => refusal,
            () = keep_saved(api), if api.config.is_worker => return,
        };
        // The node may no longer see the cluster.
        let _ = std::fs::remove_file(file(api));
        api.view.send_modify(|view| {
            *view = View::default();
            view.refusal = Some(refusal.into());
        });
    }
}

/// Watches the state until that is forbidden.
async fn follow(api: &Api) -> Status {
    loop {
        match watch(api).await {
            Err(status) if Kind::of(&status) == Kind::Denied => return status,
            ended => tracing::debug!("the watch for Docker's API has ended: {ended:?}"),
        }
        // A watch fails at once while the managers are unreachable.
        tokio::time::sleep(RETRY).await;
    }
}

async fn watch(api: &Api) -> std::result::Result<(), Status> {
    let request = WatchRequest {
        stack: None,
        everything: true,
    };
    let mut events = api
        .config
        .client
        .control
        .clone()
        .watch(request)
        .await?
        .into_inner();
    let (mut updates, mut is_first) = (Vec::new(), true);
    while let Some(event) = events.message().await? {
        let version = event.version;
        match WatchUpdate::from_event(event)? {
            WatchUpdate::Synced => api.view.send_modify(|view| {
                view.apply(
                    std::mem::take(&mut updates),
                    std::mem::take(&mut is_first),
                    version,
                    Timestamp(api::now_ms()),
                );
            }),
            update => updates.push(update),
        }
    }
    Ok(())
}

/// The copy of a worker, for a start without a manager. Any failure to read it only means waiting for one.
fn file(api: &Api) -> PathBuf {
    api.config.dirs.docker_api().join("view.json")
}

async fn keep_saved(api: &Api) {
    let mut view = api.view.subscribe();
    while view.changed().await.is_ok() {
        let Some(json) = Some(&*view.borrow_and_update())
            .filter(|view| view.version > 0)
            .map(to_json)
        else {
            continue;
        };
        let saved = tokio::task::block_in_place(|| {
            std::fs::create_dir_all(api.config.dirs.docker_api())?;
            host_ops::file::replace_with(&file(api), &json, 0o600, false)
        });
        if let Err(error) = saved {
            tracing::warn!("cannot write `{}`: {error}", file(api).display());
        }
        // Collects the many changes of an update into one write.
        tokio::time::sleep(SAVE_PAUSE).await;
    }
}

impl Api {
    /// Waits until `look` finds something in the view.
    pub(crate) async fn until<T>(&self, mut look: impl FnMut(&View) -> Option<T>) -> T {
        let mut view = self.view.subscribe();
        loop {
            if let Some(found) = look(&view.borrow_and_update()) {
                return found;
            }
            // The sender lives as long as `self`.
            let _ = view.changed().await;
        }
    }

    /// Waits for a copy of the state that knows the caller. An empty list would make a proxy drop its routes.
    pub(crate) async fn wait_for_state(&self, caller: Option<TaskId>) -> Result {
        if self.view.borrow().version == 0 {
            self.view
                .send_if_modified(|view| view.refusal.take().is_some());
            self.wanted.notify_one();
        }
        let known = self.until(|view| match &view.refusal {
            Some(refusal) => Some(Err(refusal.clone())),
            None => (view.version > 0 && caller.is_none_or(|task| view.task(task).is_some()))
                .then_some(Ok(())),
        });
        let silent = |_| {
            Error::new(
                StatusCode::SERVICE_UNAVAILABLE,
                "no manager answers; see `orc cluster status`",
            )
        };
        tokio::time::timeout(STATE_WAIT, known)
            .await
            .map_err(silent)?
    }
}
