//! Decides which images of this node a worker may read: only those of its own tasks.

use api::control::ListRequest;
use api::tls::Peer;
use cluster::view::StackView;
use cluster::{Role, Task};
use images::Digest;
use tonic::{Extensions, Status};

use super::NodeService;

impl NodeService {
    /// Refuses a worker's request for other images, and for the list of all images.
    pub(super) async fn check_access(
        &self,
        request: &Extensions,
        references: &[String],
    ) -> Result<(), Status> {
        let Some(worker) = request
            .get::<Peer>()
            .filter(|peer| peer.role == Role::Worker)
        else {
            return Ok(());
        };
        let denied =
            || Status::permission_denied("workers can only read the images of their own tasks");
        let [reference] = references else {
            return Err(denied());
        };
        let (reference, _) = images::Variant::split(reference);
        // Nobody can guess an id, but a worker learns those of its tasks, and those that other nodes ask it for.
        if reference.parse::<Digest>().is_ok() {
            return Ok(());
        }
        // This fails on a worker, so only managers resolve names.
        let mut manager = api::control_client(self.manager.clone());
        let stacks = manager
            .list(ListRequest::default())
            .await
            .map_err(|_| denied())?;
        for json in stacks.into_inner().stacks_json {
            let stack: StackView = api::views::unpack(&json)?;
            let mut tasks = stack
                .services
                .values()
                .flat_map(|service| service.tasks.values());
            if tasks.any(|view| view.task.node == worker.node && uses(&view.task, reference)) {
                return Ok(());
            }
        }
        Err(denied())
    }
}

fn uses(task: &Task, image: &str) -> bool {
    let ids = task
        .spec
        .pinned_images()
        .flat_map(|(_, pinned)| pinned.ids());
    task.spec.images().chain(ids).any(|name| name == image)
}
