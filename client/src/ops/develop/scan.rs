//! Turns the kernel's events into lists of changed files.
//!
//! On Linux, directories are watched one by one, so that ignored trees cost nothing. An event is only a reason to look at a path.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File, Metadata};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, sync_channel};
use std::time::Instant;

use notify::{Config, ErrorKind, Event, EventKindMask, RecommendedWatcher, RecursiveMode, Watcher};
use tokio::sync::watch;

use super::rules::Rule;
use crate::failure::{Context, Failure, Outcome};
use crate::limits::{WATCH_EVENTS, WATCH_SAVE};

/// On macOS, whole trees are watched, because each further directory would restart the stream of events.
const IS_MACOS: bool = !cfg!(all(target_os = "linux", not(client_only)));

/// The numbers that show a change of a file. All directories have the same.
pub(super) type Stamp = Option<(u64, u64, i64, i64)>;

pub(super) fn stamp(file: &Metadata) -> Stamp {
    (!file.is_dir()).then(|| (file.ino(), file.size(), file.ctime(), file.ctime_nsec()))
}

/// Opens a file without following a link, or waiting for a pipe that has taken its place.
pub(super) fn open(path: &Path) -> std::io::Result<File> {
    let flags = rustix::fs::OFlags::NOFOLLOW | rustix::fs::OFlags::NONBLOCK;
    File::options()
        .read(true)
        .custom_flags(flags.bits().cast_signed())
        .open(path)
}

/// Returns whether a path leads to a file that has another name. A link may have taken the place of a directory above it, and
/// macOS still finds a file after the case of its name has changed.
pub(super) fn is_alias(path: &Path) -> bool {
    let is_other = |path: &Path| path.canonicalize().is_ok_and(|real| real != path);
    path.parent().is_some_and(is_other) || IS_MACOS && !path.is_symlink() && is_other(path)
}

pub(super) struct Scanner {
    rules: Vec<Rule>,
    /// The directories in which the search for the rules' paths starts.
    tops: BTreeSet<PathBuf>,
    watcher: RecommendedWatcher,
    events: Receiver<Vec<PathBuf>>,
    has_lost_events: Arc<AtomicBool>,
    /// All watched directories, and the files that match.
    known: BTreeMap<PathBuf, Stamp>,
    /// Paths that may be in the middle of a save, with the time to look again.
    doubtful: BTreeMap<PathBuf, Instant>,
    changed: BTreeSet<PathBuf>,
    /// False only while it waits for an event. Reading a large tree takes seconds.
    pub(super) is_busy: watch::Sender<bool>,
}

impl Scanner {
    /// Starts watching, and returns the paths that exist.
    pub(super) fn start(rules: Vec<Rule>, project: &Path) -> Outcome<(Self, BTreeSet<PathBuf>)> {
        let (sender, events) = sync_channel(WATCH_EVENTS);
        let has_lost_events = Arc::new(AtomicBool::new(false));
        let lost = has_lost_events.clone();
        let handle = move |event: notify::Result<Event>| {
            let paths = event
                .ok()
                .filter(|event| !event.need_rescan())
                .map(|event| event.paths);
            if paths.is_none_or(|paths| sender.try_send(paths).is_err()) {
                lost.store(true, Ordering::SeqCst);
                let _ = sender.try_send(Vec::new());
            }
        };
        let kinds =
            Config::default().with_event_kinds(EventKindMask::CORE | EventKindMask::ACCESS_CLOSE);
        let watcher = Watcher::new(handle, kinds).map_err(|error| {
            Failure::new("cannot watch files")
                .because(&error)
                .hint("run `sudo sysctl fs.inotify.max_user_instances=1024`")
        })?;
        let top = |rule: &Rule| match rule.root.starts_with(project) {
            true => Some(project.to_owned()),
            false => rule
                .root
                .ancestors()
                .skip(1)
                .find(|above| above.is_dir())
                .or(Some(&rule.root))
                .map(Path::to_owned),
        };
        let mut scanner = Self {
            tops: rules.iter().filter_map(top).collect(),
            rules,
            watcher,
            events,
            has_lost_events,
            known: BTreeMap::new(),
            doubtful: BTreeMap::new(),
            changed: BTreeSet::new(),
            is_busy: watch::Sender::new(true),
        };
        for top in scanner.tops.iter().filter(|_| IS_MACOS) {
            let watched = scanner.watcher.watch(top, RecursiveMode::Recursive);
            watched.doing(|| format!("cannot watch `{}`", top.display()))?;
        }
        scanner.compare_all()?;
        let existing = std::mem::take(&mut scanner.changed);
        Ok((scanner, existing))
    }

    /// Waits for changes. Returns the paths that were written, created or removed.
    pub(super) fn next(&mut self) -> Outcome<BTreeSet<PathBuf>> {
        let mut held_until = None;
        loop {
            // A removal that may be a save comes before the changes that followed it, unless removals never end.
            let last_doubt = self.doubtful.values().max().copied();
            if !self.changed.is_empty() {
                held_until = held_until.or(last_doubt);
                if self.doubtful.values().all(|due| Some(*due) > held_until) {
                    break;
                }
            }
            let first = self.events.try_recv().or_else(|_| self.wait());
            if first == Err(RecvTimeoutError::Disconnected) {
                return Err(Failure::new(
                    "the kernel no longer reports changes of files",
                ));
            }
            let events = first
                .into_iter()
                .chain(self.events.try_iter().take(WATCH_EVENTS));
            for path in BTreeSet::from_iter(events.flatten()) {
                self.look(&path, Reason::Event)?;
            }
            if self.has_lost_events.swap(false, Ordering::SeqCst) {
                self.compare_all()?;
            }
            let now = Instant::now();
            for (path, _) in Vec::from_iter(self.doubtful.extract_if(.., |_, due| *due <= now)) {
                self.look(&path, Reason::SecondLook)?;
            }
            // Its files were probably moved with it, and nothing above it is watched that would report its return.
            if let Some(top) = self.tops.iter().find(|top| !top.is_dir()) {
                let message = format!("cannot watch `{}`: it was moved or deleted", top.display());
                return Err(
                    Failure::new(message).hint("run `orc watch` again in the project's directory")
                );
            }
        }
        Ok(std::mem::take(&mut self.changed))
    }

    /// Waits for an event, or until a doubtful path is due.
    fn wait(&self) -> Result<Vec<PathBuf>, RecvTimeoutError> {
        self.is_busy.send_replace(false);
        let event = match self.doubtful.values().min() {
            Some(due) => self
                .events
                .recv_timeout(due.saturating_duration_since(Instant::now())),
            None => self.events.recv().map_err(RecvTimeoutError::from),
        };
        self.is_busy.send_replace(true);
        event
    }

    fn compare_all(&mut self) -> Outcome {
        self.tops
            .clone()
            .iter()
            .try_for_each(|top| self.look(top, Reason::Search))
    }

    fn look(&mut self, path: &Path, reason: Reason) -> Outcome {
        if !self.rules.iter().any(|rule| rule.leads_to_match(path)) {
            return Ok(());
        }
        let found = fs::symlink_metadata(path)
            .ok()
            .filter(|found| found.is_dir() || found.is_file() || found.is_symlink())
            .filter(|_| reason == Reason::Search || !is_alias(path));
        let (before, now) = (self.known.get(path).copied(), found.as_ref().map(stamp));
        if before == now && (now.is_none() || reason == Reason::Search && now != Some(None)) {
            return Ok(());
        }
        let is_open = || open(path).is_ok_and(|file| host_ops::file::is_being_written(&file));
        let is_open = found
            .as_ref()
            .is_some_and(|found| found.is_file() && is_open());
        // Editors remove a file before they write it again, and the kernel reports a close before it has finished it.
        if reason != Reason::SecondLook && (is_open || found.is_none()) {
            self.doubtful
                .insert(path.to_owned(), Instant::now() + WATCH_SAVE);
            return Ok(());
        }
        if is_open {
            return Ok(());
        }
        self.doubtful.remove(path);
        if before == Some(None) && now != before {
            for gone in self.known_below(path) {
                self.record(&gone, None);
            }
        }
        if now != Some(None) || before != now {
            self.record(path, now);
        }
        match now {
            Some(None) => self.search(path),
            _ => Ok(()),
        }
    }

    fn record(&mut self, path: &Path, stamp: Option<Stamp>) {
        let before = match stamp {
            Some(stamp) => self.known.insert(path.to_owned(), stamp),
            None => self.known.remove(path),
        };
        if before == Some(None) && !IS_MACOS {
            // The kernel has ended the watch, unless the directory was moved.
            let _ = self.watcher.unwatch(path);
        }
        if self.rules.iter().any(|rule| rule.matches(path)) {
            self.changed.insert(path.to_owned());
        }
    }

    /// Watches a directory, and then reads it, because files may have arrived before.
    fn search(&mut self, directory: &Path) -> Outcome {
        if !IS_MACOS
            && let Err(error) = self.watcher.watch(directory, RecursiveMode::NonRecursive)
            && matches!(error.kind, ErrorKind::MaxFilesWatch)
        {
            let message = format!(
                "cannot watch `{}`: too many directories for the kernel's limit `fs.inotify.max_user_watches`",
                directory.display()
            );
            return Err(Failure::new(message).hint("add large trees to `ignore`, or run `sudo sysctl fs.inotify.max_user_watches=1048576`"));
        }
        let entries = fs::read_dir(directory).into_iter().flatten().flatten();
        let mut paths = BTreeSet::from_iter(entries.map(|entry| entry.path()));
        paths.extend(
            self.known_below(directory)
                .into_iter()
                .filter(|path| path.parent() == Some(directory)),
        );
        paths
            .iter()
            .try_for_each(|path| self.look(path, Reason::Search))
    }

    fn known_below(&self, directory: &Path) -> Vec<PathBuf> {
        let after = self
            .known
            .range(directory.to_owned()..)
            .map(|(path, _)| path);
        after
            .take_while(|path| path.starts_with(directory))
            .filter(|path| *path != directory)
            .cloned()
            .collect()
    }
}

/// Why a path is looked at.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Reason {
    /// The kernel has named it. Two writes in one tick of its clock can leave the same stamp.
    Event,
    Search,
    SecondLook,
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use serde_json::{from_value, json};

    use super::super::Inbox;
    use super::super::rules::real_path;
    use super::*;

    #[test]
    fn changes_are_found_with_and_without_their_events() {
        for loses_events in [false, true] {
            let directory = tempfile::tempdir().unwrap();
            let top = real_path(directory.path());
            let watch =
                from_value(json!({"action": "restart", "path": "a/src", "ignore": ["skip"]}))
                    .unwrap();
            let (mut scanner, _) = Scanner::start(
                vec![Rule::new("web", &Default::default(), &watch, &top)],
                &top,
            )
            .unwrap();
            for (script, expect) in [
                (
                    "mkdir -p a/src/d/e a/src/skip; echo 1 | tee a/src/d/e/f a/src/skip/f a/other",
                    ". d d/e d/e/f",
                ),
                ("echo 22 >a/src/d/e/f", "d/e/f"),
                ("mv a/src/d a/src/c", "c c/e c/e/f d d/e d/e/f"),
                ("ln -s f a/src/c/e/l", "c/e/l"),
                ("rm -r a/src/c/e; echo 1 >a/src/c/e", "c/e c/e/f c/e/l"),
                ("rm -r a", ". c c/e"),
            ] {
                let mut shell = std::process::Command::new("sh");
                assert!(
                    shell
                        .args(["-ec", script])
                        .current_dir(&top)
                        .output()
                        .unwrap()
                        .status
                        .success()
                );
                if loses_events {
                    let (sender, events) = sync_channel(1);
                    sender.send(Vec::new()).unwrap();
                    std::mem::forget((sender, std::mem::replace(&mut scanner.events, events)));
                    scanner.has_lost_events.store(true, Ordering::SeqCst);
                }
                let expect =
                    BTreeSet::from_iter(expect.split(' ').map(|name| top.join("a/src").join(name)));
                let mut found = BTreeSet::new();
                while !found.is_superset(&expect) {
                    found.extend(scanner.next().unwrap());
                }
                // A late event may repeat a path of the step before.
                assert!(found == expect || !loses_events, "{script}: {found:?}");
                assert!(
                    found
                        .iter()
                        .all(|path| !path.ends_with("skip/f") && !path.ends_with("other")),
                    "{found:?}"
                );
            }
        }
    }

    #[test]
    fn a_moved_project_ends_the_watch_instead_of_deleting_its_files() {
        let directory = tempfile::tempdir().unwrap();
        let top = real_path(directory.path()).join("project");
        fs::create_dir_all(top.join("src")).unwrap();
        let watch = from_value(json!({"action": "restart", "path": "src"})).unwrap();
        let rule = Rule::new("web", &Default::default(), &watch, &top);
        let (mut scanner, _) = Scanner::start(vec![rule], &top).unwrap();
        fs::rename(&top, top.with_file_name("moved")).unwrap();
        let failure = scanner.next().unwrap_err();
        assert!(failure.in_one_line().contains("was moved or deleted"));
    }

    #[tokio::test]
    async fn an_action_waits_until_the_scanner_has_handed_its_changes_on() {
        let directory = tempfile::tempdir().unwrap();
        let top = real_path(directory.path());
        let watch = from_value(json!({"action": "restart", "path": "."})).unwrap();
        let rule = Rule::new("web", &Default::default(), &watch, &top);
        let (mut scanner, _) = Scanner::start(vec![rule], &top).unwrap();
        let (sender, events) = sync_channel(1);
        let _unread = std::mem::replace(&mut scanner.events, events);
        let create = |name| {
            fs::create_dir(top.join(name)).unwrap();
            sender.send(vec![top.join(name)]).unwrap();
        };
        let inbox = Inbox::new(&scanner);
        let runs_out_of = async |patience| {
            let start = tokio::time::Instant::now();
            inbox.quiet(Some(start..start + patience)).await;
            start.elapsed() >= patience
        };

        create("first");
        scanner.next().unwrap();
        let has_paused = inbox.is_scanning.has_changed().unwrap();
        assert!(!has_paused, "an event was waiting");
        assert!(runs_out_of(Duration::from_millis(100)).await);

        let waiting = std::thread::spawn(move || scanner.next().map(|_| scanner));
        assert!(!runs_out_of(Duration::from_secs(60)).await);
        create("second");
        let _scanner = waiting.join().unwrap().unwrap();
        assert!(runs_out_of(Duration::from_millis(100)).await);
    }
}
