//! Fails if this program would misread what the earlier releases have stored or sent. See `README.md` beside it.

mod objects;
mod relabel;

use std::collections::BTreeSet;
use std::fs;
use std::io::BufReader;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use cluster::compose_spec::{LoadRequest, MemoryFiles, load};
use cluster::feed::{Publisher, Reader};
use cluster::rows::Rows;
use cluster::view::ClusterView;
use cluster::{ClusterVersion, NodeId, StackSpec, State, Timestamp};
use lzma_rust2::XzReader;
use regex::Regex;
use serde_json::{Value, from_value, json};

const KEEP_DATA: &str = "The data of an earlier release would open with other objects. Correct its replay in \
    cluster/src/legacy; see tests/upgrade/README.md. Do not record the samples again.";
const KEEP_HASH: &str = "The first `up` after an upgrade would replace containers. Let only attributes that the last release \
    refused change the hash; see tests/upgrade/README.md.";
const KEEP_MESSAGES: &str = "Nodes of the last release would misread this message. Only add fields that have a default; see \
    tests/upgrade/README.md.";

/// The samples, each with the minor version of its release.
static SAMPLES: LazyLock<Vec<(usize, Value)>> = LazyLock::new(|| {
    // The first release has another format, and `engine` tests its migration.
    let releases = include_str!("releases.txt").lines().enumerate().skip(1);
    let samples = releases.flat_map(|(minor, commit)| {
        samples_of(commit)
            .into_iter()
            .map(move |sample| (minor, sample))
    });
    samples.collect()
});

fn samples_of(release: &str) -> Vec<Value> {
    let file = root().join(format!("tests/upgrade/samples/{release}/logs.jsonl.xz"));
    let lines = BufReader::new(XzReader::new(fs::File::open(file).expect("samples"), true));
    let samples = serde_json::Deserializer::from_reader(lines).into_iter();
    let samples: Vec<Value> = samples.map(|sample| sample.expect("JSON")).collect();
    assert!(samples.len() >= 20);
    samples
}

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

fn text(value: &Value) -> &str {
    value.as_str().expect("a text")
}

fn list(value: &Value) -> &[Value] {
    value.as_array().expect("a list")
}

fn stored_rows(sample: &Value) -> Rows {
    let mut rows = Rows::default();
    for row in list(&sample["rows"]) {
        rows.push(text(&row[0]).as_bytes(), text(&row[1]).as_bytes());
    }
    rows
}

/// Splits a list of changes into entries as a manager forms them: decisions come first, and all have the same time.
fn entries(log: &str) -> Vec<String> {
    const DECISIONS: [&str; 13] = [
        "put_network",
        "grow_network",
        "allocate",
        "create_task",
        "assign_slots",
        "update",
        "finish_rollout",
        "fail_rollout",
        "supervise",
        "open_gate",
        "set_outdated",
        "set_desired",
        "forget",
    ];
    let changes: Vec<Value> = serde_json::from_str(log).expect("JSON");
    let is_decision = |change: &Value| {
        DECISIONS
            .iter()
            .any(|kind| change["kind"].get(kind).is_some())
    };
    let entries = changes
        .chunk_by(|one, next| one["at"] == next["at"] && (is_decision(one) || !is_decision(next)));
    entries.map(|entry| json!(entry).to_string()).collect()
}

/// Checks that a message has all fields of an earlier one, with their values.
fn assert_extends(new: &Value, old: &Value, path: &str) {
    match old {
        Value::Object(fields) => fields
            .iter()
            .for_each(|(key, old)| assert_extends(&new[key], old, &format!("{path}/{key}"))),
        Value::Array(items) => items
            .iter()
            .enumerate()
            .for_each(|(at, old)| assert_extends(&new[at], old, path)),
        _ => assert_eq!(new, old, "{path}: {KEEP_MESSAGES}"),
    }
}

#[test]
fn logs_of_earlier_releases_lead_to_the_same_objects() {
    let empty = relabel::with_release(&State::new().into_rows(), ClusterVersion::FIRST);
    let mut differences = Vec::new();
    for (number, (minor, sample)) in SAMPLES.iter().enumerate() {
        let entries = entries(text(&sample["log"]));
        let entries = entries.iter().map(String::as_bytes);
        let state = State::migrate(&empty, entries, Timestamp::default()).expect(KEEP_DATA);
        let recorded = from_value::<Vec<_>>(sample["rows"].clone()).expect("rows");
        let found = objects::differences(state, *minor, &recorded.into_iter().collect());
        differences.extend(found.iter().map(|one| format!("0.{minor}/{number}: {one}")));
    }
    assert!(
        differences.is_empty(),
        "{}\n{KEEP_DATA}",
        differences.join("\n")
    );
}

#[test]
fn services_keep_their_hash() {
    let request = LoadRequest {
        working_dir: "/work".into(),
        ..LoadRequest::default()
    };
    for file in SAMPLES
        .iter()
        .flat_map(|(_, sample)| list(&sample["files"]))
    {
        let project = load(
            &request,
            &MemoryFiles::fixture(&request.working_dir, text(&file[0])),
        )
        .project;
        for (name, spec) in StackSpec::from_project(&project.unwrap(), &Default::default())
            .unwrap()
            .services
        {
            assert_eq!(
                spec.hash,
                file[1]["services"][name]["hash"],
                "{KEEP_HASH}\n{}",
                text(&file[0])
            );
        }
    }
}

#[test]
fn assignments_and_views_are_understood_in_both_directions() {
    let parts = |feed: &[u8]| -> Value {
        serde_json::Deserializer::from_slice(feed)
            .into_iter::<Value>()
            .flatten()
            .collect()
    };
    let previous = SAMPLES
        .iter()
        .filter(|(minor, _)| *minor == ClusterVersion::PREVIOUS.1 as usize);
    for (_, sample) in previous {
        let state = State::migrate(
            &stored_rows(sample),
            std::iter::empty(),
            Timestamp::default(),
        );
        let (state, node, waits) = (state.expect(KEEP_DATA), NodeId(1), Default::default());
        let old_feed = text(&sample["feed"]).as_bytes();
        assert!(Reader::default().read(old_feed).is_ok(), "{KEEP_MESSAGES}");
        from_value::<Vec<cluster::view::StackView>>(sample["stacks"].clone()).expect(KEEP_MESSAGES);
        from_value::<Option<ClusterView>>(sample["cluster"].clone()).expect(KEEP_MESSAGES);
        let mut publisher = Publisher::default();
        publisher.subscribe(node, 0);
        let feed = publisher.publish(&state, &[], [node].into())[&node].concat();
        assert_extends(&parts(&feed), &parts(old_feed), "feed");
        let stacks: Vec<_> = state
            .stacks
            .keys()
            .map(|name| state.stack_view(name, &waits))
            .collect();
        for (name, new) in [
            ("stacks", json!(stacks)),
            ("assignments", json!(state.assignments(node))),
            ("cluster", json!(state.cluster_view(&waits))),
        ] {
            let mut old = sample[name].clone();
            // The clients of 0.5 do not read this field.
            if let Some(fields) = old.as_object_mut() {
                fields.remove("shortages");
            }
            assert_extends(&new, &old, name);
        }
    }
}

#[test]
fn the_cluster_version_is_that_of_the_program() {
    assert_eq!(
        ClusterVersion::parse(env!("CARGO_PKG_VERSION")),
        Some(ClusterVersion::CURRENT)
    );
}

/// Returns the sources below a directory, without their comments.
fn sources(path: &Path) -> String {
    if path.is_dir() {
        let entries = fs::read_dir(path).expect("a directory");
        return String::from_iter(entries.map(|entry| sources(&entry.expect("an entry").path())));
    }
    let all = fs::read_to_string(path).expect("a source");
    all.lines()
        .flat_map(|line| [line.split("//").next().unwrap_or_default(), "\n"])
        .collect()
}

/// Samples cannot contain every variant of every type. This list notices changes to the others.
#[test]
fn each_change_of_a_stored_or_sent_type_is_deliberate() {
    let definition = Regex::new(concat!(
        r"(?m)^#\[derive\([^\]]*Serialize[^\]]*\]\n((?:#.*\n)*.*(?:;$|\{\n(?s:.*?)\n\}))",
        r"|^((?:message|service) .*(?:\} *$|\{ *\n(?s:.*?)\n\}))",
    ))
    .unwrap();
    let mut found = BTreeSet::new();
    for directory in [
        "agent/src",
        "api/proto",
        "api/src",
        "cluster/src",
        "compose-spec/src/manifest",
        "compose-spec/src/project/probe.rs",
        "engine/src",
        "images/src",
        "manager/src",
        "runtime/src",
    ] {
        for one in definition.captures_iter(&sources(&root().join(directory))) {
            let words = one
                .get(1)
                .or(one.get(2))
                .unwrap()
                .as_str()
                .split_whitespace();
            let words: Vec<_> = words
                .filter(|word| *word != "pub" && !word.starts_with("pub("))
                .collect();
            found.insert(format!("{directory}: {}\n", words.join(" ")));
        }
    }
    let path = root().join("tests/upgrade/types.txt");
    if std::env::var_os("BLESS").is_some() {
        fs::write(&path, String::from_iter(found.clone())).unwrap();
    }
    let known = fs::read_to_string(path)
        .unwrap()
        .split_inclusive('\n')
        .map(str::to_owned)
        .collect();
    let changed = String::from_iter(found.symmetric_difference(&known).cloned());
    assert!(
        changed.is_empty(),
        "{changed}\nCheck these types against tests/upgrade/README.md, then run this test with BLESS=1."
    );
}
