//! Syncs Git sources: runs the jobs that the agenda of `gitops` lists.

use std::collections::BTreeSet;

use api::sources::StackPlan;
use client::engine::dirs::Dirs;
use cluster::{Change, ChangeKind, Refusal, SourceAction, State};
use gitops::{Fetched, Follower, Inspection, Job};
use manager::StateHandle;
use tokio::sync::watch;
use tonic::Status;

use crate::drive::{self, Executor, Trigger, drive, trigger};
use crate::{Agenda, Controller, Input};

pub(crate) fn follower(state: StateHandle, dirs: &Dirs) -> Follower {
    Follower::new(LocalManager(state), dirs.clone())
}

pub(crate) async fn run(state: &StateHandle, follower: &Follower) {
    // A state becomes a drill only together with a restart of the engine.
    if state.read(State::is_drill).await.unwrap_or_default() {
        return;
    }
    tokio::join!(
        follower.fetch_commits(),
        drive(state, SyncController::default(), follower.clone())
    );
}

#[derive(Default)]
struct SyncController {
    fetched: Fetched,
    done: BTreeSet<Job>,
}

impl Controller for SyncController {
    type Key = Job;
    type Work = Job;
    type Answer = ();

    const PAUSE_MS: u64 = 5;

    fn decide(&mut self, input: &Input<'_>, agenda: &mut Agenda<Self>) {
        let due = gitops::Agenda::of(input.state, &self.fetched, &self.done, input.now);
        self.done = due.done;
        agenda.wake_by(due.wake_at);
        agenda.keep(|running| {
            !running.is_obsolete(input.state) && !due.jobs.iter().any(|job| job.replaces(running))
        });
        for job in due.jobs {
            agenda.run(job.clone(), job);
        }
    }

    fn record(&mut self, job: Job, (): ()) {
        self.done.insert(job);
    }
}

impl Executor<SyncController> for Follower {
    async fn perform(&self, job: Job) -> Result<(), Status> {
        self.run_job(&job).await
    }

    fn triggers(&self) -> Vec<Trigger> {
        vec![trigger(self.fetch_results())]
    }

    fn before_decision(&self, controller: &mut SyncController) {
        controller.fetched = self.fetched();
    }
}

/// `gitops` is a front end, so it reaches the manager only through this trait.
struct LocalManager(StateHandle);

#[tonic::async_trait]
impl gitops::Manager for LocalManager {
    async fn inspect(&self, look: Inspection) -> Result<(), Status> {
        self.0.read(look).await
    }

    async fn changes(&self) -> Result<watch::Receiver<()>, Status> {
        drive::subscribe(&self.0).await
    }

    async fn blob(&self, digest: &str) -> Result<Vec<u8>, Status> {
        self.0.blob(digest).await
    }

    async fn change(&self, name: &str, action: SourceAction) -> Result<(), Status> {
        self.0.change_source(name, action).await
    }

    async fn submit(&self, kind: ChangeKind) -> Result<(), Status> {
        self.0.submit(kind).await
    }

    fn simulate(
        &self,
        state: &mut State,
        change: Change,
        plan: &mut StackPlan,
    ) -> Result<(), Refusal> {
        let steps = manager::simulate(state, change)?;
        (plan.steps, plan.steps_json) = (steps.to_string(), api::convert::to_json(&steps.steps));
        plan.downtime = steps.downtime.into_iter().collect();
        Ok(())
    }
}
