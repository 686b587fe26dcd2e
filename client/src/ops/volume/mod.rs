//! Exports, imports and moves volumes. The data passes through this process, so nodes need no access to each other's volumes.

mod relocate;
mod stream;

use api::limits::CHUNK_BYTES;
use api::node::{VolumePart, VolumePath, VolumeSendRequest};
use cluster::view::{Resources, VolumeView};
use cluster::{
    ApplyStack, ClusterVersion, DataAction, NodeId, Place, ResourceAction, VolumeName, hidden_homes,
};
use tokio::io::{AsyncRead, AsyncReadExt};

use crate::Client;
use crate::failure::{Context, Failure, Outcome};
use crate::membership::find_node;
use crate::progress::Board;
use crate::report::Report;

pub use relocate::{move_all, move_volume};
use stream::{Download, Meter, Upload};

impl Client {
    /// Returns the id of the engine's own node.
    pub async fn node_id(&mut self) -> Outcome<NodeId> {
        let id = u64::from_str_radix(&self.version().await?.engine_id, 16);
        id.map(NodeId)
            .doing(|| "cannot read the id of the engine".to_owned())
    }

    /// Returns the id of the node that a flag names.
    pub async fn named_node(&mut self, name: Option<&str>) -> Outcome<Option<NodeId>> {
        let Some(name) = name else { return Ok(None) };
        Ok(Some(find_node(&self.cluster().await?, name)?.node.id))
    }

    /// Changes where data is; returns the version at which that is visible.
    pub async fn change_data(&mut self, action: DataAction) -> Outcome<u64> {
        self.set_resource(&ResourceAction::Data(action), "cannot change the volume")
            .await
    }

    async fn with_data(&self, resources: &Resources, node: NodeId) -> Outcome<Self> {
        match resources.node_names.get(&node) {
            Some(name) => self.on_answering(node, name).await,
            None => Ok(self.on(node)),
        }
    }

    /// Returns the paths of working directories that a request would leave, and in which no container has written anything.
    pub(crate) async fn unwritten_places(&mut self, put: &ApplyStack) -> Outcome<Vec<Place>> {
        let (resources, mut places) = (self.resources().await?, Vec::new());
        let homes = resources
            .homes
            .get(&put.spec.name)
            .map_or(&[][..], Vec::as_slice);
        for home in hidden_homes(homes, &put.spec) {
            let Place::Checkout(name, path) = &home.place else {
                continue;
            };
            let mut is_written = false;
            for node in find(&resources, &name.0)?
                .volume
                .nodes()
                .filter(|node| [*node, NodeId::EACH].contains(&home.node))
            {
                let mut client = self.with_data(&resources, node).await?;
                let reply = client
                    .node
                    .volume_written(client.request(VolumePath {
                        name: name.0.clone(),
                        path: path.clone(),
                    }))
                    .await;
                is_written |= !reply.is_ok_and(|reply| !reply.get_ref().is_written);
            }
            places.extend((!is_written).then(|| home.place.clone()));
        }
        Ok(places)
    }
}

fn find<'a>(resources: &'a Resources, name: &str) -> Outcome<&'a VolumeView> {
    let found = resources
        .volumes
        .iter()
        .find(|view| view.volume.spec.name.0 == name);
    found.ok_or_else(|| {
        Failure::new(format!("volume `{name}` does not exist"))
            .hint("`orc volume ls` lists all volumes")
    })
}

/// Returns the node with the copy that a command means, unless there is none. `flag` chooses among several.
fn node_of(
    VolumeView { volume, .. }: &VolumeView,
    chosen: Option<NodeId>,
    flag: &str,
) -> Outcome<Option<NodeId>> {
    let name = &volume.spec.name;
    let refuse =
        |why: &str, hint: &str| Err(Failure::new(format!("volume `{name}` {why}")).hint(hint));
    match (chosen, volume.nodes().count()) {
        _ if !volume.spec.compose.driver_opts.is_empty() => refuse(
            "has `driver_opts`, so orc does not store its data",
            "use the files of its `device`",
        ),
        _ if volume.removing || volume.tracking.moving.is_some() => {
            refuse("is being removed or moved", "try again in a moment")
        }
        (Some(node), 1..) if !volume.is_on(node) => {
            refuse("is not on that node", "`orc volume ls` shows its nodes")
        }
        (None, 2..) => refuse(
            "has a copy on several nodes",
            &format!("choose one with `{flag}`; `orc volume ls` shows them"),
        ),
        _ => Ok(volume
            .nodes()
            .find(|node| chosen.is_none_or(|chosen| chosen == *node))),
    }
}

fn without_data(name: &str) -> Failure {
    Failure::new(format!(
        "volume `{name}` has no data, because no container has used it"
    ))
}

/// Passes a tar archive of a volume to `write`, chunk by chunk.
pub async fn export(
    client: &mut Client,
    name: &str,
    node: Option<NodeId>,
    mut write: impl FnMut(&[u8]) -> std::io::Result<()>,
    output: &dyn Report,
) -> Outcome {
    let resources = client.resources().await?;
    let node =
        node_of(find(&resources, name)?, node, "--node")?.ok_or_else(|| without_data(name))?;
    let users = client
        .tasks(|task| {
            task.node == node && task.is_alive() && task.volumes().any(|used| used.0 == name)
        })
        .await?;
    if let Some(user) = users.first() {
        output.warning(&format!(
            "{} is running, so the archive may catch its files in the middle of a change",
            user.container_name
        ));
    }
    let board = Board::new(output.progress(), [name].into_iter());
    let (mut meter, source) = (
        Meter::new(&board, name),
        client.with_data(&resources, node).await?,
    );
    board
        .during(async {
            let mut download = Download::open(source).await?;
            download
                .request(VolumeSendRequest {
                    name: name.to_owned(),
                    ..Default::default()
                })
                .await;
            while let Some(data) = download.next().await? {
                write(&data).doing(|| "cannot write the archive".to_owned())?;
                meter.add("exporting", data.len());
            }
            meter.done("exported", "");
            Ok(())
        })
        .await
        .map_err(|failure: Failure| failure.while_doing(&format!("cannot export volume `{name}`")))
}

/// Fills a volume from a tar archive, and creates it if necessary. A failure changes nothing.
pub async fn import(
    client: &mut Client,
    name: &str,
    node: Option<NodeId>,
    replace: bool,
    mut archive: impl AsyncRead + Unpin,
    output: &dyn Report,
) -> Outcome {
    if client.site.is_node() && client.cluster().await?.version < ClusterVersion::DATA {
        return Err(Failure::new(format!(
            "cannot import volume `{name}`: this needs orc {} on all nodes",
            ClusterVersion::DATA
        )));
    }
    let resources = client.resources().await?;
    let known = find(&resources, name).map_or(Ok(None), |view| node_of(view, node, "--node"))?;
    let node = known.or(node).unwrap_or(client.node_id().await?);
    let board = Board::new(output.progress(), [name].into_iter());
    let (mut meter, target) = (
        Meter::new(&board, name),
        client.with_data(&resources, node).await?,
    );
    board
        .during(async {
            let mut upload = Upload::open(
                target,
                VolumePart {
                    name: name.to_owned(),
                    replace,
                    ..Default::default()
                },
            )
            .await?;
            loop {
                let mut data = Vec::with_capacity(CHUNK_BYTES);
                let read = (&mut archive)
                    .take(CHUNK_BYTES as u64)
                    .read_to_end(&mut data)
                    .await;
                match read.doing(|| "cannot read the archive".to_owned())? {
                    0 => break,
                    length => meter.add("importing", length),
                }
                upload.send(data).await?;
            }
            upload.finish().await?;
            client
                .change_data(DataAction::Add(VolumeName(name.to_owned()), node))
                .await?;
            meter.done("imported", "");
            Ok(())
        })
        .await
        .map_err(|failure: Failure| failure.while_doing(&format!("cannot import volume `{name}`")))
}
