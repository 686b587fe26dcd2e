//! The root file systems of containers. Each is an overlay of the image's layers, a small layer with mount points,
//! and a writable layer.
//!
//! The engine only creates directories ([`Snapshots::prepare`]). Each container's shim mounts them ([`mount`]) in
//! its own mount namespace, so that no mounts are left behind when the engine exits.

mod overlay;
mod quota;
#[cfg(test)]
mod tests;

use std::ffi::OsStr;
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown, symlink};
use std::path::{Path, PathBuf};

use crate::{Error, Image, Result, lower};

pub use overlay::{OverlayMount, mount, mount_detached, private_namespace};

/// The writable layers of all containers of an engine, in `<data_dir>/snapshots/<container>/`. `upper` and `work`
/// belong to overlayfs, `base` contains mount points, and `layers` lists the image layers that the container uses.
#[derive(Clone, Debug)]
pub struct Snapshots {
    dir: PathBuf,
}

/// Directories and files that the runtime mounts over in every container. They must exist even if the root file
/// system is read-only. Docker creates the same ones.
const BASE_DIRS: [&str; 4] = ["dev", "etc", "proc", "sys"];
const BASE_FILES: [&str; 3] = ["etc/hosts", "etc/hostname", "etc/resolv.conf"];
const MTAB: (&str, &str) = ("etc/mtab", "/proc/mounts");

impl Snapshots {
    /// Opens the directory of all snapshots.
    ///
    /// # Errors
    /// `<data_dir>/snapshots` cannot be created.
    pub fn open(data_dir: &Path) -> Result<Snapshots> {
        let dir = data_dir.join("snapshots");
        fs::create_dir_all(&dir).map_err(Error::file("cannot create", &dir))?;
        fs::set_permissions(&dir, Permissions::from_mode(0o700))
            .map_err(Error::file("cannot protect", &dir))?;
        Ok(Snapshots { dir })
    }

    /// Creates the directories for a container, or returns the existing ones: a restarted container keeps its
    /// files. `limit` is the number of bytes that it may write, and is set only when the directories are created.
    /// The layers of the image, and of the images in `mounted` that it mounts, stay in the store as long as the
    /// snapshot exists.
    ///
    /// # Errors
    /// A directory cannot be created, or the file system does not support limits. [`Snapshots::remove`] removes
    /// what was created, and another call continues with it.
    pub fn prepare(
        &self,
        image: &Image,
        mounted: &[&Image],
        container: &str,
        limit: Option<u64>,
    ) -> Result<OverlayMount> {
        let dir = self.dir_of(container)?;
        let (upper, work, base) = (dir.join("upper"), dir.join("work"), dir.join("base"));
        let marker = dir.join(LAYERS_FILE);
        let image_layers: Vec<PathBuf> = image.layers.iter().rev().cloned().collect();
        if !marker.exists() {
            for dir in [&dir, &upper, &work, &base] {
                create_dir(dir)?;
            }
            if let Some(bytes) = limit {
                quota::limit(&self.dir, &[&dir, &upper, &work], bytes)?;
            }
            // The highest layer determines owner and mode of the root directory. Use those of the image.
            let root = image_layers.first().and_then(|top| fs::metadata(top).ok());
            for top in [&base, &upper] {
                copy_owner_and_mode(root.as_ref(), top)?;
            }
            create_base(&base, &image_layers)?;
        }
        let layers = image
            .layers
            .iter()
            .chain(mounted.iter().flat_map(|image| &image.layers));
        let text = Vec::from_iter(layers.filter_map(|path| layer_name(path))).join("\n");
        // Written last: without this file, the next call creates the snapshot again. A power cut can leave it empty.
        if !fs::read(&marker).is_ok_and(|old| old == text.as_bytes()) {
            write_new(&marker, &text)?;
        }
        let mut lower = vec![base];
        lower.extend(image_layers);
        Ok(OverlayMount {
            lower,
            upper,
            work,
            volatile: false,
        })
    }

    /// Adds `/.dockerenv`, by which programs recognize a container. The file is below the writable layer, so it is not a change.
    ///
    /// # Errors
    /// The file cannot be created.
    pub fn add_container_mark(&self, container: &str) -> Result<()> {
        let path = self.dir_of(container)?.join("base/.dockerenv");
        write_new(&path, "").and_then(|()| set_mode(&path, 0o755))
    }

    /// Removes a container's snapshot, if it exists.
    ///
    /// # Errors
    /// A file cannot be removed, for example because it is still mounted.
    pub fn remove(&self, container: &str) -> Result<()> {
        delete(&self.dir_of(container)?)
    }

    /// Returns the ids of the containers that have a snapshot, sorted.
    ///
    /// # Errors
    /// The directory cannot be read.
    pub fn list(&self) -> Result<Vec<String>> {
        list_names(&self.dir)
    }

    fn dir_of(&self, container: &str) -> Result<PathBuf> {
        let is_valid = !container.is_empty()
            && !container.starts_with('.')
            && container
                .bytes()
                .all(|b| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'_' | b'.'));
        if !is_valid {
            return Err(Error::malformed(
                format!("container id `{container}`"),
                "not usable as a file name",
            ));
        }
        Ok(self.dir.join(container))
    }
}

/// File with the layers that a snapshot uses, one directory name per line.
const LAYERS_FILE: &str = "layers";

/// Returns the directory names of all layers that snapshots below `data_dir` use, each with the container's id.
pub(crate) fn layers_in_use(data_dir: &Path) -> Result<Vec<(String, String)>> {
    let dir = data_dir.join("snapshots");
    let mut used = Vec::new();
    for container in list_names(&dir)? {
        let file = dir.join(&container).join(LAYERS_FILE);
        match fs::read_to_string(&file) {
            Ok(text) => used.extend(
                text.lines()
                    .map(|layer| (layer.to_owned(), container.clone())),
            ),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(Error::file("cannot read", &file)(error)),
        }
    }
    Ok(used)
}

fn list_names(dir: &Path) -> Result<Vec<String>> {
    let entries = match fs::read_dir(dir) {
        Ok(entries) => entries,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(error) => return Err(Error::file("cannot list", dir)(error)),
    };
    let mut names = Vec::new();
    for entry in entries {
        let name = entry.map_err(Error::file("cannot list", dir))?.file_name();
        names.extend(name.to_str().map(str::to_owned));
    }
    names.sort();
    Ok(names)
}

/// Returns `<name>` for the path `layers/<name>/fs`.
fn layer_name(path: &Path) -> Option<&str> {
    path.parent()
        .and_then(Path::file_name)
        .and_then(OsStr::to_str)
}

/// Fills the layer with the mount points that the image does not have.
///
/// If a mount point is a symbolic link in the image (`resolv.conf` often points to `/run`), it is replaced by a
/// regular file. Otherwise the mount would appear at the link's target.
fn create_base(base: &Path, lower: &[PathBuf]) -> Result<()> {
    for dir in BASE_DIRS {
        let path = base.join(dir);
        match lower::find(lower, Path::new(dir)) {
            // Only /etc is always needed, because it contains the files below. It gets the owner and mode of the
            // image's /etc.
            Some(_) if dir != "etc" => continue,
            found => {
                create_dir(&path)?;
                copy_owner_and_mode(found.as_ref().filter(|m| m.is_dir()), &path)?;
            }
        }
    }
    for file in BASE_FILES {
        if lower::find(lower, Path::new(file)).is_none_or(|found| !found.is_file()) {
            write_new(&base.join(file), "")?;
            set_mode(&base.join(file), 0o644)?;
        }
    }
    if lower::find(lower, Path::new(MTAB.0)).is_none() {
        let path = base.join(MTAB.0);
        match symlink(MTAB.1, &path) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => {
                return Err(Error::file("cannot create", &path)(error));
            }
            _ => {}
        }
    }
    Ok(())
}

fn copy_owner_and_mode(from: Option<&fs::Metadata>, to: &Path) -> Result<()> {
    let (uid, gid, mode) = from.map_or((0, 0, 0o755), |m| (m.uid(), m.gid(), m.mode() & 0o7777));
    chown(to, Some(uid), Some(gid)).map_err(Error::file("cannot change the owner of", to))?;
    set_mode(to, mode)
}

fn create_dir(path: &Path) -> Result<()> {
    match fs::create_dir(path) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => {
            Err(Error::file("cannot create", path)(error))
        }
        _ => Ok(()),
    }
}

/// Removes a directory with its content, if it exists.
pub(crate) fn delete(dir: &Path) -> Result<()> {
    match fs::remove_dir_all(dir) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(Error::file("cannot remove", dir)(error))
        }
        _ => Ok(()),
    }
}

fn write_new(path: &Path, text: &str) -> Result<()> {
    fs::write(path, text).map_err(Error::file("cannot write", path))
}

pub(crate) fn set_mode(path: &Path, mode: u32) -> Result<()> {
    fs::set_permissions(path, Permissions::from_mode(mode))
        .map_err(Error::file("cannot set the mode of", path))
}
