//! Rules for a group of managers that must hold after every step.

use std::collections::BTreeMap;

use cluster::{State, Version};
use manager::core::{Applied, Failure, ManagerCore, Stored};

use super::hosts::Host;
use crate::check::Violation;

/// All observations so far.
#[derive(Default)]
pub(super) struct Checks {
    /// The number of the last request that a leader has acknowledged.
    pub(super) acknowledged: u64,
    /// The leader of each term.
    leaders: BTreeMap<u64, u64>,
    /// The first state that was seen with each version.
    states: BTreeMap<Version, State>,
    /// The last version that was checked for each member.
    checked: BTreeMap<u64, Version>,
}

impl Checks {
    /// Checks that a term has one leader, that it has all acknowledged requests, and that equal versions are equal states.
    pub(super) fn manager(&mut self, core: &ManagerCore, disk: &Stored) -> Result<(), Violation> {
        let (state, term) = (core.state(), disk.vote.term);
        if core.is_leading() {
            if !core.members().voters.contains(&disk.member) {
                return Err(format!("the leader of term {term} has no vote"));
            }
            if *self.leaders.entry(term).or_insert(disk.member) != disk.member {
                return Err(format!("term {term} has two leaders"));
            }
            let is_newest = self.leaders.keys().next_back() == Some(&term);
            if is_newest && (state.files.len() as u64) < self.acknowledged {
                return Err(format!("request {} was lost", self.acknowledged));
            }
        }
        let is_new = self.checked.insert(disk.member, state.index) != Some(state.index);
        if is_new
            && self
                .states
                .entry(state.index)
                .or_insert_with(|| state.clone())
                != state
        {
            return Err(format!("the states differ at version {}", state.index));
        }
        Ok(())
    }

    /// Checks that a request has its effect once, and is durable when it is acknowledged.
    pub(super) fn reply(
        &mut self,
        number: u64,
        result: &Result<Applied, Failure>,
        leader: &Host,
    ) -> Result<(), Violation> {
        let mut entries = leader
            .disk
            .iter()
            .flat_map(|disk| disk.entries.iter().rev());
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
