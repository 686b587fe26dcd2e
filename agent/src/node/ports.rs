//! Checks whether other programs use the host ports that a stack will publish, where a container listens, what it has
//! mounted, and what the proxy serves.

use std::io;
use std::net::{IpAddr, UdpSocket};
use std::time::Duration;

use api::node::{
    CheckPortsReply, CheckPortsRequest, InspectReply, InspectRequest, PortOwner, ProxyReply,
    ProxyRequest,
};
use overlay_net::Protocol;
use runtime::{Mount, MountSource};
use tokio::sync::Semaphore;
use tonic::{Code, Request, Response, Status};

use super::{Answer, NodeService};
use crate::chain;
use crate::core::AgentCore;
use crate::limits::PORTS;
use crate::replaced_mounts::MountPoints;

/// The number of containers whose mounts are checked at once.
const MOUNT_CHECKS: usize = 4;
/// How long that may take. Clients wait a little longer.
const MOUNT_RESPONSE: Duration = Duration::from_secs(2);

/// Returns the targets of the mounts whose host paths now lead to other files, unless a disk does not respond.
async fn replaced_targets(pid: Option<u32>, mounts: Vec<Mount>) -> Option<Vec<String>> {
    /// A file server that is down must block only a few threads.
    static TURNS: Semaphore = Semaphore::const_new(MOUNT_CHECKS);

    let Some(pid) = pid.filter(|_| !mounts.is_empty()) else {
        return Some(Vec::new());
    };
    let check = async {
        let turn = TURNS.acquire().await.ok()?;
        let compare = move || {
            let _turn = turn;
            let points = MountPoints::read(pid);
            let mounts = mounts.into_iter();
            let replaced = mounts.filter(|mount| !points.replaced(mount).is_empty());
            Vec::from_iter(replaced.map(|mount| mount.target))
        };
        host_ops::task::spawn_blocking(compare).await.ok()
    };
    tokio::time::timeout(MOUNT_RESPONSE, check).await.ok()?
}

impl NodeService {
    pub(super) async fn inspect_task(&self, request: &InspectRequest) -> Answer<InspectReply> {
        let task = request.task.parse().ok();
        let found = self
            .look(move |core, _| core.status(task?).zip(core.spec(task?)))
            .await;
        let missing = || Status::not_found("this node does not have the task");
        let (status, spec) = found.flatten().ok_or_else(missing)?;
        let pid = status
            .container
            .as_ref()
            .and_then(|container| container.pid);
        let ports = pid
            .filter(|_| request.with_ports)
            .into_iter()
            .flat_map(|pid| overlay_net::listening_ports(pid).1);
        let mut replaced_mounts = Vec::new();
        if request.with_mounts {
            let config = self.runtime.config(&request.task).await.ok().flatten();
            let mut mounts = config.map(|config| config.mounts).unwrap_or_default();
            mounts.retain(|mount| {
                matches!(mount.source, MountSource::Volume { .. })
                    || spec.host_mounts().any(|(target, _)| target == mount.target)
            });
            let late = || {
                Status::deadline_exceeded(
                    "a mounted file system does not respond, or the node is busy",
                )
            };
            replaced_mounts = replaced_targets(pid, mounts).await.ok_or_else(late)?;
        }
        Ok(Response::new(InspectReply {
            replaced_mounts,
            status_json: api::convert::to_json(&status),
            loopback_ports: ports.map(u32::from).collect(),
        }))
    }

    pub(super) async fn proxy_status(&self, request: &ProxyRequest) -> Answer<ProxyReply> {
        let mut status = self.proxies.status(cluster::Version(request.version)).await;
        let expected = self
            .look(AgentCore::expected_ports)
            .await
            .unwrap_or_default();
        (status.open_ports, status.closed_ports) = tokio::task::block_in_place(|| {
            self.proxies
                .listeners
                .check(expected, overlay_net::listening_ports)
        });
        let status_json = api::convert::to_json(&status);
        Ok(Response::new(ProxyReply { status_json }))
    }

    pub(super) async fn taken_ports(
        &self,
        request: Request<CheckPortsRequest>,
    ) -> Answer<CheckPortsReply> {
        let ports = request.into_inner().ports;
        if ports.len() > PORTS {
            return Err(Status::invalid_argument(format!(
                "more than {PORTS} ports at once"
            )));
        }
        let (mut checked, mut addresses) = (Vec::new(), Vec::new());
        for port in ports {
            let number = u16::try_from(port.port)
                .map_err(|_| Status::invalid_argument(format!("{} is not a port", port.port)))?;
            let protocol = if port.protocol == "udp" {
                Protocol::Udp
            } else {
                Protocol::Tcp
            };
            let ip = match port.host_ip.as_str() {
                "" => None,
                text => Some(text.parse().map_err(|_| {
                    Status::invalid_argument(format!("`{text}` is not an address"))
                })?),
            };
            if let Some(ip) = ip.filter(|ip| !has_address(*ip)) {
                // Another node of the cluster may have the address.
                if self.peers.exist() {
                    continue;
                }
                let message =
                    format!("cannot publish ports on {ip}: this host does not have the address");
                let hint = "run `ip address` to list this host's addresses; nothing was started";
                return Err(api::refusal::status(
                    Code::FailedPrecondition,
                    &message,
                    Some(hint),
                ));
            }
            if number != 0 {
                addresses.push((protocol, ip, number));
                checked.push(port);
            }
        }
        let owners = self.net.port_owners(addresses).await;
        let owners = owners.map_err(|error| Status::internal(chain(&error)))?;
        let taken = Vec::from_iter(checked.into_iter().zip(owners).filter_map(|(port, owner)| {
            // The engine's own ports are not conflicts.
            let owner = owner.filter(|owner| owner.pid != std::process::id())?;
            Some(PortOwner {
                port: Some(port),
                pid: owner.pid,
                command: owner.command,
            })
        }));
        let firewall = self.blocking_firewall().await;
        let firewall_warning = firewall.map(|overlay_net::Firewall { name, command }| {
            format!("{name} on this host blocks container traffic; to allow it, run `{command}`")
        });
        Ok(Response::new(CheckPortsReply {
            taken,
            firewall_warning: firewall_warning.unwrap_or_default(),
        }))
    }

    /// Returns a firewall of this host that blocks the traffic of containers.
    pub async fn blocking_firewall(&self) -> Option<overlay_net::Firewall> {
        self.net.blocking_firewall().await.ok()?
    }
}

/// Returns whether ports can be published on an address: the host has it, or allows foreign ones
/// (`ip_nonlocal_bind`).
fn has_address(ip: IpAddr) -> bool {
    let bound = UdpSocket::bind((ip, 0));
    !bound.is_err_and(|error| error.kind() == io::ErrorKind::AddrNotAvailable)
}
