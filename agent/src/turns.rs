//! Lets a node send each image to one other node at a time.
//!
//! A node that needs an image queues at several nodes, also at those that still wait for it themselves. So the number of
//! senders doubles with each round, and the first node's link carries 3 copies for 7 nodes, if all that fits into [`TURN_WAIT`].

use std::collections::BTreeSet;

use tokio::sync::watch;

use crate::limits::TURN_WAIT;

/// The ids of the images that are being sent. All clones share them.
#[derive(Clone, Default)]
pub(crate) struct Turns(watch::Sender<BTreeSet<String>>);

/// Keeps other nodes waiting until it is dropped.
pub(crate) struct Turn(Turns, String);

impl Turns {
    /// Waits until the image is stored and no other node receives it. Gives up after [`TURN_WAIT`].
    pub(crate) async fn take(&self, id: &str, is_stored: impl Fn() -> bool) -> Option<Turn> {
        let mut changes = self.0.subscribe();
        let turn = async {
            while !(is_stored() && self.0.send_if_modified(|ids| ids.insert(id.to_owned()))) {
                changes.changed().await.ok()?;
            }
            Some(Turn(self.clone(), id.to_owned()))
        };
        tokio::time::timeout(TURN_WAIT, turn).await.ok()?
    }

    pub(crate) fn note_new_image(&self) {
        self.0.send_modify(|_| ());
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        self.0.0.send_modify(|ids| _ = ids.remove(&self.1));
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use futures_util::FutureExt;

    use super::*;

    #[tokio::test]
    async fn a_node_waits_for_the_image_and_for_the_node_before_it() {
        let (turns, is_stored) = (Turns::default(), Cell::new(false));
        let [mut first, mut second] =
            [(); 2].map(|()| Box::pin(turns.take("a", || is_stored.get())));
        assert!(first.as_mut().now_or_never().is_none());
        is_stored.set(true);
        turns.note_new_image();
        let turn = first.await.unwrap();
        assert!(second.as_mut().now_or_never().is_none());
        assert!(turns.take("b", || true).await.is_some());
        drop(turn);
        assert!(second.await.is_some());
    }
}
