//! Runs the managers' cores as their engines do, with simulated disks and a simulated network.

use std::collections::VecDeque;

use cluster::{Authority, ChangeKind, Cluster, ManagersAction, NodeId, State, Timestamp, Version};
use manager::core::{Input, ManagerCore, Output, PeerMessage, Persist, Stored};

use super::{Group, Sabotage, host_of, node_of};
use crate::check::Violation;

/// A node that may run a manager.
#[derive(Default)]
pub(super) struct Host {
    pub(super) core: Option<ManagerCore>,
    /// `None` on a worker, and after the disk was wiped.
    pub(super) disk: Option<Stored>,
    /// The member number in the newest roster that the node has seen, and the version of that roster.
    roster: (Option<u64>, Version),
    /// Writes that are not durable yet.
    writing: VecDeque<Persist>,
    /// When the disk has finished these writes.
    pub(super) busy_until: Timestamp,
    pub(super) down_until: Timestamp,
    pub(super) starts: u64,
}

impl Host {
    pub(super) fn as_leader(&self) -> Option<&ManagerCore> {
        self.core.as_ref().filter(|core| core.is_leading())
    }

    pub(super) fn member(&self) -> Option<u64> {
        self.disk.as_ref().map(|disk| disk.member)
    }

    /// Stops the manager until a point in time. Writes that are not durable are lost.
    pub(super) fn kill(&mut self, until: Timestamp) {
        (self.core, self.down_until) = (None, until);
        self.writing.clear();
    }
}

/// Creates the hosts of a new cluster. The first one has its state, in which all nodes are managers.
pub(super) fn create(count: u64, sabotage: Option<Sabotage>) -> Vec<Host> {
    let mut cluster = Cluster {
        id: "7c1f".into(),
        authority: Authority {
            certificate: String::new(),
            key: String::new(),
        },
        node_subnet: "10.255.0.0/24".parse().expect("a subnet"),
        pool: None,
        tokens: Default::default(),
        former_nodes: Default::default(),
        managers: Default::default(),
        created_at: Timestamp(0),
    };
    let mut state = State::new();
    for node in (1..=count).map(NodeId) {
        let kind = ChangeKind::PutNode {
            node,
            description: Default::default(),
        };
        state
            .apply(cluster::Change {
                at: Timestamp(0),
                kind,
            })
            .expect("a new node");
        cluster.managers.numbers.insert(node, node.0);
    }
    state.cluster = Some(cluster);
    let host = |number| {
        let is_founder = number == 1 || number == 2 && sabotage == Some(Sabotage::TwoGroups);
        let mut disk = Stored::first(&[number]);
        disk.snapshot.state = serde_json::to_vec(&state).expect("JSON");
        Host {
            disk: Some(if is_founder {
                disk
            } else {
                Stored::joining(number)
            }),
            roster: (Some(number), state.index),
            ..Host::default()
        }
    };
    (1..=count).map(host).collect()
}

impl Group {
    /// Starts or stops the manager of a host as the roster of a leader says.
    pub(super) fn follow_roster(&mut self, index: usize) -> Result<(), Violation> {
        if self.hosts[index].down_until > self.now {
            return Ok(());
        }
        let other = self.rng.index(self.hosts.len());
        let leader = self.hosts[other]
            .as_leader()
            .filter(|_| !self.cuts.contains(&(other, index)));
        let roster = leader.map(ManagerCore::state).and_then(|state| {
            Some((
                state.managers()?.numbers.get(&node_of(index)).copied(),
                state.index,
            ))
        });
        let host = &mut self.hosts[index];
        if let Some(roster) = roster.filter(|roster| roster.1 >= host.roster.1)
            && std::mem::replace(&mut host.roster, roster).0 != roster.0
        {
            host.kill(self.now);
            host.disk = roster.0.map(Stored::joining);
        }
        match (&host.disk, host.roster.0) {
            (Some(disk), _) if host.core.is_none() => {
                host.starts += 1;
                let core =
                    ManagerCore::new(disk.member, disk.member, disk).map_err(|e| e.to_string())?;
                let outputs = host.core.insert(core).start(self.now);
                self.perform(index, outputs)
            }
            (None, Some(lost)) if roster.is_some() => {
                self.request(0, &ChangeKind::Managers(ManagersAction::Renumber(lost)))
            }
            _ => Ok(()),
        }
    }

    pub(super) fn step(&mut self, index: usize, input: Input) -> Result<(), Violation> {
        let host = &mut self.hosts[index];
        let (Some(core), Some(disk)) = (&mut host.core, &mut host.disk) else {
            return Ok(());
        };
        if matches!(input, Input::Persisted(_))
            && let Some(persist) = host.writing.pop_front()
            && self.sabotage != Some(Sabotage::LyingDisks)
        {
            disk.apply(persist);
        }
        let outputs = core.step(input, self.now);
        self.checks.manager(core, disk)?;
        self.perform(index, outputs)
    }

    fn perform(&mut self, index: usize, outputs: Vec<Output>) -> Result<(), Violation> {
        for output in outputs {
            match output {
                Output::Persist(persist) => {
                    let (host, input) =
                        (&mut self.hosts[index], Input::Persisted(persist.sequence));
                    host.writing.push_back(persist);
                    host.busy_until = host.busy_until.max(self.now).plus_ms(self.rng.range(0, 15));
                    let (after, start) = (host.busy_until.ms_since(self.now), host.starts);
                    self.later(after, index, Some(start), input);
                }
                Output::Send(message) => self.send(message),
                Output::Reply { id, result } if id.0 > 0 => {
                    self.checks.reply(id.0, &result, &self.hosts[index])?
                }
                Output::Stop(why) => return Err(format!("a manager stopped: {why}")),
                // There are no agents and no watchers.
                _ => {}
            }
        }
        Ok(())
    }

    /// Sends a message. It may get lost, arrive twice, or arrive after later ones (F17).
    fn send(&mut self, mut message: PeerMessage) {
        let (from, to) = (host_of(message.from), host_of(message.to));
        let is_troubled = self.rng.percent(self.trouble_percent);
        let copies = match self.cuts.contains(&(from, to)) {
            true => 0,
            false if is_troubled => self.rng.range(0, 3),
            false => 1,
        };
        if message.snapshot.is_some() {
            let sent = Input::SnapshotSent {
                to: message.to,
                arrived: copies > 0,
            };
            self.later(20, from, None, sent);
        }
        if self.sabotage == Some(Sabotage::ChangedEntries) && to == 1 {
            for entry in &mut message.entries {
                entry.data = String::from_utf8_lossy(&entry.data)
                    .replace("abc", "abd")
                    .into();
            }
        }
        for _ in 0..copies {
            let delay = self.rng.range(0, if is_troubled { 1_500 } else { 10 });
            self.later(delay, to, None, Input::Peer(message.clone()));
        }
    }
}
