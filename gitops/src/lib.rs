//! Follows sources. `remotes` fetches their commits, `load` reads the stacks in them, and `State::decide_sync` decides what
//! happens next. This file lists the jobs that are due, and the `controllers` crate runs them.
//!
//! Invariant: the replicated state has everything that a sync needs. The memory of this crate only saves work, so
//! a job can be cancelled at any moment, and started again on any manager.
//!
//! Only `remotes` runs `git` for a source, and its local copies of repositories are temporary. Each submodule has its
//! own copy, which `snapshot` attaches to the commit's tree as a directory.
//!
//! Paths inside a repository do not exist on the nodes, so `prepare` replaces each of them:
//!
//! - A mounted file becomes a bundle, which the managers store as a blob.
//! - A writable mount becomes a path in the source's working directory, where the agent updates the tracked files.
//! - A build context becomes an image whose tag is a hash of the context.
//!
//! Invariant: the only files that a sync reads outside its source are environment files, secrets and configs with
//! absolute paths (`host`).

#[cfg(test)]
extern crate skip;

mod apply;
mod files;
#[cfg(test)]
#[path = "../../tests/fuzz/inputs.rs"]
mod fuzz;
mod host;
mod inputs;
mod limits;
mod load;
mod manager;
mod manifest;
mod names;
mod plan;
mod prepare;
mod preview;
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
use tokio::sync::{Semaphore, watch};
use tonic::Status;

use manager::Sources;
pub use manager::{Inspection, Manager};
pub use remotes::Fetched;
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
    /// Previews have separate limits, so that no other stack waits for them.
    limits: ConcurrencyLimits,
    preview_limits: ConcurrencyLimits,
    preview_builds: Semaphore,
}

/// Limits the work that runs at the same time.
struct ConcurrencyLimits {
    reading: Semaphore,
    applying: Semaphore,
}

impl Default for ConcurrencyLimits {
    fn default() -> Self {
        Self {
            reading: Semaphore::new(limits::PARALLEL_READS),
            applying: Semaphore::new(limits::PARALLEL_APPLIES),
        }
    }
}

/// A piece of work. Equal jobs never run at the same time.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Job {
    /// Reads a commit of a source, with the number of its fetched submodules and a version of the options.
    Read(String, String, usize, Version),
    /// Records the branches of a source that match its rules for previews.
    RecordBranches(String),
    /// Performs a step for a source.
    Step(String, SyncStep),
    /// Adds the output of a container to a revision that has failed.
    Explain(StackName, u64),
}

/// The work that the state asks for.
#[derive(Default)]
pub struct Agenda {
    pub jobs: BTreeSet<Job>,
    /// The reads that were done and are still current.
    pub done: BTreeSet<Job>,
    pub wake_at: Option<Timestamp>,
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
            limits: ConcurrencyLimits::default(),
            preview_limits: ConcurrencyLimits::default(),
            preview_builds: Semaphore::new(limits::PARALLEL_PREVIEWS),
        }))
    }

    /// Polls and watches all sources while this manager leads. Returns only if the manager has stopped.
    pub async fn fetch_commits(&self) {
        let _caches = sync::CacheGuard(self);
        self.0.remotes.run().await;
    }

    /// Returns the newest commit of each source.
    pub fn fetched(&self) -> Fetched {
        self.0.remotes.fetched()
    }

    /// Returns the result of each source's last fetch.
    pub fn checks(&self) -> BTreeMap<String, cluster::SourceCheck> {
        self.0.remotes.checks()
    }

    /// Returns a channel that is marked when a fetch finds a new commit, begins to fail, or works again.
    pub fn fetch_results(&self) -> watch::Receiver<()> {
        self.0.remotes.results()
    }

    /// Receives webhooks, also while another manager leads. Returns only if the manager has stopped.
    pub async fn listen(&self) {
        webhook::listen(&self.0.sources, &self.0.site).await;
    }

    /// Performs a job.
    pub async fn run_job(&self, job: &Job) -> Result<(), Status> {
        let (object, result) = match job {
            Job::Read(source, ..) => (source, self.read_newest(source, false).await),
            Job::RecordBranches(source) => (source, self.record_branches(source).await),
            Job::Step(source, step) => (source, self.perform(source, step).await),
            Job::Explain(stack, revision) => (&stack.0, self.explain(stack, *revision).await),
        };
        self.forget_removed().await;
        result.inspect_err(|status| tracing::warn!("cannot sync `{object}`: {}", status.message()))
    }
}

impl Job {
    /// Returns whether this job applies a commit of a source that is gone, or of a preview that is being removed.
    pub fn is_obsolete(&self, state: &State) -> bool {
        matches!(self, Self::Step(source, SyncStep::Apply { .. })
            if state.sources.get(source).is_none_or(cluster::Source::is_ending))
    }

    /// Returns whether this job applies a newer commit to the same stack. It must not wait for an outdated build.
    pub fn replaces(&self, old: &Job) -> bool {
        matches!(
            (self, old),
            (Self::Step(source, SyncStep::Apply { stack, .. }), Self::Step(old_source, SyncStep::Apply { stack: old_stack, .. }))
                if (source, stack) == (old_source, old_stack)
        )
    }
}

impl Agenda {
    /// Decides which jobs are due. `done` has those that have succeeded.
    pub fn of(state: &State, fetched: &Fetched, done: &BTreeSet<Job>, now: Timestamp) -> Self {
        let mut agenda = Self::default();
        for (name, source) in &state.sources {
            let mut has_files = false;
            let results = fetched
                .of(name, &source.settings)
                .filter(|_| !source.is_ending());
            if let Some((commit, submodules)) = results.and_then(|it| it.newest.as_ref()) {
                let read = Job::Read(name.clone(), commit.id.clone(), *submodules, source.version);
                has_files = done.contains(&read) && source.commit.as_ref() == Some(commit);
                match has_files {
                    true => agenda.done.insert(read),
                    false => agenda.jobs.insert(read),
                };
            }
            if results.is_some_and(|results| results.to_record(source).is_some()) {
                agenda.jobs.insert(Job::RecordBranches(name.clone()));
            }
            for decision in [
                state.decide_sync(source, now),
                state.decide_previews(name, now),
            ] {
                let steps = decision
                    .steps
                    .into_iter()
                    .filter(|step| has_files || step.action().is_some());
                agenda
                    .jobs
                    .extend(steps.map(|step| Job::Step(name.clone(), step)));
                agenda.wake_at = agenda.wake_at.into_iter().chain(decision.wake_at).min();
            }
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
