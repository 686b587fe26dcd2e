//! Saves files as they are at one instant, while their writers pause only briefly.
//!
//! Files that do not change during their upload need no pause at all. Otherwise:
//!
//! A first pass uploads the files while they change. A [`Mirror`] then copies those that have changed since, the last of
//! them during the pause, and a second pass uploads that copy. If no copy can be made, the second pass reads the live
//! files during the pause.
//!
//! In the copy, unchanged files are only sparse placeholders, whose content restic takes from the first pass. The
//! snapshot is accepted only if the number of files that restic reused equals the number of placeholders.
//!
//! Invariant: the shim resumes a paused container when the deadline passes or the engine dies.

use std::io;
use std::time::{Duration, Instant, SystemTime};

use backup::{Parent, Restic, Source, View, Written};
use cluster::age;
use cluster::jobs::Mark;
use images::volume::Mirror;
use tokio::task::block_in_place;

use super::data::Data;
use super::save::Upload;
use super::{Done, Work, failed};
use crate::{NodeService, Space};

const LONG_PAUSE_ADVICE: &str = "; raise `max_pause`, make room for a local copy, or use a dump";

/// The upload of the live files.
struct FirstPass {
    written: Written,
    began: SystemTime,
}

impl Work {
    pub(super) async fn upload_frozen(
        &self,
        restic: &Restic,
        data: &Data,
        parent: Parent<'_>,
        limit_ms: u64,
    ) -> Done<Upload> {
        let limit = Duration::from_millis(limit_ms);
        let began = SystemTime::now();
        let digest = || block_in_place(|| data.view.quiet_digest(began));
        let Some(before) = digest() else {
            return self
                .upload_with_pause(restic, data, parent, limit, began)
                .await;
        };
        block_in_place(|| data.view.sync())?;
        let written = restic.save(&data.view, &data.labels, parent).await?;
        if digest() == Some(before) {
            return Ok(Upload {
                main: written,
                note: ", not paused because no file changed during the upload".to_owned(),
                ..Upload::default()
            });
        }
        let parent = Parent::Snapshot { id: &written.id };
        let mut upload = self
            .upload_with_pause(restic, data, parent, limit, began)
            .await?;
        upload.earlier_bytes += written.sent_bytes;
        upload.superseded.push(written.id);
        Ok(upload)
    }

    /// `began` is the start of the first upload. The times of files that have changed since then prove nothing.
    async fn upload_with_pause(
        &self,
        restic: &Restic,
        data: &Data,
        parent: Parent<'_>,
        limit: Duration,
        began: SystemTime,
    ) -> Done<Upload> {
        let mirror = block_in_place(|| {
            let mirror = self.node.volumes.mirror().map_err(io::Error::other)?;
            let mut mirror = mirror.with_changes_since(began);
            update(&mut mirror, &data.view, None).map(|_| mirror)
        });
        block_in_place(|| data.view.sync())?;
        // Files may vanish during this pass. It only makes the next one short.
        let written = restic.save(&data.view, &data.labels, parent).await?;
        let first = FirstPass { written, began };
        let staged = match mirror {
            Ok(mut mirror) => {
                let result = self
                    .upload_copy(restic, data, &first, &mut mirror, limit)
                    .await;
                block_in_place(|| drop(mirror));
                result?
            }
            Err(error) => Err(error),
        };
        let mut upload = Upload {
            earlier_bytes: first.written.sent_bytes,
            ..Upload::default()
        };
        match staged {
            // The first pass stays, because only it lets the next backup recognize the live files.
            Ok((written, pause)) => {
                upload.main = written;
                upload.note = format!(", paused for {:.1}s", pause.as_secs_f64());
            }
            Err(reason) => {
                let (written, pause) = self
                    .upload_during_pause(restic, data, &first, limit)
                    .await?;
                upload.main = written;
                upload.superseded.push(first.written.id);
                upload.note = format!(
                    ", paused for {:.1}s including the upload, because no local copy was possible: {reason}",
                    pause.as_secs_f64()
                );
            }
        }
        Ok(upload)
    }

    /// Returns the snapshot and the length of the pause. The inner error says why the mirror cannot be used.
    async fn upload_copy(
        &self,
        restic: &Restic,
        data: &Data,
        first: &FirstPass,
        mirror: &mut Mirror,
        limit: Duration,
    ) -> Done<io::Result<(Written, Duration)>> {
        self.show("copying the changed files".to_owned());
        if let Err(error) = block_in_place(|| update(mirror, &data.view, None)) {
            return Ok(Err(error));
        }
        let copy = async {
            let deadline = Instant::now() + limit;
            block_in_place(|| {
                let placeholders = update(mirror, &data.view, Some(deadline));
                data.view.distrust_since(first.began)?;
                Ok(placeholders)
            })
        };
        let (placeholders, pause) = match self
            .node
            .while_paused(&data.view, limit, LONG_PAUSE_ADVICE, copy)
            .await?
        {
            (Ok(placeholders), pause) => (placeholders, pause),
            (Err(error), _) => return Ok(Err(error)),
        };
        let in_mirror = |source: &Source| Source {
            name: source.name.clone(),
            root: mirror.path().join(&source.name),
            inner: Default::default(),
        };
        let view = View {
            sources: data.view.sources.iter().map(in_mirror).collect(),
            ..data.view.clone()
        };
        let mut labels = data.labels.clone();
        labels.mark(Mark::Staged);
        let parent = Parent::IgnoringInodes {
            id: &first.written.id,
        };
        let written = restic.save(&view, &labels, parent).await?;
        // A placeholder that restic has read is saved as zeros.
        if written.reused_files != placeholders {
            restic.forget(&[&written.id], false).await?;
            return Ok(Err(io::Error::other(
                "files were moved during the first pass",
            )));
        }
        Ok(Ok((written, pause)))
    }

    async fn upload_during_pause(
        &self,
        restic: &Restic,
        data: &Data,
        first: &FirstPass,
        limit: Duration,
    ) -> Done<(Written, Duration)> {
        let Data { view, labels } = data;
        block_in_place(|| view.sync())?;
        let upload = async {
            block_in_place(|| view.sync().and_then(|()| view.distrust_since(first.began)))?;
            let parent = Parent::Snapshot {
                id: &first.written.id,
            };
            Ok(restic.save(view, labels, parent).await?)
        };
        self.node
            .while_paused(view, limit, LONG_PAUSE_ADVICE, upload)
            .await
    }
}

impl NodeService {
    /// Does some work while all writers of a view stand still. Also returns how long they did. `advice` ends the error
    /// about a pause that is too long.
    pub(super) async fn while_paused<T>(
        &self,
        view: &View,
        limit: Duration,
        advice: &str,
        work: impl Future<Output = Done<T>>,
    ) -> Done<(T, Duration)> {
        let runtime = &self.runtime;
        let writers = self.writers(view).await?;
        let mut frozen = Vec::new();
        for id in writers.keys() {
            let container = runtime.prepare_freeze(id).await?;
            // A container that a user has paused stays so.
            frozen.extend((!runtime.is_paused(id)).then_some(container));
        }

        let start = Instant::now();
        let paused_work = async {
            for container in &mut frozen {
                container.begin(limit).await?;
            }
            work.await
        };
        let result = tokio::time::timeout(limit, paused_work).await;
        let has_held = frozen.iter().all(runtime::Frozen::has_held);
        drop(frozen);
        let pause = start.elapsed();
        match result {
            Ok(result) if pause < limit => match has_held && self.writers(view).await? == writers {
                true => Ok((result?, pause)),
                false => Err(failed(
                    "a container that uses the data started or stopped during the pause",
                )),
            },
            _ => Err(failed(format!(
                "the pause has reached its limit of {}{advice}",
                age(limit.as_secs())
            ))),
        }
    }
}

/// Updates a mirror without filling its disk. Only the last update, during the pause, has a deadline.
pub(super) fn update(
    mirror: &mut Mirror,
    view: &View,
    deadline: Option<Instant>,
) -> io::Result<u64> {
    let sources = view.sources.iter();
    let sources = sources.map(|source| Ok((source.name.clone(), source.locate()?)));
    let directory = mirror.path().to_owned();
    let permit = |bytes| match deadline.is_some_and(|deadline| Instant::now() >= deadline) {
        true => Err(io::ErrorKind::TimedOut.into()),
        false => Space::of(&directory)
            .check_room(bytes)
            .map_err(io::Error::other),
    };
    mirror.update(
        sources.collect::<io::Result<_>>()?,
        deadline.is_some(),
        &permit,
    )
}
