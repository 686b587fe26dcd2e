//! The files and directories of a container, and helpers that replace small files atomically.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use host_ops::space::spare;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::config::{InjectedFile, RuntimeConfig};
use crate::error::{Error, Result};

/// The directories of one container. `durable` survives a reboot, `run` does not.
#[derive(Clone, Debug)]
pub(crate) struct ContainerDirs {
    pub(crate) durable: PathBuf,
    pub(crate) run: PathBuf,
}

impl ContainerDirs {
    pub(crate) fn of(config: &RuntimeConfig, id: &str) -> ContainerDirs {
        ContainerDirs {
            durable: all_durable(config).join(id),
            run: all_run(config).join(id),
        }
    }

    /// The configuration. A container exists exactly if this file does.
    pub(crate) fn config(&self) -> PathBuf {
        self.durable.join("config.json")
    }

    /// Written when the container's program runs, and removed before the next start.
    pub(crate) fn started(&self) -> PathBuf {
        self.durable.join("started.json")
    }

    /// Written once, when the container has exited.
    pub(crate) fn exit(&self) -> PathBuf {
        self.durable.join("exit.json")
    }

    pub(crate) fn logs(&self) -> PathBuf {
        self.durable.join("log")
    }

    /// The shim's input; see [`crate::bundle::Bundle`].
    pub(crate) fn bundle(&self) -> PathBuf {
        self.run.join("bundle.json")
    }

    /// The identity of the shim's process; see [`crate::process::ProcessId`].
    pub(crate) fn shim(&self) -> PathBuf {
        self.run.join("shim.json")
    }

    /// Returns the file that names the main process of a container without a cgroup.
    pub(crate) fn main_process(&self) -> PathBuf {
        self.run.join("main.json")
    }

    /// Error messages of the shim, for people.
    pub(crate) fn shim_log(&self) -> PathBuf {
        self.run.join("shim.log")
    }

    pub(crate) fn control(&self) -> PathBuf {
        self.run.join("ctl.sock")
    }

    /// The socket behind [`crate::ContainerConfig::api_sockets`].
    pub(crate) fn api_socket(&self) -> PathBuf {
        self.run.join("api.sock")
    }

    /// Mount point of the root filesystem, visible only in the shim's mount namespace.
    pub(crate) fn rootfs(&self) -> PathBuf {
        self.run.join("rootfs")
    }

    /// Mount point for the `subpath` of the `index`th mount, visible only in the shim's mount namespace.
    pub(crate) fn subpath_mount(&self, index: usize) -> PathBuf {
        self.subpath_mounts().join(index.to_string())
    }

    pub(crate) fn subpath_mounts(&self) -> PathBuf {
        self.run.join("parts")
    }

    /// Mount point for the image of the `index`th mount, visible only in the shim's mount namespace.
    pub(crate) fn image(&self, index: usize) -> PathBuf {
        self.run.join("images").join(index.to_string())
    }

    /// The writable layer above the image of the `index`th mount.
    pub(crate) fn image_layers(&self, index: usize) -> PathBuf {
        self.durable.join("images").join(index.to_string())
    }

    /// Mount points for the namespaces and the shared memory of other containers, visible only in the shim's mount
    /// namespace.
    pub(crate) fn joined(&self) -> PathBuf {
        self.run.join("joined")
    }

    /// The content of the `index`th injected file. Writable files are on disk, because in memory a container could
    /// let them grow until no other container can start.
    pub(crate) fn injected(&self, index: usize, file: &InjectedFile) -> PathBuf {
        let parent = if file.writable {
            self.durable.join("files")
        } else {
            self.read_only_files()
        };
        match file.stored_as.as_ref().filter(|_| file.writable) {
            Some(path) => parent.join(path),
            None => parent.join(index.to_string()),
        }
    }

    /// The variables that must stay in memory.
    pub(crate) fn secret_env(&self) -> PathBuf {
        self.read_only_files().join("env")
    }

    /// The contents of read-only injected files. If the run directory is on a disk, a tmpfs is mounted here.
    pub(crate) fn read_only_files(&self) -> PathBuf {
        self.run.join("files")
    }
}

/// Returns the parent of all durable directories.
pub(crate) fn all_durable(config: &RuntimeConfig) -> PathBuf {
    config.data_dir.join("containers")
}

/// Returns the parent of all run directories. Its name is short because the length of socket paths is limited.
pub(crate) fn all_run(config: &RuntimeConfig) -> PathBuf {
    config.run_dir.join("c")
}

/// Returns whether containers of the engine with this run directory may be running.
pub fn has_shims(run_dir: &Path) -> bool {
    let mut entries = fs::read_dir(run_dir.join("c"))
        .into_iter()
        .flatten()
        .flatten();
    entries.any(|entry| entry.path().join("bundle.json").exists())
}

/// Returns a pidfd of any running shim of the engine with this run directory.
pub fn open_any_shim(run_dir: &Path) -> Option<std::os::fd::OwnedFd> {
    let mut entries = fs::read_dir(run_dir.join("c")).ok()?.flatten();
    entries.find_map(|entry| {
        let directories = ContainerDirs {
            durable: PathBuf::new(),
            run: entry.path(),
        };
        read_json::<crate::process::ProcessId>(&directories.shim())
            .ok()??
            .open()
    })
}

fn cgroup_parent(engine_id: &str) -> String {
    format!("/orc/{engine_id}")
}

/// Returns the parent of a container's cgroup. `requested` is the user's `cgroup_parent`; if it is relative, it gets
/// a dot, so that it cannot collide with a container id.
pub(crate) fn cgroup_parent_of(engine_id: &str, requested: Option<&str>) -> String {
    match requested {
        None => cgroup_parent(engine_id),
        Some(path) if path.starts_with('/') => path.trim_end_matches('/').to_owned(),
        Some(name) => format!(
            "{}/.{}",
            cgroup_parent(engine_id),
            name.trim_end_matches('/')
        ),
    }
}

/// Replaces the file at `path` atomically. With `durable`, returns when the new content would survive a power failure.
pub(crate) fn write_json<T: Serialize>(path: &Path, value: &T, durable: bool) -> Result<()> {
    let bytes = serde_json::to_vec(value)
        .map_err(Error::system(format!("cannot encode {}", path.display())))?;
    spare::replace(path, &bytes, durable).map_err(Error::file("cannot write", path))
}

/// Lets the next [`write_json`] of a small record succeed on a full disk.
pub(crate) fn prepare_record(path: &Path) {
    spare::prepare(path, crate::limits::RECORD_BYTES);
}

/// Removes a record, and keeps its space for the next one. A missing record is not an error.
pub(crate) fn retire_record(path: &Path) -> Result<()> {
    spare::retire(path).map_err(Error::file("cannot remove", path))?;
    prepare_record(path);
    Ok(())
}

/// Reads a JSON file. Returns `None` if it does not exist.
pub(crate) fn read_json<T: DeserializeOwned>(path: &Path) -> Result<Option<T>> {
    match fs::read(path) {
        Ok(bytes) => serde_json::from_slice(&bytes)
            .map(Some)
            .map_err(|e| Error::Damaged {
                path: path.to_owned(),
                reason: e.to_string(),
            }),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(Error::file("cannot read", path)(error)),
    }
}

/// Removes a file. A missing file is not an error.
pub(crate) fn remove_file(path: &Path) -> Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(Error::file("cannot remove", path)(error))
        }
        _ => Ok(()),
    }
}

pub(crate) fn remove_dir(path: &Path) -> Result<()> {
    match fs::remove_dir_all(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(Error::file("cannot remove", path)(error))
        }
        _ => Ok(()),
    }
}

/// Creates a directory that only its owner can access, unless it exists.
pub(crate) fn private_dir(path: &Path) -> Result<()> {
    use std::os::unix::fs::DirBuilderExt;
    let mut builder = fs::DirBuilder::new();
    builder
        .recursive(true)
        .mode(0o700)
        .create(path)
        .map_err(Error::file("cannot create", path))
}

/// Returns the sorted names of a directory's entries, or none if it does not exist.
pub(crate) fn names(path: &Path) -> Result<Vec<String>> {
    let entries = match fs::read_dir(path) {
        Ok(entries) => entries,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(error) => return Err(Error::file("cannot list", path)(error)),
    };
    let mut names = Vec::new();
    for entry in entries {
        let entry = entry.map_err(Error::file("cannot list", path))?;
        names.extend(entry.file_name().into_string().ok());
    }
    names.sort();
    Ok(names)
}
