//! Starts the manager, the connection to the leader and the agent, as the engine's files require.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use agent::{AgentConfig, MemberConfig, TaskSocket};
use api::access::Guard;
use api::{Router, SharedIdentity, tls};
use client::engine::dirs::Dirs;
use client::engine::identity;
use client::failure::{Context, Failure, Outcome};
use client::project;
use cluster::NodeId;
use controllers::Controllers;
use manager::{GroupConfig, Manager, ManagerConfig};
use tokio::net::TcpListener;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tonic::transport::Channel;

use super::{Services, routers};
use crate::membership::renew::{Renewer, report_certificates};
use crate::membership::{MembershipService, import};
use crate::node_file::NodeFile;
use crate::serve::{manager_failure, node_labels, refuse_lost_state};
use crate::uplink::Uplink;

/// The file of a cluster's node as it was at the start, and its current identity; `None` on a single machine.
type Member<'a> = Option<(&'a NodeFile, &'a SharedIdentity)>;

impl Services {
    /// Starts the services, and answers other nodes from now on.
    pub(crate) async fn start(dirs: &Dirs, engine_id: &str) -> Outcome<Self> {
        let node = node_id(engine_id);
        let file = NodeFile::read(&dirs.data, node)?.map(Arc::new);
        let identity = file
            .as_ref()
            .map(|file| Arc::new(file.identity.clone()).into());
        let member = file.as_deref().zip(identity.as_ref());
        let config = manager_config(dirs, engine_id, node, member);
        let manager = start_manager(config, dirs, file.as_deref()).await?;
        let mut tasks = JoinSet::new();
        let (channel, uplink) = connect(manager.as_ref(), member, &mut tasks);
        let group = manager.as_ref().and_then(Manager::group).cloned();
        let (restart, busy) = (watch::Sender::default(), Arc::default());
        if let Some(uplink) = &uplink {
            let renewer = Renewer {
                data: dirs.data.clone(),
                group: group.clone(),
                restart: restart.clone(),
                busy: Arc::clone(&busy),
            };
            tasks.spawn(renewer.run(uplink.clone()));
            tasks.spawn(report_certificates(uplink.clone(), channel.clone()));
        }
        let is_worker = member.is_some_and(|(file, _)| file.roster.number.is_none());
        if is_worker && !import::send(&dirs.data, &channel, &busy).await? {
            tasks.shutdown().await;
            return Box::pin(Self::start(dirs, engine_id)).await;
        }
        let (mut config, task_sockets) = agent_config(dirs, engine_id, node, member)?;
        if let Some(manager) = &manager {
            let signatures = Arc::new(super::signatures::Signatures::new(manager, &config));
            manager.check_signatures_with(signatures.clone());
            config.signatures = Some(signatures);
        }
        let is_root = config.abilities.is_root();
        let agent = agent::start(config, channel.clone()).await;
        let agent = agent.doing(|| "cannot start the agent".to_owned())?;
        let mut services = Self {
            membership: MembershipService {
                data: dirs.data.clone(),
                engine_id: engine_id.to_owned(),
                node,
                is_root,
                file: file.clone(),
                manager: channel,
                state: manager.as_ref().map(Manager::whole_state),
                group,
                agent: agent.node_service(),
                restart,
                busy,
            },
            controllers: manager
                .as_ref()
                .map(|manager| Controllers::new(manager, dirs)),
            guard: manager.as_ref().map_or_else(Guard::default, |manager| {
                Guard::new(Arc::new(manager.state()))
            }),
            manager,
            agent,
            identity,
            task_sockets: Some(task_sockets),
            stop: watch::Sender::default(),
            tasks,
        };
        if let Some((file, uplink)) = file.zip(uplink) {
            services.start_node(&file, uplink);
        }
        Ok(services)
    }

    /// Stops all containers with an agent that reaches no manager.
    pub(crate) async fn stop_containers(dirs: &Dirs, engine_id: &str) -> Outcome {
        let node = node_id(engine_id);
        let file = NodeFile::read(&dirs.data, node)?;
        let identity = file
            .as_ref()
            .map(|file| Arc::new(file.identity.clone()).into());
        let (config, _) =
            agent_config(dirs, engine_id, node, file.as_ref().zip(identity.as_ref()))?;
        let mut tasks = JoinSet::new();
        let agent = agent::start(config, in_process(Router::new(), &mut tasks)).await;
        let agent = agent.doing(|| "cannot start the agent".to_owned())?;
        agent.stop_containers().await;
        agent.shutdown().await;
        Ok(())
    }

    fn start_node(&mut self, file: &NodeFile, uplink: Uplink) {
        let (identity, members) = (uplink.identity.clone(), self.members());
        let (address, routers) = (file.listen, self.node_routers(uplink.clone()));
        self.tasks.spawn(async move {
            let (listener, forever) = (listen(address).await, std::future::pending());
            let server = tls::serve_members(listener, identity, routers, members, forever);
            if let Err(error) = server.await {
                tracing::error!("cannot answer other nodes: {error}");
            }
        });
        let routes = self.agent.route_changes();
        self.tasks
            .spawn(self.membership.clone().follow_address(routes));
        self.tasks
            .spawn(self.membership.clone().follow_roster(uplink));
    }
}

/// Waits for the port. Any user can take it before the engine does, which must not keep the containers from starting.
async fn listen(address: SocketAddr) -> TcpListener {
    let mut is_reported = false;
    loop {
        match TcpListener::bind(address).await {
            Ok(listener) => return listener,
            Err(error) if !std::mem::replace(&mut is_reported, true) => tracing::error!(
                "cannot listen on {address} for other nodes: {error}; stop the process that uses the port"
            ),
            Err(_) => tokio::time::sleep(Duration::from_secs(1)).await,
        }
    }
}

pub(crate) fn node_id(engine_id: &str) -> NodeId {
    // The id has eight hexadecimal digits. A node id must not be 0.
    let id = u64::from_str_radix(engine_id, 16).unwrap_or_default();
    NodeId(id.max(1))
}

/// Starts the manager, except on a worker. One of several managers that has lost its log starts as a worker, too. It
/// then joins the group as a new member.
async fn start_manager(
    config: ManagerConfig,
    dirs: &Dirs,
    file: Option<&NodeFile>,
) -> Outcome<Option<Manager>> {
    let is_replicated = file.is_some_and(|file| file.roster.managers.len() > 1);
    if file.is_some_and(|file| file.roster.number.is_none()) {
        return Ok(None);
    }
    if !is_replicated {
        refuse_lost_state(dirs)?;
    }
    match manager::start(config).await {
        Err(error) if error.is_damage() && is_replicated => {
            let cause = std::error::Error::source(&error).unwrap_or(&error);
            tracing::error!("{cause}; this node fetches the state from the other managers");
            Ok(None)
        }
        started => started
            .map(Some)
            .map_err(|error| manager_failure(&dirs.data, &error)),
    }
}

/// Returns a channel to the leader's services for nodes, and to the Control service of this engine's own manager.
fn connect(
    manager: Option<&Manager>,
    member: Member<'_>,
    tasks: &mut JoinSet<()>,
) -> (Channel, Option<Uplink>) {
    let mut router = Router::new();
    let mut own = None;
    if let Some(manager) = manager {
        router = router
            .with(manager.control_service())
            .with(manager.dispatch_service());
        own = manager.group().map(|group| {
            (
                group.clone(),
                in_process(routers::for_nodes(manager, group), tasks),
            )
        });
    }
    let uplink = member.map(|(file, identity)| Uplink::start(file, identity.clone(), own, tasks));
    if let Some(uplink) = &uplink {
        router = router.with_all(&uplink.services());
    }
    (in_process(router, tasks), uplink)
}

/// Returns a channel to services in this process. So the agent uses the same API as one on another machine.
pub(super) fn in_process(router: Router, tasks: &mut JoinSet<()>) -> Channel {
    let (channel, server) = api::in_process::pair();
    tasks.spawn(async { drop(server.serve(router).await) });
    channel
}

fn manager_config(dirs: &Dirs, engine_id: &str, node: NodeId, member: Member<'_>) -> ManagerConfig {
    ManagerConfig {
        group: member.map(|(file, identity)| GroupConfig {
            identity: identity.clone(),
            address: file.control,
            known_addresses: file
                .managers
                .iter()
                .chain(file.roster.managers.values())
                .copied()
                .collect(),
            epoch: file.roster.epoch,
        }),
        data_dir: dirs.manager(),
        engine_id: engine_id.to_owned(),
        node,
        program: env!("CARGO_PKG_VERSION").to_owned(),
        build_id: identity::build_id(),
    }
}

/// Returns the version of a worker's engine.
pub(super) fn version(engine_id: &str) -> api::control::VersionReply {
    api::control::VersionReply {
        program: env!("CARGO_PKG_VERSION").to_owned(),
        protocol: api::PROTOCOL,
        engine_id: engine_id.to_owned(),
        pid: u64::from(std::process::id()),
        started_at_ms: client::now_ms(),
        build_id: identity::build_id(),
        processor: client::architecture().to_owned(),
    }
}

fn agent_config(
    dirs: &Dirs,
    engine_id: &str,
    node: NodeId,
    member: Member<'_>,
) -> Outcome<(AgentConfig, mpsc::UnboundedReceiver<TaskSocket>)> {
    let (api_sockets, receiver) = mpsc::unbounded_channel();
    let key = crate::wireguard_key::load(&dirs.data, member.is_some())?;
    let mut labels = node_labels(&project::variable("ORC_NODE_LABELS").unwrap_or_default())?;
    labels.extend(member.iter().flat_map(|(file, _)| file.labels.clone()));
    let member = member
        .zip(key)
        .map(|((file, identity), wireguard)| MemberConfig {
            wireguard,
            identity: identity.clone(),
            name: file.name.clone(),
            control: file.control,
            data: file.data,
            is_translated: file.translated.contains(&file.data.ip()),
        });
    let config = AgentConfig {
        data_dir: dirs.data.clone(),
        run_dir: dirs.run.clone(),
        engine_id: engine_id.to_owned(),
        node,
        member,
        labels,
        oci_runtime: project::variable("ORC_RUNTIME").map(PathBuf::from),
        has_user_namespaces: match project::variable("ORC_USERNS").as_deref() {
            None | Some("" | "host") => false,
            Some("auto") => true,
            Some(other) => {
                return Err(Failure::new(format!("`ORC_USERNS={other}` is not valid"))
                    .hint("use `auto` or `host`"));
            }
        },
        signatures: None,
        docker: client::engine::backend::docker_socket(dirs)?,
        docker_config: project::docker_config(),
        podman_logins: project::podman_logins(),
        docker_certs: Some(agent::DOCKER_CERTS.into()),
        docker_daemon: Some(agent::DOCKER_DAEMON.into()),
        program: None,
        abilities: host_ops::abilities::Abilities::detect(),
        boot_command: crate::install::boot::missing_step,
        api_sockets,
    };
    Ok((config, receiver))
}
