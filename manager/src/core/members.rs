//! Decides which managers vote. Members change one step at a time, and each step keeps the group able to decide.
//!
//! A group has one, three or five voters. Further managers are standbys: they follow the log without a vote. So a second
//! manager is never worse than one.

use std::collections::BTreeSet;

use cluster::limits::VOTERS;
use serde::{Deserialize, Serialize};

/// A change of the members. It is an entry of the log, so that all managers apply it at the same position.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum MemberChange {
    /// Adds a manager without a vote.
    AddStandby(u64),
    /// Gives a standby a vote.
    Promote(u64),
    /// Makes a voter a standby. A leader hands over instead, and its successor does this.
    Demote(u64),
    /// Removes a standby.
    Remove(u64),
}

/// How well a member follows the leader, from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Contact {
    /// The member is the leader.
    Leader,
    /// The member answers, and has the log.
    Current,
    /// The member answers or is new, and lacks a part of the log.
    Behind,
    /// The member does not answer.
    Silent,
    /// The member has been silent for so long that a standby should replace it.
    Lost,
}

/// The member numbers in a group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Members {
    /// The managers that vote, in ascending order.
    pub voters: Vec<u64>,
    /// The managers that follow the log without a vote, in ascending order.
    pub standbys: Vec<u64>,
}

impl Members {
    /// Returns voters and standbys.
    pub fn all(&self) -> impl Iterator<Item = u64> {
        self.voters.iter().chain(&self.standbys).copied()
    }

    /// Returns the next step towards a group of the `wanted` members.
    pub(super) fn next_step(
        &self,
        wanted: &BTreeSet<u64>,
        contact: impl Fn(u64) -> Contact,
    ) -> Option<MemberChange> {
        if let Some(unwanted) = self.standbys.iter().find(|id| !wanted.contains(id)) {
            return Some(MemberChange::Remove(*unwanted));
        }
        if let Some(new) = wanted.iter().find(|id| self.all().all(|old| old != **id)) {
            return Some(MemberChange::AddStandby(*new));
        }
        let standbys = |of: Contact| -> Vec<u64> {
            let all = self.standbys.iter().copied();
            all.filter(|id| contact(*id) == of).collect()
        };
        let (ready, count) = (standbys(Contact::Current), self.voters.len());
        let voters = self.voters.iter().copied();
        let worst = voters
            .clone()
            .max_by_key(|id| (!wanted.contains(id), contact(*id)))?;
        let is_unwanted = !wanted.contains(&worst);
        let is_replaced = is_unwanted || contact(worst) == Contact::Lost;
        let remaining = voters.filter(|id| *id != worst && contact(*id) <= Contact::Current);
        let demote = (remaining.count() * 2 >= count).then_some(MemberChange::Demote(worst));
        let promote = ready.first().map(|id| MemberChange::Promote(*id));
        match count.is_multiple_of(2) {
            false if is_replaced => promote.or(demote.filter(|_| is_unwanted)),
            // Only a pair of standbys leads to the next odd number.
            false => promote.filter(|_| ready.len() >= 2 && count < VOTERS),
            true if is_replaced || count > VOTERS => demote,
            true => promote.or(demote.filter(|_| standbys(Contact::Behind).is_empty())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::MemberChange::{AddStandby, Demote, Promote, Remove};
    use super::*;

    /// Member 1 leads, 7 is behind, 8 is silent, and 9 is lost.
    #[track_caller]
    fn check(voters: &[u64], standbys: &[u64], wanted: &[u64], expect: Option<MemberChange>) {
        let members = Members {
            voters: voters.to_vec(),
            standbys: standbys.to_vec(),
        };
        let contact = |id| match id {
            1 => Contact::Leader,
            7 => Contact::Behind,
            8 => Contact::Silent,
            9 => Contact::Lost,
            _ => Contact::Current,
        };
        assert_eq!(
            members.next_step(&wanted.iter().copied().collect(), contact),
            expect
        );
    }

    #[test]
    fn the_group_grows_to_an_odd_number_of_voters() {
        check(&[1], &[], &[1], None);
        check(&[1], &[], &[1, 2], Some(AddStandby(2)));
        check(&[1], &[2], &[1, 2], None);
        check(&[1], &[2, 7], &[1, 2, 7], None);
        check(&[1], &[2, 3], &[1, 2, 3], Some(Promote(2)));
        check(&[1, 2], &[3], &[1, 2, 3], Some(Promote(3)));
        check(&[1, 2], &[7], &[1, 2, 7], None);
        check(&[1, 2, 3], &[4], &[1, 2, 3, 4], None);
        check(&[1, 2, 3, 4, 5], &[6, 10], &[1, 2, 3, 4, 5, 6, 10], None);
    }

    #[test]
    fn the_group_shrinks_without_losing_its_quorum() {
        check(&[1, 2, 3], &[], &[1, 2], Some(Demote(3)));
        check(&[1, 2], &[3], &[1, 2], Some(Remove(3)));
        check(&[1, 2], &[], &[1, 2], Some(Demote(2)));
        check(&[1, 2, 8], &[], &[1, 8], None);
        check(&[1, 2, 8], &[], &[1, 2], Some(Demote(8)));
        check(&[1], &[2], &[2], Some(Promote(2)));
        check(&[1, 2], &[], &[2], Some(Demote(1)));
        check(&[1], &[], &[], None);
    }

    #[test]
    fn a_standby_replaces_a_lost_voter() {
        check(&[1, 2, 8], &[4], &[1, 2, 4, 8], None);
        check(&[1, 2, 9], &[], &[1, 2, 9], None);
        check(&[1, 2, 9], &[4], &[1, 2, 4, 9], Some(Promote(4)));
        check(&[1, 2, 4, 9], &[], &[1, 2, 4, 9], Some(Demote(9)));
        check(&[1, 2, 4], &[9], &[1, 2, 4, 9], None);
    }
}
