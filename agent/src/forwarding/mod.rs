//! Forwards the output of containers to log collectors, for the drivers `syslog`, `journald`, `gelf`, `fluentd` and `loki`.
//!
//! A container only writes to its own log. One worker per container reads that log from a stored cursor, so a slow or
//! missing collector never holds up the container.
//!
//! ```text
//! shim ──► log files ──► reader ──► encode ──► delivery ──► transport ──► collector
//!                           ▲                     │
//!                           └────── cursor ◄──────┘
//! ```
//!
//! Forwarding begins when this release first starts a container, at the end of the log that exists then. A shim of orc 0.3
//! forwards by itself, so its lines are never sent twice.

mod connect;
mod delivery;
mod encode;
mod http;
mod job;
mod losses;
mod reader;
mod reporter;
mod store;
mod stream;
mod timing;
mod transport;
mod worker;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use runtime::{ContainerConfig, Runtime};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;

use self::delivery::Delivery;
use self::job::Job;
use self::losses::Losses;
use self::reporter::Reporter;
use self::store::{Cursor, JobDirectory};
use self::worker::{Progress, Worker};
use crate::chain;
use crate::limits::{FORWARDING_FLUSH, FORWARDING_REMOVED_CONTAINERS};
use crate::run::Event;

/// The log forwarders of this node. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Forwarders(Arc<Shared>);

struct Shared {
    /// Has a [`JobDirectory`] for each worker.
    directory: PathBuf,
    runtime: Runtime,
    events: mpsc::Sender<Event>,
    losses: Losses,
    /// By container ID.
    workers: Mutex<BTreeMap<String, WorkerHandle>>,
}

struct WorkerHandle {
    stack: String,
    /// Set once the container's log files are linked into the job's directory.
    is_removed: watch::Sender<bool>,
    /// The number of the last record that must not wait for a batch to fill.
    flush_to: watch::Sender<u64>,
    progress: watch::Receiver<Progress>,
    task: JoinHandle<()>,
}

impl Forwarders {
    /// Resumes the work of an earlier engine. It must be called before any container starts.
    pub(crate) async fn open(
        directory: PathBuf,
        runtime: Runtime,
        events: mpsc::Sender<Event>,
    ) -> Self {
        let entries = std::fs::read_dir(&directory).into_iter().flatten();
        let ids =
            Vec::from_iter(entries.filter_map(|entry| entry.ok()?.file_name().into_string().ok()));
        let forwarders = Self(Arc::new(Shared {
            losses: Losses::open(directory.with_file_name("lost-logs.json")),
            directory,
            runtime,
            events,
            workers: Mutex::default(),
        }));
        for id in ids {
            if let Err(error) = forwarders.resume(&id).await {
                tracing::warn!("cannot resume forwarding the log of container {id}: {error}");
            }
        }
        forwarders
    }

    /// Checks the log options of a container that is about to be created.
    pub(crate) async fn prepare(&self, config: &ContainerConfig) -> Result<(), String> {
        // A state from a backup uses the IDs of later tasks again.
        self.discard_removed(|id, _| id == config.id).await;
        Job::of(config, &self.0.runtime.log_directory(&config.id)).map(drop)
    }

    /// Begins to forward the log of a container that is about to start, unless that has begun already. A failure is only
    /// reported, because it must not keep the container from running.
    pub(crate) async fn begin(&self, id: &str) {
        if self.is_forwarding(id) {
            return;
        }
        if let Err(error) = self.create(id).await {
            let job = Job {
                container: id.to_owned(),
                ..Job::default()
            };
            let mut reporter = self.reporter(id, &job);
            reporter.fail(format!("cannot begin: {error}")).await;
        }
    }

    /// Gives the last lines of a container that has exited a moment to reach the collector, which may be stopped next.
    pub(crate) async fn flush(&self, id: &str) {
        let progress = self.workers().get(id).map(|worker| worker.progress.clone());
        let Some(mut progress) = progress else {
            return;
        };
        let last = self.0.runtime.last_log_number(id).await.unwrap_or(0);
        if let Some(worker) = self.workers().get(id) {
            worker.flush_to.send_replace(last);
        }
        let flushed = progress.wait_for(|progress| progress.sent >= last || progress.is_failing);
        let _ = tokio::time::timeout(FORWARDING_FLUSH, flushed).await;
    }

    /// Lets the worker of a container that is about to be removed continue with links to the log files. Can be repeated.
    pub(crate) async fn detach(&self, id: &str) {
        let is_removed = |worker: &WorkerHandle| *worker.is_removed.borrow();
        let is_detached = self.workers().get(id).map(is_removed);
        match is_detached {
            Some(true) => return,
            Some(false) => {}
            // The directory may remain from a job that could not be resumed.
            None => return self.directory(id).remove(),
        }
        let removed = self
            .workers()
            .values()
            .filter(|worker| is_removed(worker))
            .count();
        let linked = match removed < FORWARDING_REMOVED_CONTAINERS {
            true => self.directory(id).link_log(&self.0.runtime, id).await,
            false => Err(format!(
                "{FORWARDING_REMOVED_CONTAINERS} removed containers wait for a collector, which is the limit"
            )),
        };
        if let Err(error) = linked {
            if let Ok(Some((job, cursor))) = self.directory(id).load() {
                let last = self.0.runtime.last_log_number(id).await.unwrap_or(0);
                let reason = format!("cannot keep the log of a removed container: {error}");
                let unsent = last.saturating_sub(cursor.oldest());
                self.reporter(id, &job).lose(unsent, reason, "");
            }
            return self.discard(id).await;
        }
        if let Some(worker) = self.workers().get(id) {
            worker.flush_to.send_replace(u64::MAX);
            worker.is_removed.send_replace(true);
        }
    }

    /// Deletes the unsent lines of a stack's removed containers, and forgets its losses.
    pub(crate) async fn remove_stack(&self, stack: &str) {
        self.discard_removed(|_, worker| worker.stack == stack)
            .await;
        self.0.losses.remove_stack(stack);
    }

    pub(crate) fn losses(&self) -> &Losses {
        &self.0.losses
    }

    pub(crate) fn is_forwarding(&self, id: &str) -> bool {
        self.workers().contains_key(id)
    }

    /// Returns whether any log is being forwarded.
    pub(crate) fn is_busy(&self) -> bool {
        !self.workers().is_empty()
    }

    /// Stops all workers. The next engine continues at their cursors.
    pub(crate) async fn shutdown(&self) {
        // A batch that is interrupted would be sent again.
        let ids = Vec::from_iter(self.workers().keys().cloned());
        let flushes = Vec::from_iter(ids.iter().map(|id| self.flush(id)));
        futures_util::future::join_all(flushes).await;
        let workers = std::mem::take(&mut *self.workers());
        for worker in workers.into_values() {
            worker.task.abort();
            let _ = worker.task.await;
        }
    }

    async fn create(&self, id: &str) -> Result<(), String> {
        let runtime = &self.0.runtime;
        // The start reports why a container cannot be read.
        let Ok(Some(config)) = runtime.config(id).await else {
            return Ok(());
        };
        if config.log.driver.is_none() && config.log.forward.is_some() {
            return Err(
                "orc 0.1 created the container; run `orc up -d --force-recreate`".to_owned(),
            );
        }
        let Some(job) = Job::of(&config, &runtime.log_directory(id))? else {
            return Ok(());
        };
        let last = runtime.last_log_number(id).await;
        let cursor = Cursor::at(last.map_err(|error| chain(&error))?);
        let created = self.directory(id).create(&job, cursor).await;
        created.map_err(|error| chain(&error))?;
        if job
            .logging
            .options
            .get("mode")
            .is_some_and(|mode| mode == "blocking")
        {
            let linked = runtime.keep_unsent_log(id, &self.directory(id).cursor_path());
            linked.map_err(|error| chain(&error))?;
        }
        self.spawn(id, job, cursor)
    }

    async fn resume(&self, id: &str) -> Result<(), String> {
        let directory = self.directory(id);
        let Some((mut job, mut cursor)) = directory.load().map_err(|error| chain(&error))? else {
            directory.remove();
            return Ok(());
        };
        if job.service.is_none()
            && let Ok(Some(config)) = self.0.runtime.config(id).await
        {
            job.service = job::service_of(&config).map(|key| key.service);
        }
        if !directory.has_log() {
            // A power failure can cut off the end of the log, whose numbers are then used again.
            let last = self.0.runtime.last_log_number(id).await;
            cursor = cursor.at_most(last.map_err(|error| chain(&error))?);
        }
        self.spawn(id, job, cursor)
    }

    fn spawn(&self, id: &str, job: Job, cursor: Cursor) -> Result<(), String> {
        let directory = self.directory(id);
        let has_log = directory.has_log();
        let is_removed = watch::Sender::new(has_log);
        let flush_to = watch::Sender::new(0);
        let (progress_sender, progress) = watch::channel(Progress {
            sent: cursor.oldest(),
            is_failing: false,
        });
        let settings = job.settings()?;
        let encoder = encode::Encoder::new(&job, &settings);
        let source = reader::Source {
            runtime: self.0.runtime.clone(),
            id: id.to_owned(),
            copy: directory.log(),
            is_removed: is_removed.subscribe(),
        };
        let reader = reader::Reader::new(source, cursor, encoder.longest_line());
        let reporter = self.reporter(id, &job);
        let worker = Worker {
            reader,
            delivery: Delivery::new(settings, encoder, reporter, directory, progress_sender),
            flush_to: flush_to.subscribe(),
        };
        let task = host_ops::task::spawn(worker.run(is_removed.subscribe(), progress.clone()));
        let handle = WorkerHandle {
            stack: job.stack,
            is_removed,
            flush_to,
            progress,
            task,
        };
        self.workers().insert(id.to_owned(), handle);
        Ok(())
    }

    async fn discard_removed(&self, should_discard: impl Fn(&str, &WorkerHandle) -> bool) {
        let discarded_id = |(id, worker): (&String, &WorkerHandle)| {
            (*worker.is_removed.borrow() && should_discard(id, worker)).then(|| id.clone())
        };
        let ids = Vec::from_iter(self.workers().iter().filter_map(discarded_id));
        for id in ids {
            self.discard(&id).await;
        }
    }

    async fn discard(&self, id: &str) {
        let worker = self.workers().remove(id);
        if let Some(worker) = worker {
            worker.task.abort();
            let _ = worker.task.await;
        }
        self.directory(id).remove();
    }

    fn reporter(&self, id: &str, job: &Job) -> Reporter {
        Reporter::new(id, job, self.0.events.clone(), self.0.losses.clone())
    }

    fn directory(&self, id: &str) -> JobDirectory {
        JobDirectory::new(self.0.directory.join(id))
    }

    /// Returns the workers that have not finished.
    fn workers(&self) -> MutexGuard<'_, BTreeMap<String, WorkerHandle>> {
        let mut workers = self
            .0
            .workers
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        workers.retain(|_, worker| !worker.task.is_finished());
        workers
    }
}
