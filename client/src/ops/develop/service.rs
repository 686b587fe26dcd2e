//! Keeps the containers of one service up to date with its rules.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use cluster::view::TaskView;
use cluster::{ContainerState, TaskId};
use futures_util::future::join_all;
use tokio::time::Instant;

use super::actions::{self, Mistakes};
use super::rules::{Action, Rule};
use super::{Context, Inbox, Step, copy};
use crate::failure::{Failure, Outcome};
use crate::limits::{WATCH_MANY, WATCH_PATIENCE, WATCH_QUIET};
use crate::ops::lifecycle::{OneOffs, Target};
use crate::watch::StackWatch;

type Paths = BTreeSet<PathBuf>;

/// The files that a container does not have yet.
#[derive(Default)]
struct Backlog {
    waiting: Paths,
    /// Those that could not be copied. They are tried again when the container's state changes.
    failed: Paths,
    state: Option<ContainerState>,
}

pub(super) struct Worker<'a> {
    context: &'a Context<'a>,
    name: &'a str,
    rules: Vec<&'a Rule>,
    watch: StackWatch,
    /// All files that a new container needs.
    copied: Paths,
    /// Those of them that the image lacks. A new container starts without them, so their actions are due again.
    newer_than_image: Paths,
    containers: BTreeMap<TaskId, Backlog>,
    /// The changes whose action has not run, by rule.
    due: BTreeMap<usize, Paths>,
    /// The times of the first and the last of them.
    burst: Option<(Instant, Instant)>,
}

impl<'a> Worker<'a> {
    pub(super) async fn run(
        context: &'a Context<'a>,
        name: &'a str,
        rules: Vec<&'a Rule>,
        existing: &Paths,
        inbox: &Inbox,
    ) -> Outcome {
        let is_initial = |path: &&PathBuf| {
            rules
                .iter()
                .any(|rule| rule.initial_sync && rule.target_of(path).is_some())
        };
        let mut worker = Self {
            watch: context.open_watch().await?,
            copied: existing.iter().filter(is_initial).cloned().collect(),
            newer_than_image: Paths::new(),
            containers: BTreeMap::new(),
            due: BTreeMap::new(),
            burst: None,
            context,
            name,
            rules,
        };
        loop {
            worker.follow_containers();
            worker.note(inbox.take());
            worker.copy().await;
            let due_at = worker.due_at();
            tokio::select! {
                biased;
                // A steady writer must not put the actions off for ever.
                () = inbox.filled(), if worker.burst.is_none_or(|(first, _)| first.elapsed() < WATCH_PATIENCE) => {}
                changed = worker.watch.changed() => changed?,
                () = tokio::time::sleep_until(due_at.unwrap_or_else(Instant::now)), if due_at.is_some() => worker.act().await?,
            }
        }
    }

    fn tasks(&self) -> impl Iterator<Item = &TaskView> {
        let service = self
            .watch
            .view()
            .and_then(|view| view.services.get(self.name));
        let tasks = service
            .into_iter()
            .flat_map(|service| service.tasks.values());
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
        if states
            .keys()
            .any(|task| !self.containers.contains_key(task))
        {
            let paths = self.newer_than_image.clone();
            self.schedule(&paths, |rule, path| rule.target_of(path).is_some());
        }
        for (task, state) in states {
            let new = || Backlog {
                waiting: self.copied.clone(),
                ..Backlog::default()
            };
            let backlog = self.containers.entry(task).or_insert_with(new);
            if std::mem::replace(&mut backlog.state, state) != state {
                backlog.waiting.append(&mut backlog.failed);
            }
        }
    }

    fn note(&mut self, mut paths: Paths) {
        self.schedule(&paths, Rule::matches);
        paths.retain(|path| self.rules.iter().any(|rule| rule.target_of(path).is_some()));
        let backlogs = self
            .containers
            .values_mut()
            .map(|backlog| &mut backlog.waiting);
        for list in backlogs.chain([&mut self.copied, &mut self.newer_than_image]) {
            list.extend(paths.iter().cloned());
        }
    }

    fn schedule(&mut self, paths: &Paths, applies: impl Fn(&Rule, &std::path::Path) -> bool) {
        let now = Instant::now();
        for (index, rule) in self
            .rules
            .iter()
            .enumerate()
            .filter(|(_, rule)| rule.action != Action::Nothing)
        {
            for path in paths.iter().filter(|path| applies(rule, path)) {
                self.due.entry(index).or_default().insert(path.clone());
                self.burst.get_or_insert((now, now)).1 = now;
            }
        }
    }

    fn due_at(&self) -> Option<Instant> {
        let (first, last) = self.burst?;
        let is_many = self.due.values().any(|paths| paths.len() >= WATCH_MANY);
        Some((last + WATCH_QUIET[usize::from(is_many)]).min(first + WATCH_PATIENCE))
    }

    /// Sends all waiting files, to all containers at once.
    async fn copy(&mut self) {
        let start = Instant::now();
        let waiting = self
            .containers
            .iter_mut()
            .map(|(task, backlog)| (*task, std::mem::take(&mut backlog.waiting)));
        let waiting = BTreeMap::from_iter(waiting.filter(|(_, paths)| !paths.is_empty()));
        let (rules, client) = (&self.rules, &self.context.client);
        let copies = self.tasks().filter_map(|view| {
            let paths = waiting.get(&view.task.id)?.iter();
            let pairs = Vec::from_iter(paths.flat_map(|path| {
                rules
                    .iter()
                    .filter_map(|rule| Some((path.clone(), rule.target_of(path)?)))
            }));
            Some(async move {
                let result = match client.at(view).await {
                    Ok(mut client) => copy::send(&mut client, view.task.id, pairs).await,
                    Err(failure) => (pairs, Some(failure)),
                };
                (view.task.id, view.current, result)
            })
        });
        let (mut synced, mut reason) = (Paths::new(), None);
        for (task, is_current, (failed, failure)) in join_all(copies).await {
            let failed = Paths::from_iter(failed.into_iter().map(|(path, _)| path));
            synced.extend(waiting[&task].difference(&failed).cloned());
            self.containers
                .entry(task)
                .or_default()
                .failed
                .extend(failed);
            // A container that is being replaced may be gone.
            reason = reason.or(failure.filter(|_| is_current));
        }
        if !synced.is_empty() {
            self.show(Step::Synced, Some(start), self.context.describe(&synced));
        }
        if let Some(failure) = reason {
            self.fail(failure);
        }
    }

    /// Runs each action that is due once. A new container needs no restart.
    async fn act(&mut self) -> Outcome {
        self.burst = None;
        let due = Vec::from_iter(
            std::mem::take(&mut self.due)
                .into_iter()
                .map(|(index, paths)| (&self.rules[index].action, paths)),
        );
        let paths_of = |wanted: Action| {
            Paths::from_iter(
                due.iter()
                    .filter(|(action, _)| **action == wanted)
                    .flat_map(|(_, paths)| paths.clone()),
            )
        };
        let (rebuild, restart) = (paths_of(Action::Rebuild), paths_of(Action::Restart));
        let is_replaced = !rebuild.is_empty() && self.rebuild(&rebuild).await?;
        if !restart.is_empty() && !is_replaced {
            let start = Instant::now();
            match self.restart().await {
                Ok(()) => self.show(
                    Step::Restarted,
                    Some(start),
                    self.context.describe(&restart) + " changed",
                ),
                Err(failure) => self.fail(failure),
            }
            self.watch = self.context.open_watch().await?;
        }
        for (action, _) in &due {
            let Action::Exec(hook) = action else { continue };
            let (start, Context { client, output, .. }) = (Instant::now(), self.context);
            let running = self.tasks().filter(|view| view.task.is_running());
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
        Ok(())
    }

    async fn restart(&self) -> Outcome {
        let (context, names) = (self.context, [self.name.to_owned()]);
        let stack = crate::project::Stack {
            name: context.stack.clone(),
            ..Default::default()
        };
        let mut target = Target::find(
            &context.client.dirs,
            stack,
            &names,
            OneOffs::Excluded,
            false,
        )
        .await?;
        target
            .restart(
                context.options.up.stop.clone(),
                false,
                &Mistakes::new(context),
            )
            .await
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
        match applied {
            Ok(()) if is_replaced => self.show(Step::Rebuilt, Some(start), reason),
            Ok(()) => self.show(
                Step::Unchanged,
                Some(start),
                "the image is the same".to_owned(),
            ),
            Err(failure) => self.fail(failure),
        }
        self.newer_than_image.clear();
        self.follow_containers();
        self.copy().await;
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
