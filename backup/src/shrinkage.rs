//! Recognizes a backup that has lost most of its size, as when a dump fails in front of `gzip`.

use cluster::jobs::{Mark, Snapshot};

use crate::limits::{SHRUNK_DUMP_FACTOR, SHRUNK_FILES_FACTOR, SMALLEST_COMPARED_BYTES};

/// Returns the earlier and the new size if `new` is much smaller than the last good backup of the same data. `old`
/// begins with the oldest snapshot. `files_bytes` is the size of the files beside a dump, which could hide its loss.
#[must_use]
pub fn shrinkage(old: &[Snapshot], new: &Snapshot, files_bytes: Option<u64>) -> Option<(u64, u64)> {
    // A restored site continues the series of its original.
    let is_comparable = |backup: &&Snapshot| {
        backup.is_complete
            && !backup.has(Mark::Shrunk)
            && !backup.has(Mark::Damaged)
            && new.series.starts_with(&backup.series)
            && backup.has_dump() == new.has_dump()
            && backup.data_missing_from(new).is_empty()
    };
    // After a restore, the data comes from that backup.
    let mut sources = old
        .iter()
        .rev()
        .filter_map(|event| match event.restored_id() {
            Some(id) => old.iter().find(|backup| backup.id == id),
            None => Some(event),
        });
    let last = sources.find(is_comparable)?;
    let last_files = old
        .iter()
        .find(|files| files.id == last.files_id() && files.id != last.id);
    let compare = |before: u64, now: u64, factor| {
        (before >= SMALLEST_COMPARED_BYTES && now < before / factor).then_some((before, now))
    };
    let factor = if new.has_dump() {
        SHRUNK_DUMP_FACTOR
    } else {
        SHRUNK_FILES_FACTOR
    };
    compare(last.bytes, new.bytes, factor)
        .or_else(|| compare(last_files?.bytes, files_bytes?, SHRUNK_FILES_FACTOR))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dump_and_its_files_are_each_compared_with_the_last_good_backup() {
        let backup = |id: &str, bytes| Snapshot {
            id: id.to_owned(),
            bytes,
            is_complete: id != "files",
            notes: vec!["dump".to_owned()],
            ..Snapshot::default()
        };
        let mut old = [
            backup("good", 1_000),
            backup("files", 90_000),
            backup("shrunk", 20),
        ];
        old[0].set_files_id("files");
        old[2].mark(Mark::Shrunk);
        for (dump, files, expected) in [
            (20, 90_000, Some((1_000, 20))),
            (1_000, 0, Some((90_000, 0))),
            (300, 4_000, None),
        ] {
            assert_eq!(shrinkage(&old, &backup("new", dump), Some(files)), expected);
        }
        assert_eq!(
            shrinkage(&[backup("tiny", 50)], &backup("new", 0), None),
            None
        );
    }
}
