//! The agent makes its node match the assignments of the manager, and reports the actual status.
//!
//! [`core`] makes all decisions. It is pure: its inputs are assignments, events and the time, and its outputs are
//! actions and reports. Tests and the simulator call it directly. The other modules connect it to the world: `run` is
//! the main loop, `session` talks to the manager, `execute` performs actions, `store` saves what must survive a
//! restart, `backend` runs containers, `adopt` finds what an earlier process left, and `node` serves requests of users.
//!
//! ```text
//! manager ──assignments──► session ──► run ──► core ──► execute ──► runtime, overlay-net
//!         ◄────reports────              ▲                  │
//!                                       └───────done───────┘
//! ```
//!
//! When a container's main process exits, the agent removes the container from DNS and load balancing at once, and then
//! applies the restart policy. When a shim dies, the agent kills the container's processes, cleans up, and continues in
//! the same way. In both cases, the replica keeps its slot, IP address and files.
//!
//! Invariant: containers and firewall rules stay in place when the agent exits.
//!
//! Invariant: a volume that contains data is deleted only when a manager names it in the current session. Other
//! unexpected volumes are reported instead.

#[cfg(test)]
#[macro_use]
extern crate skip;

mod adopt;
mod archive;
mod backend;
mod blobs;
mod build;
pub mod core;
mod disk;
mod execute;
mod forwarding;
#[cfg(test)]
#[path = "../../tests/fuzz/inputs.rs"]
mod fuzz;
mod heartbeat;
mod http;
mod jobs;
mod keeper;
pub mod kernel_probe;
pub mod limits;
mod logins;
mod machine;
mod needs;
mod node;
mod obtain;
mod outbox;
mod peers;
mod probe;
mod pull;
mod pull_tracker;
mod reach;
mod replaced_mounts;
mod routes;
mod run;
mod session;
mod settings;
mod signatures;
mod store;
mod trash;
mod turns;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use cluster::NodeId;
use host_ops::task::spawn;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tonic::transport::Channel;

use settings::{credentials, machine_of, net_config, runtime_config};

pub use disk::Space;
pub use execute::TaskSocket;
pub use images::{DOCKER_CERTS, DOCKER_DAEMON, docker_daemon_settings, insecure_registries};
pub use node::NodeService;
pub use proxy::LATENCY_BOUNDS;
pub use routes::RouteCounters;

use execute::Executor;
use heartbeat::Heartbeats;
use outbox::Outbox;
pub use signatures::Verifier;
use store::Store;

/// The configuration of an agent.
#[derive(Clone, Debug)]
pub struct AgentConfig {
    /// Durable data: images, volumes, containers and `agent.redb`.
    pub data_dir: PathBuf,
    /// A tmpfs for sockets, network namespaces and injected files. Its content is lost at a reboot.
    pub run_dir: PathBuf,
    /// Eight lower-case hexadecimal digits that distinguish the engines on one host.
    pub engine_id: String,
    /// The id of this node in the cluster.
    pub node: NodeId,
    /// The node's membership in a cluster; `None` on a single machine.
    pub member: Option<MemberConfig>,
    /// The node's labels, for `deploy.placement`.
    pub labels: BTreeMap<String, String>,
    /// The path of `crun`, `runc` or `youki`, to use it instead of the built-in runtime.
    pub oci_runtime: Option<PathBuf>,
    /// Whether services without `userns_mode` get a user namespace, if they can work in one.
    pub has_user_namespaces: bool,
    /// Checks the base images of builds. A worker has none.
    pub signatures: Option<Arc<dyn api::Signatures>>,
    /// The socket of a Docker daemon that runs the containers. Builds use the built-in runtime even then.
    pub docker: Option<PathBuf>,
    /// Docker's `config.json` with credentials for registries.
    pub docker_config: Option<PathBuf>,
    /// Podman's files with credentials for registries.
    pub podman_logins: Vec<PathBuf>,
    /// Docker's `certs.d` with certificates of registries.
    pub docker_certs: Option<PathBuf>,
    /// Docker's `daemon.json` with mirrors of Docker Hub and insecure registries.
    pub docker_daemon: Option<PathBuf>,
    /// The executable for shims and the image `orc/demo`. `None` means the one of this process.
    pub program: Option<PathBuf>,
    pub abilities: host_ops::abilities::Abilities,
    /// Returns the command that makes a server's engine start at boot, or `None` if nothing needs to be done.
    pub boot_command: fn() -> Option<String>,
    /// Receives the sockets at which containers expect Docker's API.
    pub api_sockets: tokio::sync::mpsc::UnboundedSender<TaskSocket>,
}

/// The membership of a node in a cluster.
#[derive(Clone, Debug)]
pub struct MemberConfig {
    /// Proves to other nodes that this is the node.
    pub identity: api::SharedIdentity,
    /// The name that the node joined with; empty means its host name.
    pub name: String,
    /// The address at which other nodes reach the engine (TCP).
    pub control: SocketAddr,
    /// The address at which other nodes deliver the packets of containers (UDP).
    pub data: SocketAddr,
    /// Whether a router translates that address into one of this host.
    pub is_translated: bool,
    /// Encrypts those packets.
    pub wireguard: wireguard::PrivateKey,
}

/// Why an agent cannot start.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The runtime failed.
    #[error("cannot open the containers of this engine")]
    Runtime(#[from] runtime::Error),
    /// The image or volume store failed.
    #[error("cannot open the images and volumes of this engine")]
    Image(#[from] images::Error),
    /// The network failed.
    #[error("cannot open the networks of this engine")]
    Net(#[from] overlay_net::Error),
    /// The agent's store failed.
    #[error("cannot open the agent's own state")]
    Store(#[from] store::Error),
    /// The system has no thread left.
    #[error("cannot start the thread for heartbeats")]
    Heartbeats(#[source] std::io::Error),
}

/// A running agent.
#[derive(Debug)]
pub struct Agent {
    node: NodeService,
    known: watch::Receiver<bool>,
    stop: watch::Sender<bool>,
    tasks: Vec<JoinHandle<()>>,
}

/// Starts the agent of this node. It adopts running containers, then follows the manager at the
/// other end of `manager`.
///
/// # Errors
///
/// Fails if a store, the runtime or the network cannot be opened.
pub async fn start(config: AgentConfig, manager: Channel) -> Result<Agent, Error> {
    let (events, inbox) = run::channel();
    let (native, runtime, net) = open_host(&config, &events).await?;
    let containers = native.runtime;
    let store = Store::open(&config.data_dir.join("agent.redb"))?;
    let (tracker, outbox) = <(pull_tracker::PullTracker, Arc<Outbox>)>::default();
    let peers = peers::Peers::new(config.member.as_ref().map(|member| member.identity.clone()));
    let heartbeats = Heartbeats::start(&config, &containers, &runtime, (&peers, &net), &events)?;
    let (stop, stopped) = watch::channel(false);
    let proxies = routes::Proxies::new(config.abilities.clone(), stopped.clone());
    let routing = (proxies.clone()).run(config.data_dir.join("routes"), manager.clone());
    let executor = Executor::new(execute::Tools {
        runtime: runtime.clone(),
        images: containers.images().clone(),
        sources: Default::default(),
        net: net.clone(),
        volumes: images::volume::Volumes::open(&config.data_dir)?,
        store: store.clone(),
        archive: archive::Archive::open(config.data_dir.join("logs")),
        manager: manager.clone(),
        credentials: credentials(&config),
        pulls: pull::Pulls::default(),
        peers: peers.clone(),
        tracker: tracker.clone(),
        events: events.clone(),
        run_dir: config.run_dir.clone(),
        api_sockets: config.api_sockets.clone(),
        proxies,
    });
    let tools = executor.tools();
    let (port_problems, known_port_problems) = watch::channel(Vec::new());
    let (found, seen) = adopt::find(&*runtime, &net, &store).await?;
    let main_loop = run::Loop {
        node: config.node,
        found,
        store,
        peers: peers.clone(),
        executor,
        outbox: outbox.clone(),
        port_problems,
        inbox,
        stopped: stopped.clone(),
    };
    let builder = build::Builder::new(containers, &net, (&tracker, &peers), &config);
    let node = NodeService::new(&tools, builder, native.forwarders, &config.data_dir);
    let keeper = keeper::Keeper::new(node.clone(), tools, &config);
    let mut tasks = vec![spawn(keeper.clone().run(stopped.clone()))];
    let (known_sender, known) = watch::channel(false);
    let session = session::Session {
        manager,
        node: config.node,
        machine: machine_of(config),
        routes: node.net.route_changes(),
        port_problems: known_port_problems,
        outbox,
        events,
        heartbeats,
        keeper,
        seen,
        known: known_sender,
        stopped,
    };
    tasks.extend([spawn(main_loop.run()), spawn(session.run()), spawn(routing)]);
    Ok(Agent {
        node,
        known,
        stop,
        tasks,
    })
}

/// Opens the containers and networks of this host, and removes what interrupted builds left.
async fn open_host(
    config: &AgentConfig,
    events: &tokio::sync::mpsc::Sender<run::Event>,
) -> Result<(backend::Native, backend::Containers, overlay_net::Net), Error> {
    let containers = runtime::Runtime::open(runtime_config(config)).await?;
    let net = overlay_net::Net::open(net_config(config)).await?;
    build::remove_leftovers(&config.data_dir.join("build"), &containers, &net).await;
    let directory = config.data_dir.join("forwarding");
    let native = backend::Native {
        forwarders: forwarding::Forwarders::open(directory, containers.clone(), events.clone())
            .await,
        runtime: containers.clone(),
    };
    let backend: backend::Containers = match &config.docker {
        Some(socket) => Arc::new(backend::docker::Docker::new(
            socket,
            containers.clone(),
            &config.engine_id,
        )?),
        None => Arc::new(native.clone()),
    };
    Ok((native, backend, net))
}

impl Agent {
    /// Returns the service for requests of users, which is served beside those of the manager.
    #[must_use]
    pub fn node_service(&self) -> NodeService {
        self.node.clone()
    }

    /// Returns the nodes of the cluster, for [`api::tls::serve_members`]. The value follows all assignments.
    #[must_use]
    pub fn members(&self) -> api::tls::Members {
        self.node.peers.members()
    }

    /// Returns a receiver that changes whenever the host's routes or addresses change.
    #[must_use]
    pub fn route_changes(&self) -> watch::Receiver<()> {
        self.node.net.route_changes()
    }

    /// Waits until the manager knows what this agent found on its node. Before that, the manager
    /// may show the status from an earlier run. Never returns if the agent has stopped.
    pub async fn known(&self) {
        let mut known = self.known.clone();
        if known.wait_for(|known| *known).await.is_err() {
            std::future::pending::<()>().await;
        }
    }

    /// Stops all containers, dependents first, and waits for them. Afterwards this agent starts nothing. The next agent
    /// starts the containers that have a restart policy.
    pub async fn stop_containers(&self) {
        let event = run::Event::Input(crate::core::Input::ShutDown);
        if self.node.events.send(event).await.is_ok() {
            self.node.events.closed().await;
        }
    }

    /// Stops the agent. Containers, networks and published ports stay as they are.
    pub async fn shutdown(self) {
        let net = self.node.net.clone();
        self.end_tasks().await;
        net.close().await;
    }

    async fn end_tasks(self) {
        // The receivers live until the tasks below have ended.
        let _ = self.stop.send(true);
        for task in self.tasks {
            // A task that panicked has ended, too.
            let _ = task.await;
        }
        self.node.log_forwarders.shutdown().await;
        build::flush(self.node.images).await;
        self.node.net.stop_dns();
    }

    /// Stops the agent. If no container is left, it also removes networks and firewall rules: the agent may have been
    /// about to do that.
    pub async fn shutdown_unused(self) {
        let node = self.node.clone();
        self.end_tasks().await;
        let is_unused = node
            .runtime
            .list()
            .await
            .is_ok_and(|containers| containers.is_empty());
        if is_unused && let Err(error) = node.net.teardown_all().await {
            tracing::warn!("cannot remove the networks: {}", chain(&error));
        }
        node.net.close().await;
    }
}

/// Describes this machine as the agent of an engine reports it. Networks of that engine are left out.
#[must_use]
pub fn describe_machine(engine_id: &str) -> cluster::NodeDescription {
    let machine = machine::Machine {
        labels: BTreeMap::new(),
        own_bridges: overlay_net::bridge_prefix(engine_id),
        member: None,
    };
    machine.describe()
}

pub use overlay_net::{
    has_vxlan, hold_dns_queries, interface_of, overlay_device, relay, source_towards, wireguard,
};
pub use runtime::{has_shims, leave_unit, open_any_shim};

pub use images::chain;
