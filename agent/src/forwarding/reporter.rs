//! Writes the troubles of a worker to the engine's log and to the status of its task.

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
    loss: Option<Loss>,
    shown: Option<String>,
}

/// The lines that may have been lost since the warning about that appeared.
struct Loss {
    lines: u64,
    latest_reason: String,
    latest_at: Instant,
    /// The warning with its time. It is renewed rarely, because each change is written to the cluster's state.
    warning: Option<(String, Instant)>,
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

    /// Counts lines that may never arrive. Only the engine's log gets `detail`, because it may quote them.
    pub(super) async fn lose(&mut self, lines: u64, reason: String, detail: &str) {
        let earlier = self.loss.take();
        let earlier_lines = earlier.as_ref().map_or(0, |loss| loss.lines);
        let loss = self.loss.insert(Loss {
            lines: earlier_lines + lines,
            latest_reason: reason,
            latest_at: Instant::now(),
            warning: earlier.and_then(|loss| loss.warning),
        });
        if let Some(warning) = loss.renew_warning() {
            let separator = if detail.is_empty() { "" } else { ": " };
            tracing::warn!(
                "log forwarding of {}: {warning}{separator}{detail}",
                self.container
            );
            self.show().await;
        }
    }

    pub(super) fn has_loss(&self) -> bool {
        self.loss.is_some()
    }

    /// Withdraws the warnings that no longer apply.
    pub(super) async fn recover(&mut self) {
        if self.failure.take().is_some() {
            tracing::info!("log forwarding of {} works again", self.container);
        }
        self.loss
            .take_if(|loss| loss.latest_at.elapsed() >= FORWARDING_LOSS_SHOWN);
        if let Some(warning) = self.loss.as_mut().and_then(Loss::renew_warning) {
            tracing::warn!("log forwarding of {}: {warning}", self.container);
        }
        self.show().await;
    }

    async fn show(&mut self) {
        let loss = self.loss.as_ref().and_then(|loss| loss.warning.as_ref());
        let parts = self.failure.iter().chain(loss.map(|(text, _)| text));
        let warning = parts
            .cloned()
            .reduce(|first, second| first + "; " + &second);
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

impl Loss {
    /// Returns the new warning, if it has changed and the last one is old enough.
    fn renew_warning(&mut self) -> Option<&str> {
        let noun = if self.lines == 1 { "line" } else { "lines" };
        let text = format!(
            "{} {noun} may have been lost: {}",
            self.lines, self.latest_reason
        );
        let is_due =
            |(shown, at): &(String, Instant)| *shown != text && at.elapsed() >= FORWARDING_IDLE;
        if !self.warning.as_ref().is_none_or(is_due) {
            return None;
        }
        Some(&self.warning.insert((text, Instant::now())).0)
    }
}
