//! Runs the managers' cores as their engines do, with simulated disks and a simulated network.

use std::collections::{BTreeSet, VecDeque};

use cluster::rows::RowsError;
use cluster::{Change, ChangeKind, ManagersAction, Role, State, Timestamp, Version};
use manager::core::{
    Input, LogEntry, ManagerCore, Output, PeerMessage, Persist, RequestId, StartError, Stored,
};
use serde_json::json;

use crate::sabotage::{self, Sabotage};
use crate::sessions::description;
use crate::user::DISK_HOSTS;
use crate::world::{Setup, World, host_of, node_of};

const TICK_MS: u64 = 50;
/// The longest duration of a write to a working disk.
const DISK_MS: u64 = 15;
/// A node that may run a manager.
#[derive(Default)]
pub(crate) struct ManagerHost {
    pub(crate) core: Option<ManagerCore>,
    /// `None` on a worker, and after the disk has lost its data.
    pub(crate) disk: Option<Stored>,
    /// The member number in the newest roster that the node has seen, and the version of that roster.
    roster: (Option<u64>, Version),
    /// Writes that are not durable yet.
    pub(crate) writing: VecDeque<Persist>,
    /// When the disk has finished these writes.
    pub(crate) busy_until: Timestamp,
    /// Whether the next write fails, which stops the engine.
    pub(crate) fails_to_write: bool,
    /// Whether the next snapshot for this manager arrives incomplete.
    pub(crate) gets_damaged_snapshot: bool,
    /// The number of stops. Events from before a stop are ignored.
    pub(crate) stops: u64,
    pub(crate) wake: Option<Timestamp>,
    pub(crate) recorder: crate::rules::Recorder,
}

impl ManagerHost {
    pub(crate) fn as_leader(&self) -> Option<&ManagerCore> {
        self.core.as_ref().filter(|core| core.is_leading())
    }

    /// Returns an entry of the log, which may not be durable yet.
    pub(crate) fn entry(&self, index: u64) -> Option<&LogEntry> {
        let pending = self.writing.iter().flat_map(|persist| &persist.entries);
        let entries = self.disk.as_ref()?.entries.iter().chain(pending);
        entries.rev().find(|entry| entry.index == index)
    }
}

/// Creates the hosts of a new cluster. The first one has its state, and the others join its group.
pub(crate) fn create(setup: Setup) -> Vec<ManagerHost> {
    let state = first_state(setup);
    let host = |number| {
        let mut disk = Stored::joining(number);
        if number == 1 || number == 2 && setup.sabotage == Some(Sabotage::TwoGroups) {
            disk = Stored::first(&[number]);

            disk.snapshot.rows = state.clone().into_rows();
        }
        ManagerHost {
            disk: Some(disk),
            roster: (Some(number), state.index),
            ..ManagerHost::default()
        }
    };
    (1..=setup.managers as u64).map(host).collect()
}

fn first_state(setup: Setup) -> State {
    let cluster = json!({
        "id": "7c1f", "authority": {"certificate": "", "key": ""}, "node_subnet": "10.255.0.0/24", "tokens": {}, "created_at": 0,
        "allows_plain_text": true,
    });
    let mut cluster: cluster::Cluster = serde_json::from_value(cluster).expect("a cluster");
    let mut state = State::new();
    for (host, overlay) in (0..setup.nodes).zip(cluster.node_subnet.hosts()) {
        let (node, description) = (node_of(host), description(host, setup.starts_old));
        state
            .apply(Change {
                at: World::START,
                kind: ChangeKind::PutNode { node, description },
            })
            .expect("a new node");
        let member = &mut state.nodes.get_mut(&node).expect("the node").member;
        member.overlay = Some(overlay);
        member
            .labels
            .insert("disk".to_owned(), DISK_HOSTS.contains(&host).to_string());
        match host < setup.managers {
            true => _ = cluster.managers.numbers.insert(node, node.0),
            false => member.role = Role::Worker,
        }
    }
    state.cluster = Some(cluster);
    if setup.starts_old {
        state.cluster_version = cluster::ClusterVersion::PREVIOUS;
    }
    state
}

impl World {
    /// Returns the leader with the newest state, and its host.
    pub(crate) fn leader(&self) -> Option<(usize, &ManagerCore)> {
        let hosts = self.managers.iter().enumerate();
        hosts
            .filter_map(|(host, manager)| Some((host, manager.as_leader()?)))
            .max_by_key(|(_, core)| core.applied())
    }

    /// Sends a request to every manager that believes that it leads.
    pub(crate) fn request(&mut self, id: RequestId, kind: &ChangeKind) {
        for host in 0..self.managers.len() {
            if self.managers[host].as_leader().is_some() {
                self.step_manager(
                    host,
                    Input::Request {
                        id,
                        kind: kind.clone(),
                    },
                );
            }
        }
    }

    /// Sends a request, and ignores its answer. In a run that compares with a single manager, it passes a follower.
    pub(crate) fn submit(&mut self, kind: &ChangeKind) {
        match self.checks.single {
            Some(_) => self.forward(kind.clone()),
            None => self.request(RequestId(0), kind),
        }
    }

    /// Runs the manager of an engine, if it has one.
    pub(crate) fn tick(&mut self, host: usize) {
        self.follow_roster(host);
        if self.managers[host]
            .core
            .as_ref()
            .is_some_and(|core| core.tick_ms().is_some())
        {
            self.step_manager(host, Input::Tick);
        }
        self.count_outages(host);
        let timers = self.check_timers(host);
        self.require(timers);
        let ms = TICK_MS + self.rng.range(0, 3);
        self.later_in_engine(host, ms, move |world| world.tick(host));
    }

    /// Starts or stops a manager as the roster of a leader says.
    fn follow_roster(&mut self, host: usize) {
        let other = self.rng.index(self.managers.len());
        let leader = self.managers[other]
            .as_leader()
            .filter(|_| self.are_connected(other, host));
        let roster = leader.map(ManagerCore::state).and_then(|state| {
            Some((
                state.managers()?.numbers.get(&node_of(host)).copied(),
                state.index,
            ))
        });
        if let Some(roster) = roster.filter(|roster| roster.1 >= self.managers[host].roster.1)
            && std::mem::replace(&mut self.managers[host].roster, roster).0 != roster.0
        {
            self.stop_manager(host);
            self.managers[host].disk = roster.0.map(Stored::joining);
        }
        let (now, manager) = (self.steady_clock(host), &mut self.managers[host]);
        match (&manager.disk, manager.roster.0) {
            (Some(disk), _) if manager.core.is_none() => {
                match ManagerCore::new(disk.member, disk.member, disk) {
                    Ok(core) => {
                        manager.recorder = Default::default();
                        let core = core.with_rules(manager.recorder.rules(host, self.setup));
                        let outputs = manager.core.insert(core).start(now);
                        self.perform(host, outputs);
                    }
                    Err(StartError::State(RowsError::Damaged)) if self.setup.loses_disks => {
                        manager.disk = None
                    }
                    Err(error) => self.require(Err(format!("a manager cannot start: {error:?}"))),
                }
            }
            (None, Some(lost)) if roster.is_some() => {
                self.submit(&ChangeKind::Managers(ManagersAction::Renumber(lost)))
            }
            _ => {}
        }
    }

    /// Stops a manager. The disk keeps some of the pending writes, and loses the later ones.
    pub(crate) fn stop_manager(&mut self, host: usize) {
        let Some(manager) = self.managers.get_mut(host) else {
            return;
        };
        (manager.core, manager.wake) = (None, None);
        manager.stops += 1;
        self.checks.outages.forget_leader(host);
        let kept = self.rng.index(manager.writing.len() + 1);
        self.occurred
            .extend((kept < manager.writing.len()).then_some("a write is lost"));
        for persist in manager.writing.drain(..).take(kept) {
            manager
                .disk
                .as_mut()
                .expect("a manager has a disk")
                .apply(persist);
        }
        self.break_sessions_with(host);
    }

    pub(crate) fn step_manager(&mut self, host: usize, input: Input) {
        let now = self.steady_clock(host);
        if let Some(core) = &mut self.managers[host].core {
            let outputs = core.step(input, now);
            self.perform(host, outputs);
        }
    }

    fn perform(&mut self, host: usize, outputs: Vec<Output>) {
        self.check_manager(host);
        for output in outputs {
            match output {
                Output::Persist(persist) => self.write(host, persist),
                Output::Send(message) => self.send(message),
                Output::Reply { id, result } => self.handle_answer(host, id, &result),
                Output::Assign { session, message } => self.send_assignments(session, message),
                Output::EndSession(session) => self.end_session(session),
                Output::WakeAt(at) => {
                    self.managers[host].wake = at;
                    let Some(at) = at else { continue };
                    self.later_in_manager(
                        host,
                        at.ms_since(self.steady_clock(host)),
                        move |world| {
                            if world.managers[host]
                                .wake
                                .take_if(|wake| *wake == at)
                                .is_some()
                            {
                                world.step_manager(host, Input::Wake);
                            }
                        },
                    );
                }
                Output::Stop(why) => self.require(Err(format!("a manager stopped: {why}"))),
                // The simulation has no watchers.
                Output::Publish(_) => {}
            }
        }
    }

    pub(crate) fn later_in_manager(
        &mut self,
        host: usize,
        ms: u64,
        event: impl FnOnce(&mut Self) + 'static,
    ) {
        let stops = self.managers[host].stops;
        self.later(ms, move |world| {
            if world.managers[host].stops == stops {
                event(world);
            }
        });
    }

    fn write(&mut self, host: usize, persist: Persist) {
        for entry in &persist.entries {
            self.record_proposal(host, entry);
        }
        let (manager, sequence) = (&mut self.managers[host], persist.sequence);
        manager.writing.push_back(persist);
        manager.busy_until = manager
            .busy_until
            .max(self.now)
            .plus_ms(self.rng.range(0, DISK_MS));
        let ms = manager.busy_until.ms_since(self.now);
        if self.has(Sabotage::EarlyCommits) {
            self.later_in_manager(host, 0, move |world| {
                world.step_manager(host, Input::Persisted(sequence))
            });
        }
        self.later_in_manager(host, ms, move |world| {
            let (is_honest, manager) =
                (!world.has(Sabotage::LyingDisks), &mut world.managers[host]);
            if std::mem::take(&mut manager.fails_to_write) && world.faults {
                return world.kill_engine(host, 4_000);
            }
            if let Some((disk, persist)) = manager
                .disk
                .as_mut()
                .zip(manager.writing.pop_front())
                .filter(|_| is_honest)
            {
                disk.apply(persist);
            }
            world.step_manager(host, Input::Persisted(sequence));
        });
    }

    /// Sends a message. It may get lost, arrive twice, or arrive after later ones.
    fn send(&mut self, mut message: PeerMessage) {
        let (from, to) = (host_of(message.from), host_of(message.to));
        let is_old = self.is_old(from);
        if is_old != self.is_old(to) && !is_old && self.reaches(from, to) {
            let node = node_of(to);
            self.later_in_manager(from, 5, move |world| {
                world.step_manager(from, Input::OtherRelease(node))
            });
        }
        let is_troubled = self.faults && self.rng.percent(self.setup.trouble_percent);
        let copies = match self.reaches(from, to) && is_old == self.is_old(to) {
            false => 0,
            true if is_troubled => self.rng.range(0, 3),
            true => 1,
        };
        if let Some(snapshot) = &mut message.snapshot {
            let mut disk = self.managers[from]
                .disk
                .clone()
                .expect("a manager has a disk");
            self.managers[from]
                .writing
                .iter()
                .for_each(|persist| disk.apply(persist.clone()));
            *snapshot = disk.snapshot.into();
            if std::mem::take(&mut self.managers[to].gets_damaged_snapshot) {
                self.occurred.insert("a snapshot arrives incomplete");
                snapshot.rows.truncate(self.rng.index(snapshot.rows.len()));
            }
            let sent = Input::SnapshotSent {
                to: message.to,
                arrived: copies > 0,
            };
            self.later_in_manager(from, 20, move |world| world.step_manager(from, sent));
        }
        sabotage::corrupt_message(&mut message, self.setup.sabotage);
        for message in std::iter::repeat_n(message, copies as usize) {
            self.within(if is_troubled { 1_500 } else { 10 }, move |world| {
                if world.is_old(to) == is_old {
                    world.step_manager(to, Input::Peer(message));
                }
            });
        }
    }

    /// Returns the hosts of the voters, if the members of the group are as they should be.
    pub(crate) fn complete_voters(&self) -> Option<Vec<usize>> {
        let (_, leader) = self.leader()?;
        let (members, wanted) = (leader.members(), leader.state().wanted_members());
        let has_log = |number| {
            self.managers[host_of(number)]
                .disk
                .as_ref()
                .is_some_and(|disk| disk.member == number)
        };
        let is_complete = members.all().collect::<BTreeSet<_>>() == wanted
            && members.voters.len() == (wanted.len() - 1) / 2 * 2 + 1
            && members.all().all(has_log);
        is_complete.then(|| members.voters.iter().copied().map(host_of).collect())
    }

    /// Returns the same, if all disks know the members and no change of them is pending. A minority may then fail.
    pub(crate) fn redundant_voters(&self) -> Option<Vec<usize>> {
        let members = self.leader()?.1.members();
        let knows_members = |number| {
            let manager = &self.managers[host_of(number)];
            let (core, disk) = manager.core.as_ref().zip(manager.disk.as_ref())?;
            let mut pending = disk
                .entries
                .iter()
                .filter(|entry| entry.index > disk.vote.committed);
            Some(core.members() == members && pending.all(|entry| !entry.data.starts_with(b"{")))
        };
        let are_roles_known = self.checks.group.acknowledged >= self.user.roles_known_at;
        self.complete_voters().filter(|_| {
            are_roles_known
                && members
                    .all()
                    .all(|number| knows_members(number) == Some(true))
        })
    }
}
