//! Copies images from other nodes of the cluster.
//!
//! An id is the hash of an image, so every node can provide it. A name could refer to anything: root on a worker must not
//! decide what other nodes run, so names are resolved by managers, see [`crate::obtain`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use api::SharedIdentity;
use api::chunks::ChunkReader;
use api::node::{Image, ImageListRequest, ImageSaveRequest};
use api::tls::{Expected, Members, connect};
use cluster::NodeId;
use cluster::view::NodeAddresses;
use futures_util::stream::{BoxStream, FuturesUnordered};
use futures_util::{StreamExt, stream};
use images::{Digest, ImageStore, PullProgress, Reference, Variant};
use tokio::sync::{mpsc, watch};
use tonic::Status;
use tonic::transport::Channel;

use crate::chain;
use crate::core::Update;
use crate::limits::{
    BUSY_PEER_ANSWER_MS, OTHER_SENDERS, PEER_ANSWER_MS, PEERS_AT_ONCE, STREAM_PARTS,
};
use crate::turns::Turns;

/// The start of the hidden name of an image that was copied by its id. Another node had it, so it may be removed by itself.
pub(crate) const COPY: &str = "localhost/orc-copy:";

/// The header of `ImageSave` with the number of bottom layers that the caller has.
pub(crate) const KNOWN_LAYERS: &str = "orc-known-layers";

/// The nodes that may provide an image.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum From {
    Managers,
    AnyNode,
}

/// The other nodes of the cluster; none on a single machine. Cheap to clone; all clones share the same nodes.
#[derive(Clone, Default)]
pub(crate) struct Peers {
    identity: Option<SharedIdentity>,
    nodes: Arc<Mutex<BTreeMap<NodeId, NodeAddresses>>>,
    /// All nodes, with this one, for the server that answers them.
    members: Arc<watch::Sender<Option<BTreeSet<NodeId>>>>,
    /// See [`cluster::ImageOrders::names`]. The keys are full names.
    names: Arc<Mutex<BTreeMap<String, String>>>,
    pub(crate) turns: Turns,
}

/// An image that another node has.
struct Offer {
    node: NodeId,
    channel: Channel,
    image: Image,
}

impl crate::NodeService {
    /// Returns the names of the other nodes whose engines have these addresses.
    #[must_use]
    pub fn names_of(&self, addresses: &[std::net::SocketAddr]) -> Vec<String> {
        let nodes = self.peers.nodes();
        let found = nodes
            .values()
            .filter(|node| addresses.contains(&node.control));
        found.map(|node| node.name.clone()).collect()
    }
}

impl Peers {
    pub(crate) fn new(identity: Option<SharedIdentity>) -> Peers {
        Peers {
            identity,
            ..Peers::default()
        }
    }

    pub(crate) fn is_in_cluster(&self) -> bool {
        self.identity.is_some()
    }

    fn nodes(&self) -> MutexGuard<'_, BTreeMap<NodeId, NodeAddresses>> {
        self.nodes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes the nodes in new assignments.
    pub(crate) fn update(&self, update: &Update) {
        let mut nodes = self.nodes();
        match update {
            Update::Remembered(all) | Update::Complete(all) => {
                let all = all.nodes.iter();
                *nodes = all.map(|(id, node)| (*id, node.clone())).collect();
            }
            Update::Delta(delta) => {
                for (id, node) in &delta.nodes {
                    match node {
                        Some(node) => nodes.insert(*id, node.clone()),
                        None => nodes.remove(id),
                    };
                }
            }
        }
        if let Some(own) = self.identity.as_ref().map(SharedIdentity::get) {
            // Assignments from before this node joined list no nodes.
            let members: BTreeSet<_> = nodes.keys().copied().collect();
            self.members
                .send_replace(Some(members).filter(|members| !members.is_empty()));
            nodes.remove(&own.node);
        }
    }

    pub(crate) fn set_names(&self, names: &BTreeMap<String, String>) {
        let full = |(name, id): (&String, &String)| {
            Some((name.parse::<Reference>().ok()?.to_string(), id.clone()))
        };
        *self.names.lock().unwrap_or_else(PoisonError::into_inner) =
            names.iter().filter_map(full).collect();
    }

    /// Returns the id of the image that the cluster runs under a name, for this CPU architecture.
    fn running_as(&self, name: &str) -> Option<String> {
        let (plain, processor) = Variant::split(name);
        let full = plain.parse::<Reference>().ok()?.to_string();
        let names = self.names.lock().unwrap_or_else(PoisonError::into_inner);
        let is_native = processor.is_none_or(|processor| processor == images::ARCHITECTURE);
        names.get(&full).filter(|_| is_native).cloned()
    }

    /// Returns the nodes of the cluster. The value follows all assignments.
    pub(crate) fn members(&self) -> Members {
        self.members.subscribe()
    }

    /// Returns the other nodes.
    pub(crate) fn all(&self) -> Vec<(NodeId, NodeAddresses)> {
        self.nodes().clone().into_iter().collect()
    }

    /// Returns whether there are other nodes.
    pub(crate) fn exist(&self) -> bool {
        self.identity.is_some() && !self.nodes().is_empty()
    }

    /// Copies an image into the store, if one of the nodes has it. `reference` is a name or a complete id. Returns whether
    /// the store has the image now.
    ///
    /// # Errors
    ///
    /// Fails if the disk is full. After other failures, the next node is asked.
    pub(crate) async fn copy(
        &self,
        store: &ImageStore,
        reference: &str,
        from: From,
        progress: &(impl Fn(PullProgress) + Sync),
    ) -> images::Result<bool> {
        let id = reference.parse::<Digest>().ok();
        let name = id.map_or(reference.to_owned(), |id| format!("{COPY}{}", id.hex()));
        if self
            .copy_as(store, (reference, &name), from, progress)
            .await?
        {
            return Ok(true);
        }
        // The managers that knew the name may have been replaced, while the nodes kept the image by its id.
        let Some(id) = self
            .running_as(reference)
            .filter(|_| from == From::Managers)
        else {
            return Ok(false);
        };
        let name = Variant::split(reference).0.to_owned();
        if store.id_of(&id).is_none() {
            return self
                .copy_as(store, (&id, &name), From::AnyNode, progress)
                .await;
        }
        let store = store.clone();
        images::blocking(move || store.tag(&id, &name))
            .await
            .map(|()| true)
    }

    /// Replaces the store's image of a name if a manager has given that name to another image since. Specs have no ids for
    /// the images of hooks and mounts, so a node would otherwise keep its first copy.
    ///
    /// # Errors
    ///
    /// As [`Peers::copy`].
    pub(crate) async fn refresh(&self, store: &ImageStore, name: &str) -> images::Result<()> {
        let is_shared = self.exist() && cluster::pinned::can_move(name);
        let Some(id) = store.id_of(name).filter(|_| is_shared) else {
            return Ok(());
        };
        let own = store.entries().remove(&id).unwrap_or_default();
        let newest = self.offers(name, From::Managers).await.next().await;
        let is_newer =
            |offer: Offer| offer.image.id != id && offer.image.named_at_ms > own.named_at_ms;
        if newest.is_some_and(is_newer) {
            self.copy(store, name, From::Managers, &|_| {}).await?;
        }
        Ok(())
    }

    /// Does the same as [`Peers::copy`], and gives the copy this name.
    pub(crate) async fn copy_as(
        &self,
        store: &ImageStore,
        (reference, name): (&str, &str),
        from: From,
        progress: &(impl Fn(PullProgress) + Sync),
    ) -> images::Result<bool> {
        let name: Option<Variant> = name.parse().ok();
        let mut offers = self.offers(reference, from).await;
        while let Some(offer) = offers.next().await {
            // A node that sends wrong bytes must not always get ahead of the one that has made the offer.
            let others = self
                .other_senders(offer.node)
                .filter(|_| reference == offer.image.id);
            for others in others.into_iter().chain([Vec::new()]) {
                let reason = match copy(store, &offer, others, name.clone(), progress).await {
                    Ok(Ok(())) => {
                        self.turns.note_new_image();
                        // Without its digest, the copy of a pulled image would pass for a build, whose tag never moves.
                        if from == From::Managers
                            && !offer.image.is_local
                            && let Some(digest) = offer.image.digests.first()
                            && let Some((name, digest)) = name.zip(digest.parse().ok())
                        {
                            let store = store.clone();
                            images::blocking(move || store.set_digest(&name, digest)).await?;
                        }
                        return Ok(true);
                    }
                    Ok(Err(error)) if error.is_out_of_space() => return Err(error),
                    Ok(Err(error)) => chain(&error),
                    Err(status) => status.message().to_owned(),
                };
                tracing::warn!("cannot copy `{reference}` from a node: {reason}");
            }
        }
        Ok(false)
    }

    /// Returns a few nodes that may get an image before this one. Each node chooses those whose ids follow its own.
    fn other_senders(&self, first: NodeId) -> Option<Vec<Channel>> {
        let (identity, nodes) = (self.identity.as_ref()?, self.nodes());
        let own = identity.get().node;
        let others = nodes.range(own..).chain(nodes.range(..own));
        let others = others.filter(|(id, _)| **id != first).take(OTHER_SENDERS);
        let channels =
            others.map(|(id, node)| connect(identity, vec![node.control], Expected::Node(*id)));
        Some(Vec::from_iter(channels)).filter(|channels| !channels.is_empty())
    }

    /// Asks all nodes for an image. For a name, the newest image comes first, and for an id the fastest node.
    async fn offers<'a>(&'a self, reference: &'a str, from: From) -> BoxStream<'a, Offer> {
        let Some(identity) = &self.identity else {
            return stream::empty().boxed();
        };
        let (nodes, is_id) = (self.nodes().clone(), reference.parse::<Digest>().is_ok());
        let ask = move |(node, addresses): (NodeId, NodeAddresses)| async move {
            let expected = match from {
                From::Managers => Expected::Manager,
                From::AnyNode => Expected::Node(node),
            };
            let channel = connect(identity, vec![addresses.control], expected);
            let mut client = api::node_client(channel.clone());
            let find = async {
                // A name refers to another image on each CPU architecture.
                let (plain, wanted) = Variant::split(reference);
                let processor = wanted.as_deref().unwrap_or(images::ARCHITECTURE);
                let request = ImageListRequest {
                    with_config: true,
                    reference: Some(match is_id {
                        true => plain.to_owned(),
                        false => format!("{plain}#{processor}"),
                    }),
                };
                client
                    .image_list(request)
                    .await
                    .ok()?
                    .into_inner()
                    .images
                    .pop()
            };
            let limit = Duration::from_millis(if is_id {
                BUSY_PEER_ANSWER_MS
            } else {
                PEER_ANSWER_MS
            });
            // A node that does not answer, or is not a manager, cannot help.
            let image = tokio::time::timeout(limit, find).await.ok()??;
            Some(Offer {
                node,
                channel,
                image,
            })
        };
        let asked = stream::iter(nodes).map(ask).buffer_unordered(PEERS_AT_ONCE);
        let offers = asked.filter_map(std::future::ready);
        if is_id {
            return offers.boxed();
        }
        let mut offers: Vec<Offer> = offers.collect().await;
        offers.sort_by_key(|offer| std::cmp::Reverse(offer.image.named_at_ms));
        stream::iter(offers).boxed()
    }
}

/// Copies an image from the node that begins to send it first, see [`crate::turns`].
async fn copy(
    store: &ImageStore,
    offer: &Offer,
    others: Vec<Channel>,
    name: Option<Variant>,
    progress: &(impl Fn(PullProgress) + Sync),
) -> Result<images::Result<()>, Status> {
    let known = store.known_layers(&offer.image.config_json);
    let (id, size_bytes) = (offer.image.id.clone(), offer.image.size_bytes);
    let layer: Digest = id
        .parse()
        .map_err(|_| Status::internal(format!("`{id}` is not an id")))?;
    let ask = |node: Channel| {
        let mut request = tonic::Request::new(ImageSaveRequest {
            references: vec![id.clone()],
        });
        request.metadata_mut().insert(KNOWN_LAYERS, known.into());
        async move {
            let mut parts = api::node_client(node)
                .image_save(request)
                .await?
                .into_inner();
            Ok::<_, Status>(stream::iter(parts.message().await?.map(Ok)).chain(parts))
        }
    };
    let mut others = FuturesUnordered::from_iter(others.into_iter().map(ask))
        .filter_map(|parts| std::future::ready(parts.ok()));
    let mut parts = tokio::select! {
        parts = ask(offer.channel.clone()) => parts?,
        Some(parts) = others.next() => parts,
    };
    drop(others);
    let (bytes, archive) = mpsc::channel(STREAM_PARTS);
    let store = store.clone();
    let loading = host_ops::task::spawn_blocking(move || {
        store.load_one(ChunkReader::new(archive), &id, name.as_ref())
    });
    let mut done = 0;
    while let Some(part) = parts.next().await.transpose()? {
        done += part.data.len() as u64;
        // The layers are sent compressed, so their size is not known in advance.
        progress(PullProgress::Downloading {
            layer: layer.clone(),
            done: done.min(size_bytes),
            total: size_bytes,
        });
        // The store has all it needs, or has refused the archive.
        if bytes.send(part.data).await.is_err() {
            break;
        }
    }
    drop(bytes);
    progress(PullProgress::Unpacking { layer });
    let loaded = loading.await;
    loaded.map_err(|error| Status::internal(error.to_string()))
}
