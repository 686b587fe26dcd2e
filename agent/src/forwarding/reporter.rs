//! Writes the troubles of a worker to the engine's log and to the status of its task.

use std::time::Duration;

use cluster::TaskId;
use tokio::sync::mpsc;
use tokio::time::Instant;

use crate::core::Input;
use crate::limits::{FORWARDING_IDLE, FORWARDING_LOSS_SHOWN};
use crate::run::Event;

pub(super) struct Reporter {
    task: Option<TaskId>,
    pub(super) container: String,
    events: mpsc::Sender<Event>,
    failure: Option<String>,
    /// Why lines were lost, and when the engine's log last said so.
    pub(super) loss: Option<(String, Instant)>,
    shown: Option<String>,
}

impl Reporter {
    pub(super) fn new(id: &str, container: &str, events: mpsc::Sender<Event>) -> Self {
        Self {
            task: id.parse().ok(),
            container: container.to_owned(),
            events,
            failure: None,
            loss: None,
            // Unknown, so that the first success withdraws the warning of an earlier attempt to begin.
            shown: Some(String::new()),
        }
    }

    /// Reports that lines are held up.
    pub(super) async fn fail(&mut self, reason: String) {
        if self.failure.as_ref() != Some(&reason) {
            tracing::warn!("log forwarding of {}: {reason}", self.container);
            self.failure = Some(reason);
            self.show().await;
        }
    }

    /// Reports that lines will never arrive. Only the engine's log gets `detail`, because it may quote them.
    pub(super) async fn lose(&mut self, reason: String, detail: &str) {
        if !self.has_lost_within(FORWARDING_IDLE) {
            let separator = if detail.is_empty() { "" } else { ": " };
            tracing::warn!(
                "log forwarding of {}: {reason}{separator}{detail}",
                self.container
            );
            self.loss = Some((reason, Instant::now()));
            self.show().await;
        }
    }

    /// Withdraws the warnings that no longer apply.
    pub(super) async fn recover(&mut self) {
        if self.failure.take().is_some() {
            tracing::info!("log forwarding of {} works again", self.container);
        }
        if !self.has_lost_within(FORWARDING_LOSS_SHOWN) {
            self.loss = None;
        }
        self.show().await;
    }

    fn has_lost_within(&self, time: Duration) -> bool {
        self.loss
            .as_ref()
            .is_some_and(|(_, at)| at.elapsed() < time)
    }

    async fn show(&mut self) {
        let loss = self.loss.as_ref().map(|(reason, _)| reason);
        let warning = self.failure.as_ref().or(loss).cloned();
        if let Some(task) = self.task.filter(|_| warning != self.shown) {
            self.shown.clone_from(&warning);
            // The receiver is dropped only when the agent stops.
            let _ = self
                .events
                .send(Event::News(Input::LogWarning(task, warning)))
                .await;
        }
    }
}
