//! The binary encoding of entries, votes and snapshots in the file: little-endian numbers, followed by the data.

use crate::core::{LogEntry, Snapshot, Vote};

pub(crate) fn entry_bytes(entry: &LogEntry) -> Vec<u8> {
    [&entry.term.to_le_bytes(), entry.data.as_slice()].concat()
}

pub(crate) fn read_entry(index: u64, bytes: &[u8]) -> Option<LogEntry> {
    let (term, data) = take_number(bytes)?;
    Some(LogEntry {
        index,
        term,
        data: data.to_vec(),
    })
}

pub(crate) fn vote_bytes(member: u64, vote: Vote) -> Vec<u8> {
    [member, vote.term, vote.voted_for, vote.committed]
        .map(u64::to_le_bytes)
        .concat()
}

pub(crate) fn read_vote(bytes: &[u8]) -> Option<(u64, Vote)> {
    let (member, bytes) = take_number(bytes)?;
    let (term, bytes) = take_number(bytes)?;
    let (voted_for, bytes) = take_number(bytes)?;
    let (committed, _) = take_number(bytes)?;
    Some((
        member,
        Vote {
            term,
            voted_for,
            committed,
        },
    ))
}

pub(crate) fn snapshot_bytes(snapshot: &Snapshot) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(snapshot.state.len() + 64);
    // Both counts share one number: voters in the lower half, standbys in the upper half.
    let count = snapshot.voters.len() as u64 | (snapshot.standbys.len() as u64) << 32;
    let numbers = [snapshot.index, snapshot.term, count];
    let members = snapshot.voters.iter().chain(&snapshot.standbys);
    for number in numbers.iter().chain(members) {
        bytes.extend(number.to_le_bytes());
    }
    bytes.extend(&snapshot.state);
    bytes
}

pub(crate) fn read_snapshot(bytes: &[u8]) -> Option<Snapshot> {
    let (index, bytes) = take_number(bytes)?;
    let (term, bytes) = take_number(bytes)?;
    let (count, mut bytes) = take_number(bytes)?;
    let (voter_count, standby_count) = (count & u64::from(u32::MAX), count >> 32);
    let mut members = Vec::new();
    for _ in 0..voter_count + standby_count {
        let (member, rest) = take_number(bytes)?;
        members.push(member);
        bytes = rest;
    }
    let standbys = members.split_off(usize::try_from(voter_count).ok()?);
    Some(Snapshot {
        index,
        term,
        voters: members,
        standbys,
        state: bytes.to_vec(),
    })
}

fn take_number(bytes: &[u8]) -> Option<(u64, &[u8])> {
    let (number, rest) = bytes.split_first_chunk()?;
    Some((u64::from_le_bytes(*number), rest))
}
