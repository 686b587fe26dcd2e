//! The file that makes an engine a node of a cluster. An engine without it runs a single machine.

use std::collections::BTreeMap;
use std::fs;
use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};

use api::Identity;
use api::managers::RosterReply;
use client::engine::dirs::NODE_FILE;
use client::failure::{Context, Failure, Outcome};
use cluster::{ClusterVersion, Generation, NodeId, NodeTimeout};
use serde::{Deserialize, Serialize};

/// Everything that an engine needs to know to take part in its cluster.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct NodeFile {
    /// The node's certificate and key, with its id, role and cluster.
    pub(crate) identity: Identity,
    /// The node's name.
    pub(crate) name: String,
    /// The address at which other nodes reach the engine (TCP).
    pub(crate) control: SocketAddr,
    /// The address at which other nodes deliver the packets of containers (UDP).
    pub(crate) data: SocketAddr,
    /// The address that the engine listens on.
    pub(crate) listen: SocketAddr,
    /// Whether the user chose the address `control`. Otherwise the node follows the host to a new address.
    pub(crate) is_address_fixed: bool,
    /// Those of the node's addresses that a router translates into one of this host.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) translated: Vec<IpAddr>,
    /// The interface that last had the address `control`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) interface: Option<Interface>,
    /// The labels that a worker has chosen when it joined. They count once a manager confirms them.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) labels: BTreeMap<String, String>,
    /// The addresses of managers that the user gave to `orc join`.
    pub(crate) managers: Vec<SocketAddr>,
    /// The managers as the node knows them.
    pub(crate) roster: Roster,
}

/// A network interface of the host.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Interface {
    pub(crate) name: String,
    /// The addresses that it had beside that of the node.
    pub(crate) other_addresses: Vec<IpAddr>,
}

/// The managers of the cluster, according to a leader.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Roster {
    pub(crate) epoch: u64,
    /// The version of the leader's state.
    pub(crate) version: u64,
    /// The addresses of the managers, by name.
    pub(crate) managers: BTreeMap<String, SocketAddr>,
    /// The member number of this node; `None` on a worker.
    pub(crate) number: Option<u64>,
    /// The time between the heartbeats of a node.
    #[serde(default)]
    pub(crate) heartbeat_seconds: u32,
    #[serde(default, skip_serializing_if = "cluster::is_default")]
    pub(crate) node_timeout: NodeTimeout,
    #[serde(default, skip_serializing_if = "cluster::is_default")]
    pub(crate) cluster_version: ClusterVersion,
    /// The generation of new certificates.
    #[serde(default, skip_serializing_if = "cluster::is_default")]
    pub(crate) generation: Generation,
}

impl Roster {
    pub(crate) fn of_only_manager(number: u64, epoch: u64) -> Self {
        Self {
            epoch,
            number: Some(number),
            ..Self::default()
        }
    }
}

impl From<RosterReply> for Roster {
    fn from(reply: RosterReply) -> Self {
        let (cluster_version, generation) =
            serde_json::from_slice(&reply.settings_json).unwrap_or_default();
        let managers = reply.managers.into_iter();
        Self {
            cluster_version,
            generation,
            epoch: reply.epoch,
            version: reply.version,
            managers: managers
                .filter_map(|one| Some((one.name, one.address.parse().ok()?)))
                .collect(),
            number: reply.number,
            heartbeat_seconds: reply.heartbeat_seconds,
            node_timeout: NodeTimeout(reply.node_timeout_ms).max(NodeTimeout::default()),
        }
    }
}

impl NodeFile {
    /// Replaces the address of the node wherever it is used.
    pub(crate) fn move_to(&mut self, new: IpAddr) {
        let old = self.control.ip();
        self.interface = None;
        for address in [&mut self.control, &mut self.data, &mut self.listen] {
            if address.ip() == old {
                address.set_ip(new);
            }
        }
    }

    /// Reads the file of the engine with this data directory and id; `None` if it does not belong to a cluster.
    pub(crate) fn read(data: &Path, node: NodeId) -> Outcome<Option<Self>> {
        let path = path(data);
        let text = match fs::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            result => result.doing(|| format!("cannot read `{}`", path.display()))?,
        };
        let file: Self = serde_json::from_slice(&text).map_err(|error| {
            Failure::new(format!("`{}` is damaged", path.display()))
                .because(&error)
                .hint("restore it from a backup, or move it aside and join the cluster again")
        })?;
        if file.identity.node != node {
            let message = format!(
                "`{}` belongs to engine {}",
                path.display(),
                file.identity.node
            );
            return Err(Failure::new(message).hint(
                "write this id to `engine.id`; if this machine is a copy, give it a data directory of its own with `--data-dir`",
            ));
        }
        Ok(Some(file))
    }

    /// Writes the file atomically and durably. From then on, the engine is a node.
    pub(crate) fn write(&self, data: &Path) -> Outcome {
        let path = path(data);
        let write = || host_ops::file::replace(&path, &serde_json::to_vec_pretty(self)?);
        write().doing(|| format!("cannot write `{}`", path.display()))
    }

    /// Removes the file. From then on, the engine runs a single machine.
    pub(crate) fn remove(data: &Path) -> Outcome {
        let path = path(data);
        fs::remove_file(&path)
            .and_then(|()| host_ops::file::sync_parent(&path))
            .doing(|| format!("cannot remove `{}`", path.display()))
    }

    /// Returns the cluster's name for users.
    pub(crate) fn cluster(&self) -> &str {
        &self.identity.cluster
    }
}

fn path(data: &Path) -> PathBuf {
    data.join(NODE_FILE)
}
