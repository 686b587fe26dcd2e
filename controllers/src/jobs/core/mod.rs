//! Decides which runs begin, and what each run and each rollback with data does next.

mod backup;
mod command;
mod dump;
mod effect;
mod image;
mod in_place;
mod migrations;
mod restore;
mod revert;
mod rollback;
mod run;
mod stage;
mod update;
mod verify;

use std::collections::{BTreeMap, BTreeSet};

use cluster::jobs::{Action, JobKey, Order, RESTORE, Step, VERIFY};
use cluster::{NodeId, StackName, State};
use scheduler::Timetable;

pub use self::effect::{Effect, Reply, RunError};
use self::rollback::RollbackMemory;
use self::run::{RunMemory, Runner};
pub use self::stage::Stage;
use super::limits::SHORT_ORDER_MS;
use crate::{Agenda, Controller, Input};

/// Identifies the work of the job controller.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum WorkKey {
    Schedule {
        job: JobKey,
    },
    Run {
        job: JobKey,
        run: String,
        stage: Stage,
    },
    Rollback {
        stack: StackName,
    },
    DropOutput {
        job: JobKey,
        node: NodeId,
    },
}

/// The leader's memory of jobs. A new leader starts without any, and repeats the steps that the state does not show.
pub struct JobController {
    this_node: NodeId,
    has_decided: bool,
    timetable: Timetable,
    /// By job and run id.
    runs: BTreeMap<(JobKey, String), RunMemory>,
    rollbacks: BTreeMap<StackName, RollbackMemory>,
    /// The nodes that have output of each job. A removed job stays here until they were told to delete it.
    outputs: BTreeMap<JobKey, BTreeSet<NodeId>>,
}

impl Controller for JobController {
    type Key = WorkKey;
    type Work = Effect;
    type Answer = Result<Reply, RunError>;

    const PAUSE_MS: u64 = 20;

    fn decide(&mut self, input: &Input<'_>, agenda: &mut Agenda<Self>) {
        let (actions, next_due) = self.timetable.decide(input.state, input.now);
        agenda.wake_by(next_due);
        for action in actions {
            if let Action::Begin(job, ..) | Action::Start(job, _) = &action {
                agenda.run(
                    WorkKey::Schedule { job: job.clone() },
                    Effect::propose(action),
                );
            }
        }
        self.advance_runs(input, agenda);
        self.advance_rollbacks(input, agenda);
        self.drop_outputs(input.state, agenda);
        self.has_decided = true;
    }

    fn record(&mut self, key: WorkKey, answer: Self::Answer) {
        match key {
            WorkKey::Schedule { .. } => {}
            WorkKey::Run { job, run, stage } => {
                if let Some(memory) = self.runs.get_mut(&(job, run)) {
                    memory.answers.insert(stage, answer);
                }
            }
            WorkKey::Rollback { stack } => {
                if let Some(memory) = self.rollbacks.get_mut(&stack) {
                    memory.refusal = answer.err().map(|error| error.reason);
                }
            }
            WorkKey::DropOutput { job, node } => {
                if let Some(nodes) = self.outputs.get_mut(&job) {
                    nodes.remove(&node);
                }
            }
        }
    }
}

impl JobController {
    /// Creates the controller of a manager that has just become the leader.
    #[must_use]
    pub fn new(this_node: NodeId) -> Self {
        Self {
            this_node,
            has_decided: false,
            timetable: Timetable::default(),
            runs: BTreeMap::new(),
            rollbacks: BTreeMap::new(),
            outputs: BTreeMap::new(),
        }
    }

    /// Returns the jobs with a run, and what it waits for unless its work is in progress.
    pub(super) fn activities(&self) -> impl Iterator<Item = (&JobKey, Option<&String>)> {
        self.runs
            .iter()
            .map(|((job, _), memory)| (job, memory.waiting_for.as_ref()))
    }

    fn advance_runs(&mut self, input: &Input<'_>, agenda: &mut Agenda<Self>) {
        let mut known = std::mem::take(&mut self.runs);
        for (job, record) in &input.state.jobs {
            let Some(run) = &record.running else { continue };
            let id = (job.clone(), run.id());
            let is_inherited = !self.has_decided;
            let Some(mut memory) = known
                .remove(&id)
                .or_else(|| RunMemory::new(job, run, is_inherited, input))
            else {
                continue;
            };
            Runner {
                input,
                state: input.state,
                job,
                run,
                this_node: self.this_node,
                memory: &mut memory,
                agenda,
            }
            .advance();
            self.runs.insert(id, memory);
        }
    }

    fn drop_outputs(&mut self, state: &State, agenda: &mut Agenda<Self>) {
        for (job, record) in state.jobs.iter().filter(|(_, record)| record.count > 0) {
            let nodes = self.outputs.entry(job.clone()).or_default();
            let runs = record.history.iter().chain(&record.running);
            nodes.extend(runs.filter_map(|run| Some(run.place?.1)));
            if [RESTORE, VERIFY].contains(&job.name.as_str()) {
                nodes.extend(state.node_with_data(&job.service));
            }
        }
        self.outputs.retain(|_, nodes| !nodes.is_empty());
        for (job, nodes) in self
            .outputs
            .iter()
            .filter(|(job, _)| !state.jobs.contains_key(job))
        {
            for &node in nodes {
                let order = brief_order(job, String::new(), Step::DropOutput);
                agenda.run(
                    WorkKey::DropOutput {
                        job: job.clone(),
                        node,
                    },
                    Effect::Ask { node, order },
                );
            }
        }
    }
}

pub(super) fn brief_order(job: &JobKey, run: String, step: Step) -> Box<Order> {
    Box::new(Order {
        job: job.clone(),
        run,
        timeout_ms: SHORT_ORDER_MS,
        step,
    })
}
