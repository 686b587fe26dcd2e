//! The data directories of killed engines open with the state that their own release read. See `README.md` beside it.

#[macro_use]
extern crate skip;

mod objects;

use std::collections::BTreeSet;
use std::fs::File;
use std::io::BufReader;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;

use lzma_rust2::XzReader;
use serde_json::Value;

/// Changes that must be among the unapplied entries of each release from this minor version on.
const WORKLOAD: &[(usize, &str, &str)] = &[
    (1, "apply_stack/up", "applied"),
    (1, "apply_stack/up", "refused"),
    (1, "apply_stack/rollback", "applied"),
    (1, "apply_stack/source", "applied"),
    (1, "fail_rollout/fail", "applied"),
    (1, "scale", "applied"),
    (1, "set_run/stop", "applied"),
    (1, "remove_stack", "applied"),
    (1, "create_one_off", "applied"),
    (1, "create_task", "applied"),
    (1, "set_resource/create_file", "applied"),
    (1, "set_resource/create_file", "refused"),
    (1, "set_resource/create_volume", "applied"),
    (1, "set_source/follow", "applied"),
    (1, "set_source/read", "applied"),
    (1, "set_source/reject", "applied"),
    (1, "set_source/suspend", "applied"),
    (2, "set_resource/update_file", "applied"),
    (3, "set_resource/jobs/target", "applied"),
    (3, "set_resource/jobs/start", "applied"),
    (3, "set_resource/jobs/switch", "applied"),
    (3, "set_resource/jobs/finish", "applied"),
    (3, "set_source/permit", "applied"),
    (4, "set_source/branches", "applied"),
    (4, "access/grant", "applied"),
    (4, "access/revoke", "applied"),
    (4, "access/record", "applied"),
    (5, "access/stack/grant", "applied"),
];

/// The recordings of one release.
struct Release {
    commit: &'static str,
    minor: usize,
    recordings: Vec<Value>,
}

static RELEASES: LazyLock<Vec<Release>> = LazyLock::new(|| {
    // The first release has another format, and `engine` tests its migration.
    let commits = include_str!("releases.txt").lines().enumerate().skip(1);
    Vec::from_iter(commits.map(|(minor, commit)| {
        let file = File::open(sample(commit, "killed.jsonl.xz")).expect("recordings");
        let lines = BufReader::new(XzReader::new(file, true));
        let values = serde_json::Deserializer::from_reader(lines).into_iter();
        Release {
            commit,
            minor,
            recordings: values.map(|value| value.expect("JSON")).collect(),
        }
    }))
});

fn sample(commit: &str, name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("upgrade/samples/{commit}/{name}"))
}

fn text(value: &Value) -> &str {
    value.as_str().expect("a text")
}

fn changes(recording: &Value) -> &[Value] {
    recording["changes"].as_array().expect("a list")
}

fn recorded_rows(recording: &Value) -> objects::TextRows {
    serde_json::from_value(recording["rows"].clone()).expect("rows")
}

#[test]
fn each_directory_opens_with_the_state_that_its_release_read() {
    skip::unless_installed(&["xz"]);
    let differences = std::thread::scope(|scope| {
        let threads = Vec::from_iter(
            RELEASES
                .iter()
                .map(|release| scope.spawn(|| open_all(release))),
        );
        Vec::from_iter(
            threads
                .into_iter()
                .flat_map(|thread| thread.join().expect("no panic")),
        )
    });
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

/// Returns the differences between the recorded states of a release and what this program opens.
fn open_all(release: &Release) -> Vec<String> {
    let unpacked = tempfile::tempdir().expect("a temporary directory");
    let tar = Command::new("tar")
        .args(["--wildcards", "*/manager", "-xf"])
        .arg(sample(release.commit, "killed.tar.xz"))
        .current_dir(&unpacked)
        .status();
    assert!(tar.expect("tar is installed").success());
    let mut differences = Vec::new();
    for recording in &release.recordings {
        let directory = unpacked
            .path()
            .join(text(&recording["name"]))
            .join("manager");
        let name = format!("{}/{}", release.commit, text(&recording["name"]));
        let state = manager::read_state(&directory).expect(&name);
        let found = objects::differences(state, release.minor, &recorded_rows(recording));
        differences.extend(
            found
                .iter()
                .map(|difference| format!("{name}: {difference}")),
        );
        for (digest, content) in recording["secrets"].as_object().expect("a map") {
            let found = manager::read_blob(&directory, digest).expect(&name);
            assert_eq!(found, text(content).as_bytes(), "{name}: secret {digest}");
        }
    }
    differences
}

#[test]
fn the_unapplied_entries_of_each_release_contain_its_whole_workload() {
    let mut missing = Vec::new();
    for release in &*RELEASES {
        let all = release.recordings.iter().flat_map(changes);
        let found = BTreeSet::from_iter(
            all.map(|change| (text(&change["kind"]), text(&change["outcome"]))),
        );
        for (since, kind, outcome) in WORKLOAD {
            if release.minor >= *since && !found.contains(&(kind, outcome)) {
                missing.push(format!("{}: {kind} {outcome}", release.commit));
            }
        }
    }
    assert!(missing.is_empty(), "{missing:#?}");
}

#[test]
fn the_states_of_each_release_contain_the_results_of_its_workload() {
    let mut missing = Vec::new();
    for release in &*RELEASES {
        let rows = Vec::from_iter(release.recordings.iter().flat_map(recorded_rows));
        for (since, key, content) in [
            (
                1,
                r#"{"history":"#,
                r#""origin":"rollback","message":"","failure":null"#,
            ),
            (1, r#"{"history":"#, r#""failure":""#),
            (1, r#"{"history":"site"#, r#""commit":"#),
            (1, r#"{"file":"#, "digest"),
            (1, r#"{"volume":"#, "_data"),
            (3, r#"{"job":{"service":"cron/web","name":"bad"}"#, "failed"),
            (
                3,
                r#"{"job":{"service":"books/db","name":"backup"}"#,
                "succeeded",
            ),
            (
                3,
                r#"{"job":{"service":"books/db","name":"restore"}"#,
                "succeeded",
            ),
            (4, r#"{"stack":"site-preview"#, ""),
            (4, r#"{"user":"ci"#, "deploy"),
            (5, r#"{"rights":"team"#, "media"),
        ] {
            let matches =
                |row: &(String, String)| row.0.starts_with(key) && row.1.contains(content);
            if release.minor >= since && !rows.iter().any(matches) {
                missing.push(format!("{}: {key} with {content}", release.commit));
            }
        }
    }
    assert!(missing.is_empty(), "{missing:#?}");
}

#[test]
fn each_release_was_killed_in_each_situation() {
    let index = |recording: &Value, name: &str| recording[name].as_u64().expect("an index");
    for release in &*RELEASES {
        let assert_any = |situation: &str, holds: &dyn Fn(&Value) -> bool| {
            let found = release.recordings.iter().any(holds);
            assert!(found, "{}: {situation}", release.commit);
        };
        assert_any("stacks exist only in the log", &|recording| {
            index(recording, "saved") == 1 && recording["rows"].to_string().contains("history")
        });
        assert_any("entries follow saved rows", &|recording| {
            index(recording, "saved") > 1 && !changes(recording).is_empty()
        });
        assert_any("a command was interrupted", &|recording| {
            text(&recording["name"]).contains("-during-")
        });
        assert_any("a change is not known to be committed", &|recording| {
            changes(recording).iter().any(|change| {
                change["outcome"] == "applied"
                    && index(change, "entry") > index(recording, "committed")
            })
        });
        for position in ["saved", "last"] {
            let managers = release.recordings.iter();
            let managers = managers.filter(|one| text(&one["name"]).starts_with("cluster-"));
            let indexes = BTreeSet::from_iter(managers.map(|one| index(one, position)));
            assert!(indexes.len() > 1, "{}: equal `{position}`", release.commit);
        }
    }
}
