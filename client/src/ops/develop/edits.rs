//! Notices that the rules in the Compose files differ from those of the running watch.

use std::collections::BTreeMap;
use std::path::PathBuf;

use compose_spec::{LoadRequest, Loaded, Watch};

use super::scan::{Stamp, stamp};
use crate::files::DiskFiles;
use crate::limits::WATCH_RULES;
use crate::report::Report;

pub(super) struct Edits {
    files: BTreeMap<PathBuf, Stamp>,
    rules: BTreeMap<String, Vec<Watch>>,
}

impl Edits {
    pub(super) fn new(loaded: &Loaded) -> Self {
        let services = loaded.project.iter().flat_map(|project| &project.services);
        let rules = services
            .filter_map(|(name, service)| Some((name.clone(), service.develop.clone()?.watch)));
        Self {
            files: stamps(loaded.sources.paths().map(PathBuf::from)),
            rules: rules.collect(),
        }
    }

    /// Warns after each change of the rules. Never returns.
    pub(super) async fn report(mut self, to_load: &LoadRequest, output: &dyn Report) {
        loop {
            // The watcher reports only the paths in the rules, and Compose files are usually outside of them.
            tokio::time::sleep(WATCH_RULES).await;
            let files = stamps(self.files.keys().cloned());
            if std::mem::replace(&mut self.files, files) == self.files {
                continue;
            }
            let loaded = compose_spec::load(to_load, &DiskFiles::new(to_load));
            let rules = Self::new(&loaded).rules;
            if loaded.project.is_some() && rules != self.rules {
                output.warning("the rules in `develop.watch` have changed; start this command again to use them");
                self.rules = rules;
            }
        }
    }
}

fn stamps(paths: impl Iterator<Item = PathBuf>) -> BTreeMap<PathBuf, Stamp> {
    let stamped = paths.map(|path| {
        let found = path.metadata().ok().and_then(|found| stamp(&found));
        (path, found)
    });
    stamped.collect()
}
