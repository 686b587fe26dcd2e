//! Compares a migrated state with the rows that an earlier release has computed from the same data.

use std::collections::{BTreeMap, BTreeSet};

use cluster::State;
use regex::Regex;
use serde_json::Value;

/// Rows as text, by their keys.
pub(crate) type TextRows = BTreeMap<String, String>;

/// Rows that describe the storage, and not what is stored. Specs are compared as part of the objects that use them.
const BOOKKEEPING: [&str; 5] = ["head", "counters", "needs_newer_orc", "spec", "request"];

/// A migration may add rows of other tables, but none of these objects.
const OBJECTS: [&str; 11] = [
    "stack", "service", "history", "task", "volume", "network", "file", "user", "source", "job",
    "target",
];

/// The fields that may differ, each with the last minor version for which it may. A path begins with the name of a table.
const CHANGED: &[(usize, &str)] = &[
    // These have rows of their own.
    (5, "cluster/managers/requests"),
    // The replay records what the backups in its log hold.
    (5, "job/saved_places"),
    // The conversions that each release made when the cluster version rose.
    (
        4,
        r"(service|history)/0/\d+/compose/(userns_mode|x-no-host-access)",
    ),
    (4, "service/1/changed_at"),
    (4, "source/stacks/[^/]+/is_outdated"),
    (3, "source/permits"),
    (2, "service/1/home"),
    (3, "job/ADDED"),
    // Deadlines, doubts about revisions, and wording follow today's rules.
    (5, "history/1/assessment(/excused|$)"),
    (5, "history/1/assessment/watch/(since|reports_due_at)"),
    (4, "history/1/(guard/(deadline|paused_at)|assessment)"),
    (4, r"history/1/revisions/\d+/rollout/failed"),
    (4, "job/is_outdated"),
    // `down -v` of a stack that is down already now also forgets where its host paths were.
    (4, "homes$"),
];

/// Returns the differences between a migrated state and the rows of release `0.minor`.
pub(crate) fn differences(state: State, minor: usize, recorded: &TextRows) -> Vec<String> {
    let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
    let rows = state.into_rows();
    let rows = TextRows::from_iter(rows.iter().map(|(key, value)| (text(key), text(value))));
    let (old, new) = (objects(recorded), objects(&rows));

    let allowed = CHANGED.iter().filter(|(until, _)| minor <= *until);
    let allowed = Vec::from_iter(allowed.map(|(_, path)| *path)).join("|");
    let allowed = Regex::new(&format!("^({allowed})($|/)")).expect("a pattern");
    let mut found = Vec::new();
    for key in BTreeSet::from_iter(old.keys().chain(new.keys())) {
        let mut changes = Vec::new();
        match (old.get(key), new.get(key)) {
            (Some(old), Some(new)) => compare(old, new, table_of(key), &mut changes),
            (Some(_), None) => changes.push((format!("{}/LOST", table_of(key)), String::new())),
            _ if OBJECTS.contains(&table_of(key)) => {
                changes.push((format!("{}/ADDED", table_of(key)), String::new()));
            }
            _ => {}
        }
        changes.retain(|(path, _)| !allowed.is_match(path));
        found.extend(
            changes
                .iter()
                .map(|(path, how)| format!("{path} of {key} {how}")),
        );
    }
    found
}

/// Returns the table of a row, whose key is either `"TABLE"` or `{"TABLE":NAME}`.
fn table_of(key: &str) -> &str {
    key.split('"').nth(1).expect("a key")
}

/// Returns the stored objects by their keys. They contain their specs instead of hashes, and have no version counters.
fn objects(rows: &TextRows) -> BTreeMap<&str, Value> {
    let mut objects = BTreeMap::new();
    for (key, row) in rows {
        if !BOOKKEEPING.contains(&table_of(key)) {
            let mut object = serde_json::from_str(row).expect("JSON");
            normalize(&mut object, rows);
            objects.insert(key.as_str(), object);
        }
    }
    // Releases up to 0.5 stored the stacks of a source in its row.
    for (key, stack) in Vec::from_iter(objects.extract_if(.., |key, _| table_of(key) == "followed"))
    {
        let key: Value = serde_json::from_str(key).expect("JSON");
        let (source, name) = (
            &key["followed"][0],
            key["followed"][1].as_str().expect("a name"),
        );
        let source = objects.get_mut(format!(r#"{{"source":{source}}}"#).as_str());
        source.expect("a source")["stacks"][name] = stack;
    }
    objects
}

fn normalize(value: &mut Value, rows: &TextRows) {
    match value {
        Value::String(hash) => {
            if let Some(spec) = rows.get(&format!(r#"{{"spec":"{hash}"}}"#)) {
                *value = serde_json::from_str(spec).expect("JSON");
            }
        }
        Value::Array(items) => items.iter_mut().for_each(|item| normalize(item, rows)),
        Value::Object(fields) => {
            fields.remove("version");
            fields.values_mut().for_each(|field| normalize(field, rows));
        }
        _ => {}
    }
}

/// Collects the paths at which a value is not the recorded one. It may have further fields.
fn compare(old: &Value, new: &Value, path: &str, changes: &mut Vec<(String, String)>) {
    match (old, new) {
        (Value::Object(fields), Value::Object(_)) => {
            for (name, old) in fields {
                compare(old, &new[name], &format!("{path}/{name}"), changes);
            }
        }
        (Value::Array(old), Value::Array(new)) if new.len() == old.len() => {
            for (index, (old, new)) in old.iter().zip(new).enumerate() {
                compare(old, new, &format!("{path}/{index}"), changes);
            }
        }
        _ if old != new => changes.push((path.to_owned(), format!("was {old}, and is {new}"))),
        _ => {}
    }
}
