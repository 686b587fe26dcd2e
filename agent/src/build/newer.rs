//! Finds out whether the sources of an image have changed since it was built.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::{Duration, Instant, SystemTime};

use api::node::{NewerFilesReply, NewerFilesRequest};
use dockerfile::{IgnoreFile, Pattern};
use images::copy::Tree;
use serde::{Deserialize, Serialize};

use super::log::record_path;
use super::search::{expand, join};
use super::{Build, Builder, locked};
use crate::limits::NEWER_FILES_AT_LEAST;

/// The files that the last build of an image read.
#[derive(Serialize, Deserialize)]
struct Record {
    image: String,
    started: SystemTime,
    patterns: BTreeSet<String>,
    ignore: String,
}

impl Build {
    pub(super) fn remember_sources(&self, image: &str, started: SystemTime) {
        let record = Record {
            image: image.to_owned(),
            started,
            patterns: locked(&self.read).clone(),
            ignore: self.request.ignore.clone(),
        };
        let text = serde_json::to_vec(&record).unwrap_or_default();
        for name in self.request.names.iter().filter(|_| !image.is_empty()) {
            super::write_record(
                &record_path(&self.builder.directory, "sources", name),
                &text,
            );
        }
    }
}

impl Builder {
    /// Counts the sources that changed after the last build. This is only advice, so it may stop early. Blocking.
    fn count_newer_files(&self, request: &NewerFilesRequest) -> u64 {
        let until = Instant::now() + Duration::from_millis(request.patience_ms);
        let context = Path::new(&request.context);
        let (Some(record), Ok(tree)) = (self.current_record(&request.name), Tree::open(context))
        else {
            return 0;
        };
        let ignore = IgnoreFile::parse(&record.ignore);
        let patterns = record.patterns.iter();
        let mut open: Vec<String> = patterns
            .flat_map(|text| expand(&tree, Pattern::new(text).as_str(), &ignore, false))
            .collect();
        let is_newer = |path: &Path| {
            path.symlink_metadata()
                .and_then(|file| file.modified())
                .is_ok_and(|time| time > record.started)
        };
        let mut newer = BTreeSet::from([Path::new(&request.dockerfile).to_owned()]);
        newer.retain(|path| is_newer(path));
        let mut count = 0;
        while let Some(name) = open
            .pop()
            .filter(|_| count < NEWER_FILES_AT_LEAST || Instant::now() < until)
        {
            count += 1;
            let (path, is_included) = (context.join(&name), ignore.excluded_by(&name).is_none());
            if !path.symlink_metadata().is_ok_and(|file| file.is_dir()) {
                newer.extend((is_included && is_newer(&path)).then_some(path));
            } else if (is_included || ignore.may_include_below(&name)) && !path.ends_with(".git") {
                open.extend(
                    tree.names(Path::new(&name))
                        .iter()
                        .map(|file| join(&name, file)),
                );
            }
        }
        newer.len() as u64
    }

    /// Returns the number of newer files, and what a client needs to count the ones on its own machine.
    pub(crate) fn newer_files(&self, request: &NewerFilesRequest) -> NewerFilesReply {
        let Some(record) = self.current_record(&request.name) else {
            return NewerFilesReply::default();
        };
        let since_epoch = record.started.duration_since(SystemTime::UNIX_EPOCH);
        NewerFilesReply {
            count: self.count_newer_files(request),
            sources: Vec::from_iter(record.patterns),
            started_at_ms: since_epoch.map_or(0, |time| time.as_millis().try_into().unwrap_or(0)),
        }
    }

    /// Returns the record of a name, unless the name now belongs to an image from elsewhere.
    fn current_record(&self, name: &str) -> Option<Record> {
        let text = std::fs::read(record_path(&self.directory, "sources", name)).ok()?;
        let record: Record = serde_json::from_slice(&text).ok()?;
        (self.images.get(name).ok()??.id == record.image).then_some(record)
    }
}
