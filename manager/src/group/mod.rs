//! Connects the manager of a cluster with the other managers.
//!
//! `links` and `snapshots` carry Raft messages, and `service` receives them. `submit` takes requests to the leader, and
//! `blobs` copies their secrets and configs. `forward` passes on calls that only the leader can answer. `roster` tells
//! nodes about the managers, and `renewal` gives them new certificates. `release` keeps managers of different releases
//! apart.
//!
//! A manager serves queries and watches from its own state, after catching up with the leader. A leader change
//! therefore causes no gap in `orc events` or in a waiting `orc up`. Listings come from the leader as long as it
//! responds, because only the leader knows process IDs. A follower runs the scheduler only to learn why tasks are
//! waiting, and discards its decisions.

mod blobs;
mod epoch;
mod forward;
mod links;
mod release;
mod renewal;
mod roster;
mod service;
mod snapshots;
mod submit;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use api::managers::replication_client::ReplicationClient;
use api::tls::{self, Expected};
use api::{Router, SharedIdentity};
use cluster::view::GroupView;
use cluster::{NodeId, Version};
use tokio::sync::{Notify, mpsc, watch};
use tonic::Status;
use tonic::transport::Channel;

pub(crate) use self::links::Links;
use self::roster::Roster;
use crate::blobs::Blobs;
use crate::core::{Input, ManagerCore};
use crate::limits::{FORWARDING_CONNECTIONS, MAX_STATE_BYTES};
use crate::run::Event;

/// The part of a manager's configuration that it needs in a cluster.
#[derive(Clone, Debug)]
pub struct GroupConfig {
    /// Proves to the other managers that this node is one of them.
    pub identity: SharedIdentity,
    /// The address at which they reach this engine.
    pub address: SocketAddr,
    /// Addresses of managers that the state may lack, such as the one of `orc join`.
    pub known_addresses: Vec<SocketAddr>,
    /// The highest epoch that the node has seen.
    pub epoch: u64,
}

/// The group of managers, seen from this one. Clones share everything.
#[derive(Clone)]
pub struct Group(Arc<Shared>);

struct Shared {
    config: GroupConfig,
    events: mpsc::Sender<Event>,
    blobs: Blobs,
    view: watch::Sender<GroupView>,
    roster: watch::Sender<Roster>,
    /// The version of this manager's state.
    version: watch::Sender<Version>,
    /// The addresses that other managers have stated. They are newer than those in the state.
    stated_addresses: Mutex<BTreeMap<NodeId, SocketAddr>>,
    /// Connections for requests, by manager and number. Raft messages and snapshots have their own.
    channels: Mutex<BTreeMap<(NodeId, u64), Channel>>,
    incoming_snapshot: Mutex<snapshots::Incoming>,
    /// Notified when the state may refer to new blobs.
    new_references: Notify,
}

impl Group {
    pub(crate) fn new(config: GroupConfig, events: mpsc::Sender<Event>, blobs: Blobs) -> Self {
        Self(Arc::new(Shared {
            config,
            events,
            blobs,
            view: watch::Sender::default(),
            roster: watch::Sender::default(),
            version: watch::Sender::default(),
            stated_addresses: Mutex::default(),
            channels: Mutex::default(),
            incoming_snapshot: Mutex::default(),
            new_references: Notify::new(),
        }))
    }

    /// Returns the leader and the members as this manager sees them now.
    #[must_use]
    pub fn view(&self) -> GroupView {
        self.0.view.borrow().clone()
    }

    /// Returns a channel that is marked whenever [`Group::view`] changes.
    #[must_use]
    pub fn views(&self) -> watch::Receiver<GroupView> {
        self.0.view.subscribe()
    }

    /// Returns the leader, unless it is unknown or silent.
    #[must_use]
    pub fn leader(&self) -> Option<NodeId> {
        self.0.view.borrow().reachable_leader()
    }

    /// Returns the cluster's node timeout.
    #[must_use]
    pub fn node_timeout(&self) -> cluster::NodeTimeout {
        self.0.roster.borrow().node_timeout
    }

    /// Returns the longest time in which the managers notice that they have lost their leader.
    #[must_use]
    pub fn election_timeout(&self) -> std::time::Duration {
        std::time::Duration::from_millis(self.0.roster.borrow().election_ms)
    }

    /// Returns whether this manager is the leader.
    #[must_use]
    pub fn is_leader(&self) -> bool {
        self.leader() == Some(self.node())
    }

    /// Waits until the view fulfils a condition.
    pub async fn wait_for(&self, condition: impl FnMut(&GroupView) -> bool) {
        // Cannot fail: `self` has the sender.
        let _ = self.0.view.subscribe().wait_for(condition).await;
    }

    /// Waits until [`Group::leader`] returns something else than `leader`.
    pub async fn leader_changes(self, leader: Option<NodeId>) {
        self.wait_for(|view| view.reachable_leader() != leader)
            .await;
    }

    /// Returns the service for other managers.
    #[must_use]
    pub fn replication_service(&self) -> Router {
        // One change can affect any number of rows, and an entry cannot be split.
        let server = api::replication_server(self.clone());
        Router::new().with(server.max_decoding_message_size(MAX_STATE_BYTES))
    }

    /// Returns the service by which nodes find the managers.
    #[must_use]
    pub fn roster_service(&self) -> Router {
        Router::new().with(api::roster_server(self.clone()))
    }

    /// Copies leader, members and version from the core.
    fn update(&self, core: &ManagerCore) {
        let state = core.state();
        let leader = core.leader().map(NodeId::of_member);
        let leader = leader.filter(|leader| *leader != self.node() || core.is_leading());
        self.0
            .roster
            .send_if_modified(|roster| roster.update(state));
        self.0
            .version
            .send_if_modified(|version| set(version, state.index));
        let epoch = self.0.roster.borrow().epoch.max(self.0.config.epoch);
        self.0.view.send_if_modified(|view| {
            let is_new_leader = set(&mut view.leader, leader);
            if is_new_leader {
                view.leader_since = api::now();
                match leader.map(|node| state.name_of_node(node).unwrap_or("another manager")) {
                    Some(name) => tracing::info!("{name} was elected leader"),
                    None => tracing::warn!("this manager has lost its leader"),
                }
            }
            let members = core.member_views();
            // A promoted node is a worker until it has restarted its services. Its first answer shows that.
            for (node, member) in &members {
                let is_new = !view.members.is_empty() && !view.members.contains_key(node);
                if is_new && !member.is_voter && *node != self.node() {
                    view.silent.insert(*node, api::now());
                }
            }
            is_new_leader | set(&mut view.epoch, epoch) | set(&mut view.members, members)
        });
    }

    /// Records why a manager cannot accept changes, or that it can.
    fn set_problem(&self, node: NodeId, problem: Option<String>) {
        self.0.view.send_if_modified(|view| match problem {
            Some(problem) => view.problems.insert(node, problem.clone()) != Some(problem),
            None => view.problems.remove(&node).is_some(),
        });
    }

    /// Returns the node of this manager.
    #[must_use]
    pub fn node(&self) -> NodeId {
        self.0.config.identity.get().node
    }

    fn epoch(&self) -> u64 {
        self.0.view.borrow().epoch
    }

    /// Refuses a request from another epoch.
    fn check_epoch(&self, epoch: u64) -> Result<(), Status> {
        match self.epoch() {
            own if own == epoch => Ok(()),
            own => Err(Status::unavailable(format!(
                "the manager is in epoch {own}, not in epoch {epoch}"
            ))),
        }
    }

    /// Passes an input to the core.
    pub(crate) async fn input(&self, input: Input) {
        // Fails only if the manager has stopped.
        let _ = self.0.events.send(Event::Core(Box::new(input))).await;
    }

    /// Creates a new connection to a manager. Its certificate shows at which of the possible addresses it is.
    fn connect(&self, node: NodeId) -> Channel {
        let members = self.view().members;
        let stated = lock(&self.0.stated_addresses).get(&node).copied();
        let stored = members.get(&node).and_then(|member| member.address);
        let known = self.0.config.known_addresses.iter().copied();
        let unassigned = known.filter(|known| members.values().all(|m| m.address != Some(*known)));
        let mut addresses: Vec<_> = stated.into_iter().chain(stored).chain(unassigned).collect();
        addresses.dedup();
        tls::connect(&self.0.config.identity, addresses, Expected::Node(node))
    }

    /// Returns the shared connection for requests to a manager.
    #[must_use]
    pub fn channel(&self, node: NodeId) -> Channel {
        self.channel_for(self.node(), node)
    }

    /// Returns the connection to a manager that carries the requests of this caller.
    fn channel_for(&self, caller: NodeId, node: NodeId) -> Channel {
        let mut channels = lock(&self.0.channels);
        channels
            .entry((node, caller.0 % FORWARDING_CONNECTIONS))
            .or_insert_with(|| self.connect(node))
            .clone()
    }

    fn client(&self, node: NodeId) -> ReplicationClient<Channel> {
        api::replication_client(self.channel(node))
    }
}

/// Assigns a value, and returns whether it differs from the old one.
fn set<T: PartialEq>(target: &mut T, value: T) -> bool {
    let differs = *target != value;
    *target = value;
    differs
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // Each operation leaves the value consistent, so a panic in another thread does no harm.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
