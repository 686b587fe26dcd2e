//! The backups that each policy keeps.

use cluster::jobs::Saved;

use super::*;

/// Reads a snapshot from its hour and flags: `p` for partial, `u` for before an update, `o` for another series,
/// `f` for a failing service, `d` for damaged, and `A` or `B` for its volume. `B` was created in hour 10.
/// `s` is for shrunk, `t` for a team with non-admins, and `k` for a policy that kept it for three hours.
/// `w` is for a policy of two days under a schedule that expected a later backup.
/// `r` is for after a failed release.
fn snapshot(text: &str) -> Snapshot {
    let hours: f64 = text.trim_end_matches(char::is_alphabetic).parse().unwrap();
    let mut snapshot = Snapshot {
        id: text.to_owned(),
        at: Timestamp((hours * 3.6e6) as u64),
        series: text.contains('o').to_string(),
        is_complete: !text.contains('p'),
        is_before_update: text.contains('u'),
        mounts: vec![Saved {
            target: "/data".to_owned(),
            empty: None,
        }],
        ..Snapshot::default()
    };
    for flag in text.chars() {
        match flag {
            'f' => snapshot.mark(Mark::Failing),
            'd' => snapshot.mark(Mark::Damaged),
            'r' => snapshot.set_after_failed_release(),
            's' => snapshot.mark(Mark::Shrunk),
            't' => snapshot.mark(Mark::Delegated),
            'k' => snapshot.set_retention(Keep::default(), snapshot.at.plus_ms(3 * HOUR_MS)),
            'w' => snapshot.set_retention(
                serde_json::from_str(r#"{"daily": 2}"#).unwrap(),
                snapshot.at,
            ),
            'A' => snapshot.set_data_id("/data", "0-a"),
            'B' => snapshot.set_data_id("/data", &format!("{:x}-b", 36_000_000)),
            _ => {}
        }
    }
    snapshot
}

#[test]
fn the_files_of_a_dump_stay_as_long_as_the_dump() {
    let mut all = ["1p", "2", "3p", "4", "5p"].map(snapshot);
    all[1].set_files_id("1p");
    all[3].set_files_id("3p");
    let new = snapshot("6");
    let ids = |found: Vec<&Snapshot>| Vec::from_iter(found.iter().map(|one| one.id.clone()));
    let keep = serde_json::from_str(r#"{"last": 2}"#).unwrap();
    assert_eq!(ids(expired(&all, &new, keep)), ["5p", "2", "1p"]);
    assert_eq!(ids(leftovers(&all, &new.series)), ["5p"]);
}

#[test]
fn a_backup_is_promised_exactly_the_life_that_its_schedule_gives_it() {
    for (pattern, keep) in [
        ("0 * * * *", r#"{"last": 5}"#),
        ("*/20 * * * *", r#"{"hourly": 4, "daily": 2}"#),
        ("0 3 * * *", r#"{"hourly": 2, "weekly": 2, "monthly": 3}"#),
        ("0 0 * * 1", r#"{"daily": 3, "yearly": 2}"#),
    ] {
        let (schedule, keep) = (Schedule::utc(pattern), serde_json::from_str(keep).unwrap());
        let (mut all, mut ms) = (Vec::new(), 0);
        for _ in 0..300 {
            ms = schedule.next(ms).unwrap();
            let new = Snapshot {
                id: ms.to_string(),
                at: Timestamp(ms),
                ..snapshot("0")
            };
            let gone = Vec::from_iter(expired(&all, &new, keep).into_iter().cloned());
            for backup in &gone {
                assert_eq!(kept_until(backup.at, keep, &schedule), new.at, "{pattern}");
            }
            all.retain(|backup| !gone.contains(backup));
            all.push(new);
        }
        assert!(all.len() < 10);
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
        (
            r#"{"last": 1}"#,
            "0u 1u 2ur 3ur 4ur 5ur 6ur",
            "7ur",
            "2ur 0u",
        ),
        (r#"{"last": 1}"#, "1u 3ur 4ur 5ur 6ur 7ur", "8u", "3ur 1u"),
        (r#"{"last": 1}"#, "1A 2A 3A 4A 11B", "12B", "11B 1A"),
        (r#"{"last": 1}"#, "1A 11B 12A", "13A", "12A 1A"),
        (r#"{"last": 3}"#, "1A 2A 3A 11B 12B 13B", "14A", "1A"),
        // Backups without ids belong to a volume if that is older.
        (r#"{"last": 1}"#, "1 2", "3A", "2 1"),
        (r#"{"last": 1}"#, "1 2 11", "12B", "11"),
        (r#"{"last": 1}"#, "1 2 3 4 5f", "6f", "5f 1"),
        (r#"{"last": 1}"#, "1A 2Af 3Af 4Af 5Af", "11B", "2Af"),
        (r#"{"last": 2}"#, "1 2 3d", "4", "1"),
        (r#"{"last": 1}"#, "1k 2k 3k", "4k", "3k 2k 1k"),
        (r#"{"last": 1}"#, "1k 2k 3k", "4kt", "1k"),
        (r#"{"last": 1}"#, "0 1k 2k 3kt", "4k", "1k"),
        (r#"{"daily": 1}"#, "1 2 3s", "4s", "3s"),
        (r#"{"last": 2}"#, "1 2 3s 4s", "5", "3s 1"),
        (r#"{"last": 1}"#, "1A 2As 3As 4As 5As", "11B", "2As"),
        (r#"{"last": 1}"#, "1w 2w 25w", "30kt", "25w 1w"),
        (r#"{"last": 1}"#, "2w 30kt", "50kt", "2w"),
        // The clock was a year ahead.
        (r#"{"last": 2}"#, "1 9000", "2", "1"),
    ] {
        let (all, new) = (Vec::from_iter(old.split(' ').map(snapshot)), snapshot(new));
        let found = expired(&all, &new, serde_json::from_str(keep).unwrap());
        let ids = Vec::from_iter(found.iter().map(|snapshot| snapshot.id.as_str()));
        assert_eq!(ids.join(" "), gone, "{keep} of {old}");
    }
}

#[test]
fn an_expired_backup_stays_for_a_week_with_its_files() {
    let keep = serde_json::from_str(r#"{"last": 2}"#).unwrap();
    let mut all = Vec::new();
    for day in 0..30_u64 {
        let mut new = snapshot(&format!("{}", day * 24));
        let files = snapshot(&format!("{}p", day * 24));
        new.set_files_id(&files.id);
        new.set_retention(keep, new.at);
        let gone = Vec::from_iter(removable(&all, &new, keep).into_iter().cloned());
        all.retain(|snapshot| !gone.contains(snapshot));
        all.extend([files, new]);
        // A backup expires on the second day after it.
        assert_eq!(all.len() as u64, 2 * (day + 1).min(10), "day {day}");
    }
    let mut ahead = snapshot("9000");
    ahead.set_retention(keep, ahead.at);
    all.push(ahead);
    mark_expired(&mut all, snapshot("700").at);
    let current = all
        .iter()
        .filter(|backup| backup.is_complete && !backup.has(Mark::Expired));
    assert_eq!(
        Vec::from_iter(current.map(|backup| &*backup.id)),
        ["672", "696", "9000"]
    );
}

#[test]
fn one_backup_with_a_clock_that_is_ahead_does_not_end_the_week() {
    let keep = serde_json::from_str(r#"{"last": 1}"#).unwrap();
    for (old, new, gone) in [
        ("0 24 48", "9000", ""),
        ("0 24 48 9000", "72", ""),
        ("0 24 48 9000", "9024", "24 0"),
    ] {
        let (all, new) = (Vec::from_iter(old.split(' ').map(snapshot)), snapshot(new));
        let found = removable(&all, &new, keep);
        let ids = Vec::from_iter(found.iter().map(|snapshot| snapshot.id.as_str()));
        assert_eq!(ids.join(" "), gone, "{old} and {}", new.id);
    }
}

#[test]
fn the_last_backup_before_a_large_loss_stays_until_the_data_has_grown_back() {
    let keep = serde_json::from_str(r#"{"last": 1}"#).unwrap();
    for (sizes, kept) in [
        (
            &[
                [0, 9_000, 90],
                [0, 9_000, 90],
                [0, 3_000, 90],
                [0, 3_100, 90],
            ][..],
            "1 3",
        ),
        (&[[0, 9_000, 90], [0, 8_900, 20], [0, 8_900, 20]], "0 2"),
        (&[[900, 9_000, 90], [400, 9_000, 90]], "0 1"),
        (&[[0, 9_000, 90], [0, 3_000, 30], [0, 1_000, 10]], "0 1 2"),
        (&[[0, 9_000, 90], [0, 3_000, 30], [0, 8_000, 80]], "2"),
        (&[[0, 9_000, 90], [0, 6_000, 60]], "1"),
        (&[[0, 100, 9], [0, 0, 0]], "1"),
    ] {
        let mut all = Vec::new();
        for (hour, sizes) in sizes.iter().enumerate() {
            let mut new = snapshot(&hour.to_string());
            new.set_sizes(*sizes);
            let gone = Vec::from_iter(expired(&all, &new, keep).into_iter().cloned());
            all.retain(|snapshot| !gone.contains(snapshot));
            all.push(new);
        }
        let ids = Vec::from_iter(all.iter().map(|backup| &*backup.id));
        assert_eq!(ids.join(" "), kept, "{sizes:?}");
    }
}
