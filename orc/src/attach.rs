//! `orc up` without `-d`: shows the logs until all containers exit or the user presses Ctrl-C.

mod exit;
mod interrupts;
mod names;

use std::collections::{BTreeMap, BTreeSet};

use client::cluster::view::{StackView, TaskView};
use client::cluster::{ContainerState, Exit, RunAction, StopOptions, TaskId};

use self::exit::ContainerExit;
use self::interrupts::Interrupts;
use crate::output::log::{LogPrinter, LogStyle};
use crate::output::progress::{Plain, Renderer};
use crate::output::{Output, raw};
use client::Client;
use client::convergence::{Convergence, Goal};
use client::failure::{Failure, Outcome};
use client::logs::{Lines, Query};
use client::ops::wait::{self, WaitCondition};
use client::report::Report;
use client::report::event::{Action, Object};
use client::report::progress::Status;
use client::status::watch::StackWatch;

/// The exit code after Ctrl-C.
const INTERRUPTED: u8 = 130;

/// Selects the logs to show, and says when to stop.
pub(crate) struct AttachOptions {
    pub(crate) style: LogStyle,
    /// Older lines were written before this `up`.
    pub(crate) since_ms: u64,
    /// The services whose logs and exits are shown.
    pub(crate) attached: BTreeSet<String>,
    /// The services whose exits can end the command.
    pub(crate) awaited: BTreeSet<String>,
    /// The services to stop after Ctrl-C or an abort.
    pub(crate) stopped: Vec<String>,
    pub(crate) abort: Abort,
    /// Goes on when all containers have exited, because a watch may start them again.
    pub(crate) outlasts_exits: bool,
    /// The service whose exit code is returned.
    pub(crate) exit_code_from: Option<String>,
    /// Signal and grace period for stopping.
    pub(crate) stop: StopOptions,
}

/// When to stop all containers because one exits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Abort {
    Never,
    OnExit,
    OnFailure,
}

impl Abort {
    fn applies_to(self, exit: &Exit) -> bool {
        match self {
            Self::Never => false,
            Self::OnExit => true,
            Self::OnFailure => exit.code != 0,
        }
    }
}

/// Shows the logs until all containers have exited. After Ctrl-C or an abort, stops the services.
pub(crate) async fn attach(
    client: &Client,
    watch: &mut StackWatch,
    condition: &WaitCondition,
    options: AttachOptions,
    output: &Output,
) -> Outcome {
    let query = Query {
        follow: true,
        since_ms: Some(options.since_ms),
        ..Query::default()
    };
    let mut session = AttachSession {
        client: client.clone(),
        watch,
        lines: Lines::new(client.clone(), query),
        printer: LogPrinter::new(
            options.style,
            options.attached.iter().map(|name| format!("{name}-1")),
        )
        .with_separate_streams(),
        block: Some(output.progress()).filter(|renderer| renderer.interval().is_some()),
        renderer: output.unless_reported(Box::new(Plain::new(options.style.color, raw::status))),
        reported: BTreeMap::new(),
        exits: BTreeMap::new(),
        done: BTreeSet::new(),
        start_reported: false,
        stopping: None,
        condition,
        options: &options,
        output,
    };
    let names = names::short_names(session.watch.view(), &options.attached);
    let event = Object::Project.event("", Action::Attach, Status::Done);
    output.event(event.with_details(names.join(", ")));
    let mut keys = Interrupts::listen()?;
    session.watch.follow_pulls().await?;
    loop {
        session.update().await?;
        if let Some(result) = session.step().await? {
            return result;
        }
        tokio::select! {
            line = session.lines.next(), if session.lines.is_open() => {
                if let Some(line) = line? {
                    session.lines.print(&line, &mut session.printer);
                }
            }
            changed = changed(session.watch, &mut session.block) => changed?,
            () = keys.next(session.stopping.is_some()) => session.interrupted().await?,
        }
    }
}

/// Waits for the next change of the stack. Cancel safe.
async fn changed(watch: &mut StackWatch, block: &mut Option<Box<dyn Renderer>>) -> Outcome {
    match block {
        Some(block) => wait::changed(watch, block.as_mut()).await,
        None => watch.changed().await,
    }
}

/// Why the services are being stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stopping {
    /// A container exited, and `Abort` says to stop all.
    Aborted,
    /// The user interrupted the command this many times.
    Interrupted(u32),
}

struct AttachSession<'a> {
    client: Client,
    watch: &'a mut StackWatch,
    lines: Lines,
    printer: LogPrinter,
    /// The live progress in a terminal, until everything has started. Logs are shown after that, because they cannot
    /// share the terminal with lines that are redrawn.
    block: Option<Box<dyn Renderer>>,
    renderer: Box<dyn Renderer>,
    /// The last reported exit of each task: generation and restart.
    reported: BTreeMap<TaskId, (u64, u32)>,
    /// The final exit of each task, with its service.
    exits: BTreeMap<TaskId, (String, Exit)>,
    /// Services that were reported as started or failed.
    done: BTreeSet<String>,
    /// Whether all services were reported as started or failed.
    start_reported: bool,
    stopping: Option<Stopping>,
    condition: &'a WaitCondition,
    options: &'a AttachOptions,
    output: &'a Output,
}

impl AttachSession<'_> {
    /// Ends the live progress, so that other lines can follow.
    fn end_block(&mut self) {
        if let Some(mut block) = self.block.take() {
            block.finish();
        }
    }

    /// Shows what has changed: progress, new containers and exits.
    async fn update(&mut self) -> Outcome {
        if let Some(block) = &mut self.block {
            if let Convergence::Pending { .. } = self.condition.show(self.watch, block.as_mut()) {
                return Ok(());
            }
            self.start_reported = true;
            self.watch.ignore_pulls();
            self.end_block();
        }
        for failure in self.lines.take_missing() {
            self.output.failure(&failure);
        }
        if let Some(view) = self.watch.view() {
            self.lines
                .add(view, |service| self.options.attached.contains(service));
        }
        let exits: Vec<ContainerExit> = tasks(self.watch.view(), &self.options.attached)
            .filter_map(ContainerExit::of)
            .collect();
        for exit in exits {
            if self.reported.insert(exit.task, exit.number) != Some(exit.number) {
                self.lines
                    .print_rest_of(exit.task, &mut self.printer)
                    .await?;
                let name = self.lines.name(exit.task);
                exit.print(name, &mut self.printer, self.output);
            }
        }
        match self.stopping {
            Some(_) => {
                _ = self
                    .stop_condition()
                    .show(self.watch, self.renderer.as_mut())
            }
            // After the start, logs and exits show what happens.
            None if !self.start_reported => {
                let convergence = self.condition.show_until_done(
                    self.watch,
                    self.renderer.as_mut(),
                    &mut self.done,
                );
                self.start_reported = !matches!(convergence, Convergence::Pending { .. });
                if self.start_reported {
                    self.watch.ignore_pulls();
                }
            }
            None => {}
        }
        Ok(())
    }

    /// Returns the result of the command once it is complete.
    async fn step(&mut self) -> Outcome<Option<Outcome>> {
        self.record_exits();
        if let Some(why) = self.stopping {
            let (stop, view) = (self.stop_condition(), self.watch.view());
            if matches!(stop.convergence(view), Convergence::Pending { .. })
                && !stop.is_stalled(view)
            {
                return Ok(None);
            }
            return Ok(Some(match why {
                Stopping::Interrupted(_) => Err(Failure::Exit(INTERRUPTED)),
                Stopping::Aborted => self.result(),
            }));
        }
        if self.is_aborted() {
            self.end_block();
            let event = Object::Project.event("", Action::Abort, Status::Done);
            self.output
                .event_or_note(event, "a container exited; stopping all services");
            self.stopping = Some(Stopping::Aborted);
            self.stop(self.options.stop.clone()).await?;
            return Ok(None);
        }
        if !self.options.outlasts_exits && self.is_over() {
            let reached = self.condition.convergence(self.watch.view()) == Convergence::Reached;
            let missing = self.condition.missing(self.watch.view(), true);
            let started = !tasks(self.watch.view(), &self.options.awaited)
                .any(|task| task.task.final_exit().is_none());
            let failure = || {
                Failure::new("cannot start all services")
                    .hint("run `orc why` for details")
                    .causes(missing)
            };
            return Ok(Some(if reached || started {
                self.result()
            } else {
                Err(failure())
            }));
        }
        Ok(None)
    }

    /// Returns whether all containers have exited and will not restart.
    fn is_over(&self) -> bool {
        let waits = |view: &TaskView| {
            view.task
                .container()
                .is_some_and(|c| matches!(c.state, ContainerState::Restarting { .. }))
        };
        let mut tasks = tasks(self.watch.view(), &self.options.awaited);
        // Another command may be replacing or restarting the containers. A wait for a node may never end.
        let is_starting = || {
            let (condition, view) = (self.condition, self.watch.view());
            matches!(condition.convergence(view), Convergence::Pending { .. })
                && !condition.is_stalled(view)
        };
        self.start_reported
            && tasks.all(|view| !view.task.is_alive() && !waits(view))
            && !is_starting()
    }

    fn is_aborted(&self) -> bool {
        tasks(self.watch.view(), &self.options.awaited)
            .filter_map(|view| view.task.final_exit())
            .any(|exit| self.options.abort.applies_to(exit))
    }

    /// Handles Ctrl-C: the first stops the services, the second kills them, the third leaves them running.
    async fn interrupted(&mut self) -> Outcome {
        self.end_block();
        match self.stopping {
            Some(Stopping::Interrupted(times)) if times >= 2 => Err(Failure::Exit(INTERRUPTED)),
            None => {
                self.output
                    .note_after_key("stopping; press Ctrl-C again to kill");
                self.stopping = Some(Stopping::Interrupted(1));
                self.stop(self.options.stop.clone()).await
            }
            Some(_) => {
                self.output
                    .note_after_key("killing; press Ctrl-C again to exit without waiting");
                self.stopping = Some(Stopping::Interrupted(2));
                self.stop(StopOptions {
                    signal: Some("SIGKILL".to_owned()),
                    grace_ms: Some(0),
                })
                .await
            }
        }
    }

    async fn stop(&mut self, options: StopOptions) -> Outcome {
        let Some(stack) = self.watch.view().map(|view| view.name.0.clone()) else {
            return Ok(());
        };
        let version = self
            .client
            .set_run(&stack, &self.options.stopped, &RunAction::Stop(options))
            .await?;
        self.watch.wait_for_version(version).await
    }

    fn stop_condition(&self) -> WaitCondition {
        WaitCondition::new(self.options.stopped.iter().cloned(), Goal::Stopped)
    }

    /// Remembers the final exits, because another command may remove the containers.
    fn record_exits(&mut self) {
        let services = self
            .watch
            .view()
            .into_iter()
            .flat_map(|view| view.services.values());
        for view in services.flat_map(|service| service.tasks.values()) {
            if let Some(exit) = view.task.final_exit().filter(|_| view.current) {
                let service = view.task.service.service.clone();
                self.exits.insert(view.task.id, (service, exit.clone()));
            }
        }
    }

    /// Returns the code of the first exit that counts.
    fn result(&self) -> Outcome {
        let options = self.options;
        let counts = |(service, exit): &&(String, Exit)| match &options.exit_code_from {
            Some(name) => service == name,
            None => options.awaited.contains(service) && options.abort.applies_to(exit),
        };
        let first = self
            .exits
            .values()
            .filter(counts)
            .min_by_key(|(_, exit)| exit.at);
        match (first, &options.exit_code_from) {
            (Some((_, exit)), _) => client::exec_session::exit_with(exit.code),
            (None, Some(name)) => Err(Failure::new(format!(
                "service `{name}` has no exit code, because it did not start or was removed"
            ))
            .hint(format!(
                "see the output above, or run it alone with `orc run --rm {name}`"
            ))),
            (None, None) => Ok(()),
        }
    }
}

fn tasks<'a>(
    view: Option<&'a StackView>,
    names: &'a BTreeSet<String>,
) -> impl Iterator<Item = &'a TaskView> {
    let services = view.into_iter().flat_map(|view| &view.services);
    let selected = services.filter(|(name, _)| names.contains(*name));
    selected
        .flat_map(|(_, service)| service.tasks.values())
        .filter(|task| task.current)
}
