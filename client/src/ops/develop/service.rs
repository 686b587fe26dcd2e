//! Keeps the containers of one service up to date with its rules.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::{Path, PathBuf};

use cluster::view::TaskView;
use cluster::{ContainerState, TaskId};
use futures_util::future::join_all;
use tokio::time::Instant;

use super::actions;
use super::rules::{Action, Rule};
use super::{Context, Inbox, Step, copy};
use crate::failure::{Failure, Outcome};
use crate::limits::{WATCH_MANY, WATCH_PATIENCE, WATCH_QUIET};
use crate::pick;
use crate::status::watch::StackWatch;

type Paths = BTreeSet<PathBuf>;

/// The files that a container does not have yet.
#[derive(Default)]
struct Backlog {
    waiting: Paths,
    /// Those that could not be copied. They are tried again when the container's state changes.
    failed: Paths,
    state: Option<ContainerState>,
    /// The container is newer than some changes, whose actions have not run for it.
    is_behind: bool,
}

pub(super) struct Worker<'a> {
    context: &'a Context<'a>,
    name: &'a str,
    rules: Vec<&'a Rule>,
    watch: StackWatch,
    /// All files that a new container needs.
    copied: Paths,
    /// Those of them that have changed during the watch. A new container may start without them, so their actions are due for it.
    changed: Paths,
    /// The paths that have been a file or a link.
    files: Paths,
    containers: BTreeMap<TaskId, Backlog>,
    /// The changes whose actions have not run, and since when.
    due: Option<(Paths, Instant)>,
    /// The time of the last change, and how many have come in a row.
    burst: (Instant, usize),
}

/// Returns whether a rule copies a path into each new container.
fn is_initial(rules: &[&Rule], path: &Path) -> bool {
    let mut initial = rules.iter().filter(|rule| rule.initial_sync);
    initial.any(|rule| rule.target_of(path).is_some())
}

fn is_file(path: &&PathBuf) -> bool {
    path.symlink_metadata().is_ok_and(|found| !found.is_dir())
}

impl<'a> Worker<'a> {
    /// Works until the stack is removed.
    pub(super) async fn run(
        context: &'a Context<'a>,
        name: &'a str,
        rules: Vec<&'a Rule>,
        existing: &Paths,
        inbox: &Inbox,
    ) -> Outcome {
        let is_copied = |path: &&PathBuf| rules.iter().any(|rule| rule.target_of(path).is_some());
        let mut worker = Self {
            watch: context.open_watch().await?,
            copied: existing
                .iter()
                .filter(|path| is_initial(&rules, path))
                .cloned()
                .collect(),
            files: existing
                .iter()
                .filter(is_copied)
                .filter(is_file)
                .cloned()
                .collect(),
            changed: Paths::new(),
            containers: BTreeMap::new(),
            due: None,
            burst: (Instant::now(), 0),
            context,
            name,
            rules,
        };
        while worker
            .watch
            .view()
            .is_some_and(|view| !view.services.is_empty())
        {
            worker.follow_containers();
            worker.note(inbox.take());
            worker.copy().await;
            worker.catch_up().await;
            let due_at = worker.due_at();
            tokio::select! {
                biased;
                // A steady writer must not put the actions off for ever.
                () = inbox.filled(), if worker.due.as_ref().is_none_or(|(_, since)| since.elapsed() < WATCH_PATIENCE) => {}
                changed = worker.watch.changed() => changed?,
                () = inbox.quiet(due_at) => worker.act().await?,
            }
        }
        Ok(())
    }

    fn tasks(&self) -> impl Iterator<Item = &TaskView> {
        let tasks = pick::tasks_of(self.watch.view(), self.name);
        tasks.filter(|view| view.task.container().is_some() && !view.is_node_down)
    }

    fn follow_containers(&mut self) {
        let states = BTreeMap::from_iter(self.tasks().map(|view| {
            (
                view.task.id,
                view.task.container().map(|status| status.state),
            )
        }));
        self.containers.retain(|task, _| states.contains_key(task));
        for (task, state) in states {
            let backlog = self.containers.entry(task).or_insert_with(|| Backlog {
                // Removing such a path would remove the file that the link leads to.
                waiting: self
                    .copied
                    .iter()
                    .filter(|path| !super::scan::is_alias(path))
                    .cloned()
                    .collect(),
                is_behind: !self.changed.is_empty(),
                ..Backlog::default()
            });
            if std::mem::replace(&mut backlog.state, state) != state {
                backlog.waiting.append(&mut backlog.failed);
            }
        }
    }

    fn note(&mut self, mut paths: Paths) {
        let now = Instant::now();
        paths.retain(|path| self.rules.iter().any(|rule| rule.matches(path)));
        if !paths.is_empty() {
            let before = if self.burst.0.elapsed() < WATCH_QUIET[1] {
                self.burst.1
            } else {
                0
            };
            self.burst = (now, before + paths.len());
        }
        let has_action = |path: &&PathBuf| {
            self.rules
                .iter()
                .any(|rule| rule.action != Action::Nothing && rule.matches(path))
        };
        for path in paths.iter().filter(has_action) {
            self.due
                .get_or_insert((Paths::new(), now))
                .0
                .insert(path.clone());
        }
        paths.retain(|path| self.rules.iter().any(|rule| rule.target_of(path).is_some()));
        self.files.extend(paths.iter().filter(is_file).cloned());
        let backlogs = self
            .containers
            .values_mut()
            .map(|backlog| &mut backlog.waiting);
        for list in backlogs.chain([&mut self.copied, &mut self.changed]) {
            list.extend(paths.iter().cloned());
        }
    }

    fn due_at(&self) -> Option<Range<Instant>> {
        let ((_, since), (last, count)) = (self.due.as_ref()?, self.burst);
        Some(last + WATCH_QUIET[usize::from(count >= WATCH_MANY)]..*since + WATCH_PATIENCE)
    }

    /// Sends all waiting files, to all containers at once.
    async fn copy(&mut self) {
        let start = Instant::now();
        let waiting = self
            .containers
            .iter_mut()
            .map(|(task, backlog)| (*task, std::mem::take(&mut backlog.waiting)));
        let waiting = BTreeMap::from_iter(waiting.filter(|(_, paths)| !paths.is_empty()));
        let (rules, files, context) = (&self.rules, &self.files, self.context);
        let copies = self.tasks().filter_map(|view| {
            let paths = waiting.get(&view.task.id)?.iter();
            let changes = Vec::from_iter(paths.flat_map(|path| {
                rules.iter().filter_map(|rule| {
                    Some(copy::Change {
                        target: rule.target_of(path)?,
                        path: path.clone(),
                        was_file: *path != rule.root && files.contains(path),
                    })
                })
            }));
            Some(async move {
                let result = context.send(view, changes).await;
                (view.task.id, view.current, result)
            })
        });
        let (mut synced, mut reason) = (Paths::new(), None);
        for (task, is_current, (failed, failure)) in join_all(copies).await {
            let failed = Paths::from_iter(failed.into_iter().map(|change| change.path));
            synced.extend(waiting[&task].difference(&failed).cloned());
            self.containers
                .entry(task)
                .or_default()
                .failed
                .extend(failed);
            // A container that is being replaced may be gone.
            reason = reason.or(failure.filter(|_| is_current));
        }
        let (removed, synced): (Paths, Paths) =
            synced.into_iter().partition(|path| copy::is_gone(path));
        for (step, paths) in [(Step::Removed, removed), (Step::Synced, synced)] {
            if !paths.is_empty() {
                self.show(step, Some(start), self.context.describe(&paths));
            }
        }
        if let Some(failure) = reason {
            self.fail(failure);
        }
    }

    /// Runs each action that is due once. New containers catch up by themselves.
    async fn act(&mut self) -> Outcome {
        let (paths, _) = self.due.take().unwrap_or((Paths::new(), Instant::now()));
        let is_source = |path: &&PathBuf| {
            self.rules
                .iter()
                .any(|rule| rule.action == Action::Rebuild && rule.matches(path))
        };
        let sources = Paths::from_iter(paths.iter().filter(is_source).cloned());
        if sources.is_empty() || !self.rebuild(&sources).await? {
            self.follow_up(&paths, Rule::matches, None).await;
            self.watch = self.context.open_watch().await?;
        }
        Ok(())
    }

    /// Runs the actions of the copied files in new containers, once these are running.
    async fn catch_up(&mut self) {
        let running = Vec::from_iter(self.tasks().filter(|view| view.task.is_running()).cloned());
        for view in &running {
            if std::mem::take(&mut self.containers.entry(view.task.id).or_default().is_behind) {
                self.follow_up(
                    &self.changed,
                    |rule, path| rule.target_of(path).is_some(),
                    Some(view),
                )
                .await;
            }
        }
    }

    /// Restarts all containers or one, and runs commands in them, as the rules say that apply to these paths.
    async fn follow_up(
        &self,
        paths: &Paths,
        applies: impl Fn(&Rule, &Path) -> bool,
        only: Option<&TaskView>,
    ) {
        let needs_restart = |path: &&PathBuf| {
            self.rules
                .iter()
                .any(|rule| rule.action == Action::Restart && applies(rule, path))
        };
        let (start, reasons) = (
            Instant::now(),
            Paths::from_iter(paths.iter().filter(needs_restart).cloned()),
        );
        if !reasons.is_empty() {
            let name = only.map_or(self.name.to_owned(), |view| {
                pick::replica_name(self.name, view.task.slot)
            });
            match actions::restart(self.context, name).await {
                Ok(()) => self.show(
                    Step::Restarted,
                    Some(start),
                    self.context.describe(&reasons) + " changed",
                ),
                Err(failure) => self.fail(failure),
            }
        }
        for rule in self
            .rules
            .iter()
            .filter(|rule| paths.iter().any(|path| applies(rule, path)))
        {
            let Action::Exec(hook) = &rule.action else {
                continue;
            };
            let (start, Context { client, output, .. }) = (Instant::now(), self.context);
            let running = self.tasks().filter(|view| {
                view.task.is_running() && only.is_none_or(|only| only.task.id == view.task.id)
            });
            let results =
                join_all(running.map(|view| actions::exec(client, view, hook, *output))).await;
            let command = hook.command.clone().unwrap_or_default().join(" ");
            let has_run = !results.is_empty();
            match results.into_iter().collect::<Outcome>() {
                Ok(()) if has_run => self.show(Step::Ran, Some(start), command),
                Ok(()) => self.fail(Failure::new(format!(
                    "no container is running for `{command}`"
                ))),
                Err(failure) => self.fail(failure),
            }
        }
    }

    /// Returns whether the containers were replaced.
    async fn rebuild(&mut self, paths: &Paths) -> Outcome<bool> {
        let (start, reason) = (Instant::now(), self.context.describe(paths) + " changed");
        self.show(Step::Building, None, reason.clone());
        let built = match actions::build(self.context, self.name).await {
            Ok(built) => built,
            Err(failure) => {
                let runs = self.tasks().any(|view| view.task.is_running());
                self.explain(
                    Step::Unchanged,
                    failure,
                    if runs {
                        "; the old container keeps running"
                    } else {
                        ""
                    },
                );
                return Ok(false);
            }
        };
        let applied = built.apply(self.context).await;
        self.watch = self.context.open_watch().await?;
        let is_replaced = self
            .tasks()
            .any(|view| !self.containers.contains_key(&view.task.id));
        if is_replaced {
            // The image has the changes so far. Those since the start of the build are still in the inbox.
            self.changed.clear();
            self.copied.retain(|path| is_initial(&self.rules, path));
        }
        match applied {
            Ok(()) if is_replaced => self.show(Step::Rebuilt, Some(start), reason),
            Ok(()) => self.show(
                Step::Unchanged,
                Some(start),
                "the image is the same".to_owned(),
            ),
            Err(failure) => self.fail(failure),
        }
        Ok(is_replaced)
    }

    fn show(&self, step: Step, since: Option<Instant>, text: String) {
        (self.context.show)(&super::Event {
            service: self.name,
            step,
            took: since.map(|since| since.elapsed()),
            text,
        });
    }

    fn fail(&self, failure: Failure) {
        self.explain(Step::Failed, failure, "");
    }

    /// Shows a failure in one line, and then its details, such as the last output of a build.
    fn explain(&self, step: Step, failure: Failure, consequence: &str) {
        let Failure::Problem(problem) = failure else {
            return self.show(step, None, format!("see the error above{consequence}"));
        };
        self.show(
            step,
            None,
            [vec![problem.message], problem.causes].concat().join(": ") + consequence,
        );
        for line in problem
            .details
            .iter()
            .filter(|_| !self.context.options.up.images.quiet_build)
        {
            self.context.output.line(&format!("  {line}"));
        }
    }
}
