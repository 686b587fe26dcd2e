//! The input and the result of a shim. The engine writes the input to a file in the container's run directory.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use crate::config::ContainerConfig;
use crate::container_dirs::ContainerDirs;
use crate::process::ProcessId;
use crate::status::JoinedRuns;
use images::snapshot::OverlayMount;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Bundle {
    /// The configuration, including mounts that come from other containers.
    pub(crate) config: ContainerConfig,
    pub(crate) joined: Vec<JoinedNamespace>,
    pub(crate) root: OverlayMount,
    /// The path of the engine's descriptor for the mount of `root` that the previous run has used.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) kept_root: Option<PathBuf>,
    /// The images of image mounts, by mount index.
    pub(crate) images: Vec<(usize, OverlayMount)>,
    pub(crate) durable: PathBuf,
    pub(crate) logs: PathBuf,
    pub(crate) run: PathBuf,
    /// Path relative to every cgroup hierarchy: `/orc/<engine>/<container>`.
    pub(crate) cgroup: String,
    /// The executable of orc, which also serves as init in containers.
    pub(crate) program: PathBuf,
    /// The loader and the libraries of `program`, see [`images::libraries`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) libraries: Vec<PathBuf>,
    pub(crate) oci_runtime: Option<PathBuf>,
    #[serde(default)]
    pub(crate) abilities: host_ops::abilities::Abilities,
}

/// A namespace of another container.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct JoinedNamespace {
    pub(crate) kind: Kind,
    /// The main process of that container.
    pub(crate) main_process: ProcessId,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Kind {
    Network,
    Ipc,
    Pid,
}

impl Kind {
    /// Returns the name of the namespace's file in `/proc/<pid>/ns`.
    pub(crate) fn file(self) -> &'static str {
        match self {
            Kind::Network => "net",
            Kind::Ipc => "ipc",
            Kind::Pid => "pid",
        }
    }
}

impl Bundle {
    /// Returns the mount point of another container's namespace, if this container joins it.
    pub(crate) fn joined(&self, kind: Kind) -> Option<PathBuf> {
        let found = self.joined.iter().find(|joined| joined.kind == kind)?;
        Some(self.directories().joined().join(found.kind.file()))
    }

    /// Returns the mount point of the shared memory that belongs to another container's IPC namespace.
    pub(crate) fn shared_memory(&self) -> PathBuf {
        self.directories().joined().join("shm")
    }

    pub(crate) fn runs(&self) -> JoinedRuns {
        let pid = |kind| {
            self.joined
                .iter()
                .find(|joined| joined.kind == kind)
                .map(|joined| joined.main_process.pid)
        };
        JoinedRuns {
            network: pid(Kind::Network),
            ipc: pid(Kind::Ipc),
            pid: pid(Kind::Pid),
        }
    }

    pub(crate) fn directories(&self) -> ContainerDirs {
        ContainerDirs {
            durable: self.durable.clone(),
            run: self.run.clone(),
        }
    }

    /// Returns the init program and its libraries, each with the path of its protected version.
    pub(crate) fn init_files(&self) -> impl Iterator<Item = (&PathBuf, PathBuf)> {
        let files = std::iter::once(&self.program).chain(&self.libraries);
        files
            .enumerate()
            .map(|(index, file)| (file, self.run.join(format!("init/{index}"))))
    }
}

/// The result of a start, which the shim writes to its standard output.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Launched {
    Running(crate::status::Started),
    Failed(Failure),
}

/// An error of the shim, with a reason for people.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Failure {
    /// 127: the command does not exist. 126: it cannot be executed. `None`: the container could not be created.
    pub(crate) code: Option<i32>,
    pub(crate) reason: String,
    /// Whether another container holds the lock of its directory.
    #[serde(default)]
    pub(crate) is_in_use: bool,
}

impl Failure {
    pub(crate) fn new(reason: impl Into<String>) -> Failure {
        Failure {
            code: None,
            reason: reason.into(),
            is_in_use: false,
        }
    }

    pub(crate) fn command(code: i32, reason: impl Into<String>) -> Failure {
        Failure {
            code: Some(code),
            ..Failure::new(reason)
        }
    }
}

impl From<crate::error::Error> for Failure {
    fn from(error: crate::error::Error) -> Failure {
        Failure {
            code: error.exit_code(),
            ..Failure::new(crate::error::chain(&error))
        }
    }
}
