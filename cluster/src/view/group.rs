//! The group of managers as one of them sees it: the leader, the voters, and the managers that do not answer.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

use crate::{NodeId, Refusal, Timestamp};

/// The advice for a cluster in which some nodes have seen changes that the leader lacks.
pub(crate) const RESET_HINT: &str = "run `orc cluster recover` on the manager whose state you want to keep; nodes then \
    replace their newer containers, and the other managers must join again";

/// The group of managers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupView {
    /// See [`crate::Managers::epoch`]; 0 while the manager has no state of a cluster.
    pub epoch: u64,
    /// The leader, if this manager knows one.
    pub leader: Option<NodeId>,
    /// When `leader` got its value.
    pub leader_since: Timestamp,
    /// The members of the group.
    pub members: BTreeMap<NodeId, MemberView>,
    /// The managers that do not answer, each with the time of its last answer.
    pub silent: BTreeMap<NodeId, Timestamp>,
    /// The managers that answer but take no part in this one's decisions, each with the reason.
    pub problems: BTreeMap<NodeId, String>,
    /// The address of a manager with a higher epoch. This manager takes no part in decisions then.
    pub recovered_at: Option<SocketAddr>,
}

/// A member of the group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberView {
    /// The name of its node.
    pub name: String,
    /// The address of its engine.
    pub address: Option<SocketAddr>,
    /// Whether it votes. Otherwise it is a standby.
    pub is_voter: bool,
}

/// Why a manager takes no part in decisions. [`GroupView::problems`] holds the text, which all releases understand.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ManagerFault {
    /// It has no space for its log.
    DiskFull,
    /// An entry of the log does not fit its state.
    WrongState,
    /// It lacks entries that it has confirmed to the leader.
    LostEntries,
    /// It is the only voter, and a standby has committed entries that it lacks.
    OlderThanStandby,
    /// It has committed entries that the leader lacks.
    Diverged,
    /// It refuses the manager that reports this, as a node outside its cluster.
    RefusesThisManager,
    /// It runs an earlier release than the manager that reports this.
    EarlierRelease,
    /// It runs a later release than the manager that reports this.
    LaterRelease,
}

impl ManagerFault {
    /// Returns the end of a sentence that begins with the name of the manager.
    #[must_use]
    pub fn text(self) -> &'static str {
        match self {
            Self::DiskFull => "cannot write its log: the disk is full",
            Self::WrongState => "has another state than the leader, and is fetching the leader's",
            Self::LostEntries => "has lost part of its log, and is fetching the state again",
            Self::OlderThanStandby => {
                "has an older state than its standby; its disk was probably restored from a snapshot"
            }
            Self::Diverged => {
                "has changes that the leader lacks; a manager's disk was probably restored from a snapshot"
            }
            Self::EarlierRelease => "runs an earlier release of orc, and must be upgraded, too",
            Self::LaterRelease => "runs a later release of orc; upgrade the other managers, too",
            Self::RefusesThisManager => "does not know this manager",
        }
    }

    /// Returns the advice for the manager with this name, which has reported this text.
    pub(crate) fn hint_for(text: &str, name: &str) -> String {
        if text == Self::DiskFull.text() {
            format!("free disk space on {name}")
        } else if text == Self::OlderThanStandby.text() {
            format!(
                "run `orc cluster recover` on the standby to continue with the newer state, and then `orc join STANDBY` on {name}"
            )
        } else if text == Self::Diverged.text() {
            RESET_HINT.to_owned()
        } else {
            format!(
                "this resolves itself while the other managers have a quorum; see `orc engine logs` on {name}"
            )
        }
    }
}

impl GroupView {
    /// Returns `leader`, `voter` or `standby`; `None` for a node outside the group.
    #[must_use]
    pub fn role_of(&self, node: NodeId) -> Option<&'static str> {
        Some(match self.members.get(&node)?.is_voter {
            true if self.reachable_leader() == Some(node) => "leader",
            true => "voter",
            false => "standby",
        })
    }

    /// Returns the leader, unless it does not answer.
    #[must_use]
    pub fn reachable_leader(&self) -> Option<NodeId> {
        self.leader.filter(|node| !self.silent.contains_key(node))
    }

    /// Returns the voters.
    pub fn voters(&self) -> impl Iterator<Item = NodeId> {
        let voters = self.members.iter().filter(|(_, member)| member.is_voter);
        voters.map(|(node, _)| *node)
    }

    /// Returns whether a manager answers and can write its log.
    #[must_use]
    pub fn is_ready(&self, node: NodeId) -> bool {
        !self.silent.contains_key(&node) && !self.problems.contains_key(&node)
    }

    /// Returns whether a manager runs another release than this one. They then treat each other as unreachable.
    #[must_use]
    pub fn has_other_release(&self, node: NodeId) -> bool {
        self.has_fault(node, ManagerFault::EarlierRelease)
            || self.has_fault(node, ManagerFault::LaterRelease)
    }

    /// Returns whether another manager has changes that this one and its leader lack.
    #[must_use]
    pub fn is_behind_another(&self, this_node: NodeId) -> bool {
        let has_diverged = |node: &NodeId| self.has_fault(*node, ManagerFault::Diverged);
        !has_diverged(&this_node) && self.problems.keys().any(has_diverged)
    }

    fn has_fault(&self, node: NodeId, fault: ManagerFault) -> bool {
        self.problems
            .get(&node)
            .is_some_and(|text| text == fault.text())
    }

    /// Returns whether most voters run another release than this manager, and so decide without it.
    #[must_use]
    pub fn is_led_by_other_release(&self) -> bool {
        let others = self.voters().filter(|node| self.has_other_release(*node));
        others.count() * 2 > self.voters().count()
    }

    /// Returns whether the quorum is missing only because some voters run another release.
    #[must_use]
    pub fn lacks_only_upgrades(&self) -> bool {
        let count =
            |select: &dyn Fn(NodeId) -> bool| self.voters().filter(|node| select(*node)).count();
        let ready = count(&|node| self.is_ready(node));
        let others = count(&|node| self.has_other_release(node));
        let majority = self.voters().count() / 2 + 1;
        ready < majority && ready + others >= majority
    }

    /// Describes an upgrade in which the managers run different releases.
    #[must_use]
    pub fn upgrade_in_progress(&self) -> Option<String> {
        let members = || self.members.keys().copied();
        let is_upgraded = |node: &NodeId| match members()
            .any(|node| self.has_fault(node, ManagerFault::LaterRelease))
        {
            true => self.has_other_release(*node),
            false => !self.has_other_release(*node) && !self.silent.contains_key(node),
        };
        if self.recovered_at.is_some() || !members().any(|node| self.has_other_release(node)) {
            return None;
        }
        // The release of a silent manager is unknown.
        let known = members()
            .filter(|node| self.has_other_release(*node) || !self.silent.contains_key(node));
        let (upgraded, others): (Vec<_>, Vec<_>) = known.partition(is_upgraded);
        let votes = self.voters().filter(is_upgraded).count();
        let (upgraded, others) = (self.names(upgraded), self.names(others));
        Some(
            match (self.voters().count() / 2 + 1).saturating_sub(votes) {
                0 => format!(
                    "the upgraded managers ({upgraded}) decide, and the others ({others}) rejoin after their upgrade"
                ),
                1 => format!(
                    "the upgraded managers ({upgraded}) take over from the others ({others}) after the upgrade of one more voter"
                ),
                count => format!(
                    "the upgraded managers ({upgraded}) take over from the others ({others}) after the upgrade of {count} more voters"
                ),
            },
        )
    }

    /// Returns whether the group has a leader, and as many voters as its members allow.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        let voters = self.voters().count();
        let standbys = self
            .members
            .iter()
            .filter(|(node, m)| !m.is_voter && self.is_ready(**node));
        let can_grow = voters < crate::limits::VOTERS && standbys.count() >= 2;
        self.reachable_leader().is_some() && voters % 2 == 1 && !can_grow
    }

    /// Returns the names of members for a sentence: `n2 and n3`.
    pub fn names(&self, nodes: impl IntoIterator<Item = NodeId>) -> String {
        let members = nodes.into_iter().filter_map(|node| self.members.get(&node));
        let mut names: Vec<&str> = members.map(|member| member.name.as_str()).collect();
        names.sort_unstable();
        match names.split_last() {
            Some((last, others @ [_, ..])) => format!("{} and {last}", others.join(", ")),
            _ => names.concat(),
        }
    }

    /// Returns the names of the voters that no longer count this manager as a member, if they are enough to be believed.
    #[must_use]
    pub fn removed_according_to(&self) -> Option<String> {
        let refuses = |node: &NodeId| self.has_fault(*node, ManagerFault::RefusesThisManager);
        let refusing = Vec::from_iter(self.voters().filter(refuses));
        // A minority may merely have been offline when this one joined.
        let is_removed = !refusing.is_empty() && refusing.len() * 2 >= self.voters().count();
        is_removed.then(|| self.names(refusing))
    }

    /// Checks that the group can accept changes.
    ///
    /// # Errors
    /// The cluster was recovered elsewhere, or most voters are not ready.
    pub fn check_quorum(&self) -> Result<(), Refusal> {
        if let Some(address) = self.recovered_at {
            return Err(Refusal::Conflict {
                message: "the cluster was recovered without this manager".to_owned(),
                hint: Some(format!("run `orc join {address}`; containers keep running")),
            });
        }
        let failed: Vec<NodeId> = self.voters().filter(|node| !self.is_ready(*node)).collect();
        if failed.is_empty() || failed.len() * 2 < self.voters().count() {
            return Ok(());
        }
        if let Some(others) = self.removed_according_to() {
            return Err(Refusal::Conflict {
                message: format!(
                    "according to {others}, this manager was removed from the cluster"
                ),
                hint: Some("run `orc leave --force` on it, and join again".to_owned()),
            });
        }
        if self.lacks_only_upgrades() {
            let others = self.names(self.voters().filter(|node| self.has_other_release(*node)));
            let hint = match self.is_led_by_other_release() {
                true => "upgrade the remaining managers, or run the command on the leader",
                false => "upgrade the remaining managers",
            };
            return Err(Refusal::Conflict {
                message: format!(
                    "this manager waits for the end of an upgrade: it runs another release than {others}"
                ),
                hint: Some(format!("containers keep running; {hint}")),
            });
        }
        let silent = failed
            .iter()
            .filter_map(|node| self.silent.get_key_value(node));
        let (silent, times): (Vec<NodeId>, Vec<Timestamp>) = silent.unzip();
        let Some(since) = times.into_iter().max() else {
            return Err(Refusal::Conflict {
                message: format!("no quorum, {} cannot write the log", self.names(failed)),
                hint: Some("containers keep running; see `orc cluster status`".to_owned()),
            });
        };
        let (are, returns) = match silent.len() {
            1 => ("is", "returns"),
            _ => ("are", "return"),
        };
        let (names, since) = (self.names(silent), since.time_of_day());
        Err(Refusal::Conflict {
            message: format!("no quorum, {names} {are} silent since {since}"),
            hint: Some(format!(
                "containers keep running; if {names} never {returns}, run `orc cluster recover`"
            )),
        })
    }

    /// Checks that a manager can give up its state.
    ///
    /// # Errors
    /// The leader lacks a part of that state.
    pub fn check_not_diverged(&self, node: NodeId) -> Result<(), Refusal> {
        if self.has_fault(node, ManagerFault::Diverged) {
            return Err(Refusal::Conflict {
                message: format!("it {}", ManagerFault::Diverged.text()),
                hint: Some(RESET_HINT.to_owned()),
            });
        }
        Ok(())
    }

    /// Checks that a manager can become a worker.
    ///
    /// # Errors
    /// It has diverged, or too many of the other managers are not ready.
    pub fn check_demotion(&self, leaving: NodeId) -> Result<(), Refusal> {
        self.check_not_diverged(leaving)?;
        if self.voters().all(|node| node != leaving) {
            return Ok(());
        }
        let mut others: Vec<NodeId> = self.voters().filter(|node| *node != leaving).collect();
        // A standby takes over the vote, if possible one that is ready.
        let standbys = self.members.iter().filter(|(_, member)| !member.is_voter);
        let standby = standbys
            .map(|(node, _)| *node)
            .max_by_key(|node| self.is_ready(*node));
        others.extend(standby.filter(|node| others.is_empty() || self.is_ready(*node)));
        let count = others.len();
        others.retain(|node| !self.is_ready(*node));
        if others.is_empty() || others.len() * 2 < count {
            return Ok(());
        }
        let voters = if count == 1 { "voter" } else { "voters" };
        let (are, them) = match others.len() {
            1 => ("is", "it"),
            _ => ("are", "them"),
        };
        let names = self.names(others);
        Err(Refusal::Conflict {
            message: format!("{count} {voters} would remain, and {names} {are} down"),
            hint: Some(format!("bring {names} back or remove {them} first")),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Creates a group from one letter per member: `v` votes, `s` is a standby, and capital letters are silent.
    fn group(letters: &str) -> GroupView {
        let mut group = GroupView::default();
        for (letter, number) in letters.chars().zip(1..) {
            let member = MemberView {
                name: format!("n{number}"),
                address: None,
                is_voter: letter.eq_ignore_ascii_case(&'v'),
            };
            group.members.insert(NodeId(number), member);
            if letter.is_uppercase() {
                group.silent.insert(NodeId(number), Timestamp(842 * 60_000));
            }
        }
        group
    }

    fn text(result: Result<(), Refusal>) -> String {
        result.map_or_else(|refusal| refusal.to_string(), |()| "ok".to_owned())
    }

    #[test]
    fn a_quorum_needs_most_voters() {
        let check = |letters, expect| assert_eq!(text(group(letters).check_quorum()), expect);
        check("vS", "ok");
        check("vvV", "ok");
        check("Vs", "no quorum, n1 is silent since 14:02 UTC");
        check("vVVs", "no quorum, n2 and n3 are silent since 14:02 UTC");
        check(
            "vvVVV",
            "no quorum, n3, n4 and n5 are silent since 14:02 UTC",
        );
    }

    #[test]
    fn an_upgrade_is_advised_instead_of_a_recovery_whenever_it_restores_the_quorum() {
        for (letters, is_advised) in [
            ("vv", true),
            ("vvV", true),
            ("vvv", false),
            ("vvVVV", false),
        ] {
            let mut group = group(letters);
            let fault = ManagerFault::EarlierRelease.text().to_owned();
            group.problems.insert(NodeId(2), fault);
            let advice = text(group.check_quorum());
            assert_eq!(
                advice.contains("upgrade"),
                is_advised,
                "{letters}: {advice}"
            );
        }
    }

    #[test]
    fn each_manager_describes_an_upgrade_in_the_same_way() {
        let seen = |letters, fault: ManagerFault, others: &[u64]| {
            let mut group = group(letters);
            let problems = others
                .iter()
                .map(|id| (NodeId(*id), fault.text().to_owned()));
            group.problems.extend(problems);
            (
                group.upgrade_in_progress().unwrap_or_default(),
                group.check_quorum().is_ok(),
            )
        };
        let (earlier, later) = (ManagerFault::EarlierRelease, ManagerFault::LaterRelease);
        let waiting = "the upgraded managers (n1) take over from the others (n2 and n3) after the upgrade of one more voter";
        assert_eq!(seen("vvv", earlier, &[2, 3]), (waiting.to_owned(), false));
        assert_eq!(seen("vvv", later, &[1]), (waiting.to_owned(), true));
        let decided = "the upgraded managers (n1 and n2) decide, and the others (n3) rejoin after their upgrade";
        assert_eq!(seen("vvv", earlier, &[3]), (decided.to_owned(), true));
        assert_eq!(seen("vvv", later, &[1, 2]), (decided.to_owned(), false));
        assert_eq!(
            seen("vvv", ManagerFault::DiskFull, &[3]),
            (String::new(), true)
        );
    }

    #[test]
    fn a_manager_cannot_leave_if_that_costs_the_quorum() {
        let check = |letters, expect| {
            assert_eq!(text(group(letters).check_demotion(NodeId(1))), expect);
        };
        check("vvv", "ok");
        check("Vvv", "ok");
        check("vs", "ok");
        check("vvVs", "ok");
        check("vvV", "2 voters would remain, and n3 is down");
        check("vS", "1 voter would remain, and n2 is down");
    }
}
