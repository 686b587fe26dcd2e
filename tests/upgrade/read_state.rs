//! Prints what a release reads from a manager's directory: `read_state DIRECTORY`. Opening the directory changes its files.
//!
//! `run.sh` compiles this file as an example of the release's `manager` crate, which keeps its disk module private.

#![allow(dead_code, unused_imports)]

#[path = "../src/cipher.rs"]
mod cipher;
#[path = "../src/disk/mod.rs"]
mod disk;
#[path = "../src/limits.rs"]
mod limits;

use std::collections::BTreeMap;
use std::path::PathBuf;

use cluster::{Change, State};
use manager::core::{self, LogEntry, ManagerCore};
use serde_json::{Value, json};

fn main() {
    let directory = PathBuf::from(std::env::args().nth(1).unwrap());
    let (_, stored) = disk::Disk::open(&directory, None).unwrap();
    let manager = ManagerCore::new(stored.member, stored.member, &stored).unwrap();
    let (newest, _) = manager.newest_state().unwrap();

    // The manager does not say which changes it refused, so a second replay finds that out.
    let mut replayed = manager.state().clone();
    let mut changes = Vec::new();
    for entry in &stored.entries {
        changes.extend(replay(entry, &mut replayed));
    }
    assert_eq!(rows(&replayed), rows(&newest));

    let mut secrets = BTreeMap::new();
    for file in newest.files.values() {
        // A follower may not have fetched the content yet.
        if let Ok(content) = manager::read_blob(&directory, &file.digest) {
            secrets.insert(&file.digest, String::from_utf8(content).unwrap());
        }
    }
    let last = stored.entries.last();
    let recording = json!({
        "saved": stored.snapshot.index,
        "committed": stored.vote.committed,
        "last": last.map_or(stored.snapshot.index, |entry| entry.index),
        "changes": changes,
        "rows": rows(&newest),
        "secrets": secrets,
    });
    println!("{recording}");
}

/// Applies an entry, and returns each of its changes with the outcome.
fn replay(entry: &LogEntry, state: &mut State) -> Vec<Value> {
    // Other entries begin a term or change the group's members.
    if !entry.data.starts_with(b"[") {
        return Vec::new();
    }
    let mut outcomes = Vec::new();
    for change in serde_json::from_slice::<Vec<Change>>(&entry.data).unwrap() {
        let request = json!(change.kind);
        let outcome = match state.apply(change) {
            Ok(events) if events.is_empty() => "unchanged",
            Ok(_) => "applied",
            Err(_) => "refused",
        };
        outcomes.push(json!({"entry": entry.index, "request": request, "outcome": outcome}));
    }
    outcomes
}

fn rows(state: &State) -> BTreeMap<String, String> {
    let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
    let rows = state.clone().into_rows();
    rows.iter()
        .map(|(key, value)| (text(key), text(value)))
        .collect()
}
