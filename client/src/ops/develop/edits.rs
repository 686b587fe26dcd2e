//! Notices that the rules in the Compose files differ from those of the running watch.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use compose_spec::{LoadRequest, Loaded, Watch};
use notify::{Config, EventKindMask, RecommendedWatcher, RecursiveMode, Watcher};
use tokio::sync::Notify;

use super::scan::{Stamp, stamp};
use crate::project::files::DiskFiles;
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

    /// Watches the directories of the files, because editors replace a file. A failure only costs the warning.
    fn watch(&self, event: Arc<Notify>) -> Option<RecommendedWatcher> {
        let kinds = Config::default().with_event_kinds(EventKindMask::CORE);
        let mut watcher = RecommendedWatcher::new(move |_| event.notify_one(), kinds).ok()?;
        let targets = Vec::from_iter(
            self.files
                .keys()
                .filter_map(|file| file.canonicalize().ok()),
        );
        let files = self.files.keys().chain(&targets).map(PathBuf::as_path);
        for directory in files.filter_map(Path::parent) {
            let _ = watcher.watch(directory, RecursiveMode::NonRecursive);
        }
        Some(watcher)
    }

    /// Warns after each change of the rules. Never returns.
    pub(super) async fn report(mut self, to_load: &LoadRequest, output: &dyn Report) {
        let event = Arc::new(Notify::new());
        let _watcher = self.watch(event.clone());
        // A file may have changed since it was loaded.
        event.notify_one();
        loop {
            event.notified().await;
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
