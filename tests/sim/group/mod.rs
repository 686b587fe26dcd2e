//! Simulates a group of three to five managers. Their cores are real; network, disks and clients are simulated.
//!
//! First anything may fail, with checks after every step. Then everything is healed. Finally a minority fails forever.
//! After each of the last two, the group must accept a request within 30 simulated seconds.

mod checks;
mod faults;
mod hosts;

use std::collections::{BTreeMap, BTreeSet};

use cluster::{ChangeKind, NodeId, ResourceAction, StoredFile, Timestamp, stable_hash};
use manager::core::{Input, RequestId};

use self::checks::Checks;
use self::hosts::Host;
use crate::check::Violation;
use crate::rng::Rng;

const TICK_MS: u64 = 50;
const FAULTS_MS: u64 = 40_000;
const CONVERGE_MS: u64 = 30_000;
const SEEDS: u64 = 40;

/// A deliberate bug that a check must find.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Sabotage {
    /// Requests have no id.
    NoRequestIds,
    /// Disks confirm writes, and lose them.
    LyingDisks,
    /// One manager receives other entries than the rest.
    ChangedEntries,
    /// Two managers start as the only voter.
    TwoGroups,
}

/// The simulated group.
struct Group {
    now: Timestamp,
    rng: Rng,
    hosts: Vec<Host>,
    /// Inputs in transit by their arrival, each with its host. A write also names the start of the manager that waits.
    queue: BTreeMap<(Timestamp, u64), (usize, Option<u64>, Input)>,
    queued: u64,
    /// The directions in which messages are lost, as pairs of hosts.
    cuts: BTreeSet<(usize, usize)>,
    /// The share of messages that are lost, duplicated or late.
    trouble_percent: u64,
    /// Whether disks are wiped. Otherwise managers are promoted and demoted. Both at once can lose a majority.
    wipes_disks: bool,
    sabotage: Option<Sabotage>,
    checks: Checks,
    trace: u64,
}

impl Group {
    fn new(seed: u64, sabotage: Option<Sabotage>) -> Self {
        let mut rng = Rng::new(seed);
        Self {
            now: Timestamp(1_000_000),
            hosts: hosts::create(rng.range(3, 6), sabotage),
            queue: BTreeMap::new(),
            queued: 0,
            cuts: BTreeSet::new(),
            trouble_percent: rng.range(0, 30),
            wipes_disks: rng.percent(40),
            sabotage,
            checks: Checks::default(),
            trace: 0,
            rng,
        }
    }

    /// Runs all phases, and returns a hash of all steps. A violation says what the seed chose.
    fn run(mut self) -> Result<u64, Violation> {
        let choices = format!(
            "{} managers, trouble for {} % of messages, wipes disks: {}",
            self.hosts.len(),
            self.trouble_percent,
            self.wipes_disks
        );
        self.run_phases()
            .map_err(|why| format!("{why} ({choices})"))?;
        Ok(self.trace)
    }

    fn run_phases(&mut self) -> Result<(), Violation> {
        for _ in 0..FAULTS_MS / TICK_MS {
            if self.rng.percent(4) {
                self.inject_fault()?;
            }
            self.tick()?;
        }
        self.heal();
        self.converge("all were healed")?;
        self.break_minority();
        self.converge("a minority failed")
    }

    fn converge(&mut self, since: &str) -> Result<(), Violation> {
        let before = self.checks.acknowledged;
        for _ in 0..CONVERGE_MS / TICK_MS {
            self.tick()?;
            if self.checks.acknowledged > before + 3 && self.complete_voters().is_some() {
                return Ok(());
            }
        }
        let cores = self.hosts.iter().filter_map(|host| host.core.as_ref());
        let views: Vec<_> = cores.map(|core| (core.leader(), core.members())).collect();
        Err(format!("no progress after {since}: {views:x?}"))
    }

    /// Lets the time of one tick pass.
    fn tick(&mut self) -> Result<(), Violation> {
        for host in 0..self.hosts.len() {
            self.follow_roster(host)?;
            let after = self.rng.range(0, TICK_MS);
            self.later(after, host, None, Input::Tick);
        }
        if self.rng.percent(15) {
            self.send_next_request()?;
        }
        let end = self.now.plus_ms(TICK_MS);
        while let Some(entry) = self.queue.first_entry().filter(|entry| entry.key().0 < end) {
            let ((at, number), (host, start, input)) = entry.remove_entry();
            self.now = at;
            let step = [self.trace, at.0, number, host as u64];
            self.trace = stable_hash(step.into_iter().flat_map(u64::to_le_bytes));
            if start.is_none_or(|start| start == self.hosts[host].starts) {
                self.step(host, input)?;
            }
        }
        self.now = end;
        Ok(())
    }

    /// Sends the first request that was not acknowledged yet. It creates a secret, so its second effect would be an error.
    fn send_next_request(&mut self) -> Result<(), Violation> {
        let number = self.checks.acknowledged + 1;
        let file = StoredFile {
            digest: "abc".to_owned(),
            size: 0,
            created_at: self.now,
        };
        let key = format!("secret/{number}");
        let kind = ChangeKind::SetResource(ResourceAction::CreateFile { key, file });
        match self.sabotage {
            Some(Sabotage::NoRequestIds) => self.request(number, &kind),
            _ => self.request(number, &ChangeKind::Once(number, Box::new(kind))),
        }
    }

    /// Sends a request to every manager that believes that it leads. The checks ignore requests with the number 0.
    fn request(&mut self, number: u64, kind: &ChangeKind) -> Result<(), Violation> {
        for host in 0..self.hosts.len() {
            if self.hosts[host].as_leader().is_some() {
                let (id, kind) = (RequestId(number), kind.clone());
                self.step(host, Input::Request { id, kind })?;
            }
        }
        Ok(())
    }

    /// Returns the hosts of the voters, if the members of the group are as they should be.
    fn complete_voters(&self) -> Option<Vec<usize>> {
        let mut leaders = self.hosts.iter().filter_map(Host::as_leader);
        let leader = leaders.next().filter(|_| leaders.next().is_none())?;
        let (members, wanted) = (leader.members(), leader.state().wanted_members());
        let has_log = |number: u64| self.hosts[host_of(number)].member() == Some(number);
        let is_complete = members.all().collect::<BTreeSet<_>>() == wanted
            && members.voters.len() == (wanted.len() - 1) / 2 * 2 + 1
            && members.all().all(has_log);
        is_complete.then(|| members.voters.iter().copied().map(host_of).collect())
    }

    fn later(&mut self, ms: u64, host: usize, start: Option<u64>, input: Input) {
        self.queued += 1;
        self.queue
            .insert((self.now.plus_ms(ms), self.queued), (host, start, input));
    }
}

fn host_of(member: u64) -> usize {
    NodeId::of_member(member).0 as usize - 1
}

fn node_of(host: usize) -> NodeId {
    NodeId(host as u64 + 1)
}

#[test]
fn managers_agree_despite_faults() {
    crate::run_seeds(SEEDS, |seed| Group::new(seed, None).run().map(drop));
}

#[test]
fn the_same_seed_gives_the_same_run() {
    let run = |seed| Group::new(seed, None).run();
    assert_eq!(run(1), run(1));
    assert_ne!(run(1), run(2));
}

#[test]
fn every_sabotage_is_caught() {
    for (sabotage, expect) in [
        (Sabotage::NoRequestIds, "was applied twice"),
        (Sabotage::LyingDisks, "is not on the disk"),
        (Sabotage::ChangedEntries, "the states differ"),
        (Sabotage::TwoGroups, "has two leaders"),
    ] {
        let caught = (0..10).find_map(|seed| Group::new(seed, Some(sabotage)).run().err());
        assert!(
            caught.as_ref().is_some_and(|why| why.contains(expect)),
            "{sabotage:?}: {caught:?}"
        );
    }
}
