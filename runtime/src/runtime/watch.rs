//! The state of one container in memory, and the task that waits for its shim to exit.

use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::process::Child;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use rustix::process::{Pid, PidfdFlags, pidfd_open};
use tokio::sync::watch;

use super::{Inner, blocking};
use crate::asyncfd;
use crate::cgroup::Cgroup;
use crate::container_dirs::{self, ContainerDirs};
use crate::error::{Error, Result, chain};
use crate::process::{self, ProcessId, now_ms};
use crate::status::{Exit, FoundState, Started};

pub(super) struct Entry {
    pub(super) id: String,
    /// Held while the container is created, started or removed.
    pub(super) lock: Arc<tokio::sync::Mutex<()>>,
    /// Written while a backup has frozen the container, and read by those who need it to move.
    pub(super) motion: Arc<tokio::sync::RwLock<()>>,
    pub(super) state: watch::Sender<FoundState>,
    /// Kept for samples, because it takes longer to find than to read.
    pub(super) cgroup: OnceLock<Option<Cgroup>>,
    /// An attach request from before the start. The next shim receives it.
    early_attach: Mutex<Option<UnixStream>>,
}

impl Entry {
    pub(super) fn new(id: &str) -> Entry {
        let state = watch::Sender::new(FoundState::Created);
        Entry {
            id: id.to_owned(),
            lock: Arc::default(),
            motion: Arc::default(),
            state,
            cgroup: OnceLock::new(),
            early_attach: Mutex::default(),
        }
    }

    /// Replaces the early attach request, and returns the previous one.
    pub(super) fn replace_early_attach(
        &self,
        early_attach: Option<UnixStream>,
    ) -> Option<UnixStream> {
        // Replacing the value is atomic, so a panic in another thread does no harm.
        std::mem::replace(
            &mut *self
                .early_attach
                .lock()
                .unwrap_or_else(PoisonError::into_inner),
            early_attach,
        )
    }
}

/// Waits in the background until a shim exits, and then publishes how its container did. `child` must be given if
/// this engine started the shim, because then it must reap it.
pub(super) fn watch(
    inner: Arc<Inner>,
    entry: Arc<Entry>,
    shim: OwnedFd,
    child: Option<Child>,
) -> Result<()> {
    let shim = asyncfd::register(shim).map_err(Error::system("cannot watch a shim"))?;
    host_ops::task::spawn(async move {
        // An error is ignored, because the state on disk is checked in any case.
        let _ = shim.readable().await;
        let id = entry.id.clone();
        let exit = blocking(move || {
            if let Some(mut child) = child {
                let _ = child.wait();
            }
            let outcome = outcome(&inner, &id);
            inner.volume_mounts.release(&id);
            if let Ok(exit) = &outcome {
                super::oom::note_exit(&inner, &id, exit);
            }
            outcome
        })
        .await;
        let exit = exit.unwrap_or_else(|error| killed_exit(chain(&error), 0));
        entry.state.send_replace(FoundState::Exited(exit));
    });
    Ok(())
}

/// Opens a pidfd that becomes readable when the main process of a running container dies. Returns `None` if it is dead.
pub(super) fn open_main_process(directories: &ContainerDirs, pid: u32) -> Result<Option<OwnedFd>> {
    // The shim removes this file only after the container has exited.
    let Some(shim) = container_dirs::read_json::<ProcessId>(&directories.shim())? else {
        return Ok(None);
    };
    let Some(raw) = i32::try_from(pid).ok().and_then(Pid::from_raw) else {
        return Ok(None);
    };
    let open = || -> io::Result<Option<OwnedFd>> {
        let handle = pidfd_open(raw, PidfdFlags::NONBLOCK)?;
        // Checks the parent after opening the pidfd. Only the main process is a child of the shim, so any other
        // parent means that the pid was reused.
        let parent = process::stat(pid)?.ppid;
        Ok((parent == shim.pid.cast_signed()).then_some(handle))
    };
    match open() {
        Err(error) if error.raw_os_error() == Some(libc::ESRCH) => Ok(None),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map_err(Error::system(
            "cannot inspect the main process of a container",
        )),
    }
}

/// Returns the shim's exit record. If there is none, kills the rest of the container and creates the record.
pub(super) fn outcome(inner: &Inner, id: &str) -> Result<Exit> {
    let directories = inner.directories(id);
    if let Some(exit) = container_dirs::read_json(&directories.exit())? {
        return Ok(exit);
    }
    let cgroup = inner.cgroup(id)?;
    clean_up(&directories, &cgroup)?;
    let started: Option<Started> =
        container_dirs::read_json(&directories.started()).unwrap_or_default();
    let exit = killed_exit(
        crate::INTERRUPTED.to_owned(),
        started.map_or(0, |started| started.started_at_ms),
    );
    container_dirs::write_json(&directories.exit(), &exit, true)?;
    Ok(exit)
}

fn killed_exit(reason: String, started_at_ms: u64) -> Exit {
    let (code, signal) = (137, Some(9));
    Exit {
        code,
        signal,
        oom: false,
        error: Some(reason),
        started_at_ms,
        finished_at_ms: now_ms(),
    }
}

/// Removes what the shim would have removed. Its mounts ended with its namespace.
pub(super) fn clean_up(directories: &ContainerDirs, cgroup: &Cgroup) -> Result<()> {
    let emptied = cgroup
        .thaw()
        .and_then(|()| cgroup.kill())
        .and_then(|()| cgroup.remove());
    emptied.map_err(Error::system("cannot remove the cgroup of a container"))?;
    for name in ["state", "rootfs", "init", "parts", "images", "joined"] {
        container_dirs::remove_dir(&directories.run.join(name))?;
    }
    for file in [
        directories.control(),
        directories.bundle(),
        directories.shim(),
        directories.main_process(),
        directories.run.join("config.json"),
    ] {
        container_dirs::remove_file(&file)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_child_of_the_shim_is_accepted_as_main_process() {
        let here = tempfile::tempdir().unwrap();
        let directories = ContainerDirs {
            durable: here.path().to_owned(),
            run: here.path().to_owned(),
        };
        let (me, parent) = (std::process::id(), std::os::unix::process::parent_id());
        assert!(
            open_main_process(&directories, me).unwrap().is_none(),
            "its shim is done"
        );
        for (shim, pid, lives) in [
            (parent, me, true),
            (me, me, false),
            (parent, u32::MAX, false),
        ] {
            container_dirs::write_json(
                &directories.shim(),
                &ProcessId {
                    pid: shim,
                    start_ticks: 0,
                },
                false,
            )
            .unwrap();
            let first = open_main_process(&directories, pid).unwrap();
            assert_eq!(first.is_some(), lives, "shim {shim}, first process {pid}");
        }
        let mut child = std::process::Command::new("/proc/self/exe")
            .arg("--list")
            .spawn()
            .unwrap();
        container_dirs::write_json(
            &directories.shim(),
            &ProcessId {
                pid: me,
                start_ticks: 0,
            },
            false,
        )
        .unwrap();
        child.wait().unwrap();
        assert!(
            open_main_process(&directories, child.id())
                .unwrap()
                .is_none(),
            "it was collected"
        );
    }
}
