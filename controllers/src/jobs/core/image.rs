//! Keeps the download of an image from counting against restored data.

use cluster::{Presence, ServiceKey, State, Task};

use super::Stage;
use super::run::{Flow, Runner};
use crate::jobs::limits::{FAILING_START_MS, IMAGE_WAIT_MS, NODE_RETRY_MS};

impl Runner<'_> {
    /// Waits while one of these services is getting its image. The time limits for its start begin afterward.
    pub(super) fn await_images(&mut self, services: &[ServiceKey]) -> Flow<()> {
        let state = self.state;
        let mut tasks = services.iter().flat_map(|key| state.tasks_of(key));
        let Some(task) = tasks.find(|task| is_getting_image(state, task)) else {
            return Ok(());
        };
        let name = &task.service.service;
        self.memory.waiting_for = Some(format!("pulling the image of `{name}`"));
        self.memory
            .wait_deadlines
            .retain(|stage, _| *stage == Stage::AwaitImage);
        let failure = format!("the image of `{name}` has not arrived");
        self.wait_until(&Stage::AwaitImage, IMAGE_WAIT_MS, Err(failure))
    }

    /// Returns how long a service may fail to start. After a download, its node may be slow to try again.
    pub(super) fn failing_start_ms(&self) -> u64 {
        match self.memory.wait_deadlines.contains_key(&Stage::AwaitImage) {
            true => FAILING_START_MS + NODE_RETRY_MS,
            false => FAILING_START_MS,
        }
    }
}

/// In a cluster, a task reports its image as missing while the node downloads it for the leader.
fn is_getting_image(state: &State, task: &Task) -> bool {
    let ids = task.spec.image_id.iter();
    let mut images = ids.flat_map(cluster::PinnedImage::ids);
    let is_fetching = state.cluster.is_some()
        && images.any(|image| state.presence(task.node, image) == Some(&Presence::Absent));
    task.is_wanted()
        && task.container().is_none()
        && state.is_up(task.node)
        && (is_fetching || task.status.is_pulling && task.problem().is_none())
}
