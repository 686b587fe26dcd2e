//! Keeps the view up to date. While no manager answers it stays as it is, so that a proxy keeps its routes.

use std::path::PathBuf;

use api::control::WatchRequest;
use api::convert::{WatchUpdate, to_json};
use client::Kind;
use cluster::Timestamp;
use tonic::Status;

use crate::limits::{RETRY, SAVE_PAUSE};
use crate::model::View;
use crate::state::Api;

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
