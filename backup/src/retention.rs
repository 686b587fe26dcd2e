//! Decides which backups are removed after a new one is complete.
//!
//! Invariant: if the new backup lacks a volume ID that earlier backups have, the last backups of that volume ID are
//! kept.

use std::collections::{BTreeMap, BTreeSet};

use cluster::Timestamp;
use cluster::compose_spec::{Keep, Schedule};
use cluster::jobs::{Mark, Snapshot};
use cluster::limits::BACKUP_CLOCK_ERROR_MS;

use crate::limits::{
    BEFORE_UPDATES, EXPIRED_LIFE_MS, LARGE_LOSS_FACTOR, LAST_GOOD, SMALLEST_COMPARED_BYTES,
    SMALLEST_COMPARED_FILES, UNDATED_LIFE_MS,
};

const HOUR_MS: u64 = 3_600_000;

/// Returns the snapshots to remove now that `new` is complete: the [`expired`] ones, except for the backups that had not
/// yet expired a week earlier.
#[must_use]
pub fn removable<'a>(old: &'a [Snapshot], new: &'a Snapshot, keep: Keep) -> Vec<&'a Snapshot> {
    let is_own = |backup: &Snapshot| backup.is_complete && backup.series == new.series;
    // Two backups must agree that the week has passed, because the clock of one may be ahead.
    let previous = old.iter().rfind(|backup| is_own(backup));
    let now = previous.map_or(new.at, |previous| previous.at.min(new.at));
    let a_week_ago = old
        .iter()
        .rposition(|backup| is_own(backup) && backup.at.plus_ms(EXPIRED_LIFE_MS) <= now);
    let long_expired = a_week_ago.into_iter().flat_map(|index| {
        expired(
            &old[..index],
            &old[index],
            old[index].policy().unwrap_or(keep),
        )
    });
    let long_expired = BTreeSet::from_iter(long_expired.map(|snapshot| &snapshot.id));
    let spared = old
        .iter()
        .filter(|backup| backup.is_complete && !long_expired.contains(&backup.id));
    let spared = BTreeSet::from_iter(spared.flat_map(Snapshot::part_ids));
    let mut removable = expired(old, new, keep);
    removable.retain(|snapshot| !spared.contains(snapshot.id.as_str()));
    removable
}

/// Marks the backups that had expired when the last one of their series was made. `all` begins with the oldest snapshot.
pub fn mark_expired(all: &mut [Snapshot], now: Timestamp) {
    // A backup with a date in the future is not the last one.
    let latest = now.plus_ms(BACKUP_CLOCK_ERROR_MS);
    let complete = all
        .iter()
        .enumerate()
        .filter(|(_, backup)| backup.is_complete && backup.at <= latest);
    let last_of_series =
        BTreeMap::from_iter(complete.map(|(index, backup)| (&backup.series, index)));
    let found = last_of_series
        .into_values()
        .filter_map(|index| Some(expired(&all[..index], &all[index], all[index].policy()?)));
    let ids = BTreeSet::from_iter(found.flatten().map(|snapshot| snapshot.id.clone()));
    for snapshot in all.iter_mut().filter(|snapshot| ids.contains(&snapshot.id)) {
        snapshot.mark(Mark::Expired);
    }
}

/// Returns the snapshots among `old` that are no longer needed, now that `new` is complete. `old` begins with the oldest.
///
/// Periods count only if they have a backup, so a long outage removes nothing by itself. Damaged backups do not count,
/// and stay because parts of them may still be of use.
#[must_use]
pub fn expired<'a>(old: &'a [Snapshot], new: &'a Snapshot, keep: Keep) -> Vec<&'a Snapshot> {
    let own = || old.iter().rev().filter(|own| own.series == new.series);
    // The new one comes first, whatever its clock says.
    let is_good = |snapshot: &&Snapshot| snapshot.is_complete && !snapshot.has(Mark::Damaged);
    let good = || std::iter::once(new).chain(own().filter(is_good));
    let whole = || good().filter(|snapshot| !snapshot.has(Mark::Shrunk));
    let mut kept = kept_by_policy(&Vec::from_iter(good()), keep);
    // After a restore, the backups of the volume in between must not take the places of the restored volume's.
    let continued = whole().filter(|snapshot| snapshot.data_missing_from(new).is_empty());
    let continued = Vec::from_iter(continued);
    kept.extend(kept_by_policy(&continued, keep));
    kept.extend(irreplaceable(good(), new));
    kept.extend(before_losses(&continued));
    let ids = good().map(|snapshot| &snapshot.id);
    kept.extend(ids.filter(|id| new.kept_ids().any(|kept| kept == *id)));
    if new.has(Mark::Shrunk) {
        kept.extend(whole().map(|snapshot| &snapshot.id));
        let restores = own().filter(|snapshot| snapshot.restored_id().is_some());
        kept.extend(restores.map(|record| &record.id));
    }
    // Only admins may delete backups, so neither a lower `keep` nor further runs may. This outlasts a revoked key.
    if good().any(|snapshot| snapshot.has(Mark::Delegated)) {
        // An earlier policy applies until its last backup has expired.
        let mut policies = Vec::from_iter(continued.iter().filter_map(|backup| backup.policy()));
        policies.dedup();
        for policy in policies {
            kept.extend(kept_by_policy(&continued, policy));
        }
        let end = |snapshot: &Snapshot| {
            snapshot
                .kept_until()
                .unwrap_or(snapshot.at.plus_ms(UNDATED_LIFE_MS))
        };
        kept.extend(
            good()
                .filter(|snapshot| new.at < end(snapshot))
                .map(|snapshot| &snapshot.id),
        );
    }
    let kept = BTreeSet::from_iter(
        old.iter()
            .filter(|snapshot| {
                kept.contains(&snapshot.id) || snapshot.is_complete && snapshot.has(Mark::Damaged)
            })
            .flat_map(Snapshot::part_ids),
    );
    own()
        .filter(|snapshot| !kept.contains(snapshot.id.as_str()))
        .collect()
}

/// Returns the ids of the backups that `keep` selects. `backups` begins with the newest.
fn kept_by_policy<'a>(backups: &[&'a Snapshot], keep: Keep) -> BTreeSet<&'a String> {
    let mut kept = Vec::from_iter(backups.iter().take(keep.last as usize));
    let before_updates = backups.iter().filter(|backup| backup.is_before_update);
    kept.extend(before_updates.clone().take(BEFORE_UPDATES));
    // Each attempt to fix a failed release saves the data that it may have damaged.
    let before_failures = before_updates.filter(|backup| !backup.is_after_failed_release());
    kept.extend(before_failures.take(1));
    for (count, format) in periods(keep) {
        let mut seen = BTreeSet::new();
        let newest = backups
            .iter()
            .filter(|backup| seen.insert(period(format, backup.at.0)));
        kept.extend(newest.take(count as usize));
    }
    kept.into_iter().map(|backup| &backup.id).collect()
}

/// Returns how many periods of each kind keep a backup, and the format that names a period.
fn periods(keep: Keep) -> [(u32, &'static str); 5] {
    [
        (keep.hourly, "%F %H"),
        (keep.daily, "%F"),
        (keep.weekly, "%G %V"),
        (keep.monthly, "%Y %m"),
        (keep.yearly, "%Y"),
    ]
}

fn period(format: &str, ms: u64) -> String {
    let at = jiff::Timestamp::from_millisecond(ms.cast_signed()).unwrap_or_default();
    at.strftime(format).to_string()
}

/// Returns when `keep` would remove a backup from the time `at`, if all later backups followed the schedule.
#[must_use]
pub fn kept_until(at: Timestamp, keep: Keep, schedule: &Schedule) -> Timestamp {
    let next = |ms| schedule.next(ms).unwrap_or(ms);
    let mut end = (0..keep.last.max(1)).fold(at.0, |ms, _| next(ms));
    for (count, format) in periods(keep) {
        let unit = if format.ends_with("%H") {
            HOUR_MS
        } else {
            24 * HOUR_MS
        };
        let first_in_later_period = |ms: u64, _| {
            let current = period(format, ms);
            let mut starts = (1..=366).map(|units| (ms / unit + units) * unit);
            starts
                .find(|start| period(format, *start) != current)
                .map_or(ms, |start| next(start - 1))
        };
        // A period keeps only its last backup.
        if period(format, next(at.0)) != period(format, at.0) {
            end = end.max((0..count).fold(at.0, first_in_later_period));
        }
    }
    Timestamp(end)
}

/// Returns the backups that `new` cannot stand in for: the last ones of each volume that it does not continue, and
/// the last ones from before its service began to fail. `good` begins with the newest.
fn irreplaceable<'a>(good: impl Iterator<Item = &'a Snapshot>, new: &Snapshot) -> Vec<&'a String> {
    let mut counts = BTreeMap::<_, usize>::new();
    let mut ids = Vec::new();
    for snapshot in good {
        let is_failing = snapshot.has(Mark::Failing) || snapshot.has(Mark::Shrunk);
        let mut groups = Vec::from_iter(snapshot.data_missing_from(new).into_iter().map(Some));
        if new.has(Mark::Failing) && !is_failing {
            groups.push(None);
        }
        for group in groups {
            // Backups of a failing service must not push out the others of an earlier volume either.
            let count = counts.entry((group, is_failing)).or_default();
            *count += 1;
            if *count <= LAST_GOOD {
                ids.push(&snapshot.id);
            }
        }
    }
    ids
}

/// Returns the ids of the last backups from before each large loss that the data has not made up for. `backups` begins
/// with the newest. Each result is twice as large as the one before, so there are few.
fn before_losses<'a>(backups: &[&'a Snapshot]) -> Vec<&'a String> {
    const SMALLEST: [u64; 3] = [
        SMALLEST_COMPARED_BYTES,
        SMALLEST_COMPARED_BYTES,
        SMALLEST_COMPARED_FILES,
    ];
    let (mut largest_by_kind, mut ids) = (BTreeMap::new(), Vec::new());
    for backup in backups {
        let sizes = backup.sizes();
        // A dump and the files that it replaces differ in size.
        let largest = largest_by_kind
            .entry((backup.has_dump(), backup.is_dump()))
            .or_insert(sizes);
        let has_lost = |index: usize| {
            sizes[index] >= SMALLEST[index] && sizes[index] / LARGE_LOSS_FACTOR >= largest[index]
        };
        if (0..sizes.len()).any(has_lost) {
            *largest = std::array::from_fn(|index| largest[index].max(sizes[index]));
            ids.push(&backup.id);
        }
    }
    ids
}

/// Returns the snapshots of a series that are no part of a backup: first passes, and the remains of failures.
#[must_use]
pub fn leftovers<'a>(all: &'a [Snapshot], series: &str) -> Vec<&'a Snapshot> {
    let complete = all.iter().filter(|snapshot| snapshot.is_complete);
    let needed = BTreeSet::from_iter(complete.flat_map(Snapshot::part_ids));
    all.iter()
        .filter(|snapshot| snapshot.series == series && !needed.contains(&*snapshot.id))
        .filter(|snapshot| snapshot.restored_id().is_none())
        .collect()
}

/// Returns whether `new` is the first backup of its day. Finding unused data reads the whole index, so only that one does it.
#[must_use]
pub fn begins_day(old: &[Snapshot], new: &Snapshot) -> bool {
    let (last, day) = (old.iter().rfind(|own| own.is_complete), |own: &Snapshot| {
        own.at.0 / 86_400_000
    });
    last.is_some_and(|last| day(last) != day(new))
}

#[cfg(test)]
mod tests;
