//! Compares the replay with the states that the release itself reached, see `tests/upgrade/README.md`.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use serde_json::{Value, json};

use super::log::Log;
use super::replay::{Replay, replay};

/// Lists all values with their paths, except those that the migration does not keep or adds.
fn lines(path: &str, value: &Value) -> Vec<String> {
    let Value::Object(map) = value else {
        return vec![format!("{path} = {value}")];
    };
    let kept = map
        .iter()
        .filter(|(key, _)| !["version", "created_at", "changed_at"].contains(&key.as_str()));
    kept.flat_map(|(key, value)| lines(&format!("{path}/{key}"), value))
        .collect()
}

#[test]
fn random_logs_lead_to_the_states_that_the_release_had() {
    skip::unless_installed(&["xz"]);
    let sample = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../tests/upgrade/samples/256e6b9/logs.jsonl.xz"
    );
    let path = std::env::var("ORC_FORMAT_1_LOGS").unwrap_or(sample.to_owned());
    let mut xz = Command::new("xz")
        .args(["-dcf", &path])
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut count = 0;
    for line in BufReader::new(xz.stdout.take().unwrap()).lines() {
        count += 1;
        let (log, state): (Log, Value) = serde_json::from_str(&line.unwrap()).unwrap();
        let found =
            replay(&log).unwrap_or_else(|failure| panic!("log {count}: {}", failure.in_one_line()));
        let [found, expect] = [found, Replay::of(state).unwrap()]
            .map(|one| lines("", &json!({"all": one.objects, "count": one.task_count})));
        assert_eq!(
            found
                .iter()
                .zip(&expect)
                .find(|(found, expect)| found != expect),
            None,
            "log {count}"
        );
    }
    assert!(xz.wait().unwrap().success() && count >= 20, "{count} logs");
}
