//! Assembles a manager: disk, core, main loop and gRPC services.

use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;
use std::time::SystemTime;

use api::tls::Members;
use cluster::NodeId;
use tokio::sync::{mpsc, watch};

use crate::admission::AdmissionService;
use crate::ask::read;
use crate::blobs::Blobs;
use crate::control::ControlService;
use crate::core::{ManagerCore, Persist, StartError, Stored};
use crate::disk::{Disk, DiskError};
use crate::dispatch::DispatchService;
use crate::limits::{MAX_ADMISSION_BYTES, MAX_EVENTS};
use crate::run::{Event, Loop, ManagerStatus};
use crate::sources::Sources;

/// The configuration of a manager.
#[derive(Clone, Debug)]
pub struct ManagerConfig {
    /// The directory of the log and blobs. It is created if it does not exist.
    pub data_dir: PathBuf,
    /// The engine's id, reported with its version.
    pub engine_id: String,
    /// The node that the manager runs on. The number is also the manager's id in its group, so it must not be 0.
    pub node: NodeId,
    /// The version of the program.
    pub program: String,
    /// Distinguishes builds of the same version.
    pub build_id: String,
}

/// The reason why a manager cannot start or has failed.
#[derive(Debug, thiserror::Error)]
pub enum ManagerError {
    /// The data directory cannot be used.
    #[error("cannot create `{}`", path.display())]
    Directory {
        /// The directory.
        path: PathBuf,
        /// The cause.
        #[source]
        source: std::io::Error,
    },
    /// The log cannot be used.
    #[error("cannot read the cluster's state")]
    Disk(#[from] DiskError),
    /// The stored state is invalid.
    #[error("cannot use the stored state")]
    Stored(#[from] StartError),
    /// The state belongs to an engine with another id. Without this check, the manager would wait forever for its vote.
    #[error("the stored state belongs to engine {0:08x}")]
    OtherEngine(u64),
    /// The manager has failed.
    #[error("the manager failed: {0}")]
    Ended(String),
}

/// A running manager. It stops when this value is dropped.
pub struct Manager {
    config: ManagerConfig,
    started_at_ms: u64,
    blobs: Blobs,
    events: mpsc::Sender<Event>,
    dispatch: DispatchService,
    status: watch::Receiver<ManagerStatus>,
    members: Members,
    disk: std::thread::JoinHandle<()>,
}

/// Starts a manager and waits until it accepts requests. Must be called within a tokio runtime.
///
/// # Errors
/// Another manager uses the directory, or its content is damaged or cannot be written.
pub async fn start(config: ManagerConfig) -> Result<Manager, ManagerError> {
    let directory_error = |path: PathBuf| move |source| ManagerError::Directory { path, source };
    let directory = config.data_dir.clone();
    let made = DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(&directory);
    made.map_err(directory_error(directory.clone()))?;
    let blobs =
        Blobs::open(directory.join("blobs")).map_err(directory_error(directory.join("blobs")))?;

    let id = config.node.0.max(1);
    let (disk, stored) = Disk::open(&directory, || Stored::first(&[id]))?;
    if let [owner] = stored.snapshot.voters[..]
        && owner != id
    {
        return Err(ManagerError::OtherEngine(owner));
    }
    let core = ManagerCore::new(id, id, &stored)?;
    drop(stored);

    let (events, received) = mpsc::channel(MAX_EVENTS);
    let (to_disk, persists) = mpsc::unbounded_channel();
    let (from_disk, written) = mpsc::unbounded_channel();
    let (status_sender, mut status) = watch::channel(ManagerStatus::default());
    let disk = std::thread::Builder::new()
        .name("log".to_owned())
        .spawn(move || write_all(disk, persists, &from_disk))
        .map_err(directory_error(directory))?;
    let main_loop = Loop::new(core, to_disk, blobs.clone(), status_sender);
    let members = main_loop.members.subscribe();
    tokio::spawn(main_loop.run(received, written));

    let ready = status
        .wait_for(|status| status.is_leader || status.ended.is_some())
        .await;
    let ended = ready.map_or(Some(None), |status| status.ended.clone());
    if let Some(reason) = ended {
        return Err(ManagerError::Ended(
            reason.unwrap_or_else(|| "it was stopped during its start".to_owned()),
        ));
    }
    let since = SystemTime::now()
        .duration_since(SystemTime::UNIX_EPOCH)
        .unwrap_or_default();
    let started_at_ms = u64::try_from(since.as_millis()).unwrap_or(u64::MAX);
    Ok(Manager {
        config,
        started_at_ms,
        dispatch: DispatchService::new(events.clone(), blobs.clone()),
        blobs,
        events,
        status,
        members,
        disk,
    })
}

impl Manager {
    /// Returns the service for clients such as `orc`.
    pub fn control_service(&self) -> api::control::control_server::ControlServer<ControlService> {
        let version = api::control::VersionReply {
            program: self.config.program.clone(),
            protocol: api::PROTOCOL,
            engine_id: self.config.engine_id.clone(),
            pid: u64::from(std::process::id()),
            started_at_ms: self.started_at_ms,
            build_id: self.config.build_id.clone(),
        };
        api::control_server(ControlService::new(
            self.events.clone(),
            self.blobs.clone(),
            version,
            self.status.clone(),
        ))
    }

    /// Returns the service for agents.
    pub fn dispatch_service(
        &self,
    ) -> api::dispatch::dispatch_server::DispatchServer<DispatchService> {
        api::dispatch_server(self.dispatch.clone())
    }

    /// Returns the nodes of the cluster, for [`api::tls::serve_members`]. The value follows all changes.
    #[must_use]
    pub fn members(&self) -> Members {
        self.members.clone()
    }

    /// Returns the service for machines that want to join the cluster.
    pub fn admission_service(
        &self,
    ) -> api::membership::admission_server::AdmissionServer<AdmissionService> {
        let (node, program) = (self.config.node, self.config.program.clone());
        let service = AdmissionService::new(self.events.clone(), node, program);
        api::admission_server(service).max_decoding_message_size(MAX_ADMISSION_BYTES)
    }

    /// Returns a reader for the stacks of this machine, which it brings along when it joins a cluster.
    #[must_use]
    pub fn exporter(&self) -> Exporter {
        Exporter(self.events.clone())
    }

    /// Returns access to the sources that the engine follows.
    #[must_use]
    pub fn sources(&self) -> Sources {
        Sources(self.events.clone(), self.blobs.clone())
    }

    /// Returns whether the manager is idle: no stack exists, not even one that is being removed. The value follows
    /// all changes.
    #[must_use]
    pub fn idle(&self) -> Idle {
        Idle(self.status.clone())
    }

    /// Waits until the manager has stopped. Returns an error if it failed. The engine should exit then, because a
    /// restart may find a working disk.
    pub async fn ended(&self) -> Result<(), ManagerError> {
        let mut status = self.status.clone();
        let ended = status.wait_for(|status| status.ended.is_some()).await;
        match ended.ok().and_then(|status| status.ended.clone().flatten()) {
            Some(reason) => Err(ManagerError::Ended(reason)),
            None => Ok(()),
        }
    }

    /// Stops the manager and waits until its file is closed, so that another manager can open it.
    pub async fn shutdown(self) {
        let _ = self.events.send(Event::Stop).await;
        let _ = self.ended().await;
        let disk = self.disk;
        // The thread exits once the main loop has dropped its sender, which happens at the latest now.
        let _ = tokio::task::spawn_blocking(move || disk.join()).await;
    }
}

/// Reads the stacks of a single machine.
#[derive(Clone)]
pub struct Exporter(mpsc::Sender<Event>);

impl Exporter {
    /// Returns all stacks with everything that belongs to them.
    ///
    /// # Errors
    /// The manager has stopped.
    pub async fn export(&self) -> Result<cluster::Import, tonic::Status> {
        read(&self.0, cluster::State::export).await
    }
}

/// Whether the manager is idle.
#[derive(Clone, Debug)]
pub struct Idle(watch::Receiver<ManagerStatus>);

impl Idle {
    /// Returns whether the manager is idle now.
    #[must_use]
    pub fn is(&self) -> bool {
        self.0.borrow().idle
    }

    /// Waits until the manager is idle (`true`) or busy (`false`). Never returns if the manager has stopped.
    pub async fn becomes(&mut self, idle: bool) {
        if self.0.wait_for(|status| status.idle == idle).await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}

/// Writes to disk in a thread of its own, so that the main loop does not wait for fsync.
fn write_all(
    mut disk: Disk,
    mut persists: mpsc::UnboundedReceiver<Persist>,
    written: &mpsc::UnboundedSender<Event>,
) {
    while let Some(persist) = persists.blocking_recv() {
        let event = match disk.write(&persist) {
            Ok(()) => Event::Persisted(persist.sequence),
            Err(error) => Event::DiskFailed(error),
        };
        let failed = matches!(event, Event::DiskFailed(_));
        if written.send(event).is_err() || failed {
            return;
        }
    }
}
