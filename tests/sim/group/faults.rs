//! The faults of a group of managers. The numbers are those of `docs/what-we-survive.md`.

use cluster::{ChangeKind, ManagersAction, Role, Timestamp};
use manager::core::Input;

use super::{Group, node_of};
use crate::check::Violation;

#[derive(Clone, Copy, Debug)]
enum Fault {
    /// F2, F20: all managers are killed at once.
    AllDie,
    /// F7, F12: a manager dies, and loses the writes that were not synced.
    PowerCut,
    /// F10, F11: a disk is full or stalls for some seconds.
    DiskStalls,
    /// F15: the hosts form two sides.
    Partition,
    /// F16: one direction of a link is cut.
    OneWayCut,
    /// F16: two hosts cannot reach each other, but both reach the others.
    PairCut,
    /// All links work again.
    Heal,
    /// The leader hands over.
    HandOver,
    /// F8, F14: a log is damaged or wiped. Or F21: a node is promoted or demoted.
    MemberChanges,
}

const FAULTS: [Fault; 14] = {
    use Fault::*;
    [
        AllDie,
        PowerCut,
        PowerCut,
        DiskStalls,
        Partition,
        OneWayCut,
        PairCut,
        Heal,
        Heal,
        Heal,
        HandOver,
        MemberChanges,
        MemberChanges,
        MemberChanges,
    ]
};

impl Group {
    pub(super) fn inject_fault(&mut self) -> Result<(), Violation> {
        let count = self.hosts.len();
        let (one, other) = (self.rng.index(count), self.rng.index(count));
        let until = self.now.plus_ms(self.rng.range(0, 4_000));
        match FAULTS[self.rng.index(FAULTS.len())] {
            Fault::AllDie => self.hosts.iter_mut().for_each(|host| host.kill(self.now)),
            Fault::PowerCut => self.hosts[one].kill(until),
            Fault::DiskStalls => self.hosts[one].busy_until = until.max(self.hosts[one].busy_until),
            Fault::Partition => {
                let sides: Vec<bool> = (0..count).map(|_| self.rng.percent(50)).collect();
                let pairs = (0..count).flat_map(|a| (0..count).map(move |b| (a, b)));
                self.cuts = pairs.filter(|(a, b)| sides[*a] != sides[*b]).collect();
            }
            Fault::OneWayCut => self.cuts.extend([(one, other)]),
            Fault::PairCut => self.cuts.extend([(one, other), (other, one)]),
            Fault::Heal => self.cuts.clear(),
            Fault::HandOver => (0..count).try_for_each(|host| self.step(host, Input::HandOver))?,
            Fault::MemberChanges if !self.wipes_disks => {
                let role = [Role::Manager, Role::Worker][self.rng.index(2)];
                self.request(
                    0,
                    &ChangeKind::Managers(ManagersAction::SetRole(node_of(one), role)),
                )?;
            }
            Fault::MemberChanges if self.is_redundant() => {
                self.hosts[one].kill(until);
                self.hosts[one].disk = None;
            }
            Fault::MemberChanges => {}
        }
        Ok(())
    }

    /// Returns whether the group is complete and all disks know that, so that it survives the loss of one.
    fn is_redundant(&self) -> bool {
        let known_members = |host: &super::Host| {
            let disk = host.disk.as_ref()?;
            let pending = disk
                .entries
                .iter()
                .filter(|entry| entry.index > disk.vote.committed);
            let is_known = pending
                .into_iter()
                .all(|entry| !entry.data.starts_with(b"{"));
            is_known.then_some(host.core.as_ref()?.members().clone())
        };
        let first = known_members(&self.hosts[0]);
        self.complete_voters().is_some()
            && first.is_some()
            && self.hosts.iter().all(|host| known_members(host) == first)
    }

    pub(super) fn heal(&mut self) {
        self.cuts.clear();
        self.trouble_percent = 0;
    }

    /// Kills as many voters forever as the group can lose, the leader first.
    pub(super) fn break_minority(&mut self) {
        let mut voters = self.complete_voters().unwrap_or_default();
        voters.sort_by_key(|host| self.hosts[*host].as_leader().is_none());
        for host in &voters[..voters.len() / 2] {
            self.hosts[*host].kill(Timestamp(u64::MAX));
        }
    }
}
