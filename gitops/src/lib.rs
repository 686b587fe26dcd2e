//! Follows sources. `remotes` fetches their commits, `load` reads the stacks in them, and `State::decide_sync` decides what
//! happens next. This file runs one job for each step that is due.
//!
//! Invariant: the replicated state has everything that a sync needs. The memory of this crate only saves work, so
//! [`Follower::run`] can be dropped at any moment, and started again on any manager.

mod files;
#[cfg(test)]
#[path = "../../tests/fuzz/inputs.rs"]
mod fuzz;
mod host;
mod inputs;
mod limits;
mod load;
mod manager;
mod names;
mod plan;
mod prepare;
mod remotes;
mod restricted;
mod service;
mod shared;
mod signature;
mod snapshot;
mod sops;
mod storage;
mod sync;
mod unsupported;
mod webhook;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use api::hex::sha256;
use client::Site;
use client::engine::dirs::Dirs;
use client::now_ms;
use cluster::{StackName, State, SyncStep, Timestamp, Version};
use tokio::sync::Semaphore;
use tokio::task::{AbortHandle, JoinSet};
use tonic::Status;

use manager::Sources;
pub use manager::{Inspection, Manager};
use remotes::Remotes;

/// Follows all sources. Clones share their state.
#[derive(Clone)]
pub struct Follower(Arc<Inner>);

struct Inner {
    sources: Sources,
    site: Site,
    remotes: Remotes,
    caches: Mutex<BTreeMap<String, sync::SharedCache>>,
    /// The warnings of `up`, by source and stack.
    warnings: Mutex<BTreeMap<(String, StackName), Vec<String>>>,
    reading: Semaphore,
    applying: Semaphore,
}

/// A piece of work. Equal jobs never run at the same time.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Job {
    /// Reads a commit of a source with a version of its options.
    Read(String, String, Version),
    /// Performs a step for a source.
    Step(String, SyncStep),
    /// Adds the output of a container to a revision that has failed.
    Explain(StackName, u64),
}

/// The work that the state asks for.
#[derive(Default)]
struct Agenda {
    jobs: BTreeSet<Job>,
    /// The reads that were done and are still current.
    done: BTreeSet<Job>,
    wake_at: Option<Timestamp>,
}

impl Follower {
    /// Creates a follower that applies stacks through the engine of `dirs`.
    pub fn new(manager: impl Manager, dirs: Dirs) -> Self {
        let sources: Sources = Arc::new(manager);
        Self(Arc::new(Inner {
            remotes: Remotes::new(sources.clone(), dirs.clone()),
            sources,
            site: Site::local(dirs),
            caches: Mutex::default(),
            warnings: Mutex::default(),
            reading: Semaphore::new(limits::PARALLEL_READS),
            applying: Semaphore::new(limits::PARALLEL_APPLIES),
        }))
    }

    /// Keeps the stacks of all sources up to date. Returns only if the manager has stopped.
    pub async fn run(self) {
        let _caches = sync::CacheGuard(&self);
        tokio::select! {
            () = self.0.remotes.run() => {}
            _ = self.run_jobs() => {}
        }
    }

    /// Receives webhooks, also while another manager leads. Returns only if the manager has stopped.
    pub async fn listen(&self) {
        webhook::listen(&self.0.sources, &self.0.site).await;
    }

    async fn run_jobs(&self) -> Result<(), Status> {
        let mut changes = self.0.sources.changes().await?;
        let (mut tasks, mut done) = (JoinSet::new(), BTreeSet::new());
        let mut running: BTreeMap<Job, AbortHandle> = BTreeMap::new();
        loop {
            let remotes = self.0.remotes.clone();
            let agenda = self
                .0
                .sources
                .read(move |state| Agenda::of(state, &remotes, &done))
                .await?;
            done = agenda.done;
            for job in agenda.jobs {
                if !running.contains_key(&job) {
                    let replaced = running.iter().filter(|(old, _)| job.replaces(old));
                    replaced.for_each(|(_, task)| task.abort());
                    running.insert(job.clone(), tasks.spawn(self.clone().run_job(job)));
                }
            }
            tokio::select! {
                Some(ended) = tasks.join_next_with_id() => match ended {
                    Ok((id, job)) => {
                        running.retain(|_, task| task.id() != id);
                        done.extend(job);
                    }
                    Err(error) => running.retain(|_, task| task.id() != error.id()),
                },
                // After an error, the next request fails, too.
                _ = changes.changed() => {}
                () = self.0.remotes.changed() => {}
                () = sleep_until(agenda.wake_at) => {}
            }
        }
    }

    /// Returns the job if it has succeeded.
    async fn run_job(self, job: Job) -> Option<Job> {
        let (object, result) = match &job {
            Job::Read(source, ..) => (source, self.read_newest(source, false).await),
            Job::Step(source, step) => (source, self.perform(source, step).await),
            Job::Explain(stack, revision) => (&stack.0, self.explain(stack, *revision).await),
        };
        let Err(status) = result else {
            return Some(job);
        };
        tracing::warn!("cannot sync `{object}`: {}", status.message());
        // The job starts again as soon as it has ended, if it is still due.
        tokio::time::sleep(limits::SYNC_RETRY).await;
        None
    }
}

impl Job {
    /// Returns whether this job applies a newer commit to the same stack. It must not wait for an outdated build.
    fn replaces(&self, old: &Job) -> bool {
        matches!(
            (self, old),
            (Self::Step(source, SyncStep::Apply { stack, .. }), Self::Step(old_source, SyncStep::Apply { stack: old_stack, .. }))
                if (source, stack) == (old_source, old_stack)
        )
    }
}

impl Agenda {
    fn of(state: &State, remotes: &Remotes, done: &BTreeSet<Job>) -> Self {
        let (mut agenda, now) = (Self::default(), Timestamp(now_ms()));
        for (name, source) in &state.sources {
            let mut has_files = false;
            if let Some(snapshot) = remotes.newest(name, &source.settings) {
                let read = Job::Read(name.clone(), snapshot.commit.id.clone(), source.version);
                has_files =
                    done.contains(&read) && source.commit.as_ref() == Some(&snapshot.commit);
                match has_files {
                    true => agenda.done.insert(read),
                    false => agenda.jobs.insert(read),
                };
            }
            let decision = state.decide_sync(source, now);
            let steps = decision
                .steps
                .into_iter()
                .filter(|step| has_files || step.action().is_some());
            agenda
                .jobs
                .extend(steps.map(|step| Job::Step(name.clone(), step)));
            agenda.wake_at = agenda.wake_at.into_iter().chain(decision.wake_at).min();
        }
        agenda
            .jobs
            .extend(state.stacks_rolling_out().filter_map(|stack| {
                let history = state.histories.get(stack)?;
                history.guard()?.failure.as_ref()?;
                Some(Job::Explain(stack.clone(), history.newest()?.number))
            }));
        agenda
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Returns at a time that a decision depends on; never without one.
async fn sleep_until(at: Option<Timestamp>) {
    match at {
        // The state does not change when a deadline passes.
        Some(at) => {
            tokio::time::sleep(Duration::from_millis(at.ms_since(Timestamp(now_ms())))).await
        }
        None => std::future::pending().await,
    }
}
