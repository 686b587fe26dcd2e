//! The messages about the runs of `x-update`.

use std::collections::{BTreeMap, BTreeSet};

use cluster::State;
use cluster::jobs::{Job, JobKey, Run, Verdict};
use cluster::notifications::{Record, RecordKey};
use cluster::updates::Hold;

use super::{Message, Records};

/// What the receivers know.
#[derive(Default)]
pub(super) struct Updates {
    /// The ID of each job's last run.
    runs: BTreeMap<JobKey, String>,
    /// The jobs whose check, pull or build fails, each with the reason.
    failing: BTreeMap<JobKey, String>,
}

impl Updates {
    /// Takes over a run that an earlier leader has reported. Other records have no effect.
    pub(super) fn load(&mut self, key: &RecordKey, record: &Record) {
        if let (RecordKey::Update(job), Record::Update { run, failure }) = (key, record) {
            self.runs.insert(job.clone(), run.clone());
            self.failing
                .extend(failure.clone().map(|reason| (job.clone(), reason)));
        }
    }

    pub(super) fn save(&self, records: &mut Records) {
        for (job, run) in &self.runs {
            let record = Record::Update {
                run: run.clone(),
                failure: self.failing.get(job).cloned(),
            };
            records.insert(RecordKey::Update(job.clone()), record);
        }
    }

    /// Returns the messages about the runs that have ended since the last call.
    pub(super) fn advance(&mut self, state: &State) -> Vec<Message> {
        let known = std::mem::take(self);
        let mut messages = Vec::new();
        for (key, job) in &state.jobs {
            let stack = &key.service.stack;
            let mut runs = job.history.iter().rev();
            let Some(last) = runs.find(|run| run.update.is_some()) else {
                continue;
            };
            self.runs.insert(key.clone(), last.id());
            if let Some(run) = failure(state, key, job) {
                // Services that share an image fail for the same reason.
                let mut reported = known.failing.iter().chain(&self.failing);
                if !reported.any(|(other, reason)| {
                    other == key || other.service.stack == *stack && *reason == run.detail
                }) {
                    messages.push(message("update_failed", key, run));
                }
                self.failing.insert(key.clone(), run.detail.clone());
            }
            if known.runs.get(key) != Some(&last.id()) {
                messages.extend(event(state, key, last).map(|event| message(event, key, last)));
            }
        }
        let [before, now] = [&known, &*self].map(|updates| {
            BTreeSet::from_iter(updates.failing.keys().map(|key| &key.service.stack))
        });
        for &stack in before.difference(&now) {
            if self.runs.keys().any(|key| key.service.stack == *stack) {
                let text = format!("The image updates of {stack} work again");
                messages.push(Message::new("update_recovered", &stack.0, &text));
            }
        }
        messages
    }
}

fn message(event: &'static str, key: &JobKey, run: &Run) -> Message {
    let stack = &key.service.stack;
    let text = format!("Stack {stack}: {}", run.detail);
    Message::new(event, &key.service.to_string(), &text)
}

/// Returns the last run if it has failed, unless its image was at fault.
fn failure<'a>(state: &State, key: &JobKey, job: &'a Job) -> Option<&'a Run> {
    job.failure().filter(|run| !was_rejected(state, key, run))
}

fn was_rejected(state: &State, key: &JobKey, run: &Run) -> bool {
    let history = state.histories.get(&key.service.stack);
    let mut replacements = run.update.iter().flat_map(|update| &update.replacements);
    replacements.any(|it| history.is_some_and(|history| history.updates.is_rejected(&it.new)))
}

fn event(state: &State, key: &JobKey, run: &Run) -> Option<&'static str> {
    let update = run.update.as_ref()?;
    match run.verdict()? {
        Verdict::Succeeded if !update.replacements.is_empty() => Some("update_applied"),
        Verdict::Succeeded if update.has_news => {
            let pending = state.pending_updates(&key.service.stack, run.began_at);
            let is_news = pending.iter().any(|update| {
                update.affects(&key.service.service) && update.hold != Some(Hold::Rejected)
            });
            is_news.then_some("update_available")
        }
        Verdict::Failed if was_rejected(state, key, run) => Some("update_rolled_back"),
        _ => None,
    }
}
