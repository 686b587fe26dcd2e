//! Writes the troubles of a worker to the engine's log. An outage also goes to the status of its task, and a loss to the
//! node's report.

use cluster::{ServiceKey, TaskId};
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::job::Job;
use super::losses::Losses;
use crate::core::Input;
use crate::limits::FORWARDING_LOSS_REPORT;
use crate::run::Event;

pub(super) struct Reporter {
    task: Option<TaskId>,
    container: String,
    service: ServiceKey,
    events: mpsc::Sender<Event>,
    losses: Losses,
    loss_logged_at: Option<Instant>,
    failure: Option<String>,
    /// False at first, so that the first success withdraws the warning of an earlier attempt to begin.
    has_reported: bool,
}

impl Reporter {
    pub(super) fn new(id: &str, job: &Job, events: mpsc::Sender<Event>, losses: Losses) -> Self {
        let service = job.service.as_ref().unwrap_or(&job.container);
        Self {
            task: id.parse().ok(),
            container: job.container.clone(),
            service: ServiceKey {
                stack: cluster::StackName(job.stack.clone()),
                service: service.clone(),
            },
            events,
            losses,
            loss_logged_at: None,
            failure: None,
            has_reported: false,
        }
    }

    /// Reports that lines are held up.
    pub(super) async fn fail(&mut self, reason: String) {
        if self.failure.as_ref() != Some(&reason) {
            tracing::warn!("log forwarding of {}: {reason}", self.container);
            self.failure = Some(reason);
            self.report().await;
        }
    }

    /// Counts lines that may never arrive. Only the engine's log gets `detail`, because it may quote them.
    pub(super) fn lose(&mut self, lines: u64, reason: String, detail: &str) {
        if lines == 0 {
            return;
        }
        let is_due = |at: Instant| at.elapsed() >= FORWARDING_LOSS_REPORT;
        if self.loss_logged_at.is_none_or(is_due) {
            self.loss_logged_at = Some(Instant::now());
            let separator = if detail.is_empty() { "" } else { ": " };
            tracing::warn!(
                "log forwarding of {}: lines may have been lost: {reason}{separator}{detail}",
                self.container
            );
        }
        self.losses.add(self.service.clone(), lines, reason);
    }

    /// Reports that no lines are held up.
    pub(super) async fn recover(&mut self) {
        if self.failure.take().is_some() {
            tracing::info!("log forwarding of {} works again", self.container);
        } else if self.has_reported {
            return;
        }
        self.report().await;
    }

    async fn report(&mut self) {
        self.has_reported = true;
        if let Some(task) = self.task {
            let warning = Input::LogWarning(task, self.failure.clone());
            // The receiver is dropped only when the agent stops.
            let _ = self.events.send(Event::Input(warning)).await;
        }
    }
}
