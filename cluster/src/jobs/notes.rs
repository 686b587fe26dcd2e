//! The facts about a backup that are stored in [`Snapshot::notes`].

use std::collections::BTreeSet;

use compose_spec::{Keep, Recipe};

use super::{RepositoryName, Saved, Snapshot};
use crate::{Timestamp, stable_hash};

const DATA_ID: &str = "data=";
const DUMPED_INSIDE: &str = "dumped-inside=";
const FILES: &str = "files=";
const KEPT_UNTIL: &str = "kept-until=";
const LISTING_GAP: &str = "listing-gap=";
const MIGRATED: &str = "migrated=";
const POLICY: &str = "keep=";
const PROJECT: &str = "project=";
const PROJECT_PATH: &str = "project-path=";
const RECIPE: &str = "recipe=";
const REPOSITORY: &str = "repository=";
const SCRIPTS: &str = "scripts=";
const SIZES: &str = "sizes=";

/// A property of a backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mark {
    /// It has a dump. Backups of 0.3 show that only by an empty mount.
    Dump,
    /// It has a dump that a restore does not load, because it also has all files as they were at one instant.
    UnusedDump,
    /// It is the part of a backup that has the read-only files of the project.
    Project,
    /// Its service was crashing or unhealthy.
    Failing,
    /// It was uploaded from a local copy, so its inodes and change times say nothing about the live files.
    Staged,
    /// Some of its data is missing. `restic repair snapshots` sets this tag.
    Damaged,
    /// It is much smaller than the backups before it, and no admin has accepted that.
    Shrunk,
    /// Someone other than an admin could change or start the backups of its service.
    Delegated,
    /// Only in listings: it has a volume that the service no longer uses.
    EarlierVolume,
    /// Only in listings: it was restored, and no backup has been made since.
    Restored,
    /// Only in listings: the retention policy no longer keeps it.
    Expired,
    /// Only in listings: the site that this one was restored from has written it.
    OriginalSite,
}

impl Mark {
    fn note(self) -> &'static str {
        match self {
            Self::Dump => "dump",
            Self::UnusedDump => "unused-dump",
            Self::Project => "project-files",
            Self::Failing => "failing",
            Self::Staged => "staged",
            Self::Damaged => "repaired",
            Self::Shrunk => "shrunk",
            Self::Delegated => "delegated",
            Self::EarlierVolume => "earlier-volume",
            Self::Restored => "restored",
            Self::Expired => "expired",
            Self::OriginalSite => "original-site",
        }
    }
}

/// Returns the id of the data at a path in a volume, which may be empty.
#[must_use]
pub fn data_id(volume_id: &str, subpath: &str) -> String {
    match subpath {
        "" => volume_id.to_owned(),
        _ => format!("{volume_id}.{:016x}", stable_hash(subpath.bytes())),
    }
}

/// An id begins with the time at which its data was created, in hexadecimal milliseconds.
fn created_at(id: &str) -> Option<Timestamp> {
    u64::from_str_radix(id.split_once('-')?.0, 16)
        .ok()
        .map(Timestamp)
}

impl Snapshot {
    /// Returns whether it has a mark.
    #[must_use]
    pub fn has(&self, mark: Mark) -> bool {
        self.notes.iter().any(|note| note == mark.note())
    }

    /// Adds a mark.
    pub fn mark(&mut self, mark: Mark) {
        if !self.has(mark) {
            self.notes.push(mark.note().to_owned());
        }
    }

    fn values<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = &'a str> {
        self.notes
            .iter()
            .filter_map(move |note| note.strip_prefix(prefix))
    }

    /// Returns the path in the container and the id of each volume or directory that it was made from.
    pub fn data_ids(&self) -> impl Iterator<Item = (&str, &str)> {
        self.values(DATA_ID)
            .filter_map(|value| value.split_once(':'))
            .map(|(id, target)| (target, id))
    }

    /// Returns the id of the data that was mounted at a path.
    #[must_use]
    pub fn data_id_at(&self, target: &str) -> Option<&str> {
        let mut ids = self.data_ids();
        ids.find_map(|(path, id)| (path == target).then_some(id))
    }

    /// Records the id of the data that is mounted at a path.
    pub fn set_data_id(&mut self, target: &str, id: &str) {
        let note = |id: &str| format!("{DATA_ID}{id}:{target}");
        let old = self.data_id_at(target).map(note);
        self.notes.retain(|known| Some(known) != old.as_ref());
        self.notes.push(note(id));
    }

    /// Returns a key for each of its mounts whose data a later backup does not continue, because the volume was
    /// deleted, replaced or unmounted. Backups of the same data get the same key.
    #[must_use]
    pub fn data_missing_from(&self, later: &Snapshot) -> Vec<String> {
        let key_if_missing = |target: &String| {
            let id = self.data_id_at(target);
            let is_continued = match id {
                Some(id) => later.data_ids().any(|(_, other)| other == id),
                // Single files and backups of 0.3 have no ids. They belong to the data that existed at their time.
                None => {
                    let created = later.data_id_at(target).and_then(created_at);
                    later.mounts.iter().any(|mount| mount.target == *target)
                        && created.is_none_or(|created| created <= self.at)
                }
            };
            (!is_continued).then(|| id.unwrap_or(target).to_owned())
        };
        self.mounts
            .iter()
            .filter_map(|mount| key_if_missing(&mount.target))
            .collect()
    }

    /// Returns the id of the snapshot with its files. A dump has them in a second one, because restic cannot save
    /// a stream and directories together.
    #[must_use]
    pub fn files_id(&self) -> &str {
        self.values(FILES).next().unwrap_or(&self.id)
    }

    /// Returns the ids of all snapshots that it consists of. They may repeat.
    pub fn part_ids(&self) -> impl Iterator<Item = &str> {
        [&self.id, self.files_id()]
            .into_iter()
            .chain(self.project_id())
    }

    /// Returns the id of the snapshot with the project's files.
    #[must_use]
    pub fn project_id(&self) -> Option<&str> {
        self.values(PROJECT).next()
    }

    /// Returns the paths of the host that are in that snapshot.
    pub fn project_paths(&self) -> impl Iterator<Item = &str> {
        self.values(PROJECT_PATH)
    }

    pub(super) fn drop_project(&mut self) {
        self.notes
            .retain(|note| !note.starts_with(PROJECT) && !note.starts_with(PROJECT_PATH));
    }

    /// Records that snapshot and its paths.
    pub fn set_project(&mut self, id: &str, paths: &[&String]) {
        self.notes.push(format!("{PROJECT}{id}"));
        self.notes
            .extend(paths.iter().map(|path| format!("{PROJECT_PATH}{path}")));
    }

    /// Returns the bytes of its dump, the bytes of its files, and their number. Backups before 0.6 have only one of those.
    #[must_use]
    pub fn sizes(&self) -> [u64; 3] {
        let numbers = self.values(SIZES).flat_map(|value| value.split('+'));
        let numbers = Vec::from_iter(numbers.filter_map(|number| number.parse().ok()));
        numbers.try_into().unwrap_or(match self.has_dump() {
            true => [self.bytes, 0, 0],
            false => [0, self.bytes, 0],
        })
    }

    /// Records those sizes.
    pub fn set_sizes(&mut self, [dump_bytes, file_bytes, files]: [u64; 3]) {
        self.notes
            .push(format!("{SIZES}{dump_bytes}+{file_bytes}+{files}"));
    }

    /// Records the second snapshot of a dump.
    pub fn set_files_id(&mut self, id: &str) {
        self.notes.retain(|note| !note.starts_with(FILES));
        self.notes.push(format!("{FILES}{id}"));
    }

    /// Records that its dump replaces a directory in the mount at this path.
    pub fn set_dumped_inside(&mut self, target: &str) {
        self.notes.push(format!("{DUMPED_INSIDE}{target}"));
    }

    /// Returns whether its dump is known to replace all or a part of one of its mounts.
    pub(crate) fn has_database_in(&self, mount: &Saved) -> bool {
        mount.empty.is_some()
            || self
                .values(DUMPED_INSIDE)
                .any(|target| target == mount.target)
    }

    /// Returns the recipe that has made its dump.
    #[must_use]
    pub fn recipe(&self) -> Option<Recipe> {
        Recipe::named(self.values(RECIPE).next()?)
    }

    /// Records that recipe.
    pub fn set_recipe(&mut self, recipe: Recipe) {
        self.notes.push(format!("{RECIPE}{}", recipe.name()));
    }

    /// Returns the names of the scripts that the main process was running during the dump. Backups before 0.6 lack this.
    #[must_use]
    pub fn scripts(&self) -> Option<BTreeSet<String>> {
        let names = self.values(SCRIPTS).next()?.split_terminator('/');
        Some(names.map(str::to_owned).collect())
    }

    /// Records those scripts.
    pub fn set_scripts(&mut self, names: &BTreeSet<String>) {
        let names = Vec::from_iter(names.iter().map(String::as_str));
        self.notes.push(format!("{SCRIPTS}{}", names.join("/")));
    }

    /// Returns how long the schedule and the retention policy at its time would keep it. Backups before 0.5 lack this.
    #[must_use]
    pub fn kept_until(&self) -> Option<Timestamp> {
        self.values(KEPT_UNTIL).next()?.parse().ok().map(Timestamp)
    }

    /// Returns that policy.
    #[must_use]
    pub fn policy(&self) -> Option<Keep> {
        let counts = self
            .values(POLICY)
            .next()?
            .split('+')
            .filter_map(|count| count.parse().ok());
        let mut keep = Keep::default();
        [
            keep.last,
            keep.hourly,
            keep.daily,
            keep.weekly,
            keep.monthly,
            keep.yearly,
        ] = <[u32; 6]>::try_from(Vec::from_iter(counts)).ok()?;
        Some(keep)
    }

    /// Records the policy and that time.
    pub fn set_retention(&mut self, keep: Keep, until: Timestamp) {
        let counts = [
            keep.last,
            keep.hourly,
            keep.daily,
            keep.weekly,
            keep.monthly,
            keep.yearly,
        ];
        let counts = counts.map(|count| count.to_string()).join("+");
        self.notes.extend([
            format!("{POLICY}{counts}"),
            format!("{KEPT_UNTIL}{}", until.0),
        ]);
    }

    /// Returns the revisions whose migrations it has, and the time of the newest one. Backups before 0.5 lack this.
    pub(crate) fn data_revisions(&self) -> Option<(BTreeSet<u64>, Timestamp)> {
        let (numbers, time) = self.values(MIGRATED).next()?.split_once('@')?;
        let numbers = numbers.split('+').filter_map(|number| number.parse().ok());
        Some((numbers.collect(), Timestamp(time.parse().ok()?)))
    }

    /// Records those revisions, the oldest first.
    pub(crate) fn set_data_revisions(&mut self, revisions: &[&crate::Revision]) {
        let numbers = Vec::from_iter(revisions.iter().map(|revision| revision.number.to_string()));
        let time = revisions.last().map_or(0, |newest| newest.at.0);
        self.notes
            .push(format!("{MIGRATED}{}@{time}", numbers.join("+")));
    }

    /// Only in listings: returns why another backup of its repository, which may be newer, cannot be listed.
    #[must_use]
    pub fn listing_gap(&self) -> Option<&str> {
        self.values(LISTING_GAP).next()
    }

    /// Records that reason.
    pub fn set_listing_gap(&mut self, problem: &str) {
        self.notes.push(format!("{LISTING_GAP}{problem}"));
    }

    /// Returns the repository that it is in, if that is not the one of the service to restore.
    #[must_use]
    pub fn repository(&self) -> Option<RepositoryName> {
        let (target, path) = self.values(REPOSITORY).next()?.split_once(':')?;
        Some(RepositoryName::new(target, path))
    }

    /// Sets or clears that repository.
    pub fn set_repository(&mut self, repository: Option<&RepositoryName>) {
        self.notes.retain(|note| !note.starts_with(REPOSITORY));
        self.notes
            .extend(repository.map(|name| format!("{REPOSITORY}{}:{}", name.target, name.path)));
    }
}
