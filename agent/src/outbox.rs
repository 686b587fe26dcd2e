//! Collects reports for the manager. Only the newest status of each task is kept, so the outbox
//! stays small even if no manager can be reached for a long time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use cluster::{NetworkName, RemovedResources, TaskId, TaskStatus, VolumeName};
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::core::Report;
use crate::limits::{ACTIONS_PER_REPORT_MS, REPORT_DELAY_MS};

/// Reports that wait for the session.
#[derive(Debug, Default)]
pub(crate) struct Outbox {
    waiting: Mutex<Waiting>,
    more: Notify,
}

#[derive(Debug, Default)]
struct Waiting {
    statuses: BTreeMap<TaskId, TaskStatus>,
    networks: BTreeSet<NetworkName>,
    volumes: BTreeSet<VolumeName>,
    found: Vec<cluster::FoundVolume>,
    volume_ids: BTreeMap<VolumeName, String>,
    listening: BTreeSet<TaskId>,
    shared: Vec<(TaskId, String, cluster::Directory)>,
    resync: bool,
    answers: bool,
    /// Further reports may join until then.
    due: Option<Instant>,
}

/// The next message to the manager.
#[derive(Debug, Default)]
pub(crate) struct OutgoingReport {
    pub(crate) report: Report,

    /// Whether the manager now knows everything that differed from the complete assignments.
    pub(crate) answers: bool,
}

impl Outbox {
    /// Adds a report. With a `backlog` of actions, it waits for theirs: each message makes the manager and all watchers look
    /// at the whole stack.
    pub(crate) fn report(&self, report: Report, backlog: u64) {
        let delay = REPORT_DELAY_MS.min(backlog / ACTIONS_PER_REPORT_MS);
        let due = Instant::now() + Duration::from_millis(delay);
        self.change(|waiting| {
            waiting.due = Some(waiting.due.map_or(due, |earlier| earlier.min(due)));
            waiting.statuses.extend(report.statuses);
            waiting.networks.extend(report.ended.networks);
            waiting.volumes.extend(report.ended.volumes);
            waiting.volume_ids.extend(report.ended.volume_ids);
            waiting.listening.extend(report.ended.listening);
            waiting.shared.extend(report.ended.shared);
        });
    }

    /// Reports the volumes that the complete assignments lack.
    pub(crate) fn found(&self, volumes: Vec<cluster::FoundVolume>) {
        self.change(|waiting| waiting.found = volumes);
    }

    /// Requests the complete assignments.
    pub(crate) fn resync(&self) {
        self.change(|waiting| waiting.resync = true);
    }

    /// Notes that all differences from the complete assignments were reported.
    pub(crate) fn answer(&self) {
        self.change(|waiting| waiting.answers = true);
    }

    fn change(&self, change: impl FnOnce(&mut Waiting)) {
        change(&mut self.waiting());
        self.more.notify_one();
    }

    fn waiting(&self) -> MutexGuard<'_, Waiting> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits until there is something to send, and takes it. Cancel safe.
    pub(crate) async fn take(&self) -> OutgoingReport {
        loop {
            let due = self.waiting().due;
            if let Some(due) = due.filter(|due| *due > Instant::now()) {
                let _ = tokio::time::timeout_at(due, self.more.notified()).await;
                continue;
            }
            let waiting = std::mem::take(&mut *self.waiting());
            let message = OutgoingReport {
                report: Report {
                    statuses: waiting.statuses.into_iter().collect(),
                    ended: RemovedResources {
                        networks: waiting.networks.into_iter().collect(),
                        volumes: waiting.volumes.into_iter().collect(),
                        found: waiting.found,
                        volume_ids: waiting.volume_ids.into_iter().collect(),
                        listening: waiting.listening.into_iter().collect(),
                        shared: waiting.shared,
                    },
                    resync: waiting.resync,
                    ..Report::default()
                },
                answers: waiting.answers,
            };
            if message.answers || !message.report.is_empty() {
                return message;
            }
            self.more.notified().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use cluster::Phase;

    use super::*;

    #[tokio::test]
    async fn the_newest_status_of_each_task_is_sent_once_and_a_backlog_delays_it() {
        let (outbox, began) = (Outbox::default(), Instant::now());
        let status = |phase| TaskStatus {
            phase,
            ..TaskStatus::default()
        };
        for (task, phase) in [
            (1, Phase::Preparing),
            (2, Phase::Prepared),
            (1, Phase::Started),
        ] {
            let statuses = vec![(TaskId(task), status(phase))];
            outbox.report(
                Report {
                    statuses,
                    ended: RemovedResources::default(),
                    ..Report::default()
                },
                u64::MAX,
            );
        }
        outbox.resync();
        let message = outbox.take().await;
        assert!(began.elapsed() >= Duration::from_millis(REPORT_DELAY_MS));
        let expected = vec![
            (TaskId(1), status(Phase::Started)),
            (TaskId(2), status(Phase::Prepared)),
        ];
        assert_eq!(
            (message.report.statuses, message.report.resync),
            (expected, true)
        );
        // The outbox is empty now, so the next call waits for another report.
        let ended = RemovedResources {
            networks: vec![NetworkName("n".into())],
            ..RemovedResources::default()
        };
        let report = Report {
            ended: ended.clone(),
            ..Report::default()
        };
        let (message, ()) = tokio::join!(outbox.take(), async { outbox.report(report, 0) });
        assert_eq!(
            (message.report.ended, message.report.resync, message.answers),
            (ended, false, false)
        );
        // This is sent even without a report.
        outbox.answer();
        let message = outbox.take().await;
        assert!(message.answers && message.report.is_empty());
    }
}
