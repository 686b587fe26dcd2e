//! Starts jobs on schedule, and leads each run to its end: commands, backups, restores, backup tests, image updates
//! and rollbacks with data. [`core`] makes the decisions, and this module performs one [`Effect`] at a time.
//!
//! Invariant: a run is in the state before any of its work begins, and a new leader continues it from there.
//! Invariant: the end of a run undoes what it has stopped or created in the same change, or else leaves a problem.
//!
//! The leader orders each step of a run, and a node performs it. The node continues a step even without a leader, and
//! responds to a repeated order with the result of the first one. The state rejects a second run for the same scheduled
//! time.

mod calls;
pub mod core;
mod fetch;
mod limits;
mod maintenance;
mod repositories;
mod site;
mod targets;
mod updates;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use api::node::WorkOrder;
use client::ops::outdated;
use client::report::Messages;
use cluster::jobs::{JobKey, Location, Order, OrderResult, Step, Verdict};
use cluster::{NodeId, VolumeName};
use manager::WholeState;
use tokio::sync::watch;
use tonic::{Code, Status};

/// The retention policy that nodes apply, for the simulator.
pub use backup::{removable, shrinkage};

use self::core::{Effect, JobController, Reply, RunError};
use crate::Context;
use crate::drive::{Executor, drive};

/// The errors of a change that was not refused: there was no leader, no confirmation, or no room in the queue.
const UNDECIDED: [Code; 3] = [Code::Unavailable, Code::Unknown, Code::ResourceExhausted];

type Outcome<T = Reply> = Result<T, RunError>;

#[derive(Clone)]
pub(crate) struct Jobs {
    context: Context,
    whole: WholeState,
    data_dir: PathBuf,
    /// What each run is doing, for waiting commands.
    progress: watch::Sender<BTreeMap<JobKey, String>>,
}

impl Executor<JobController> for Jobs {
    #[expect(clippy::too_many_lines, reason = "one arm for each effect")]
    async fn perform(&self, effect: Effect) -> Result<Outcome, Status> {
        let state = &self.context.state;
        Ok(match effect {
            Effect::Submit { change } => match state.submit(*change).await {
                Ok(()) => Ok(Reply::DONE),
                Err(status) if UNDECIDED.contains(&status.code()) => return Err(status),
                Err(refusal) => Err(refusal.into()),
            },
            Effect::Propose { change } => {
                state.submit(*change).await?;
                Ok(Reply::DONE)
            }
            Effect::Order { node, order } => match self.send(node, &order).await {
                Err(status) if [Code::Aborted, Code::InvalidArgument].contains(&status.code()) => {
                    Err(status.into())
                }
                // After any other error, the node's engine may just be restarting.
                sent => sent?,
            },
            Effect::Ask { node, order } => self.ask(node, &order).await,
            Effect::OpenRepository { service, other } => {
                match self.repository(&service, other).await {
                    Ok((target, repository)) => Ok(Reply::Opened {
                        repository,
                        marker: target.marker(),
                    }),
                    Err(status) => Err(status.into()),
                }
            }
            Effect::BreakLocks { repository } => {
                match self.restic(repository).break_locks().await {
                    Ok(()) => Ok(Reply::DONE),
                    Err(error) => Err(error.into()),
                }
            }
            Effect::SaveNote {
                repository,
                series,
                note,
            } => self.save_note(repository, &series, &note).await,
            Effect::FindBackup { service, id: None } => self.newest_backup(&service).await,
            Effect::FindBackup {
                service,
                id: Some(id),
            } => self.backup_with_id(&service, &id).await,
            Effect::CheckTarget {
                job,
                reads_all_data,
            } => self
                .check_repositories(&job, reads_all_data)
                .await
                .map(|summary| Reply::Done { summary }),
            Effect::SaveSite { job } => self
                .save_site(&job)
                .await
                .map(|summary| Reply::Done { summary }),
            Effect::CheckTags { service } => {
                let client = self.client_of(&service.stack).await?;
                updates::check(client, &service).await.map_err(Into::into)
            }
            Effect::PullImages {
                stack,
                replacements,
            } => {
                let mut client = self.client_of(&stack).await?;
                let pulled = outdated::pull(&mut client, &replacements, &Messages::default()).await;
                pulled.map(|()| Reply::DONE).map_err(Into::into)
            }
            Effect::CheckMoves { mut request } => {
                let client = self.client_of(&request.spec.name).await?;
                let images = updates::check_data(client, &mut request).await;
                images
                    .map(|images| Reply::Described { images })
                    .map_err(Into::into)
            }
            Effect::MoveTags { stack, current } => {
                let mut client = self.client_of(&stack).await?;
                let moved = outdated::move_tags(&mut client, &current).await;
                moved.map(|()| Reply::DONE).map_err(Into::into)
            }
        })
    }

    fn after_decision(&self, controller: &JobController) {
        self.progress.send_if_modified(|shown| {
            let texts = controller.activities().filter_map(|(job, waiting_for)| {
                // While a node works on a run, its last progress line stays.
                let text = waiting_for.or(shown.get(job))?;
                Some((job.clone(), text.clone()))
            });
            let texts = BTreeMap::from_iter(texts);
            let has_changed = *shown != texts;
            *shown = texts;
            has_changed
        });
    }
}

impl Jobs {
    pub(crate) fn new(context: Context, whole: WholeState, data_dir: PathBuf) -> Self {
        site::remove_spools(&data_dir);
        Self {
            context,
            whole,
            data_dir,
            progress: watch::Sender::default(),
        }
    }

    pub(crate) async fn run(&self) {
        let controller = JobController::new(NodeId::of_member(self.whole.number));
        drive(&self.context.state, controller, self.clone()).await;
    }

    /// Sends an order once, and returns its result. Fails if the node does not answer to the end.
    async fn send(&self, node: NodeId, order: &Order) -> Result<Outcome, Status> {
        let mut client = self.context.client().await?.on(node);
        let request = client.request(WorkOrder {
            order_json: api::convert::to_json(order),
        });
        let mut messages = client.node.work(request).await?.into_inner();
        while let Some(message) = messages.message().await? {
            if !message.end_json.is_empty() {
                let result = api::convert::from_json(&message.end_json, "the result")?;
                return Ok(decode_result(&order.step, result));
            }
            self.show(&order.job, message.text);
        }
        Err(Status::aborted("its node has cancelled it"))
    }

    async fn ask(&self, node: NodeId, order: &Order) -> Outcome {
        let answer = tokio::time::timeout(
            Duration::from_millis(order.timeout_ms),
            self.send(node, order),
        )
        .await;
        answer.map_err(|_| "it does not respond".to_owned())??
    }

    fn show(&self, job: &JobKey, text: String) {
        self.progress.send_modify(|shown| {
            shown.insert(job.clone(), text);
        });
    }
}

/// The protocol with the nodes carries each result as text.
fn decode_result(step: &Step, OrderResult(verdict, text, warnings): OrderResult) -> Outcome {
    if verdict != Verdict::Succeeded {
        return Err(RunError {
            verdict,
            reason: text,
        });
    }
    let location = |line: &str| match line.starts_with('/') {
        true => Location::Host(line.to_owned()),
        false => Location::Volume(VolumeName(line.to_owned()), String::new()),
    };
    Ok(match step {
        Step::Save(_) => Reply::Saved {
            summary: text,
            warnings,
        },
        Step::Switch(_) | Step::Revert { .. } => Reply::Switched {
            kept: text.lines().map(location).collect(),
        },
        _ => Reply::Done { summary: text },
    })
}

impl From<Status> for RunError {
    fn from(status: Status) -> Self {
        status.message().to_owned().into()
    }
}

impl From<backup::Error> for RunError {
    fn from(error: backup::Error) -> Self {
        error.to_string().into()
    }
}

fn refuse(reason: impl Into<String>) -> Status {
    Status::failed_precondition(reason)
}
