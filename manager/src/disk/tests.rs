//! Writes survive restarts, and damage is always detected.

use std::fs;

use tempfile::TempDir;

use super::*;
use crate::core::{LogEntry, Snapshot, Vote};

fn entry(index: u64, term: u64) -> LogEntry {
    LogEntry {
        index,
        term,
        data: vec![u8::try_from(index % 251).unwrap(); 300],
    }
}

fn persist(entries: Vec<LogEntry>, term: u64) -> Persist {
    let committed = entries.last().map_or(1, |entry| entry.index);
    let vote = Vote {
        term,
        voted_for: 1,
        committed,
    };
    Persist {
        sequence: 1,
        snapshot: None,
        discard_log: false,
        entries,
        vote,
    }
}

fn snapshot(index: u64, term: u64) -> Snapshot {
    Snapshot {
        index,
        term,
        standbys: vec![9],
        voters: vec![1, 2],
        state: format!("state {index}").into_bytes(),
    }
}

fn open(directory: &TempDir) -> Result<(Disk, Stored), DiskError> {
    Disk::open(directory.path(), || Stored::first(&[1]))
}

/// Returns typical writes of a manager: entries, entries of another leader that replace some, and snapshots.
fn writes() -> Vec<Persist> {
    let mut writes: Vec<Persist> = (2..40)
        .map(|index| persist(vec![entry(index, 1)], 1))
        .collect();
    writes.push(persist((35..50).map(|index| entry(index, 2)).collect(), 2));
    writes.push(Persist {
        snapshot: Some(snapshot(45, 2)),
        ..persist(vec![], 2)
    });
    writes.push(persist(vec![entry(50, 2)], 2));
    writes.push(Persist {
        snapshot: Some(snapshot(90, 3)),
        discard_log: true,
        ..persist(vec![], 3)
    });
    writes.push(persist((91..110).map(|index| entry(index, 3)).collect(), 3));
    writes
}

fn used_directory() -> (TempDir, Stored) {
    let directory = tempfile::tempdir().unwrap();
    let (mut disk, mut expect) = open(&directory).unwrap();
    for persist in writes() {
        disk.write(&persist).unwrap();
        expect.apply(persist);
    }
    (directory, expect)
}

#[test]
fn every_write_survives_a_restart() {
    let directory = tempfile::tempdir().unwrap();
    let (_, mut expect) = open(&directory).unwrap();
    assert_eq!(expect, Stored::first(&[1]));
    for persist in writes() {
        let (mut disk, found) = open(&directory).unwrap();
        assert_eq!(found, expect);
        disk.write(&persist).unwrap();
        expect.apply(persist);
    }
    assert_eq!(open(&directory).unwrap().1, expect);
}

#[test]
fn a_second_manager_cannot_open_the_file() {
    let directory = tempfile::tempdir().unwrap();
    let _first = open(&directory).unwrap();
    assert!(matches!(open(&directory), Err(DiskError::InUse { .. })));
}

/// Returns the directory of a manager that was killed before it closed its file.
fn killed_directory() -> (TempDir, Stored) {
    let (directory, expect) = used_directory();
    let (disk, _) = open(&directory).unwrap();
    let left = fs::read(directory.path().join("log.redb")).unwrap();
    drop(disk);
    fs::remove_file(directory.path().join("log.seal")).unwrap();
    fs::write(directory.path().join("log.redb"), left).unwrap();
    (directory, expect)
}

/// Returns whether the file is refused. If not, it must be complete.
fn is_refused(directory: &TempDir, expect: &Stored, what: &str) -> bool {
    match open(directory) {
        Ok((_, found)) => {
            assert!(
                found == *expect,
                "{what}: wrong data was read without an error"
            );
            false
        }
        Err(DiskError::Damaged { .. } | DiskError::Io { .. }) => true,
        Err(error) => panic!("{what}: {error}"),
    }
}

/// Damages the file in many ways. Returns which damages were detected.
fn try_all(
    (directory, expect): &(TempDir, Stored),
    ways: impl Fn(&[u8]) -> Vec<(String, Vec<u8>)>,
) -> Vec<(String, bool)> {
    let names = ["log.redb", "log.mark", "log.seal"];
    let good = names.map(|name| {
        (
            directory.path().join(name),
            fs::read(directory.path().join(name)).ok(),
        )
    });
    let damages = ways(good[0].1.as_deref().unwrap());
    let attempt = |(what, damaged): (String, Vec<u8>)| {
        for (path, content) in &good {
            match content {
                Some(content) => fs::write(path, content).unwrap(),
                None => _ = fs::remove_file(path),
            }
        }
        fs::write(&good[0].0, damaged).unwrap();
        let refused = is_refused(directory, expect, &what);
        (what, refused)
    };
    damages.into_iter().map(attempt).collect()
}

fn cuts(whole: &[u8]) -> Vec<(String, Vec<u8>)> {
    (0..32)
        .map(|part| {
            (
                format!("{part}/32 of it"),
                whole[..whole.len() * part / 32].to_vec(),
            )
        })
        .collect()
}

fn flips(whole: &[u8]) -> Vec<(String, Vec<u8>)> {
    let flip = |at: usize| {
        let mut bytes = whole.to_vec();
        bytes[at] ^= 0x10;
        (format!("byte {at} of {}", whole.len()), bytes)
    };
    // Most changes affect the header.
    (0..320)
        .step_by(5)
        .chain((320..whole.len()).step_by(whole.len() / 64))
        .map(flip)
        .collect()
}

#[test]
fn changed_files_are_refused() {
    let used = used_directory();
    for (what, refused) in try_all(&used, cuts)
        .into_iter()
        .chain(try_all(&used, flips))
    {
        assert!(refused, "{what} was not detected");
    }
}

#[test]
fn truncated_files_of_killed_managers_are_refused() {
    let killed = killed_directory();
    assert!(!is_refused(&killed.0, &killed.1, "as it was left"));
    let killed = killed_directory();
    for (what, refused) in try_all(&killed, cuts) {
        assert!(refused, "{what} was not detected");
    }
    let refused = try_all(&killed, flips)
        .into_iter()
        .filter(|(_, refused)| *refused)
        .count();
    assert!(refused > 0, "no flipped byte was detected");
}

#[test]
fn a_missing_file_is_not_created_again() {
    let (directory, _) = used_directory();
    fs::remove_file(directory.path().join("log.redb")).unwrap();
    assert!(matches!(open(&directory), Err(DiskError::Damaged { .. })));
    let (directory, _) = killed_directory();
    fs::remove_file(directory.path().join("log.redb")).unwrap();
    assert!(matches!(open(&directory), Err(DiskError::Damaged { .. })));
}

#[test]
fn a_restored_older_file_is_refused() {
    let directory = tempfile::tempdir().unwrap();
    let (mut disk, _) = open(&directory).unwrap();
    disk.write(&persist(vec![entry(2, 1)], 1)).unwrap();
    drop(disk);
    let path = directory.path().join("log.redb");
    let older = fs::read(&path).unwrap();
    let seal = fs::read(directory.path().join("log.seal")).unwrap();
    let (mut disk, _) = open(&directory).unwrap();
    disk.write(&persist(vec![entry(3, 1)], 1)).unwrap();
    drop(disk);
    fs::write(&path, older).unwrap();
    fs::write(directory.path().join("log.seal"), seal).unwrap();
    let error = open(&directory).map(|_| ()).unwrap_err().to_string();
    assert!(
        error.contains("ends with entry 2 of term 1, but entry 3 of term 1 was acknowledged"),
        "{error}"
    );
}

#[test]
fn files_of_other_formats_are_refused() {
    for other in [1, FORMAT - 1, FORMAT + 1] {
        let (directory, _) = used_directory();
        let database = Database::create(directory.path().join("log.redb")).unwrap();
        let transaction = database.begin_write().unwrap();
        let format = sealed("format", 0, &other.to_le_bytes());
        transaction
            .open_table(META)
            .unwrap()
            .insert("format", format.as_slice())
            .unwrap();
        transaction.commit().unwrap();
        drop(database);
        Seal::set(&directory.path().join("log.redb")).unwrap();
        match open(&directory) {
            Err(DiskError::OtherFormat { found, .. }) => assert_eq!(found, other),
            result => panic!("format {other}: {:?}", result.map(|_| ())),
        }
    }
}
