//! Checks that the managers agree, and keep their promises.

use std::collections::{BTreeMap, BTreeSet};

use cluster::State;
use cluster::view::ManagerFault;
use manager::core::{Applied, Failure, ManagerCore, Members, Stored};

use super::Violation;

/// The number of recent states that managers are compared with.
const KEPT_STATES: usize = 200;
/// More entries on a disk mean that no snapshots replace them.
const MAX_ENTRIES: usize = 1_000;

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
}

impl GroupChecks {
    /// Checks that a term has one leader (I2), that it has all acknowledged requests (I1), and that the same entries
    /// lead to the same state and members (I7).
    pub(super) fn manager(&mut self, core: &ManagerCore, disk: &Stored) -> Result<(), Violation> {
        let (term, index) = (disk.vote.term, core.applied());
        if core.has_wrong_state() {
            return Err("the checksums of equal states differ".to_owned());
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

    /// Checks that the request for a secret has its effect once, and is durable when it is acknowledged (I1).
    pub(crate) fn answer(
        &mut self,
        number: u64,
        result: &Result<Applied, Failure>,
        disk: &Stored,
    ) -> Result<(), Violation> {
        let mut entries = disk.entries.iter().rev();
        let key = format!("secret/{number}\"");
        match result {
            Ok(_) if entries.any(|entry| String::from_utf8_lossy(&entry.data).contains(&key)) => {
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
