//! Counts the lines that may have been lost. The counts belong to services and are stored in a file, so that they outlive
//! containers and the engine.

use std::collections::BTreeSet;
use std::path::PathBuf;

use cluster::problems::LogLoss;
use cluster::{ServiceKey, Timestamp};
use tokio::sync::watch;

use crate::limits::FORWARDING_LOSS_REPORT;

/// The recent losses on this node. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Losses {
    file: PathBuf,
    list: watch::Sender<Vec<LogLoss>>,
}

impl Losses {
    pub(super) fn open(file: PathBuf) -> Self {
        let json = std::fs::read(&file).unwrap_or_default();
        let list = watch::Sender::new(serde_json::from_slice(&json).unwrap_or_default());
        let losses = Self { file, list };
        losses.update(|_| ());
        losses
    }

    pub(super) fn add(&self, service: ServiceKey, lines: u64, reason: String) {
        let loss = LogLoss::new(service, lines, reason, Timestamp(api::now_ms()));
        self.update(|list| loss.add_to(list));
    }

    pub(super) fn remove_stack(&self, stack: &str) {
        self.update(|list| list.retain(|loss| loss.service.stack.0 != stack));
    }

    pub(crate) fn list(&self) -> Vec<LogLoss> {
        self.list.borrow().clone()
    }

    /// Passes each new list to `report`, and never returns. Each report is written to the cluster's state, so it is delayed
    /// if only the counts have changed.
    pub(crate) async fn follow(&self, report: impl Fn(Vec<LogLoss>)) {
        let services =
            |list: &[LogLoss]| BTreeSet::from_iter(list.iter().map(|loss| loss.service.clone()));
        let mut changes = self.list.subscribe();
        loop {
            let reported = self.list();
            report(reported.clone());
            // The sender is a part of `self`, so waiting cannot fail.
            let other_services = changes.wait_for(|list| services(list) != services(&reported));
            let _ = tokio::time::timeout(FORWARDING_LOSS_REPORT, other_services).await;
            let _ = changes.wait_for(|list| *list != reported).await;
        }
    }

    fn update(&self, change: impl FnOnce(&mut Vec<LogLoss>)) {
        let now = Timestamp(api::now_ms());
        self.list.send_modify(|list| {
            list.retain(|loss| loss.expires_at(now) > now);
            change(list);
            // If this fails, the losses are still reported until the engine stops.
            let _ = match list.is_empty() {
                true => std::fs::remove_file(&self.file),
                false => {
                    let json = api::convert::to_json(&*list);
                    host_ops::file::replace_with(&self.file, &json, 0o600, false)
                }
            };
        });
    }
}
