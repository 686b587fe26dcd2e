//! Tracks the progress of image pulls on this node. It is only kept in memory, because it is useless after the pull.
//!
//! It also changes too often for the replicated state, so the agent streams it to waiting commands.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use api::node::{RunningPull, RunningPulls};
use images::{Digest, PullProgress};
use tokio::sync::{mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use crate::limits::PULL_PROGRESS_MS;

/// The running pulls. Cheap to clone; all clones share the same pulls.
#[derive(Clone, Default)]
pub(crate) struct PullTracker {
    pulls: Arc<watch::Sender<Pulls>>,
}

#[derive(Default)]
struct Pulls {
    next_id: u64,
    by_id: BTreeMap<u64, Pull>,
}

struct Pull {
    reference: String,
    layers: Layers,
}

/// The layers of one image that are transferred.
#[derive(Default)]
pub(crate) struct Layers(BTreeMap<Digest, Transfer>);

/// Bytes of an image's layers; both are 0 until the registry has named the layers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Transfer {
    pub(crate) done: u64,
    pub(crate) total: u64,
}

impl Layers {
    pub(crate) fn apply(&mut self, progress: &PullProgress) {
        match progress {
            PullProgress::Downloading { layer, done, total }
            | PullProgress::Uploading { layer, done, total } => {
                let (done, total) = (*done, *total);
                self.0.insert(layer.clone(), Transfer { done, total });
            }
            PullProgress::Unpacking { layer } | PullProgress::Ready { layer } => {
                if let Some(transfer) = self.0.get_mut(layer) {
                    transfer.done = transfer.total;
                }
            }
            PullProgress::Resolving
            | PullProgress::Retrying { .. }
            | PullProgress::Warning { .. } => {}
        }
    }

    pub(crate) fn transfer(&self) -> Transfer {
        Transfer {
            done: self.0.values().map(|layer| layer.done).sum(),
            total: self.0.values().map(|layer| layer.total).sum(),
        }
    }
}

impl PullTracker {
    /// Starts to track a pull. It is listed from its first progress until the returned value is dropped. A pull of an
    /// existing image reports no progress, so it is never listed.
    pub(crate) fn track(&self, reference: &str) -> TrackedPull {
        let mut id = 0;
        self.pulls.send_if_modified(|pulls| {
            id = pulls.next_id;
            pulls.next_id += 1;
            false
        });
        TrackedPull {
            tracker: self.clone(),
            id,
            reference: reference.to_owned(),
        }
    }

    fn list(&self) -> RunningPulls {
        let pulls = self.pulls.borrow();
        let message = |pull: &Pull| RunningPull {
            reference: pull.reference.clone(),
            done_bytes: pull.layers.transfer().done,
            total_bytes: pull.layers.transfer().total,
        };
        RunningPulls {
            pulls: pulls.by_id.values().map(message).collect(),
        }
    }

    /// Streams the running pulls: immediately, and then after changes, with a delay after each message.
    pub(crate) fn watch(&self) -> ReceiverStream<Result<RunningPulls, Status>> {
        let (answers, stream) = mpsc::channel(1);
        let (tracker, mut changes) = (self.clone(), self.pulls.subscribe());
        host_ops::task::spawn(async move {
            loop {
                changes.mark_unchanged();
                if answers.send(Ok(tracker.list())).await.is_err() {
                    return;
                }
                // Limits the number of messages. Pulls change many times per second.
                tokio::time::sleep(Duration::from_millis(PULL_PROGRESS_MS)).await;
                tokio::select! {
                    changed = changes.changed() => if changed.is_err() { return },
                    () = answers.closed() => return,
                }
            }
        });
        ReceiverStream::new(stream)
    }
}

/// One pull, which is listed until this is dropped.
pub(crate) struct TrackedPull {
    tracker: PullTracker,
    id: u64,
    reference: String,
}

impl TrackedPull {
    /// Records progress, and returns that of the whole image.
    pub(crate) fn record(&self, progress: &PullProgress) -> Transfer {
        let mut transfer = Transfer::default();
        self.tracker.pulls.send_modify(|pulls| {
            let pull = pulls.by_id.entry(self.id).or_insert_with(|| Pull {
                reference: self.reference.clone(),
                layers: Layers::default(),
            });
            pull.layers.apply(progress);
            transfer = pull.layers.transfer();
        });
        transfer
    }
}

impl Drop for TrackedPull {
    fn drop(&mut self) {
        let id = self.id;
        self.tracker
            .pulls
            .send_if_modified(|pulls| pulls.by_id.remove(&id).is_some());
    }
}

#[cfg(test)]
mod tests {
    use tokio_stream::StreamExt;

    use super::*;

    fn downloading(layer: char, done: u64) -> PullProgress {
        PullProgress::Downloading {
            layer: digest(layer),
            done,
            total: 100,
        }
    }

    fn digest(digit: char) -> Digest {
        let digits = String::from(digit).repeat(64);
        format!("sha256:{digits}").parse().expect("a digest")
    }

    #[tokio::test]
    async fn a_pull_is_listed_with_the_bytes_of_all_layers_while_it_runs() {
        let tracker = PullTracker::default();
        let mut stream = tracker.watch();
        let mut next = async || {
            let pulls = stream.next().await.expect("open").expect("no error").pulls;
            pulls
                .iter()
                .map(|pull| (pull.reference.clone(), pull.done_bytes, pull.total_bytes))
                .collect::<Vec<_>>()
        };
        let pull = tracker.track("nginx");
        assert_eq!(next().await, [], "the image may exist already");
        pull.record(&PullProgress::Resolving);
        assert_eq!(next().await, [("nginx".to_owned(), 0, 0)]);
        pull.record(&downloading('a', 0));
        pull.record(&downloading('b', 0));
        pull.record(&downloading('a', 30));
        assert_eq!(next().await, [("nginx".to_owned(), 30, 200)]);
        let unpacking = PullProgress::Unpacking { layer: digest('a') };
        let transfer = pull.record(&unpacking);
        assert_eq!((transfer.done, transfer.total), (100, 200));
        drop(pull);
        assert_eq!(next().await, []);
    }
}
