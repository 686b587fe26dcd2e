//! The description of a backup, as the host and the tags of its snapshot.

use cluster::Timestamp;
use cluster::jobs::{Saved, Snapshot};
use percent_encoding::{
    AsciiSet, CONTROLS, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode,
};
use serde_json::Value;

pub(crate) const COMPLETE: &str = "complete";
const BEFORE_UPDATE: &str = "before-update";
/// All that could mean something in a tag or a pattern.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'/');
/// The same for a note, which is no pattern. A comma would end its tag.
const ESCAPED_IN_NOTES: &AsciiSet = &CONTROLS.add(b',').add(b'%').add(b' ');

/// Returns the name of a mount in a snapshot: `var_lib_mysql` for `/var/lib/mysql`.
#[must_use]
pub fn name_of_mount(target: &str) -> String {
    let escaped = utf8_percent_encode(target.trim_matches('/'), ESCAPED);
    escaped.to_string().replace('/', "_")
}

pub(crate) fn tag_of_note(note: &str) -> String {
    utf8_percent_encode(note, ESCAPED_IN_NOTES).to_string()
}

pub(crate) fn tags(labels: &Snapshot) -> Vec<String> {
    let mount = |own: &Saved| match own.empty {
        Some((user, group, mode)) => format!(
            "mount={}:{user}:{group}:{mode:o}",
            name_of_mount(&own.target)
        ),
        None => format!("mount={}", name_of_mount(&own.target)),
    };
    (labels.mounts.iter().map(mount))
        .chain((labels.revision > 0).then(|| format!("revision={}", labels.revision)))
        .chain(labels.is_before_update.then(|| BEFORE_UPDATE.to_owned()))
        .chain(labels.is_complete.then(|| COMPLETE.to_owned()))
        .chain(labels.notes.iter().map(|note| tag_of_note(note)))
        .collect()
}

pub(crate) fn backup_arguments(labels: &Snapshot) -> Vec<String> {
    // Paths differ between nodes, and a moved service must continue its series.
    let fixed = ["backup", "--group-by", "host", "--host", &labels.series].map(str::to_owned);
    fixed
        .into_iter()
        .chain(tags(labels).into_iter().map(|tag| format!("--tag={tag}")))
        .collect()
}

/// Reads an entry of `restic snapshots`.
pub(crate) fn read(entry: &Value) -> Snapshot {
    let text = |key: &str| entry[key].as_str().unwrap_or_default().to_owned();
    let at = text("time").parse::<jiff::Timestamp>().unwrap_or_default();
    let mut snapshot = Snapshot {
        id: text("id"),
        at: Timestamp(at.as_millisecond().try_into().unwrap_or_default()),
        series: text("hostname"),
        bytes: entry["summary"]["total_bytes_processed"]
            .as_u64()
            .unwrap_or_default(),
        ..Snapshot::default()
    };
    for tag in entry["tags"]
        .as_array()
        .into_iter()
        .flatten()
        .filter_map(Value::as_str)
    {
        match tag.split_once('=') {
            None if tag == COMPLETE => snapshot.is_complete = true,
            None if tag == BEFORE_UPDATE => snapshot.is_before_update = true,
            Some(("revision", number)) => snapshot.revision = number.parse().unwrap_or_default(),
            Some(("mount", rest)) => snapshot.mounts.push(saved(rest)),
            _ => snapshot
                .notes
                .push(percent_decode_str(tag).decode_utf8_lossy().into_owned()),
        }
    }
    snapshot
}

fn saved(text: &str) -> Saved {
    let mut parts = text.split(':');
    let path = parts.next().unwrap_or_default().replace('_', "/");
    let mut number = |radix| u32::from_str_radix(parts.next()?, radix).ok();
    let mut empty = || Some((number(10)?, number(10)?, number(8)?));
    Saved {
        target: format!("/{}", percent_decode_str(&path).decode_utf8_lossy()),
        empty: empty(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_path_survives_as_a_tag_and_a_pattern() {
        let mount = |target: &str, empty| Saved {
            target: target.to_owned(),
            empty,
        };
        let labels = Snapshot {
            series: "orc-1".to_owned(),
            revision: 7,
            is_before_update: true,
            mounts: vec![
                mount("/var/lib/my_sql", None),
                mount("/a,b/*:[ü] %5F", Some((999, 0, 0o1700))),
            ],
            notes: vec!["image=1".to_owned(), "data=1-a:a, %2C".to_owned()],
            ..Snapshot::default()
        };
        let arguments = backup_arguments(&labels);
        let tags = Vec::from_iter(
            arguments
                .iter()
                .filter_map(|own| own.strip_prefix("--tag=")),
        );
        assert!(
            !tags.concat().contains([',', '*', '[', ' ', '/']),
            "{tags:?}"
        );
        assert_eq!(
            read(&serde_json::json!({"hostname": "orc-1", "tags": tags})),
            labels
        );
    }
}
