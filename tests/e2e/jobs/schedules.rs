//! Compares due times with `cronsim`, which follows Debian's cron.

use compose_spec::Schedule;
use serde_json::json;

use crate::support::conda;

const PATTERNS: [&str; 10] = [
    "30 2 * * *",
    "0 0 * * *",
    "0,45 1-3 * * *",
    "*/20 * * * *",
    "15 * * * *",
    "0 */2 * * *",
    "* 2 * * *",
    "30 1 * * sun",
    "0 2 28-31 * 0",
    "59 23 * * 1-6",
];
/// Noon on the day before a change of time. Lord Howe changes by half an hour, and Santiago at midnight. When the clocks of
/// Lord Howe go back, `cronsim` skips the 2:00 that follows, so that change is left out.
const CHANGES: [(&str, &str); 7] = [
    ("Europe/Berlin", "2027-03-27"),
    ("Europe/Berlin", "2027-10-30"),
    ("America/New_York", "2027-03-13"),
    ("America/New_York", "2027-11-06"),
    ("Australia/Lord_Howe", "2027-10-02"),
    ("America/Santiago", "2027-04-03"),
    ("America/Santiago", "2027-09-04"),
];
const SCRIPT: &str = "
import datetime, itertools, json, sys, zoneinfo, cronsim
for pattern, zone, day in json.loads(sys.argv[1]):
    start = datetime.datetime.fromisoformat(day).replace(hour=12, tzinfo=zoneinfo.ZoneInfo(zone))
    print([int(time.timestamp()) * 1000 for time in [start, *itertools.islice(cronsim.CronSim(pattern, start), 90)]])
";

#[test]
#[ignore = "downloads cronsim"]
fn due_times_agree_with_cronsim_across_changes_of_time() {
    let cases = Vec::from_iter(
        PATTERNS
            .iter()
            .flat_map(|pattern| CHANGES.map(|(zone, day)| (pattern, zone, day))),
    );
    let mut python = std::process::Command::new(conda(&["cronsim"]).join("python"));
    let output = python
        .args(["-c", SCRIPT, &json!(cases).to_string()])
        .output()
        .expect("it is installed");
    let output = crate::support::Outcome::new("cronsim".to_owned(), &output);
    assert_eq!(output.ok().lines().count(), cases.len());
    let mut differences = Vec::new();
    for ((pattern, zone, day), line) in cases.iter().zip(output.ok().lines()) {
        let times: Vec<u64> = serde_json::from_str(line).expect("a list");
        let schedule: Schedule =
            serde_json::from_value(json!({"pattern": pattern, "timezone": zone}))
                .expect("a schedule");
        let wrong = times
            .windows(2)
            .find(|pair| schedule.next(pair[0]) != Some(pair[1]));
        differences.extend(wrong.map(|pair| {
            format!(
                "`{pattern}` in {zone} on {day}: {pair:?}, not {:?}",
                schedule.next(pair[0])
            )
        }));
    }
    assert!(differences.is_empty(), "{differences:#?}");
}
