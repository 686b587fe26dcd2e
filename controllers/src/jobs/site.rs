//! Saves the state and the images without a registry in a target.
//!
//! Each image has a snapshot of its own, so it is sent once. The snapshot of a state names those that it needs.

use std::collections::BTreeSet;
use std::path::Path;

use api::now;
use backup::{Parent, ReadData, Restic, Source, View};
use client::Client;
use client::failure::Failure;
use cluster::compose_spec::Keep;
use cluster::jobs::{JobKey, Mark, Snapshot};
use cluster::{NodeId, State, stable_hash};
use tokio::io::AsyncWriteExt;

use super::limits::REGISTRY_CHECK;
use super::{Jobs, Outcome};

/// The file with the key of a backup of the state in its first line, followed by that backup.
pub(super) const STATE: &str = "state";
pub(super) const IMAGE: &str = "image.tar";
/// The beginning of the note that names an image, in its own snapshot and in those of states.
pub(super) const IMAGE_NOTE: &str = "image=";
/// The beginning of the note with the id that an image had when it was saved.
pub(super) const ID_NOTE: &str = "id=";
/// The beginning of the name of a [`Spool`].
const SPOOL: &str = "site.";

pub(super) fn is_state(snapshot: &Snapshot) -> bool {
    snapshot.notes.iter().any(|note| note == STATE)
}

pub(super) fn has_stacks(state: &State) -> bool {
    state.stacks.keys().any(|own| !own.is_standalone())
}

impl Jobs {
    pub(crate) async fn save_site(&self, job: &JobKey) -> Outcome<String> {
        // A new machine with the same target must not hide the site that it is about to restore.
        if !self.context.state.read(has_stacks).await? {
            return Ok("there are no stacks to save".to_owned());
        }
        let name = &job.service.service;
        let target = self.target(name).await?;
        let restic = self.restic(target.site());
        let listing = restic.list_if_exists(&target.marker()).await?;
        if listing.is_none() {
            restic.create().await?;
        }
        let listing = listing.unwrap_or_default();
        let (states, images): (Vec<_>, Vec<_>) =
            listing.snapshots.iter().cloned().partition(is_state);
        let (new, missing) = self.upload_site(job, &restic, &states, &images).await?;
        match restic.verify(ReadData::Nothing).await {
            Err(error) if error.is_damaged() => {
                // restic does not upload data that its index lists, even if the files with that data are gone.
                restic.repair_index().await?;
                self.upload_site(job, &restic, &states, &[]).await?;
                return Err(format!("{error}; the state and its images were uploaded again in full, but older states may not restore; put the missing files back, or run `orc backup check --repair`").into());
            }
            result => result?,
        }
        if images.iter().any(backup::is_damage_record) {
            return Err("a check has found damage in the saved state, which the new one may share; run `orc backup check --repair`, and back up again".to_owned().into());
        }
        let removal = async {
            listing.require_whole()?;
            forget_old(&restic, &states, &images, &new).await
        };
        let note = removal
            .await
            .err()
            .map(|error| format!("; old backups stay: {error}"));
        let lacks = (!missing.is_empty()).then(|| format!("; no node has {}", missing.join(", ")));
        Ok(format!(
            "saved the state; images without a registry: {}{}{}",
            new.notes.len() - 1,
            lacks.unwrap_or_default(),
            note.unwrap_or_default()
        ))
    }

    /// Saves the state, and the images that are not in `images` yet. Returns its labels, and the images that no node has.
    async fn upload_site(
        &self,
        job: &JobKey,
        restic: &Restic,
        states: &[Snapshot],
        images: &[Snapshot],
    ) -> Outcome<(Snapshot, Vec<String>)> {
        let name = format!("{SPOOL}{}", job.service.service);
        let directory = self.data_dir.join("jobs").join(name);
        let wanted = |state: &State| (state.own_series(), running_images(state));
        let (series, running) = self.context.state.read(wanted).await?;
        let spool = Spool::create(&directory)
            .map_err(|error| format!("cannot create `{}`: {error}", directory.display()))?;
        let labels = |notes: Vec<String>| Snapshot {
            series: series.clone(),
            is_complete: true,
            notes,
            at: now(),
            ..Snapshot::default()
        };
        let (mut notes, mut missing) = (BTreeSet::from([STATE.to_owned()]), Vec::new());
        for (image, nodes, source) in running {
            let Some((mut client, found)) = self.find_image(&image, nodes.clone()).await? else {
                missing.push(image);
                continue;
            };
            let source = source.or_else(|| source_of_name(&image, &found));
            let mut names = found.references;
            names.extend(names.is_empty().then(|| found.id.clone()));
            let note = format!(
                "{IMAGE_NOTE}{:016x}",
                stable_hash(format!("{} {names:?}", found.id).bytes())
            );
            let new = labels(vec![note.clone(), format!("{ID_NOTE}{}", found.id)]);
            let is_saved = images.iter().any(|saved| {
                let has_notes = new.notes.iter().all(|note| saved.notes.contains(note));
                saved.series == series && has_notes && !saved.has(Mark::Damaged)
            });
            if !is_in_registry(&mut client, source).await && notes.insert(note.clone()) && !is_saved
            {
                self.show(job, format!("saving image {}", names[0]));
                match spool.download(&mut client, names).await {
                    Ok(()) => spool.save(restic, IMAGE, &new).await?,
                    // A rollback has removed it in the meantime.
                    Err(_) if self.find_image(&image, nodes).await?.is_none() => {
                        notes.remove(&note);
                        missing.push(image);
                    }
                    Err(error) => return Err(error),
                }
            }
        }
        // The node of an image may only be away, and an earlier run may have saved it.
        let last = states
            .iter()
            .rfind(|own| own.series == series && !missing.is_empty());
        let earlier_notes = last.into_iter().flat_map(|own| own.notes.clone());
        notes.extend(earlier_notes.filter(|note| note.starts_with(IMAGE_NOTE)));
        self.show(job, "saving the state".to_owned());
        spool.write_state(self.whole.backup().await?)?;
        let new = labels(notes.into_iter().collect());
        spool.save(restic, STATE, &new).await?;
        Ok((new, missing))
    }

    /// Returns an image, and a client for a node that has it.
    async fn find_image(
        &self,
        image: &str,
        nodes: Vec<NodeId>,
    ) -> Outcome<Option<(Client, api::node::Image)>> {
        let own = self.context.client().await?;
        let clients = Vec::from_iter(nodes.into_iter().map(|node| own.on(node)));
        let mut unnamed = None;
        for mut client in clients.into_iter().chain([own]) {
            let all = client.images(Some(image.to_owned())).await;
            match all.ok().and_then(|mut all| all.pop()) {
                // A spare copy has no name.
                Some(found) if found.references.is_empty() => unnamed = Some((client, found)),
                Some(found) => return Ok(Some((client, found))),
                None => {}
            }
        }
        Ok(unnamed)
    }
}

/// Returns the images that services run, each with the nodes that have it and the digest that a restore would pull.
fn running_images(state: &State) -> Vec<(String, Vec<NodeId>, Option<String>)> {
    let images = scheduler::Images::of(state);
    let with_source = |(image, nodes): (String, _)| {
        let source = images.pinned_source(&image);
        (image, nodes, source)
    };
    images.running().into_iter().map(with_source).collect()
}

/// Returns the name with its digest for an image that containers request by name.
fn source_of_name(image: &str, found: &api::node::Image) -> Option<String> {
    let (name, digest) = found.references.first().zip(found.digests.first())?;
    let name = name.split(['@', '#']).next()?;
    (image != found.id).then(|| format!("{name}@{digest}"))
}

/// Returns whether a new machine could pull an image. This asks the registry, because a loaded archive brings digests, too.
async fn is_in_registry(client: &mut Client, source: Option<String>) -> bool {
    let Some(source) = source else {
        return false;
    };
    let request = api::node::ImageResolveRequest {
        reference: source.split('#').next().unwrap_or(&source).to_owned(),
        ..Default::default()
    };
    let answer = tokio::time::timeout(REGISTRY_CHECK, client.resolve_image(request));
    matches!(answer.await, Ok(Ok(_)))
}

/// Removes old states, and the images that no remaining state names.
async fn forget_old(
    restic: &Restic,
    states: &[Snapshot],
    images: &[Snapshot],
    new: &Snapshot,
) -> backup::Result {
    let mut expired = backup::expired(states, new, Keep::USUAL);
    let kept = states
        .iter()
        .filter(|own| !expired.contains(own))
        .chain([new]);
    let needed = BTreeSet::from_iter(kept.flat_map(|own| &own.notes));
    expired.extend(images.iter().filter(|own| {
        own.series == new.series && !own.notes.iter().any(|note| needed.contains(note))
    }));
    let ids = Vec::from_iter(expired.iter().map(|own| own.id.as_str()));
    restic.forget(&ids, backup::begins_day(states, new)).await
}

/// A directory for one file at a time. A stream could end by accident, but a file is whole before `restic` sees it.
struct Spool<'a>(&'a Path);

impl<'a> Spool<'a> {
    fn create(directory: &'a Path) -> std::io::Result<Self> {
        drop(Self(directory));
        std::fs::create_dir_all(directory).map(|()| Self(directory))
    }

    fn write_state(&self, backup: manager::Backup) -> Result<(), String> {
        let written =
            tokio::task::block_in_place(|| std::fs::write(self.0.join(STATE), state_file(backup)));
        written.map_err(|error| format!("cannot write in `{}`: {error}", self.0.display()))
    }

    async fn download(&self, client: &mut Client, names: Vec<String>) -> Outcome<()> {
        let failed = |error| format!("cannot write in `{}`: {error}", self.0.display());
        let mut file = tokio::fs::File::create(self.0.join(IMAGE))
            .await
            .map_err(failed)?;
        let mut parts = client
            .save_images(names)
            .await
            .map_err(Failure::in_one_line)?;
        while let Some(part) = parts.message().await? {
            file.write_all(&part.data).await.map_err(failed)?;
        }
        Ok(file.flush().await.map_err(failed)?)
    }

    async fn save(&self, restic: &Restic, name: &str, labels: &Snapshot) -> Outcome<()> {
        let source = Source {
            name: name.to_owned(),
            root: self.0.join(name),
            inner: Default::default(),
        };
        let written = restic
            .save(
                &View {
                    // A directory in the spool could be created after a cancelled run has removed the spool.
                    directory: self.0.with_file_name(""),
                    sources: vec![source],
                    emptied: Vec::new(),
                    is_writable: false,
                },
                labels,
                Parent::None,
            )
            .await?;
        written.unread.map_or(Ok(()), |reason| Err(reason.into()))
    }
}

impl Drop for Spool<'_> {
    fn drop(&mut self) {
        // It may not exist.
        let _ = std::fs::remove_dir_all(self.0);
    }
}

/// Removes the copies of the state and of images that a killed engine was about to upload.
pub(super) fn remove_spools(data_dir: &Path) {
    let entries = std::fs::read_dir(data_dir.join("jobs"));
    for entry in entries.into_iter().flatten().flatten() {
        if entry.file_name().to_string_lossy().starts_with(SPOOL) {
            drop(Spool(&entry.path()));
        }
    }
}

/// Returns the content of [`STATE`].
pub(super) fn state_file(backup: manager::Backup) -> Vec<u8> {
    let (key, file) = backup.encrypt();
    [key.as_bytes(), b"\n", &file].concat()
}
