//! Writes survive restarts, and damage is always detected.

use std::collections::BTreeMap;
use std::fs;
use std::ops::Range;

use cluster::rows::Rows;
use tempfile::TempDir;

use super::*;

/// The content of a directory.
type Files = BTreeMap<&'static str, Vec<u8>>;

fn entries(indexes: Range<u64>, term: u64) -> Persist {
    let entry = |index| LogEntry {
        index,
        term,
        data: format!("{index:300}").into(),
    };
    Persist {
        sequence: 1,
        snapshot: None,
        replaces_all: false,
        vote: Vote {
            term,
            voted_for: 1,
            committed: indexes.start - 1,
        },
        entries: indexes.map(entry).collect(),
    }
}

/// Returns a snapshot that adds one row, changes one, and removes the row of an earlier snapshot.
fn snapshot(index: u64, term: u64, replaces_all: bool) -> Persist {
    let mut rows = Rows::default();
    rows.push(format!("row {index}").as_bytes(), b"new");
    rows.push(b"last", format!("{index:5000}").as_bytes());
    rows.push(format!("row {}", index - 5).as_bytes(), b"");
    let snapshot = Some(Snapshot {
        index,
        term,
        voters: vec![1, 2],
        standbys: vec![9],
        rows,
    });
    Persist {
        snapshot,
        replaces_all,
        ..entries(index + 1..index + 1, term)
    }
}

/// Returns typical writes of a manager: entries, entries of another leader that replace some, and snapshots.
fn writes() -> Vec<Persist> {
    vec![
        entries(2..40, 1),
        entries(35..38, 2),
        snapshot(30, 1, false),
        snapshot(35, 2, false),
        snapshot(90, 3, true),
        entries(91..110, 3),
        snapshot(100, 3, false),
        entries(110..120, 3),
    ]
}

fn open(directory: &TempDir) -> Result<(Disk, Stored), DiskError> {
    Disk::open(directory.path(), Some(Stored::first(&[1])))
}

/// Returns the files and the data before the first write, and after each one.
fn history(writes: Vec<Persist>) -> Vec<(Files, Stored)> {
    let directory = tempfile::tempdir().unwrap();
    let files = || {
        Files::from(
            [LOG_FILE, ROWS_FILE, MARK_FILE, "key"]
                .map(|name| (name, fs::read(directory.path().join(name)).unwrap())),
        )
    };
    let (mut disk, mut expect) = open(&directory).unwrap();
    let mut history = vec![(files(), expect.clone())];
    for persist in writes {
        disk.write(&persist).unwrap();
        expect.apply(persist);
        history.push((files(), expect.clone()));
    }
    history
}

/// Creates a directory in which one of the files has another content.
fn directory_with(files: &Files, name: &str, content: &[u8]) -> TempDir {
    let directory = tempfile::tempdir().unwrap();
    for (other, bytes) in files {
        fs::write(
            directory.path().join(other),
            if *other == name { content } else { bytes },
        )
        .unwrap();
    }
    directory
}

/// Returns `None` if the files are refused as damaged.
fn read_with(files: &Files, name: &str, content: &[u8]) -> Option<Stored> {
    match open(&directory_with(files, name, content)) {
        Err(DiskError::Damaged { .. }) => None,
        opened => Some(opened.unwrap().1),
    }
}

#[test]
fn every_write_survives_a_restart() {
    let directory = tempfile::tempdir().unwrap();
    let mut expect = Stored::first(&[1]);
    for persist in writes() {
        open(&directory).unwrap().0.write(&persist).unwrap();
        expect.apply(persist);
        assert_eq!(open(&directory).unwrap().1, expect);
    }
}

#[test]
fn a_second_manager_cannot_open_the_files() {
    let directory = tempfile::tempdir().unwrap();
    let _first = open(&directory).unwrap();
    assert!(matches!(open(&directory), Err(DiskError::InUse { .. })));
}

#[test]
fn a_snapshot_stays_the_same_while_rows_are_written() {
    let directory = tempfile::tempdir().unwrap();
    let (mut disk, first) = open(&directory).unwrap();
    let (mut snapshot, rows) = disk.read_snapshot().unwrap();
    writes()
        .iter()
        .for_each(|persist| disk.write(persist).unwrap());
    rows.map(Result::unwrap)
        .for_each(|(key, value)| snapshot.rows.push(&key, &value));
    assert_eq!(snapshot, first.snapshot);
}

#[test]
fn a_torn_write_costs_no_earlier_entry() {
    const SECTOR: usize = 512;
    let history = history(writes());
    let [(files, before), (next, after)] = history.last_chunk().unwrap();
    let (mut old, mut new) = (files[LOG_FILE].clone(), next[LOG_FILE].clone());
    // A file grows before its commit, and shrinks after it.
    old.resize(old.len().max(new.len()), 0);
    new.extend_from_slice(&old[new.len()..]);
    let written = (0..new.len())
        .step_by(SECTOR)
        .filter(|at| old[*at..][..SECTOR] != new[*at..][..SECTOR]);
    for at in written {
        for torn in [[&new[..at], &old[at..]], [&old[..at], &new[at..]]] {
            let found = read_with(files, LOG_FILE, &torn.concat());
            assert!(
                found.is_some_and(|found| found == *before || found == *after),
                "torn at byte {at}"
            );
        }
    }
}

#[test]
fn a_crash_after_the_rows_of_a_snapshot_replaces_the_log() {
    // The log ends before the snapshot, or has other entries there.
    for index in [50, 20] {
        let history = history(vec![entries(2..40, 1), snapshot(index, 2, true)]);
        let [(files, _), (next, after)] = history.last_chunk().unwrap();
        let directory = directory_with(files, ROWS_FILE, &next[ROWS_FILE]);
        let (mut disk, mut found) = open(&directory).unwrap();
        let vote = Vote {
            voted_for: 0,
            ..after.vote
        };
        assert_eq!(
            found,
            Stored {
                vote,
                ..after.clone()
            }
        );
        let more = entries(index + 1..index + 3, 2);
        disk.write(&more).unwrap();
        found.apply(more);
        drop(disk);
        assert_eq!(open(&directory).unwrap().1, found);
    }
}

#[test]
fn damaged_files_never_give_wrong_data() {
    let all = history(writes());
    let (files, expect) = all.last().unwrap();
    // The previous rows with a longer log lead to the same state.
    let mut without_last_rows = writes();
    without_last_rows.remove(6);
    let (_, fallback) = history(without_last_rows).pop().unwrap();
    assert_eq!(
        read_with(files, ROWS_FILE, &all[6].0[ROWS_FILE]).as_ref(),
        Some(&fallback)
    );
    for name in [LOG_FILE, ROWS_FILE] {
        let whole = &files[name];
        let flip = |at: usize| [&whole[..at], &[whole[at] ^ 0x10], &whole[at + 1..]].concat();
        let used = (320..whole.len())
            .step_by(1021)
            .filter(|at| whole[*at] != 0);
        let cuts = (0..8).map(|part| whole[..whole.len() * part / 8].to_vec());
        let damages = (0..320).step_by(5).chain(used).map(flip).chain(cuts);
        let found: Vec<_> = damages
            .map(|content| read_with(files, name, &content))
            .collect();
        assert!(
            found
                .iter()
                .flatten()
                .all(|found| found == expect || *found == fallback),
            "{name}"
        );
        assert!(found.contains(&None), "{name}");
    }
}

#[test]
fn missing_and_older_files_are_refused() {
    let history = history(writes());
    let (files, _) = history.last().unwrap();
    for (name, older) in [(LOG_FILE, 7), (ROWS_FILE, 4)] {
        assert_eq!(read_with(files, name, b""), None, "{name}");
        assert_eq!(
            read_with(files, name, &history[older].0[name]),
            None,
            "{name}"
        );
    }
    assert_eq!(read_with(files, "key", &[7; 32]), None);
}
