//! Keeps the names of images in a cluster. Nodes copy images by their ids, and only managers are trusted with names.

use std::collections::BTreeMap;

use api::node::{Image, ImageListRequest, ImageTagRequest};
use cluster::{NodeId, NodeState, Role};
use futures_util::future::{join_all, try_join_all};

use crate::client::{Client, refusal};
use crate::failure::Outcome;
use crate::report::Report;

/// The managers that answer. Each has its own names, and the one that was set last counts.
pub(crate) struct Managers {
    /// The node that the client is connected to comes last, so that it wins a tie.
    clients: Vec<Client>,
    pub(crate) are_complete: bool,
}

impl Managers {
    pub(crate) async fn of(client: &mut Client) -> Outcome<Self> {
        let mut others = Vec::new();
        if client.site.is_node() && !client.is_worker().await {
            others = client.cluster().await?.nodes;
            let own = client.node_id().await.ok();
            others
                .retain(|view| view.node.member.role == Role::Manager && Some(view.node.id) != own);
        }
        let ready = others
            .iter()
            .filter(|view| view.node.state == NodeState::Ready);
        let checks = ready.map(|view| client.on_answering(view.node.id, view.node.name()));
        let mut clients = Vec::from_iter(join_all(checks).await.into_iter().flatten());
        let are_complete = clients.len() == others.len();
        clients.push(client.clone());
        Ok(Self {
            clients,
            are_complete,
        })
    }

    /// Returns the image that got a name last, with its manager.
    pub(crate) async fn newest(&self, name: &str) -> Outcome<Option<(Client, Image)>> {
        let mut lookups = Vec::new();
        for mut client in self.clients.clone() {
            lookups.push(async move {
                let image = client.image_details(name).await;
                image.map(|image| Some((client, image?)))
            });
        }
        let found = try_join_all(lookups).await?.into_iter().flatten();
        Ok(found.max_by_key(|(_, image)| image.named_at_ms))
    }
}

impl Client {
    /// Copies the named images that no registry has from a manager to another one, because the first is about to lose its
    /// role. `None` means this node. A failure is only a warning, because the node may be leaving for that very reason.
    pub async fn hand_over_images(&mut self, node: Option<NodeId>, output: &dyn Report) {
        if let Err(failure) = self.copy_named_images(node).await {
            output.warning(&format!(
                "{}; builds that need those images fail until you load them on another manager",
                failure.in_one_line()
            ));
        }
    }

    async fn copy_named_images(&mut self, node: Option<NodeId>) -> Outcome {
        // A worker has no names that count, and without a quorum the command fails anyway.
        let Ok(cluster) = self.cluster().await else {
            return Ok(());
        };
        let own = self.node_id().await.ok();
        let nodes = cluster.nodes.iter().map(|view| &view.node);
        let managers =
            nodes.filter(|it| it.member.role == Role::Manager && it.state == NodeState::Ready);
        let (leaving, others): (Vec<_>, Vec<_>) =
            managers.partition(|it| Some(it.id) == node.or(own));
        let Some((leaving, heir)) = leaving.first().zip(others.first()) else {
            return Ok(());
        };
        let doing = format!(
            "cannot copy the images of {} to {}",
            leaving.name(),
            heir.name()
        );
        let mut source = self.on_answering(leaving.id, leaving.name()).await?;
        let mut target = self.on_answering(heir.id, heir.name()).await?;
        let known = target.named_images(&doing).await?;
        for (name, image) in source.named_images(&doing).await? {
            let is_local = image.digests.is_empty() || name.starts_with("localhost/");
            let is_newer = known
                .get(&name)
                .is_none_or(|other| other.id != image.id && other.named_at_ms < image.named_at_ms);
            if is_local
                && is_newer
                && !cluster::has_source_tag(&name)
                && !name.starts_with("orc/demo:")
            {
                let request = target.request(ImageTagRequest {
                    reference: image.id,
                    name,
                });
                let tagged = target.node.image_tag(request).await;
                tagged.map_err(|status| refusal(&doing, &status))?;
            }
        }
        Ok(())
    }

    async fn named_images(&mut self, doing: &str) -> Outcome<BTreeMap<String, Image>> {
        let reply = self
            .node
            .image_list(self.request(ImageListRequest::default()))
            .await;
        let images = reply
            .map_err(|status| refusal(doing, &status))?
            .into_inner()
            .images;
        let names = images.iter().flat_map(|image| {
            image
                .references
                .iter()
                .map(move |name| (name.clone(), image.clone()))
        });
        Ok(names.collect())
    }

    /// Returns the name that a service uses for each image that it runs by id.
    pub async fn names_of_running_images(&mut self) -> BTreeMap<String, String> {
        let stacks = self.list(None).await.unwrap_or_default();
        let specs = stacks
            .iter()
            .flat_map(|stack| stack.services.values())
            .map(|service| &service.spec);
        let mut names = BTreeMap::new();
        for (ids, name) in
            specs.filter_map(|spec| spec.image_id.as_ref().zip(spec.compose.image.as_ref()))
        {
            names.extend(ids.ids().map(|id| (id.to_owned(), name.clone())));
        }
        names
    }
}
