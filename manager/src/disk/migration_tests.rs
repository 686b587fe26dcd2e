//! A migration can be interrupted after any commit to the files, and repeated.

use std::collections::VecDeque;
use std::process::Command;

use cluster::{State, Timestamp};

use super::*;
use crate::core::{Input, ManagerCore, Output};

const NOW: Timestamp = Timestamp(1_800_000_000_000);

/// Starts a manager whose rules change nothing, so that only the migration does.
fn open(directory: &Path) -> (Disk, ManagerCore) {
    let (disk, stored) = Disk::open(directory, None).expect("intact files");
    let core = ManagerCore::new(stored.member, 1, &stored).expect("a state");
    (disk, core.with_rules(Box::new(|_, _| Ok(Vec::new()))))
}

fn state(directory: &Path) -> State {
    open(directory).1.newest_state(NOW).expect("a whole log")
}

/// Checks that the previous release refuses the files if, and only if, they have something that it cannot read.
fn check_downgrade(directory: &Path) {
    let (disk, stored) = Disk::open(directory, None).expect("intact files");
    let is_old = |entry: &LogEntry| {
        !matches!(
            Content::of(&entry.data),
            Content::Changes(_) | Content::Migration(_)
        )
    };
    if stored.snapshot.rows.are_old().expect("a known release") {
        assert_eq!(disk.log.format == FORMAT, stored.entries.iter().all(is_old));
    }
}

/// Runs a manager until it has made this many commits. Returns whether it has become idle before.
fn run(directory: &Path, mut commits: u32) -> bool {
    let (mut disk, mut core) = open(directory);
    let mut outputs = VecDeque::from(core.start(NOW));
    let mut may_commit = || commits.checked_sub(1).map(|left| commits = left).is_some();
    while let Some(output) = outputs.pop_front() {
        let Output::Persist(persist) = output else {
            continue;
        };
        if let Some(snapshot) = &persist.snapshot {
            if !may_commit() {
                return false;
            }
            disk.write_rows(snapshot, persist.replaces_all).unwrap();
        }
        if !may_commit() {
            return false;
        }
        disk.write_log(&persist.entries, persist.vote).unwrap();
        outputs.extend(core.step(Input::Persisted(persist.sequence), NOW));
    }
    assert!(core.is_leading());
    true
}

/// `tests/upgrade/killed.rs` compares the first state with the one that the directory's own release read. The simulator
/// interrupts the migrations of clusters.
#[test]
#[ignore = "slow"]
fn each_recorded_machine_keeps_its_state_although_its_migration_is_interrupted() {
    skip::unless_installed(&["xz"]);
    let samples = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/upgrade/samples");
    // The first release has another format, and `engine` migrates it.
    for release in include_str!("../../../tests/upgrade/releases.txt")
        .lines()
        .skip(1)
    {
        let unpacked = tempfile::tempdir().unwrap();
        let tar = Command::new("tar")
            .args(["--wildcards", "machine*/manager", "-xf"])
            .arg(samples.join(release).join("killed.tar.xz"))
            .current_dir(&unpacked)
            .status();
        assert!(tar.unwrap().success());
        for recording in std::fs::read_dir(&unpacked).unwrap() {
            let directory = recording.unwrap().path().join("manager");
            let name = format!("{release}: {}", directory.display());
            let expected = state(&directory);
            // Each attempt gets one commit further, and starts from what the last one has left.
            let mut commits = 1;
            while !run(&directory, commits) {
                assert!(state(&directory) == expected, "{name}, {commits} commits");
                check_downgrade(&directory);
                commits += 1;
            }
            assert!(commits > 2, "{name}");
            assert!(state(&directory) == expected, "{name}");
            assert!(!open(&directory).1.awaits_migration(), "{name}");
        }
    }
}
