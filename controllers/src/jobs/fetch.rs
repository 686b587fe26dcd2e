//! Fetches the state and the images of a site for an empty machine, and streams files from snapshots.

use std::collections::BTreeMap;

use api::node::ImageBytes;
use api::now;
use backup::{Restic, Running};
use cluster::jobs::{Mark, Repository, Snapshot};
use cluster::{State, Timestamp};
use tokio::io::AsyncReadExt;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use super::limits::QUEUE;
use super::site::{ID_NOTE, IMAGE, IMAGE_NOTE, STATE, has_stacks, is_state, state_file};
use super::{Jobs, refuse};

impl Jobs {
    /// Loads the images of the last state before a time, and sends the time of that state in a line, and its file.
    pub(crate) async fn fetch_site(
        &self,
        target: &Repository,
        at: Option<Timestamp>,
        is_drill: bool,
        answer: &mpsc::Sender<Vec<u8>>,
    ) -> Result<(), Status> {
        super::targets::check_settings(target).map_err(refuse)?;
        let is_empty = |state: &State| state.cluster.is_none() && !has_stacks(state);
        if !self.context.state.read(is_empty).await? {
            return Err(refuse(
                "this machine has stacks, or belongs to a cluster; use an empty one",
            ));
        }
        let restic = self.restic(target.site());
        let missing = || {
            refuse(format!(
                "{} has no backup of a cluster or machine{}",
                target.location,
                at.map_or("", |_| " from that time")
            ))
        };
        let explain = |error: backup::Error| {
            if error.is_missing() {
                missing()
            } else {
                refuse(error)
            }
        };
        restic.check().await.map_err(explain)?;
        let listing = restic.list_readable().await.map_err(explain)?;
        let unreadable = listing.require_whole().err();
        let mut all = listing.snapshots;
        all.retain(|snapshot| !snapshot.has(Mark::Damaged));
        let state = all
            .iter()
            .filter(|own| is_state(own) && at.is_none_or(|at| own.at.0 / 1_000 <= at.0 / 1_000))
            .max_by_key(|entry| entry.at <= now().plus_ms(cluster::limits::BACKUP_CLOCK_ERROR_MS));
        let Some(state) = state else {
            return Err(unreadable.map_or_else(missing, refuse));
        };
        // No flag takes the ID of a state, so its exact time names it.
        if let Some(problem) = unreadable
            && at.is_none_or(|at| at.0 / 1_000 != state.at.0 / 1_000)
        {
            return Err(refuse(format!(
                "cannot tell which state is the newest: {problem}; to restore the last readable one, use `--at {}`",
                client::docker::rfc3339(state.at)
            )));
        }
        if !is_drill {
            // The old leader may have died during a backup. A restore needs no right to write.
            let _ = restic.break_locks().await;
        }
        let images = self.load_images(&restic, state, &all).await?;
        let (parts, mut received) = mpsc::channel(QUEUE);
        let read = async move { read_file(&restic, &state.id, STATE, &parts).await };
        let collect = async {
            let mut file = Vec::new();
            while let Some(part) = received.recv().await {
                file.extend(part);
            }
            Ok(file)
        };
        let ((), file) = tokio::try_join!(read, collect)?;
        let file = tokio::task::block_in_place(|| {
            detach_from_original(&file, &target.location, at, is_drill, &images)
        })
        .map_err(refuse)?;
        // The caller may have disconnected.
        let _ = answer.send(format!("{}\n", state.at.0).into_bytes()).await;
        for part in file.chunks(api::limits::CHUNK_BYTES) {
            let _ = answer.send(part.to_vec()).await;
        }
        Ok(())
    }

    /// Loads the images that a state names. Returns their ids by the ids that they had when they were saved.
    async fn load_images(
        &self,
        restic: &Restic,
        state: &Snapshot,
        all: &[Snapshot],
    ) -> Result<BTreeMap<String, String>, Status> {
        let mut client = self.context.client().await?;
        let mut ids = BTreeMap::new();
        for note in &state.notes {
            if !note.starts_with(IMAGE_NOTE) {
                continue;
            }
            // An image is saved again if its first copy may be damaged.
            let image = all
                .iter()
                .rfind(|own| !is_state(own) && own.notes.contains(note));
            let image = image.ok_or_else(|| refuse("the target lacks an image of that backup"))?;
            let (parts, stream) = mpsc::channel(QUEUE);
            let stream = tokio_stream::StreamExt::map(ReceiverStream::new(stream), |data| {
                ImageBytes { data }
            });
            let load = async {
                client
                    .load_images(stream)
                    .await
                    .map_err(|failure| refuse(failure.in_one_line()))
            };
            let read = async {
                let parts = parts;
                read_file(restic, &image.id, IMAGE, &parts).await
            };
            let ((), loaded) = tokio::try_join!(read, load)?;
            let former = image
                .notes
                .iter()
                .find_map(|note| note.strip_prefix(ID_NOTE));
            if let (Some(former), [only]) = (former, &loaded[..]) {
                ids.insert(former.to_owned(), only.id.clone());
            }
            ids.extend(loaded.into_iter().map(|image| (image.id.clone(), image.id)));
        }
        Ok(ids)
    }
}

/// Returns the file of a state whose site does not act in its original's place in a drill.
fn detach_from_original(
    file: &[u8],
    location: &str,
    at: Option<Timestamp>,
    is_drill: bool,
    images: &BTreeMap<String, String>,
) -> Result<Vec<u8>, String> {
    let mut parts = file.splitn(2, |byte| *byte == b'\n');
    let key = String::from_utf8_lossy(parts.next().unwrap_or_default());
    let mut backup = manager::Backup::decrypt(&key, parts.next().unwrap_or_default())
        .map_err(|error| format!("cannot read the saved state: {error}"))?;
    if is_drill {
        backup.state.begin_drill(now());
    }
    backup.state.begin_recovery(location, at, now());
    backup.state.adopt_restored_images(images);
    Ok(state_file(backup))
}

/// Sends a file of a snapshot in parts.
pub(crate) async fn read_file(
    restic: &Restic,
    id: &str,
    name: &str,
    parts: &mpsc::Sender<Vec<u8>>,
) -> Result<(), Status> {
    send_output(restic.read(id, name).await.map_err(refuse)?, parts).await
}

/// Sends what a call of `restic` prints in parts.
pub(crate) async fn send_output(
    mut reading: Running,
    parts: &mpsc::Sender<Vec<u8>>,
) -> Result<(), Status> {
    let mut output = reading
        .output()
        .ok_or_else(|| refuse("`restic` has no output"))?;
    let copy = async {
        loop {
            let mut part = Vec::with_capacity(api::limits::CHUNK_BYTES);
            if output.read_buf(&mut part).await? == 0 {
                return Ok(());
            }
            // A reader of an archive may need no more than its last entry.
            let _ = parts.send(part).await;
        }
    };
    tokio::try_join!(copy, async { reading.finish().await.map_err(refuse) }).map(drop)
}
