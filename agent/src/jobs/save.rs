//! Saves the data of a container: its writable mounts at one instant, or its dump.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime};

use backup::{Restic, Source, View, Written};
use cluster::compose_spec::Consistency;
use cluster::jobs::{Save, Saved, Snapshot};
use cluster::step::Transfer;
use cluster::{Timestamp, age};
use runtime::{ContainerConfig, Found, FoundState, MountSource};
use tokio::task::block_in_place;

use super::{Done, Work, failed};

impl Work {
    pub(super) async fn save(&self, order: &Save) -> Done {
        let (view, mounts) = self.view(order).await?;
        let restic = self.restic(order.repository.clone(), "saving");
        self.show("opening the repository".to_owned());
        let old = restic.list_or_create(&order.marker).await?;
        let mut labels = Snapshot {
            mounts,
            ..order.labels.clone()
        };
        let (mut first, mut pause) = (None, String::new());
        let written = match &order.consistency {
            Consistency::Freeze(ms) if !self.writers(&view).await?.is_empty() => {
                block_in_place(|| view.sync())?;
                let began = SystemTime::now();
                // Files may vanish during this pass. It only makes the next one short.
                first = Some(restic.save(&view, &labels).await?);
                let (written, time) = self
                    .save_frozen(order, &view, &labels, (began, *ms))
                    .await?;
                pause = format!(", paused for {:.1}s", time.as_secs_f64());
                written
            }
            Consistency::Dump { dump, .. } => self.save_dump(order, &restic, &labels, dump).await?,
            _ => self.save_once(order, &restic, &view, &labels).await?,
        };
        if let Some(reason) = written.unread {
            return Err(failed(format!("a file cannot be read: {reason}")));
        }
        self.show("removing old backups".to_owned());
        (labels.id, labels.at) = (
            restic.complete(&written.id).await?,
            Timestamp(api::now_ms()),
        );
        let expired = backup::expired(&old, &labels, order.keep)
            .into_iter()
            .map(|own| own.id.as_str());
        let ids = Vec::from_iter(expired.chain(first.iter().map(|own| own.id.as_str())));
        let prunes = backup::begins_day(&old, &labels);
        let note = restic
            .forget(&ids, prunes)
            .await
            .err()
            .map(|error| format!("; old backups stay: {error}"));
        let size = |done_bytes| Transfer {
            done_bytes,
            total_bytes: 0,
        };
        let sent = written.sent_bytes + first.as_ref().map_or(0, |own| own.sent_bytes);
        Ok(format!(
            "{} saved, {} sent{pause}{}",
            size(written.bytes),
            size(sent),
            note.unwrap_or_default()
        ))
    }

    /// Returns the data of the container, and its description for the backup.
    async fn view(&self, order: &Save) -> Done<(View, Vec<Saved>)> {
        let (all, id) = (self.node.runtime.list().await?, order.task.to_string());
        let own = all.iter().find(|own| own.config.id == id);
        let own = own.ok_or_else(|| failed("its container was removed"))?;
        let is_dump = matches!(order.consistency, Consistency::Dump { .. });
        let (mut sources, mut mounts) = (Vec::new(), Vec::new());
        for (target, root, inner) in written_mounts(&own.config) {
            let is_at = |path: &String| Path::new(path) == Path::new(target);
            if order.skipped.iter().any(is_at)
                || is_dump && !order.database.as_ref().is_none_or(is_at)
            {
                continue;
            }
            let source = Source {
                name: backup::name_of_mount(target),
                root,
                inner,
            };
            let found = source
                .metadata()
                .map_err(|error| failed(format!("cannot open `{target}`: {error}")))?;
            if found.is_dir() || found.is_file() && !is_dump {
                let empty = is_dump.then(|| (found.uid(), found.gid(), found.mode() & 0o7777));
                mounts.push(Saved {
                    target: target.trim_end_matches('/').to_owned(),
                    empty,
                });
                sources.push(source);
            }
        }
        let directory = self.node.data_dir.join("jobs");
        match sources.is_empty() {
            true => Err(failed("the service has no writable volume or path")),
            false => Ok((View { directory, sources }, mounts)),
        }
    }

    async fn writers(&self, view: &View) -> Done<BTreeMap<String, u32>> {
        let places = Vec::from_iter(view.sources.iter().map(|own| own.root.join(&own.inner)));
        Ok(writers(&self.node.runtime.list().await?, &places))
    }

    /// Saves files that nothing writes to, or whose changes do not matter.
    async fn save_once(
        &self,
        order: &Save,
        restic: &Restic,
        view: &View,
        labels: &Snapshot,
    ) -> Done<Written> {
        block_in_place(|| view.sync())?;
        let written = restic.save(view, labels).await?;
        match order.consistency == Consistency::Live || self.writers(view).await?.is_empty() {
            true => Ok(written),
            false => Err(failed("a container has started on the data meanwhile")),
        }
    }

    /// Saves the changes since a first pass while all writers stand still. Also returns how long they did.
    async fn save_frozen(
        &self,
        order: &Save,
        view: &View,
        labels: &Snapshot,
        (began, ms): (SystemTime, u64),
    ) -> Done<(Written, Duration)> {
        let (runtime, limit, mut frozen) =
            (&self.node.runtime, Duration::from_millis(ms), Vec::new());
        block_in_place(|| view.sync())?;
        let writers = self.writers(view).await?;
        for id in writers.keys() {
            let own = runtime.prepare_freeze(id).await?;
            // A container that a user has paused stays so.
            frozen.extend((!runtime.is_paused(id)).then_some(own));
        }
        self.show("pausing".to_owned());
        let start = Instant::now();
        let pass = async {
            for own in &mut frozen {
                own.begin(limit).await?;
            }
            block_in_place(|| view.sync().and_then(|()| view.distrust_since(began)))?;
            Ok::<_, super::Failure>(
                self.restic(order.repository.clone(), "paused, saving")
                    .save(view, labels)
                    .await?,
            )
        };
        let late = |_| {
            failed(format!(
                "the pause has reached its limit of {}; raise `max_pause`, or use a dump",
                age(ms / 1_000)
            ))
        };
        let written = tokio::time::timeout(limit, pass).await.map_err(late)??;
        let has_held = frozen.iter().all(runtime::Frozen::has_held);
        drop(frozen);
        let time = start.elapsed();
        match has_held && self.writers(view).await? == writers {
            true => Ok((written, time)),
            false => Err(failed(
                "a container on the data has started or stopped during the pause",
            )),
        }
    }

    async fn save_dump(
        &self,
        order: &Save,
        restic: &Restic,
        labels: &Snapshot,
        dump: &[String],
    ) -> Done<Written> {
        let mut saving = restic.save_input(backup::DUMP, labels).await?;
        let mut input = saving.input();
        let command = self.start_command(order.task, dump.to_vec(), false).await?;
        // After a failure the input stays open until `restic` is dead, so it writes no snapshot.
        let feed = async {
            if self.finish_command(command, input.as_mut()).await? == 0 {
                return Err(failed("its command has printed an empty dump"));
            }
            input = None;
            Ok(())
        };
        Ok(tokio::try_join!(feed, async { Ok(saving.written().await?) })?.1)
    }
}

/// Returns the mounts that a container can write to: the path in it, a path of the host, and a path below that.
fn written_mounts(config: &ContainerConfig) -> impl Iterator<Item = (&str, PathBuf, PathBuf)> {
    let mounts = config.mounts.iter().filter(|mount| !mount.read_only);
    mounts.filter_map(|mount| {
        let (root, inner) = match &mount.source {
            MountSource::Bind { path, .. } => (path, ""),
            MountSource::Volume {
                path,
                subpath,
                device: None,
                ..
            } => (path, subpath.as_deref().unwrap_or_default()),
            _ => return None,
        };
        Some((
            mount.target.as_str(),
            root.clone(),
            inner.trim_matches('/').into(),
        ))
    })
}

/// Returns the running containers that can write to one of these places, with the pids of their main processes.
pub(super) fn writers(all: &[Found], places: &[PathBuf]) -> BTreeMap<String, u32> {
    let real = |path: PathBuf| path.canonicalize().unwrap_or(path);
    let places = Vec::from_iter(places.iter().cloned().map(real));
    let writes = |config: &ContainerConfig| {
        let mut own = written_mounts(config).map(|(_, root, inner)| real(root.join(inner)));
        own.any(|own| {
            places
                .iter()
                .any(|place| own.starts_with(place) || place.starts_with(&own))
        })
    };
    let borrows = |config: &ContainerConfig| {
        let mut lenders = config.volumes_from.iter().filter(|own| !own.read_only);
        lenders.any(|own| {
            all.iter()
                .any(|other| other.config.id == own.container && writes(&other.config))
        })
    };
    let running = all.iter().filter_map(|own| match own.state {
        FoundState::Running(started) if writes(&own.config) || borrows(&own.config) => {
            Some((own.config.id.clone(), started.pid))
        }
        _ => None,
    });
    running.collect()
}
