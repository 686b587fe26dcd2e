//! Decides which backups are removed after a new one is complete.

use std::collections::BTreeSet;

use cluster::compose_spec::Keep;
use cluster::jobs::Snapshot;

use crate::limits::BEFORE_UPDATES;

/// Returns the snapshots among `old` that can go, now that `new` is complete. `old` begins with the oldest.
///
/// Periods count only if they have a backup, so a long outage removes nothing by itself.
#[must_use]
pub fn expired<'a>(old: &'a [Snapshot], new: &'a Snapshot, keep: Keep) -> Vec<&'a Snapshot> {
    let own = || old.iter().rev().filter(|own| own.series == new.series);
    // The new one comes first, whatever its clock says.
    let good = || std::iter::once(new).chain(own().filter(|own| own.is_complete));
    let mut kept = BTreeSet::from_iter(good().take(keep.last as usize).map(|own| &own.id));
    let before_updates = good().filter(|own| own.is_before_update);
    kept.extend(before_updates.take(BEFORE_UPDATES).map(|own| &own.id));
    for (count, period) in [
        (keep.hourly, "%F %H"),
        (keep.daily, "%F"),
        (keep.weekly, "%G %V"),
        (keep.monthly, "%Y %m"),
        (keep.yearly, "%Y"),
    ] {
        let mut seen = BTreeSet::new();
        let newest = good().filter(|own| {
            let at = jiff::Timestamp::from_millisecond(own.at.0.cast_signed()).unwrap_or_default();
            seen.insert(at.strftime(period).to_string())
        });
        kept.extend(newest.take(count as usize).map(|own| &own.id));
    }
    own().filter(|own| !kept.contains(&own.id)).collect()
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
mod tests {
    use cluster::Timestamp;

    use super::*;

    /// Reads a snapshot from its hour and flags: `p` for partial, `u` for before an update, `o` for another series.
    fn snapshot(text: &str) -> Snapshot {
        let hours: f64 = text.trim_end_matches(char::is_alphabetic).parse().unwrap();
        Snapshot {
            id: text.to_owned(),
            at: Timestamp((hours * 3.6e6) as u64),
            series: text.contains('o').to_string(),
            is_complete: !text.contains('p'),
            is_before_update: text.contains('u'),
            ..Snapshot::default()
        }
    }

    #[test]
    fn each_period_keeps_its_newest_good_backup() {
        for (keep, old, new, gone) in [
            (r#"{"last": 2}"#, "1 2 3", "4", "2 1"),
            (r#"{"hourly": 3}"#, "1 2 2.5 3", "3.5", "3 2"),
            (
                r#"{"hourly": 1, "daily": 3}"#,
                "1 23 25 47 48",
                "49",
                "48 25 1",
            ),
            (r#"{"hourly": 3}"#, "1 2", "9000", ""),
            // A partial one takes the place of no good one.
            (r#"{"last": 2}"#, "1 2p 3p", "4", "3p 2p"),
            (r#"{"daily": 1}"#, "1u 2 3o 4po", "5", "2"),
            (r#"{"last": 1}"#, "1u 2u 3u 4u 5u", "6u", "1u"),
            // The clock was a year ahead.
            (r#"{"last": 2}"#, "1 9000", "2", "1"),
        ] {
            let (all, new) = (Vec::from_iter(old.split(' ').map(snapshot)), snapshot(new));
            let found = expired(&all, &new, serde_json::from_str(keep).unwrap());
            let ids = Vec::from_iter(found.iter().map(|own| own.id.as_str()));
            assert_eq!(ids.join(" "), gone, "{keep} of {old}");
        }
    }
}
