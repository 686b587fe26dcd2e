//! Managers whose disk is set back to an earlier copy.

use cluster::view::ManagerFault;

use super::group::{Group3, admit};
use super::*;
use crate::limits::KEPT_ENTRIES;

impl Group3 {
    /// Creates a cluster of this release whose first manager leads.
    fn cluster(managers: u64) -> Self {
        let mut first = Bench::with_manager_token();
        (2..=managers).for_each(|id| drop(first.request(100 + id, admit(id))));
        first.write_all();
        let state = first.core.state().clone();
        let numbers = state.managers().unwrap().numbers.clone();
        let mut disk = Stored::first(&[1]);
        disk.snapshot.rows = state.into_rows();
        let mut group = Self::of((1..=managers).map(|_| Bench::new()).collect());
        for id in (2..=managers).rev() {
            group.start(
                usize::try_from(id).unwrap() - 1,
                Stored::joining(numbers[&NodeId(id)]),
            );
        }
        group.start(0, disk);
        group.run(50);
        assert!(group.benches[0].core.is_leading());
        group
    }

    fn start(&mut self, at: usize, disk: Stored) {
        let bench = &mut self.benches[at];
        bench.core = ManagerCore::new(disk.member, disk.member, &disk).unwrap();
        bench.disk = disk;
        let outputs = bench.core.start(bench.now);
        self.deliver(at, outputs);
    }

    fn run(&mut self, ticks: usize) {
        (0..ticks).for_each(|_| self.tick_each());
    }

    fn add_stacks(&mut self, leader: usize, prefix: &str, count: u64) {
        for id in 0..count {
            let kind = apply_change(&format!("{prefix}{id}"), "a");
            self.input(
                leader,
                Input::Request {
                    id: RequestId(id),
                    kind,
                },
            );
        }
        self.run(5);
    }

    fn faults(&self) -> Vec<Option<ManagerFault>> {
        self.benches
            .iter()
            .map(|bench| bench.core.fault())
            .collect()
    }
}

#[test]
fn a_follower_that_has_lost_confirmed_entries_gets_a_new_number() {
    let mut group = Group3::cluster(3);
    let old = group.benches[2].disk.clone();
    group.add_stacks(0, "new", 3);
    group.start(2, old.clone());
    group.run(5);
    assert_eq!(
        group.faults(),
        [None, None, Some(ManagerFault::LostEntries)]
    );
    let number = group.benches[0].core.state().managers().unwrap().numbers[&NodeId(3)];
    assert_ne!(number, old.member);
    group.start(2, Stored::joining(number));
    group.run(50);
    assert!(group.benches[0].core.members().voters.contains(&number));
    assert!(group.benches[2].core.state() == group.benches[0].core.state());
}

#[test]
fn a_restored_manager_does_not_help_an_outdated_one_to_win_an_election() {
    for restored in [1, 2] {
        let (mut group, outdated) = (Group3::cluster(3), 3 - restored);
        let old = group.benches[restored].disk.clone();
        group.cut = Some(outdated);
        group.add_stacks(0, "new", 3);

        // All machines reboot, and the only one with the new stacks needs longest.
        group.cut = Some(0);
        group.start(restored, old);
        group.start(outdated, group.benches[outdated].disk.clone());
        group.run(40);
        group.cut = None;
        group.start(0, group.benches[0].disk.clone());
        group.run(100);
        assert_eq!(group.faults(), [None; 3]);
        assert!(
            group
                .benches
                .iter()
                .all(|bench| bench.core.state().stacks.len() == 3)
        );
    }
}

#[test]
fn the_only_voter_does_not_lead_with_an_older_log_than_its_standby() {
    let mut group = Group3::cluster(2);
    group.start(0, group.benches[0].disk.clone());
    assert!(
        group.benches[0].core.is_leading(),
        "an ordinary restart does not wait"
    );
    let old = group.benches[0].disk.clone();
    group.add_stacks(0, "new", 3);
    group.start(0, old);
    group.run(200);
    assert_eq!(group.faults(), [Some(ManagerFault::OlderThanStandby), None]);
    assert!(
        group
            .benches
            .iter()
            .all(|bench| bench.core.leader().is_none())
    );
    assert_eq!(group.benches[1].core.state().stacks.len(), 3);
}

#[test]
fn a_standby_keeps_and_reports_the_changes_that_its_leader_has_lost() {
    // The leader's new log is shorter or longer than the lost one.
    for later_stacks in [0, 20] {
        let mut group = Group3::cluster(2);
        let old = group.benches[0].disk.clone();
        group.add_stacks(0, "lost", 5);
        group.cut = Some(1);
        group.start(0, old);
        group.run(100);
        assert!(group.benches[0].core.is_leading());
        group.add_stacks(0, "later", later_stacks);
        group.cut = None;
        group.run(20);
        assert_eq!(group.faults(), [None, Some(ManagerFault::Diverged)]);
        assert_eq!(group.benches[1].core.state().stacks.len(), 5);
    }
}

#[test]
fn a_snapshot_replaces_only_a_state_that_it_descends_from() {
    for (is_reset, fault) in [(false, None), (true, Some(ManagerFault::Diverged))] {
        let mut group = Group3::cluster(2);
        let old = group.benches[0].disk.clone();
        group.add_stacks(0, "early", 2);
        group.cut = Some(1);
        let current = group.benches[0].disk.clone();
        group.start(0, if is_reset { old } else { current });
        group.run(100);
        // The leader no longer has the entries that would show the difference.
        for id in 0..KEPT_ENTRIES.0 as u64 + 2 * SAVE_AFTER_ENTRIES {
            let kind = ChangeKind::Managers(cluster::ManagersAction::SetElection(1_000 + id));
            let id = RequestId(id);
            group.input(0, Input::Request { id, kind });
        }
        group.cut = None;
        group.run(20);
        assert_eq!(group.faults(), [None, fault]);
        let [leader, standby] = [0, 1].map(|at| group.benches[at].core.state());
        assert_eq!(standby.stacks.len(), 2);
        assert_eq!(leader == standby, !is_reset);
    }
}

#[test]
fn a_voter_keeps_and_reports_the_changes_that_both_others_have_lost() {
    let mut group = Group3::cluster(3);
    let old = Vec::from_iter(group.benches.iter().map(|bench| bench.disk.clone()));
    let leader_among = |group: &Group3, first: usize| {
        (first..3)
            .find(|at| group.benches[*at].core.is_leading())
            .unwrap()
    };
    // The lost changes belong to the term that follows the one on the old disks.
    for (at, disk) in old.iter().enumerate() {
        group.start(at, disk.clone());
    }
    group.run(100);
    group.add_stacks(leader_among(&group, 0), "lost", 3);

    group.cut = Some(0);
    group.start(1, old[1].clone());
    group.start(2, old[2].clone());
    group.run(200);
    group.add_stacks(leader_among(&group, 1), "later", 20);
    group.cut = None;
    group.run(20);
    assert_eq!(group.faults(), [Some(ManagerFault::Diverged), None, None]);
    assert_eq!(group.benches[0].core.state().stacks.len(), 3);
}
