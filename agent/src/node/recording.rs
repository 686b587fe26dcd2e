//! Keeps the last hour of usage in memory, if a user has asked for that, so that plots are full when a page opens.

use std::collections::{BTreeMap, VecDeque};
use std::path::{Path, PathBuf};
use std::time::Duration;

use api::node::{Done, RecordedReply, RecordedSeries, StatsReply};
use cluster::ServiceKey;
use tokio::sync::{Mutex, watch};
use tonic::{Response, Status};

use super::{Answer, NodeService};
use crate::core::AgentCore;
use crate::limits::{RECORD_PERIOD_MS, RECORDED_MS, RECORDED_REPLICAS};

/// A service and a slot.
type Replica = (ServiceKey, u32);
/// The machine's uptime, and the processors and bytes in use.
type Sample = (u64, f32, f32);

pub(crate) struct Recording {
    /// Exists while the node records.
    file: PathBuf,
    is_on: watch::Sender<bool>,
    /// `None` is the whole machine.
    rings: Mutex<BTreeMap<Option<Replica>, VecDeque<Sample>>>,
}

impl Recording {
    pub(super) fn open(data_dir: &Path) -> Self {
        let file = data_dir.join("record-usage");
        Self {
            is_on: watch::Sender::new(file.exists()),
            file,
            rings: Mutex::default(),
        }
    }

    pub(super) async fn switch(&self, is_on: bool) -> Answer<Done> {
        if is_on != *self.is_on.borrow() {
            let stored = match is_on {
                true => tokio::task::block_in_place(|| host_ops::file::replace(&self.file, b"")),
                false => std::fs::remove_file(&self.file),
            };
            stored.map_err(|error| {
                Status::internal(format!("cannot change {}: {error}", self.file.display()))
            })?;
            self.is_on.send_replace(is_on);
        }
        Ok(Response::new(Done {}))
    }

    pub(super) async fn read(&self) -> RecordedReply {
        let (rings, now_ms) = (self.rings.lock().await, runtime::uptime_ms());
        let series = rings.iter().map(|(replica, ring)| {
            let (stack, service, slot) = (replica
                .clone()
                .map(|(key, slot)| (key.stack.0, key.service, slot)))
            .unwrap_or_default();
            let age = |at_ms| u32::try_from(now_ms.saturating_sub(at_ms)).unwrap_or(u32::MAX);
            let (ages_ms, processors, bytes) = ring
                .iter()
                .map(|(at_ms, processors, bytes)| (age(*at_ms), *processors, *bytes))
                .collect();
            RecordedSeries {
                stack,
                service,
                slot,
                ages_ms,
                processors,
                bytes,
            }
        });
        RecordedReply {
            is_on: *self.is_on.borrow(),
            series: series.collect(),
        }
    }

    async fn add(
        &self,
        before: &StatsReply,
        now: &StatsReply,
        replicas: &BTreeMap<String, Replica>,
    ) {
        let (mut rings, now_ms) = (self.rings.lock().await, runtime::uptime_ms());
        for (replica, (processors, bytes)) in
            now.usage_since(before, |task| replicas.get(task).cloned())
        {
            if rings.len() <= RECORDED_REPLICAS || rings.contains_key(&replica) {
                rings
                    .entry(replica)
                    .or_default()
                    .push_back((now_ms, processors, bytes));
            }
        }
        rings.retain(|_, ring| {
            ring.drain(..ring.partition_point(|(at_ms, ..)| at_ms + RECORDED_MS < now_ms));
            !ring.is_empty()
        });
    }
}

impl NodeService {
    /// Never returns. It has no timer while the recording is off.
    pub(crate) async fn record_usage(&self) {
        let mut switch = self.recording.is_on.subscribe();
        while switch.wait_for(|is_on| *is_on).await.is_ok() {
            let mut before = self.stats_of_all().await;
            let period = Duration::from_millis(RECORD_PERIOD_MS);
            while tokio::time::timeout(period, switch.wait_for(|is_on| !is_on))
                .await
                .is_err()
            {
                let (now, replicas) =
                    tokio::join!(self.stats_of_all(), self.look(AgentCore::replicas));
                self.recording
                    .add(&before, &now, &replicas.unwrap_or_default())
                    .await;
                before = now;
            }
            self.recording.rings.lock().await.clear();
        }
    }
}
