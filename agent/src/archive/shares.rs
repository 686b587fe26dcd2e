//! Decides which log gives way when the archive is too large. Pure.

use std::collections::BTreeMap;

use cluster::TaskId;

use super::{ArchivedLog, Logs};
use crate::limits::KEPT_LOG_BYTES;

type Group<'a> = Vec<(&'a TaskId, &'a ArchivedLog)>;

/// Returns a log to shorten, with its new size; 0 removes it.
///
/// A service above its own limit loses its oldest log. Above the node's limit, the largest service of the largest stack does. So a
/// flood, even from many services, takes nothing from a smaller neighbour. The one-offs of a service count as another service.
pub(super) fn next_cut(logs: &Logs, service_bytes: u64, node_bytes: u64) -> Option<(TaskId, u64)> {
    let all = Group::from_iter(logs);
    let mut group = largest(&all, service);
    let mut excess = weight(&group).saturating_sub(service_bytes);
    if excess == 0 {
        excess = weight(&all)
            .checked_sub(node_bytes)
            .filter(|bytes| *bytes > 0)?;
        group = largest(&largest(&all, |log| &log.author.service.stack), service);
        // Another service may be the largest after a part of the excess.
        excess = excess.min(weight(&group) / 4);
    }
    let (task, oldest) = group.into_iter().min_by_key(|(_, log)| log.removed_ms)?;
    // A cut may copy a file, so it is never tiny.
    let rest = oldest.bytes.saturating_sub(excess.max(oldest.bytes / 8));
    Some((*task, if rest < KEPT_LOG_BYTES { 0 } else { rest }))
}

fn service(log: &ArchivedLog) -> (&cluster::ServiceKey, bool) {
    (&log.author.service, log.author.is_one_off)
}

fn weight(group: &Group<'_>) -> u64 {
    group.iter().map(|(_, log)| log.weight()).sum()
}

fn largest<'a, K: Ord>(logs: &Group<'a>, key: impl Fn(&'a ArchivedLog) -> K) -> Group<'a> {
    let mut groups = BTreeMap::<K, Group<'a>>::new();
    for entry in logs {
        groups.entry(key(entry.1)).or_default().push(*entry);
    }
    groups.into_values().max_by_key(weight).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use cluster::{ServiceKey, StackName, Timestamp};

    use super::*;
    use crate::core::LogAuthor;

    /// Takes logs as `STACK/SERVICE=MIB`, the oldest first. A service may have 10 MiB, and the node 24.
    fn check(before: &str, expect: &[u64]) {
        let mut logs = Logs::new();
        for (number, word) in (0..).zip(before.split(' ')) {
            let parts = Vec::from_iter(word.split(['/', '=']));
            let author = LogAuthor {
                service: ServiceKey::new(
                    &StackName(parts[0].into()),
                    parts[1].trim_end_matches("-run"),
                ),
                is_one_off: parts[1].ends_with("-run"),
                slot: 1,
                container: String::new(),
                created_at: Timestamp(0),
            };
            let bytes = parts[2].parse::<u64>().unwrap() << 20;
            logs.insert(
                TaskId(number),
                ArchivedLog {
                    author,
                    first_ms: 0,
                    removed_ms: number,
                    bytes,
                },
            );
        }
        while let Some((task, bytes)) = next_cut(&logs, 10 << 20, 24 << 20) {
            logs.get_mut(&task).unwrap().bytes = bytes;
            logs.retain(|_, log| log.bytes > 0);
        }
        let size = |number| logs.get(&TaskId(number)).map_or(0, |log| log.bytes >> 20);
        assert_eq!(
            Vec::from_iter((0..expect.len() as u64).map(size)),
            expect,
            "{before}"
        );
    }

    #[test]
    fn a_flood_evicts_only_its_own_logs() {
        check("a/db=1 a/web=9", &[1, 9]);
        check("a/db=1 a/web=6 a/web=6 a/web=6", &[1, 0, 4, 6]);
        check("a/web=1 a/web-run=10 a/web-run=10", &[1, 0, 10]);
        check("a/db=2 a/x=8 a/y=8 a/z=8", &[2, 8, 8, 6]);
        check("a/db=9 b/v=4 b/w=4 b/x=4 b/y=4 b/z=4", &[9, 3, 3, 3, 3, 3]);
    }
}
