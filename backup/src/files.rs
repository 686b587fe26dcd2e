//! Reads single files from a backup, by their paths in the container.

use std::path::{Component, Path};

use cluster::jobs::{SavedFile, Snapshot};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::sync::mpsc::Sender;

use crate::program::each_line;
use crate::{Error, Restic, Result, Running, name_of_mount};

/// Returns the mounts of a backup that have files, with their names in the snapshot.
fn mounts(backup: &Snapshot) -> impl Iterator<Item = (&Path, String)> {
    let with_files = backup.mounts.iter().filter(|mount| mount.empty.is_none());
    with_files.map(|mount| (Path::new(&mount.target), name_of_mount(&mount.target)))
}

/// Returns the path in the snapshot for a path in one of the mounts.
fn path_in_snapshot(backup: &Snapshot, path: &Path) -> Option<String> {
    let containing = mounts(backup).filter(|(target, _)| path.starts_with(target));
    let (target, name) = containing.max_by_key(|(target, _)| target.as_os_str().len())?;
    let mut result = name;
    for part in path.strip_prefix(target).ok()?.components() {
        let Component::Normal(part) = part else {
            return None;
        };
        result = format!("{result}/{}", part.to_str()?);
    }
    Some(result)
}

fn path_in_container(backup: &Snapshot, path: &str) -> Option<String> {
    mounts(backup).find_map(|(target, name)| {
        let rest = Path::new(path).strip_prefix(format!("/{name}")).ok()?;
        let full: std::path::PathBuf = target.iter().chain(rest).collect();
        Some(full.to_string_lossy().into_owned())
    })
}

fn not_saved(backup: &Snapshot, path: &str) -> Error {
    let targets = Vec::from_iter(mounts(backup).map(|(target, _)| target.to_string_lossy()));
    let id = backup.short_id();
    Error::new(match targets.is_empty() {
        true => format!("backup {id} has only a dump; print it with `orc backup dump`"),
        false => format!(
            "backup {id} has no `{}`; it has the files of `{}`",
            path.escape_debug(),
            targets.join("`, `")
        ),
    })
}

/// Translates a mode from Go's notation, which puts the type and the special bits in front: `dgrwxr-x---`.
fn mode_like_ls(mode: &str) -> String {
    let Some((flags, bits)) = mode.split_at_checked(mode.len().saturating_sub(9)) else {
        return mode.to_owned();
    };
    let kinds = [
        ('d', 'd'),
        ('L', 'l'),
        ('c', 'c'),
        ('D', 'b'),
        ('p', 'p'),
        ('S', 's'),
    ];
    let kind = kinds.into_iter().find(|(flag, _)| flags.contains(*flag));
    let bits = bits.chars().enumerate().map(|(index, bit)| {
        let special = match index {
            2 if flags.contains('u') => 's',
            5 if flags.contains('g') => 's',
            8 if flags.contains('t') => 't',
            _ => return bit,
        };
        if bit == 'x' {
            special
        } else {
            special.to_ascii_uppercase()
        }
    });
    std::iter::once(kind.map_or('-', |(_, letter)| letter))
        .chain(bits)
        .collect()
}

impl Restic {
    /// Begins to print one file of a snapshot.
    pub async fn read(&self, id: &str, name: &str) -> Result<Running> {
        self.start(&["dump", "--no-lock", "--", id, &format!("/{name}")], None)
            .await
    }

    /// Begins to print a file of a backup, or a directory as a tar archive.
    pub async fn read_path(&self, backup: &Snapshot, path: &str) -> Result<Running> {
        let name = path_in_snapshot(backup, Path::new(path));
        self.read(
            backup.files_id(),
            &name.ok_or_else(|| not_saved(backup, path))?,
        )
        .await
    }

    /// Returns whether an entry of a snapshot's top directory is or contains anything but directories.
    pub async fn has_files(&self, id: &str, name: &str) -> Result<bool> {
        let entry = format!("/{name}");
        let args = ["ls", "--no-lock", "--recursive", "--", id, &entry];
        let mut listing = self.start(&args, None).await?;
        let mut has_files = false;
        let read = each_line(listing.output(), |line| {
            let file: SavedFile = serde_json::from_str(line).unwrap_or_default();
            // The line about the snapshot has no kind.
            has_files |= !["", "dir"].contains(&file.kind.as_str());
            Ok(())
        });
        tokio::try_join!(read, listing.finish())?;
        Ok(has_files)
    }

    /// Sends each file of a backup that is at or below a path, as JSON.
    pub async fn list_files(
        &self,
        backup: &Snapshot,
        path: &str,
        files: &Sender<Vec<u8>>,
    ) -> Result {
        let mut args = Vec::from_iter(
            ["ls", "--no-lock", "--recursive", "--", backup.files_id()].map(str::to_owned),
        );
        // A path above the mounts needs the whole listing.
        args.extend(path_in_snapshot(backup, Path::new(path)).map(|name| format!("/{name}")));
        let mut listing = self.start(&args, None).await?;
        let output = listing.output();
        let read = async {
            let Some(output) = output else { return Ok(0) };
            let mut lines = BufReader::new(output).lines();
            let mut count = 0;
            while let Some(line) = lines.next_line().await? {
                let mut file: SavedFile = serde_json::from_str(&line).unwrap_or_default();
                let full = path_in_container(backup, &file.path);
                if let Some(full) = full.filter(|full| Path::new(full).starts_with(path)) {
                    file.path = full;
                    file.permissions = mode_like_ls(&file.permissions);
                    count += 1;
                    // The caller may have disconnected.
                    let _ = files
                        .send(serde_json::to_vec(&file).unwrap_or_default())
                        .await;
                }
            }
            Ok::<u64, Error>(count)
        };
        match tokio::try_join!(read, listing.finish())? {
            (0, _) => Err(not_saved(backup, path)),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use cluster::jobs::Saved;

    use super::*;

    #[test]
    fn modes_look_like_those_of_ls() {
        let modes = [
            "-rw-r--r--",
            "dgrwxr-x---",
            "Lrwxrwxrwx",
            "urw-r--r--",
            "Dcrw-rw----",
        ];
        assert_eq!(
            modes.map(mode_like_ls),
            [
                "-rw-r--r--",
                "drwxr-s---",
                "lrwxrwxrwx",
                "-rwSr--r--",
                "crw-rw----"
            ]
        );
    }

    #[test]
    fn a_path_belongs_to_the_innermost_mount_with_files() {
        let mount = |target: &str, empty| Saved {
            target: target.to_owned(),
            empty,
        };
        let backup = Snapshot {
            mounts: vec![
                mount("/app", None),
                mount("/app/my_files", None),
                mount("/db", Some((0, 0, 0o700))),
            ],
            ..Snapshot::default()
        };
        for (path, name) in [
            ("/app", Some("app")),
            ("/app/a/b", Some("app/a/b")),
            ("/app/my_files/a", Some("app_my%5Ffiles/a")),
            ("/app/../etc", None),
            ("/application", None),
            ("/db/table", None),
        ] {
            let found = path_in_snapshot(&backup, Path::new(path));
            assert_eq!(found.as_deref(), name, "{path}");
            let back = found.and_then(|name| path_in_container(&backup, &format!("/{name}")));
            assert_eq!(back.as_deref(), name.and(Some(path)));
        }
    }
}
