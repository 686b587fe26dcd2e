//! Keeps the logs of removed containers.
//!
//! Each log is a directory with the name of its task. It counts once it has [`ABOUT`], which is written last and removed first.
//!
//! A log is preserved as hard links before its container is removed. Nodes know nothing about revisions, so the client
//! works out a log's revision from the time at which its task was created.

mod shares;

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use api::node::KeptLog;
use cluster::TaskId;
use runtime::LogCopy;
use serde::{Deserialize, Serialize};
use tokio::sync::Mutex;

use crate::backend::Backend;
use crate::core::LogAuthor;
use crate::limits::{
    KEPT_LEAST_BYTES, KEPT_LOG_BYTES, KEPT_LOG_MS, KEPT_NODE_BYTES, KEPT_SERVICE_BYTES,
};

const ABOUT: &str = "about.json";

/// The kept logs of this node. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Archive {
    directory: Arc<Path>,
    logs: Arc<Mutex<Logs>>,
}

type Logs = BTreeMap<TaskId, ArchivedLog>;

#[derive(Clone, Debug, Serialize, Deserialize)]
struct ArchivedLog {
    author: LogAuthor,
    /// No line is older.
    first_ms: u64,
    removed_ms: u64,
    bytes: u64,
}

impl ArchivedLog {
    fn weight(&self) -> u64 {
        self.bytes.max(KEPT_LOG_BYTES)
    }

    fn is_expired(&self, now_ms: u64) -> bool {
        self.removed_ms.saturating_add(KEPT_LOG_MS) <= now_ms
    }
}

impl Archive {
    /// Reads the list of logs. Removes the expired ones, and what an interrupted engine has left.
    pub(crate) fn open(directory: PathBuf) -> Self {
        let read = |entry: &fs::DirEntry| {
            let log: ArchivedLog =
                serde_json::from_slice(&fs::read(entry.path().join(ABOUT)).ok()?).ok()?;
            let task = entry.file_name().to_str()?.parse().ok()?;
            (!log.is_expired(api::now_ms())).then_some((task, log))
        };
        let mut logs = Logs::new();
        for entry in fs::read_dir(&directory).into_iter().flatten().flatten() {
            match read(&entry) {
                Some((task, log)) => _ = logs.insert(task, log),
                None => warn(fs::remove_dir_all(entry.path())),
            }
        }
        Self {
            directory: directory.into(),
            logs: Arc::new(logs.into()),
        }
    }

    /// Keeps the log of a container that is about to be removed. Can be repeated. It only warns of a failure, because a full disk
    /// must not prevent the removal.
    pub(crate) async fn keep(&self, backend: &dyn Backend, task: TaskId, author: LogAuthor) {
        if self.find(task).await.is_some() {
            return;
        }
        let copy = self.copy(task);
        let copied = match fs::create_dir_all(&copy.0) {
            Ok(()) => backend
                .copy_log(&task.to_string(), copy.clone())
                .await
                .map_err(io::Error::other),
            Err(error) => Err(error),
        };
        let stored = self.change(move |archive, logs| {
            let first_ms = copy.first_ms();
            let stored = first_ms.map_or(Ok(()), |first_ms| {
                let log = ArchivedLog {
                    author,
                    first_ms,
                    removed_ms: api::now_ms(),
                    bytes: 0,
                };
                archive.store(logs, task, log, KEPT_SERVICE_BYTES)
            });
            if !logs.contains_key(&task) {
                archive.remove(logs, task)?;
            }
            stored.and_then(|()| archive.fit(logs, KEPT_NODE_BYTES))
        });
        warn(copied.and(stored.await));
    }

    /// Returns the log of a task, and a time that no line of it precedes.
    pub(crate) async fn find(&self, task: TaskId) -> Option<(LogCopy, u64)> {
        let first_ms = self.logs.lock().await.get(&task)?.first_ms;
        Some((self.copy(task), first_ms))
    }

    pub(crate) async fn list(&self, stack: &str) -> Vec<KeptLog> {
        let logs = self.logs.lock().await;
        let own = logs
            .iter()
            .filter(|(_, log)| log.author.service.stack.0 == stack);
        own.map(|(task, ArchivedLog { author, .. })| KeptLog {
            task: task.to_string(),
            service: author.service.service.clone(),
            slot: author.slot,
            container: author.container.clone(),
            created_at_ms: author.created_at.0,
        })
        .collect()
    }

    pub(crate) async fn remove_stack(&self, stack: &str) -> io::Result<()> {
        self.remove_if(|_, log| log.author.service.stack.0 == stack)
            .await
    }

    /// Makes way for a new container. A state from a backup uses the ids of later tasks again.
    pub(crate) async fn release(&self, id: &str) {
        let id = id.parse().ok();
        warn(self.remove_if(|task, _| Some(task) == id).await);
    }

    pub(crate) async fn expire(&self) {
        let now_ms = api::now_ms();
        warn(self.remove_if(|_, log| log.is_expired(now_ms)).await);
    }

    /// Frees half of the space. Returns false if that would gain too little.
    pub(crate) async fn halve(&self) -> bool {
        let total: u64 = self
            .logs
            .lock()
            .await
            .values()
            .map(ArchivedLog::weight)
            .sum();
        total > KEPT_LEAST_BYTES
            && self
                .change(move |archive, logs| archive.fit(logs, total / 2))
                .await
                .is_ok()
    }

    async fn remove_if(&self, is_meant: impl Fn(TaskId, &ArchivedLog) -> bool) -> io::Result<()> {
        let meant = |(task, log): (&TaskId, &ArchivedLog)| is_meant(*task, log).then_some(*task);
        let tasks = Vec::from_iter(self.logs.lock().await.iter().filter_map(meant));
        if tasks.is_empty() {
            return Ok(());
        }
        self.change(|archive, logs| {
            tasks
                .into_iter()
                .try_for_each(|task| archive.remove(logs, task))
        })
        .await
    }

    fn fit(&self, logs: &mut Logs, node_bytes: u64) -> io::Result<()> {
        while let Some((task, bytes)) = shares::next_cut(logs, KEPT_SERVICE_BYTES, node_bytes) {
            // A full disk may have no room for the shorter file.
            if bytes == 0 || self.store(logs, task, logs[&task].clone(), bytes).is_err() {
                self.remove(logs, task)?;
            }
        }
        Ok(())
    }

    /// Shortens a log to a size, and records it.
    fn store(
        &self,
        logs: &mut Logs,
        task: TaskId,
        mut log: ArchivedLog,
        bytes: u64,
    ) -> io::Result<()> {
        let copy = self.copy(task);
        log.bytes = copy.shorten(bytes).map_err(io::Error::other)?;
        host_ops::file::replace_with(
            &copy.0.join(ABOUT),
            &api::convert::to_json(&log),
            0o600,
            false,
        )?;
        logs.insert(task, log);
        // Without this file, a power cut would cost lines that have long been on the disk. The removal need not wait for it.
        host_ops::task::spawn_blocking(move || fs::File::open(copy.0.join(ABOUT))?.sync_all());
        Ok(())
    }

    fn remove(&self, logs: &mut Logs, task: TaskId) -> io::Result<()> {
        let directory = self.copy(task).0;
        logs.remove(&task);
        let _ = fs::remove_file(directory.join(ABOUT));
        fs::remove_dir_all(&directory).or_else(|error| {
            if directory.exists() {
                Err(error)
            } else {
                Ok(())
            }
        })
    }

    async fn change(
        &self,
        work: impl FnOnce(&Self, &mut Logs) -> io::Result<()> + Send + 'static,
    ) -> io::Result<()> {
        let archive = self.clone();
        host_ops::task::spawn_blocking(move || work(&archive, &mut archive.logs.blocking_lock()))
            .await?
    }

    fn copy(&self, task: TaskId) -> LogCopy {
        LogCopy(self.directory.join(task.to_string()))
    }
}

fn warn(result: io::Result<()>) {
    if let Err(error) = result {
        tracing::warn!(
            "cannot update the logs of removed containers: {}",
            crate::chain(&error)
        );
    }
}
