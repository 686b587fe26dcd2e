//! Checks that the managers agree, and keep their promises.

use std::collections::{BTreeMap, BTreeSet};

use cluster::view::{Blocked, ManagerFault};
use cluster::{State, Timestamp};
use manager::core::{Applied, Failure, ManagerCore, Members, Stored};

use super::Violation;
use crate::world::{World, host_of};

/// The number of recent states that managers are compared with.
const KEPT_STATES: usize = 200;
/// More entries on a disk mean that no snapshots replace them.
const MAX_ENTRIES: usize = 1_000;
const WRONG_WAITS_MS: u64 = 5_000;
const WAITS_CHECKED_EVERY: u64 = 16;

/// All observations of managers so far.
#[derive(Default)]
pub(crate) struct GroupChecks {
    /// The number of secrets that leaders have acknowledged.
    pub(crate) acknowledged: u64,
    /// Whether the only manager never restarts. No entry is applied twice then, so states cannot be compared.
    pub(crate) applies_entries_once: bool,
    /// The members whose disk has gone back in time.
    pub(crate) restored_members: BTreeSet<u64>,
    /// The leader of each term.
    leaders: BTreeMap<u64, u64>,
    /// The first state and members that were seen after each entry.
    states: BTreeMap<u64, (State, Members)>,
    /// The last entry that was checked for each member.
    checked: BTreeMap<u64, u64>,
    /// Since when the wrong slots have been waiting on each follower.
    wrong_waits: BTreeMap<u64, Timestamp>,
}

impl GroupChecks {
    /// Checks that a term has one leader (I2), that it has all acknowledged requests (I1), and that the same entries
    /// lead to the same state and members (I7).
    pub(super) fn manager(&mut self, core: &ManagerCore, disk: &Stored) -> Result<(), Violation> {
        let (term, index) = (disk.vote.term, core.applied());
        if core.has_wrong_state() {
            return Err("an entry does not fit the state".to_owned());
        }
        if core.state().has_node_ahead() {
            return Err("a node is kept out although no change was lost".to_owned());
        }
        match core.fault() {
            Some(ManagerFault::LostEntries) if self.restored_members.contains(&disk.member) => {}
            Some(fault) => return Err(format!("a manager {}", fault.text())),
            None => {}
        }
        if core.is_leading() {
            if !core.members().voters.contains(&disk.member) {
                return Err(format!("the leader of term {term} has no vote"));
            }
            if *self.leaders.entry(term).or_insert(disk.member) != disk.member {
                return Err(format!("term {term} has two leaders"));
            }
            let is_newest = self.leaders.keys().next_back() == Some(&term);
            if is_newest && (core.state().files.len() as u64) < self.acknowledged {
                return Err(format!("request {} was lost", self.acknowledged));
            }
            if disk.entries.len() > MAX_ENTRIES {
                return Err("the log grows without end".to_owned());
            }
        }
        if core.awaits_migration() {
            return Ok(());
        }
        if self
            .checked
            .insert(disk.member, index)
            .is_none_or(|before| before == index || self.applies_entries_once)
        {
            return Ok(());
        }
        match self.states.get(&index) {
            Some((state, _)) if state != core.state() => {
                return Err(format!("the states differ after entry {index}"));
            }
            Some((_, members)) if members != core.members() => {
                return Err(format!("the members differ after entry {index}"));
            }
            Some(_) => {}
            None => {
                _ = self
                    .states
                    .insert(index, (core.state().clone(), core.members().clone()))
            }
        }
        if self.states.len() > KEPT_STATES {
            self.states.pop_first();
        }
        Ok(())
    }

    /// Checks that a follower knows which slots wait, although it does not run the rules that touch their services.
    pub(super) fn waits(
        &mut self,
        core: &ManagerCore,
        member: u64,
        now: Timestamp,
    ) -> Result<(), Violation> {
        let wrong_since = self.wrong_waits.remove(&member);
        let is_follower = !core.is_leading() && !core.awaits_migration() && core.leader().is_some();
        // A full round of the scheduler after each step would make the simulator several times slower.
        let is_due = wrong_since.is_some() || core.applied().is_multiple_of(WAITS_CHECKED_EVERY);
        if !is_follower || !is_due {
            return Ok(());
        }
        let slot = |blocked: &Blocked| (blocked.service.clone(), blocked.slot);
        let waits = core.waits();
        let found = waits.services().flat_map(|service| waits.of(service));
        let found = BTreeSet::from_iter(found.map(slot));
        let expected = scheduler::decide_all(core.state(), now).blocked;
        let expected = BTreeSet::from_iter(expected.values().flatten().map(slot));
        if found == expected {
            return Ok(());
        }
        // Some waits begin or end with time, and the follower has its own clock.
        let since = *self
            .wrong_waits
            .entry(member)
            .or_insert(wrong_since.unwrap_or(now));
        if now.ms_since(since) > WRONG_WAITS_MS {
            return Err(format!(
                "{found:?} wait on a follower, instead of {expected:?}"
            ));
        }
        Ok(())
    }

    /// Checks that the request for a secret has its effect once, and is durable when it is acknowledged (I1).
    pub(crate) fn answer(
        &mut self,
        number: u64,
        result: &Result<Applied, Failure>,
        disk: &Stored,
    ) -> Result<(), Violation> {
        let entries = disk.entries.iter().rev().map(|entry| &entry.data);
        let mut written = entries.chain([&disk.snapshot.rows.0]);
        let key = format!("secret/{number}\"");
        match result {
            Ok(_) if written.any(|data| String::from_utf8_lossy(data).contains(&key)) => {
                self.acknowledged = self.acknowledged.max(number);
                Ok(())
            }
            Ok(_) => Err(format!(
                "request {number} was acknowledged, but is not on the disk"
            )),
            Err(Failure::Refused(why)) => Err(format!("request {number} was applied twice: {why}")),
            Err(_) => Ok(()),
        }
    }
}

impl World {
    /// Checks that half of the voters have written the entry that a manager is the first to apply. That entry may have
    /// added a voter, or it would be a majority.
    pub(super) fn check_durable(&self, host: usize) -> Result<(), Violation> {
        let manager = &self.managers[host];
        let core = manager.core.as_ref().expect("it has made a step");
        // A disk may have lost the entry since it has confirmed it.
        let Some(entry) = manager
            .entry(core.applied())
            .filter(|_| !self.setup.loses_disks)
        else {
            return Ok(());
        };
        let has_entry = |member: &&u64| {
            self.managers[host_of(**member)]
                .disk
                .as_ref()
                .is_some_and(|disk| {
                    disk.snapshot.index >= entry.index
                        || disk
                            .entries
                            .iter()
                            .any(|own| (own.index, own.term) == (entry.index, entry.term))
                })
        };
        let members = core.members();
        let copies = members
            .voters
            .iter()
            .chain(&members.standbys)
            .filter(has_entry);
        match copies.count() * 2 >= members.voters.len() {
            true => Ok(()),
            false => Err(format!(
                "entry {} is visible before it is on the disk",
                entry.index
            )),
        }
    }
}
