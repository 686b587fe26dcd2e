//! Fetches the state and the images of a site for an empty machine, and streams files from snapshots.

use std::collections::BTreeMap;

use api::node::ImageBytes;
use api::now;
use backup::{Restic, Running};
use cluster::jobs::{Mark, Repository, Snapshot};
use cluster::{Node, State, Timestamp};
use tokio::io::AsyncReadExt;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use super::limits::{NAMED_NODES, QUEUE};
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
        let state = match last_states(&all, at)[..] {
            [] => return Err(unreadable.map_or_else(missing, refuse)),
            [state] => state,
            ref states => return Err(refuse(describe_choice(&restic, states).await)),
        };
        if let Some(problem) = unreadable
            && at != Some(state.at)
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
        let mut backup = read_state(&restic, state).await?;
        let file = tokio::task::block_in_place(|| {
            if is_drill {
                backup.state.begin_drill(now());
            }
            backup.state.begin_recovery(&target.location, at, now());
            backup.state.adopt_restored_images(&images);
            state_file(backup)
        });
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

/// Returns the last state before a time of each cluster or machine. A restored one continues its original. No flag takes
/// the ID of a state, so its exact time selects it alone. `all` begins with the oldest snapshot.
fn last_states(all: &[Snapshot], at: Option<Timestamp>) -> Vec<&Snapshot> {
    let mut states = Vec::from_iter(all.iter().filter(|snapshot| is_state(snapshot)));
    if let Some(named) = states.iter().find(|state| Some(state.at) == at) {
        return vec![*named];
    }
    states.retain(|state| at.is_none_or(|at| state.at.0 / 1_000 <= at.0 / 1_000));
    // A wrong clock must not make a state the last one forever.
    let latest = now().plus_ms(cluster::limits::BACKUP_CLOCK_ERROR_MS);
    states.sort_by_key(|state| state.at <= latest);
    let mut by_original = BTreeMap::new();
    for state in states {
        by_original.insert(state.series.split('.').next(), state);
    }
    by_original.into_values().collect()
}

/// Returns the refusal for a target that several clusters or machines share.
async fn describe_choice(restic: &Restic, states: &[&Snapshot]) -> String {
    let mut choices = Vec::new();
    for state in states {
        let origin = match read_state(restic, state).await {
            Ok(backup) => {
                let nodes = backup.state.nodes.values().take(NAMED_NODES);
                Vec::from_iter(nodes.map(Node::name)).join(", ")
            }
            Err(_) => "an unreadable state".to_owned(),
        };
        let time = client::docker::rfc3339(state.at);
        choices.push(format!("`--at {time}` ({origin})"));
    }
    format!(
        "several clusters or machines have saved their state there; choose one with {}",
        choices.join(" or ")
    )
}

async fn read_state(restic: &Restic, state: &Snapshot) -> Result<manager::Backup, Status> {
    let (parts, mut received) = mpsc::channel(QUEUE);
    let read = async move { read_file(restic, &state.id, STATE, &parts).await };
    let collect = async {
        let mut file = Vec::new();
        while let Some(part) = received.recv().await {
            file.extend(part);
        }
        Ok(file)
    };
    let ((), file) = tokio::try_join!(read, collect)?;
    let mut parts = file.splitn(2, |byte| *byte == b'\n');
    let key = String::from_utf8_lossy(parts.next().unwrap_or_default());
    let encrypted = parts.next().unwrap_or_default();
    tokio::task::block_in_place(|| manager::Backup::decrypt(&key, encrypted))
        .map_err(|error| refuse(format!("cannot read the saved state: {error}")))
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_original_has_one_last_state_unless_a_time_names_one() {
        let state = |(series, at): (&str, u64)| Snapshot {
            series: series.to_owned(),
            at: Timestamp(at),
            notes: vec![STATE.to_owned()],
            ..Snapshot::default()
        };
        let all = [
            ("orc-a", 1_000),
            ("orc-a.1", 2_000),
            ("orc-a.1.2", 3_100),
            ("orc-b", 3_200),
            ("orc-a", 1 << 50),
        ]
        .map(state);
        for (at, expect) in [
            (None, &[3_100, 3_200][..]),
            (Some(9_000), &[3_100, 3_200]),
            (Some(3_100), &[3_100]),
            (Some(3_200), &[3_200]),
            (Some(2_500), &[2_000]),
            (Some(500), &[]),
        ] {
            let states = last_states(&all, at.map(Timestamp));
            let times = Vec::from_iter(states.iter().map(|state| state.at.0));
            assert_eq!(times, expect, "{at:?}");
        }
    }
}
