//! Starts a container: launches its shim, and waits for the result on a pipe.

use std::fs::File;
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::process::{Child, Stdio};
use std::sync::Arc;

use host_ops::space;
use tokio::io::AsyncReadExt;

use super::watch::{Entry, clean_up, watch};
use super::{Inner, apparmor, blocking, create, join, kept_roots, oci_runtime};
use crate::bundle::{Bundle, Launched};
use crate::config::ContainerConfig;
use crate::container_dirs;
use crate::error::{Error, Result};
use crate::limits;
use crate::process::ProcessId;
use crate::session::FdStream;
use crate::status::{FoundState, Started};

pub(super) async fn start(inner: &Arc<Inner>, entry: &Arc<Entry>) -> Result<Started> {
    let id = entry.id.clone();
    if matches!(*entry.state.borrow(), FoundState::Running(_)) {
        return Err(Error::AlreadyRunning { id });
    }
    let keeps_root = inner.kept_roots.is_wanted_after(&entry.state.borrow());
    let (kept_root, loan, exit_delay) = {
        let (inner, id) = (inner.clone(), id.clone());
        blocking(move || {
            let kept_root = inner.kept_roots.take(&id);
            let needs_space = kept_root.is_none() || space::is_full(&inner.config.run_dir);
            let loan = needs_space.then(|| space::reserve::borrow(&inner.config.data_dir));
            let loan = loan.flatten();
            let exit_delay =
                (keeps_root || loan.is_some()).then(|| kept_roots::delay_exit(&inner, &id));
            Ok((kept_root, loan, exit_delay))
        })
        .await?
    };
    let root_path = kept_root
        .as_ref()
        .map(|root| format!("/proc/{}/fd/{}", std::process::id(), root.as_raw_fd()).into());
    let started = launch(inner, entry, root_path).await;
    let (inner, is_running) = (inner.clone(), started.is_ok());
    blocking(move || {
        if is_running && exit_delay.is_some() {
            kept_roots::keep(&inner, &id);
        }
        drop((kept_root, loan, exit_delay));
        Ok(())
    })
    .await?;
    started
}

async fn launch(
    inner: &Arc<Inner>,
    entry: &Arc<Entry>,
    kept_root: Option<PathBuf>,
) -> Result<Started> {
    let id = entry.id.clone();
    let (mut child, report) = {
        let (inner, early_attach) = (inner.clone(), entry.replace_early_attach(None));
        blocking(move || {
            spawn(&inner, &id, early_attach, kept_root)
                .inspect_err(|_| inner.volume_mounts.release(&id))
        })
        .await?
    };
    let launched = read_launch_result(report).await;
    match launched {
        Some(Launched::Running(started)) => {
            let shim = ProcessId::of(child.id()).ok().and_then(ProcessId::open);
            // The child has not been reaped, so its pid is still valid.
            let shim = shim.ok_or_else(|| Error::Start {
                id: entry.id.clone(),
                reason: "cannot watch its shim".to_owned(),
            })?;
            entry.state.send_replace(FoundState::Running(started));
            watch(inner.clone(), entry.clone(), shim, Some(child))?;
            Ok(started)
        }
        failed => {
            let inner = inner.clone();
            let entry = entry.clone();
            blocking(move || {
                let _ = child.kill();
                let _ = child.wait();
                Err(clean_up_failed_start(&inner, &entry, failed))
            })
            .await
        }
    }
}

/// Reads the shim's result. Returns `None` if the shim exited or hung without reporting one.
async fn read_launch_result(report: OwnedFd) -> Option<Launched> {
    let mut report = FdStream::new(report).ok()?;
    let mut text = Vec::new();
    let read = tokio::time::timeout(limits::START_TIMEOUT, report.read_to_end(&mut text)).await;
    read.ok()?.ok()?;
    serde_json::from_slice(&text).ok()
}

/// Prepares a start, and spawns the shim. Returns it with the pipe on which it reports the result.
fn spawn(
    inner: &Inner,
    id: &str,
    early_attach: Option<UnixStream>,
    kept_root: Option<PathBuf>,
) -> Result<(Child, OwnedFd)> {
    let directories = inner.directories(id);
    let mut bundle = resolve_bundle(inner, id)?;
    bundle.kept_root = kept_root;
    super::host_files::renew(&directories, &bundle.config)?;
    inner.volume_mounts.acquire(&bundle.config)?;
    // A killed shim may have left a cgroup, and a container must not start in an old one.
    clean_up(&directories, &inner.cgroup(id)?)?;
    container_dirs::write_json(&directories.bundle(), &bundle, false)?;
    create_parent_cgroups(inner, bundle.config.cgroup_parent.as_deref())?;
    // Removes the record of the previous run. The container counts as created until its shim writes the next one.
    container_dirs::retire_record(&directories.started())?;
    container_dirs::retire_record(&directories.exit())?;
    let log = File::create(directories.shim_log())
        .map_err(Error::file("cannot create", &directories.shim_log()))?;
    let mut child = inner
        .shim()
        .arg(&directories.run)
        .stdin(early_attach.map_or_else(Stdio::null, |stream| OwnedFd::from(stream).into()))
        .stdout(Stdio::piped())
        .stderr(log)
        .spawn()
        .map_err(Error::file("cannot start a shim from", &inner.program))?;
    crate::leave_unit(child.id(), &inner.config.abilities);
    let report = child.stdout.take().ok_or_else(|| Error::Start {
        id: id.to_owned(),
        reason: "its shim has no standard output".to_owned(),
    })?;
    Ok((child, report.into()))
}

/// Completes the stored configuration with everything that may change between two starts.
fn resolve_bundle(inner: &Inner, id: &str) -> Result<Bundle> {
    let directories = inner.directories(id);
    let mut stored =
        create::stored(&directories)?.ok_or_else(|| Error::NotFound { id: id.to_owned() })?;
    let mut files = stored.config.files.iter().enumerate();
    if let Some((_, file)) =
        files.find(|(index, file)| !directories.injected(*index, file).exists())
    {
        let target = &file.target;
        let reason = format!(
            "the content of `{target}` was lost in a reboot; create the container again first"
        );
        return Err(Error::Start {
            id: id.to_owned(),
            reason,
        });
    }
    // The engine that has created the container may have had cgroups that this one lacks.
    super::abilities::check_limits(&stored.config.resources, &inner.config.abilities)?;
    container_dirs::private_dir(&directories.run)?;
    let start_error = |reason| Error::Start {
        id: id.to_owned(),
        reason,
    };
    let oci_runtime = oci_runtime::program(&stored.config, inner.config.oci_runtime.as_deref())
        .map_err(start_error)?;
    let logs = inner
        .directories(stored.config.log.append_to.as_deref().unwrap_or(id))
        .logs();
    stored.config.device_names.extend(stored.gpus);
    let joined = join::resolve(inner, &mut stored.config)?;
    stored.config.apparmor = apparmor::profile(inner, &stored.config);
    let is_preview = stored.config.cgroup_parent.as_deref() == Some(super::PREVIEW_GROUP);
    if is_preview && inner.config.abilities.check_cgroups(Some("cpu")).is_ok() {
        stored.config.resources.cpu_shares = Some(limits::LOWEST_CPU_SHARES);
    }
    if stored.config.hostname.is_empty() {
        stored.config.hostname = default_hostname(&stored.config);
    }
    let mut bundle = Bundle {
        config: stored.config,
        joined,
        root: stored.root,
        kept_root: None,
        images: stored.images,
        durable: directories.durable.clone(),
        logs,
        run: directories.run.clone(),
        cgroup: inner.cgroup_path(id)?,
        program: inner.program.clone(),
        libraries: inner.libraries.clone(),
        oci_runtime,
        abilities: inner.config.abilities.clone(),
    };
    super::held::decide(&mut bundle).map_err(start_error)?;
    Ok(bundle)
}

/// Creates the cgroup that contains all containers, and the one that the user requested.
fn create_parent_cgroups(inner: &Inner, requested: Option<&str>) -> Result<()> {
    let parent = inner.parent_cgroup(None);
    parent
        .and_then(|parent| parent.ensure())
        .map_err(Error::system("cannot create the cgroup for containers"))?;
    if let Some(requested) = requested {
        let engine = &inner.config.engine_id;
        inner
            .parent_cgroup(Some(requested))
            .and_then(|parent| parent.ensure_owned_by(engine))
            .map_err(Error::system(format!(
                "cannot create the cgroup `{requested}`"
            )))?;
    }
    super::ceilings::limit_groups(inner, requested).map_err(Error::system(
        "cannot write the limits that containers share",
    ))
}

/// Returns the host's name with the host's network, otherwise the first characters of the container's id, as Docker
/// does.
fn default_hostname(config: &ContainerConfig) -> String {
    if config.host_network || config.host.uts {
        return rustix::system::uname()
            .nodename()
            .to_string_lossy()
            .into_owned();
    }
    config.id.chars().take(12).collect()
}

/// Cleans up after a shim that failed, hung or was killed, and returns why the container did not start.
fn clean_up_failed_start(inner: &Inner, entry: &Entry, launched: Option<Launched>) -> Error {
    let id = entry.id.clone();
    let directories = inner.directories(&id);
    let log = std::fs::read_to_string(directories.shim_log()).unwrap_or_default();
    let cleaned = inner
        .cgroup(&id)
        .and_then(|cgroup| clean_up(&directories, &cgroup));
    if let Err(error) = cleaned {
        tracing::warn!("{}", crate::error::chain(&error));
    }
    let _ = container_dirs::retire_record(&directories.started());
    inner.volume_mounts.release(&id);
    match launched {
        Some(Launched::Failed(failure)) => match failure.code {
            _ if failure.is_in_use => Error::InUse {
                reason: failure.reason,
            },
            Some(code) => {
                if let Ok(Some(exit)) = container_dirs::read_json(&directories.exit()) {
                    entry.state.send_replace(FoundState::Exited(exit));
                }
                Error::Command {
                    code,
                    reason: failure.reason,
                }
            }
            None => {
                entry.state.send_replace(FoundState::Created);
                Error::Start {
                    id,
                    reason: super::explain::plain_reason(failure.reason, &log),
                }
            }
        },
        _ => {
            entry.state.send_replace(FoundState::Created);
            let seconds = limits::START_TIMEOUT.as_secs();
            let reason = format!("its shim exited, or did not report within {seconds} seconds");
            Error::Start {
                id,
                reason: with_log_line(reason, &log),
            }
        }
    }
}

/// Adds the first line of the shim's log to the reason. It has the message of a panic.
fn with_log_line(reason: String, log: &str) -> String {
    match log.lines().next() {
        Some(first) if !reason.contains(first) => format!("{reason} ({first})"),
        _ => reason,
    }
}
