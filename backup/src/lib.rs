//! Saves and restores files with the program `restic`.
//!
//! A backup is a snapshot whose tags describe it (`labels`). It counts only once it has the tag `complete`, which it gets
//! after everything is known to be in it. So no crash can leave a partial backup that looks like a good one.
//!
//! Invariant: only the series that wrote a backup removes it, and only after a newer one is complete and checked.
//!
//! restic exits with 0 if it cannot tag or remove a snapshot, so a new listing confirms both.
//!
//! A cluster that was restored from a backup is a different installation, so its retention leaves the original's
//! backups alone.

#[cfg(test)]
extern crate skip;

mod catalog;
mod files;
mod labels;
mod limits;
mod listing;
mod maintenance;
mod program;
mod quiet;
mod retention;
mod shrinkage;
mod view;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use cluster::jobs::{Repository, Snapshot};
use cluster::limits::OLDEST_RESTIC;
use cluster::step::Transfer;
use serde_json::Value;

pub use labels::name_of_mount;

pub use listing::Listing;
pub use maintenance::{ReadData, is_damage_record, is_out_of_space, is_parent_damaged};
pub use program::{Error, Running};
pub use retention::{begins_day, expired, kept_until, leftovers, mark_expired, removable};
pub use shrinkage::shrinkage;
pub use view::{Source, View};

/// The result of a call of `restic`.
pub type Result<T = ()> = std::result::Result<T, Error>;

/// A repository, as this node reaches it.
#[derive(Clone)]
pub struct Restic {
    repository: Repository,
    cache: PathBuf,
    /// The longest pause between two attempts at a server that is worth waiting for.
    patience_ms: i64,
    progress: Arc<dyn Fn(Transfer) + Send + Sync>,
}

/// A new snapshot.
#[derive(Clone, Debug, Default, serde::Deserialize)]
#[serde(default)]
pub struct Written {
    #[serde(rename = "snapshot_id")]
    pub id: String,
    /// The size of its files.
    #[serde(rename = "total_bytes_processed")]
    pub bytes: u64,
    /// Their number.
    #[serde(rename = "total_files_processed")]
    pub files: u64,
    /// The bytes that the repository lacked, after compression.
    #[serde(rename = "data_added_packed")]
    pub sent_bytes: u64,
    /// The number of files that were taken from the parent snapshot without being read.
    #[serde(rename = "files_unmodified")]
    pub reused_files: u64,
    /// The first complaint about a file, if one could not be read.
    pub unread: Option<String>,
}

/// The snapshot from which a new one takes the files that have not changed.
#[derive(Clone, Copy, Debug)]
pub enum Parent<'a> {
    /// The last one of the series.
    Latest,
    /// One that was made from the same files.
    Snapshot { id: &'a str },
    /// One that was made from the originals of these files. Only sizes and modification times are compared.
    IgnoringInodes { id: &'a str },
    /// All files are read.
    None,
}

impl Restic {
    /// Creates the access to a repository for the engine with this data directory.
    #[must_use]
    pub fn new(repository: Repository, data_dir: &Path) -> Self {
        Self {
            repository,
            cache: data_dir.join("restic"),
            patience_ms: limits::PATIENCE_MS,
            progress: Arc::new(drop),
        }
    }

    /// Reports the progress of long calls to a function.
    #[must_use]
    pub fn showing(self, progress: impl Fn(Transfer) + Send + Sync + 'static) -> Self {
        let progress = Arc::new(progress);
        Self { progress, ..self }
    }

    /// Checks the program, the server and the key. A user is waiting, so the first failure counts.
    pub async fn check(&self) -> Result {
        let this = Self {
            patience_ms: 0,
            ..self.clone()
        };
        let check = async {
            this.check_version(OLDEST_RESTIC).await?;
            this.run(&["cat", "config", "--no-lock"]).await.map(drop)
        };
        let late = |_| Error::new(format!("{} does not respond", self.repository.location));
        tokio::time::timeout(limits::CHECK, check)
            .await
            .map_err(late)?
    }

    async fn check_version(&self, [major, minor]: [u32; 2]) -> Result {
        // The first versions with distinct exit codes also print this as JSON.
        let reply = self.run(&["version"]).await?;
        let version = reply.first().and_then(|own| own["version"].as_str());
        let numbers = version
            .unwrap_or_default()
            .split('.')
            .map_while(|own| own.parse::<u32>().ok());
        match numbers.ge([major, minor]) {
            true => Ok(()),
            false => Err(Error::new(format!(
                "`restic` is too old; install {major}.{minor} or later, as docs/getting-started/installation.md#restic describes"
            ))),
        }
    }

    /// Creates the repository.
    pub async fn create(&self) -> Result {
        match self.run(&["init"]).await {
            Err(error) if error.to_string().contains("repository already contains") => {
                Err(Error::new(format!(
                    "{} has lost its `config` file, so none of its backups can be read; put the missing files back, or move the remaining ones away to start again; an S3 expiration rule can cause this",
                    self.repository.location
                )))
            }
            result => result.map(drop),
        }
    }

    /// Removes all locks. Call it only when their holders are known to be gone.
    pub async fn break_locks(&self) -> Result {
        self.run(&["unlock", "--remove-all"]).await.map(drop)
    }

    /// Returns the access to another repository.
    fn at(&self, repository: &Repository) -> Self {
        Self {
            repository: repository.clone(),
            ..self.clone()
        }
    }

    /// Saves the files of a view.
    pub async fn save(
        &self,
        view: &View,
        labels: &Snapshot,
        parent: Parent<'_>,
    ) -> Result<Written> {
        let mut args = labels::backup_arguments(labels);
        match parent {
            Parent::Latest => {}
            Parent::Snapshot { id } => args.push(format!("--parent={id}")),
            Parent::IgnoringInodes { id } => {
                args.extend([format!("--parent={id}"), "--ignore-inode".to_owned()]);
            }
            Parent::None => args.push("--force".to_owned()),
        }
        args.extend(view.exclusions());
        args.push("--".to_owned());
        args.extend(view.sources.iter().map(|own| own.name.clone()));
        let mut attempt = self.start(&args, Some(view)).await?.written().await;
        if attempt.as_ref().is_err_and(Error::is_locked) {
            self.run(&["unlock"]).await?;
            attempt = self.start(&args, Some(view)).await?.written().await;
        }
        attempt
    }

    /// Begins to save the input of the returned call as one file. Its end may be an accident, so the snapshot needs
    /// [`Restic::complete`], like any other.
    pub async fn save_input(&self, name: &str, labels: &Snapshot) -> Result<Running> {
        // The input cannot be repeated after a refusal.
        self.run(&["unlock"]).await?;
        let mut args = labels::backup_arguments(labels);
        args.extend(["--stdin", "--stdin-filename", name].map(str::to_owned));
        self.start(&args, None).await
    }

    /// Marks a snapshot as complete, adds notes to it, and returns its new id.
    ///
    /// `restic tag` exits with 0 even if it could not write. The caller removes older backups next, so this
    /// succeeds only if the repository lists the tagged snapshot.
    pub async fn complete(&self, id: &str, notes: &[String]) -> Result<String> {
        let mut tags = Vec::from_iter(notes.iter().map(|note| labels::tag_of_note(note)));
        tags.push(labels::COMPLETE.to_owned());
        self.run_alone(&["tag", "--add", &tags.join(","), id])
            .await?;
        let entries = self.entries(&[]).await?.readable;
        let tagged = entries.iter().filter(|entry| entry["original"] == id);
        match tagged
            .map(labels::read)
            .find(|snapshot| snapshot.is_complete)
        {
            Some(snapshot) => Ok(snapshot.id),
            None => Err(Error::new(format!(
                "cannot mark the new backup as complete, so the earlier backups were kept; check that {} is writable and has free space",
                self.repository.location
            ))),
        }
    }

    /// Removes snapshots. With `prune`, also the data that no other snapshot has.
    pub async fn forget(&self, ids: &[&str], prune: bool) -> Result {
        if ids.is_empty() {
            return Ok(());
        }
        // With `--prune`, restic would also remove the data of a snapshot that it has failed to remove.
        for some in ids.chunks(limits::IDS_AT_ONCE) {
            self.run_alone(&[&["forget"], some].concat()).await?;
        }
        let remaining = self.list_readable().await?;
        if let Some(id) = ids.iter().find(|id| remaining.contains(id)) {
            return Err(Error::new(format!(
                "cannot remove {}; check that the target allows deleting files",
                self.snapshot_file(id)
            )));
        }
        if prune {
            self.run_alone(&["prune"]).await?;
        }
        Ok(())
    }

    /// Restores one entry of a snapshot's top directory into the source [`RESTORE_TARGET`] of a writable view. This
    /// keeps the owner of the entry itself.
    pub async fn restore(&self, id: &str, name: &str, view: &View) -> Result {
        let entry = format!("/{name}");
        let args = [
            "restore",
            id,
            "--no-lock",
            "--sparse",
            "--include",
            &entry,
            "--target",
            RESTORE_TARGET,
        ];
        self.start(&args, Some(view)).await?.finish().await?;
        Ok(())
    }

    async fn run(&self, args: &[&str]) -> Result<Vec<Value>> {
        self.start(args, None).await?.finish().await
    }

    /// Runs a call that needs the repository for itself. A process that was killed has left its lock.
    async fn run_alone(&self, args: &[&str]) -> Result<Vec<Value>> {
        match self.run(args).await {
            Err(error) if error.is_locked() => {
                self.run(&["unlock"]).await?;
                self.run(&[args, &["--retry-lock", limits::LOCK_WAIT]].concat())
                    .await
            }
            result => result,
        }
    }
}

/// The name of the directory in a view that a restore writes to.
pub const RESTORE_TARGET: &str = "target";
/// The name of the file in the backup of a dump.
pub const DUMP: &str = "dump";
/// The name of the list of tracked files in the backup of a working directory. No mount gets such a name.
pub const TRACKED_FILES: &str = "%tracked";
