//! `orc start`, `stop`, `restart` and `rm`: change the state of existing services.

use std::collections::BTreeSet;
use std::io::{BufRead, IsTerminal};

use client::cluster::view::TaskView;
use client::cluster::{RunAction, RunState, StopOptions};

use crate::cli::Global;
use crate::output::Output;
use crate::output::raw;
use crate::project::{self, Stack};
use crate::wait::{self, WaitCondition};
use client::Client;
use client::convergence::Goal;
use client::failure::{Failure, Outcome};
use client::pick;
use client::watch::StackWatch;

/// Flags of `orc start`.
#[derive(Debug, clap::Args)]
pub(crate) struct StartArgs {
    /// Wait until all services are running and healthy, or completed
    #[arg(long)]
    wait: bool,
    /// Maximum number of seconds to wait; implies `--wait`
    #[arg(long, value_name = "SECONDS")]
    wait_timeout: Option<u64>,
    /// Services, or replicas such as `web-2` [default: all]
    services: Vec<String>,
}

/// Flags of `orc stop`.
#[derive(Debug, clap::Args)]
pub(crate) struct StopArgs {
    /// Seconds to wait for a container to stop before killing it
    #[arg(short, long, value_name = "SECONDS")]
    timeout: Option<u64>,
    /// Services, or replicas such as `web-2` [default: all]
    services: Vec<String>,
}

/// Flags of `orc restart`.
#[derive(Debug, clap::Args)]
pub(crate) struct RestartArgs {
    /// Do not restart services that depend on them with `restart: true`
    #[arg(long)]
    no_deps: bool,
    /// Seconds to wait for a container to stop before killing it
    #[arg(short, long, value_name = "SECONDS")]
    timeout: Option<u64>,
    /// Services, or replicas such as `web-2` [default: all]
    services: Vec<String>,
}

/// Flags of `orc rm`.
#[derive(Debug, clap::Args)]
pub(crate) struct RmArgs {
    /// Do not ask for confirmation
    #[arg(short, long)]
    force: bool,
    /// Stop the containers first
    #[arg(short, long)]
    stop: bool,
    /// Accepted for compatibility; anonymous volumes are always removed
    #[arg(short, long)]
    volumes: bool,
    /// Services, or replicas such as `web-2` [default: all]
    services: Vec<String>,
}

/// The services of a stack that a command changes.
pub(super) struct Target {
    pub(super) client: Client,
    pub(super) watch: StackWatch,
    pub(super) stack: Stack,
    pub(super) services: Vec<String>,
}

/// Whether a command about a service includes its containers of `orc run`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OneOffs {
    Included,
    Excluded,
}

impl Target {
    pub(super) async fn find(
        names: &[String],
        one_offs: OneOffs,
        global: &Global,
        output: &Output,
    ) -> Outcome<Self> {
        Self::of(project::stack(global, output)?, names, one_offs, global).await
    }

    async fn of(
        stack: Stack,
        names: &[String],
        one_offs: OneOffs,
        global: &Global,
    ) -> Outcome<Self> {
        let mut client = Client::connect(&global.dirs()?).await?;
        let mut watch = StackWatch::open(&mut client, &stack.name).await?;
        let names = watch.show_replicas(names);
        let services = match one_offs {
            OneOffs::Included => pick::with_one_offs(&stack, watch.view(), &names)?,
            OneOffs::Excluded => pick::services(&stack, watch.view(), &names)?,
        };
        let services = services.into_iter().map(|(name, _)| name.clone()).collect();
        Ok(Self {
            client,
            watch,
            stack,
            services,
        })
    }

    /// Returns whether there is nothing to change, and reports it. As in docker compose, that is not an error.
    pub(super) fn report_if_empty(&self, output: &Output) -> bool {
        if self.services.is_empty() {
            output.note(&format!("stack `{}` has no containers", self.stack.name));
        }
        self.services.is_empty()
    }

    /// Sends the action to the engine, and waits until the manager has applied it.
    pub(super) async fn apply_action(&mut self, action: &RunAction) -> Outcome {
        let mut services = Vec::new();
        let mut replicas = BTreeSet::new();
        for name in &self.services {
            match self.watch.replica(name) {
                Some(replica) => _ = replicas.insert(replica.clone()),
                None => services.push(name.clone()),
            }
        }
        let (client, stack) = (&mut self.client, &self.stack.name);
        let mut version = 0;
        if !services.is_empty() {
            version = client.set_run(stack, &services, action).await?;
        }
        if !replicas.is_empty() {
            version = client.set_replica_run(stack, &replicas, action).await?;
        }
        self.watch.wait_for_version(version).await
    }

    /// Prints the containers that the command would change, for a dry run.
    pub(super) fn plan(
        &self,
        verb: &str,
        is_selected: impl Fn(&TaskView) -> bool,
        output: &Output,
    ) -> Outcome {
        let services = self
            .watch
            .view()
            .into_iter()
            .flat_map(|view| &view.services);
        let mut selected = Vec::new();
        for (_, service) in services.filter(|(name, _)| self.services.contains(name)) {
            selected.extend(
                service
                    .tasks
                    .values()
                    .filter(|task| is_selected(task))
                    .map(|task| (&task.task.service.service, task.task.slot)),
            );
        }
        selected.sort_unstable();
        if selected.is_empty() {
            output.line("nothing to do");
        }
        selected.iter().for_each(|(name, slot)| {
            output.line(&format!("{verb}  {}", pick::replica_name(name, *slot)))
        });
        Ok(())
    }

    pub(super) async fn wait_for(
        &mut self,
        goal: Goal,
        timeout: Option<u64>,
        output: &Output,
        doing: &str,
    ) -> Outcome {
        let timeout = timeout.map(std::time::Duration::from_secs);
        let condition = WaitCondition {
            timeout,
            ..WaitCondition::new(self.services.clone(), goal)
        };
        wait::until_converged(&mut self.watch, &condition, output, doing).await
    }
}

/// Starts services and their dependencies, without which they could not start.
pub(crate) async fn start(args: &StartArgs, global: &Global, output: &Output) -> Outcome {
    let mut target = Target::find(&args.services, OneOffs::Excluded, global, output).await?;
    if target.services.is_empty() {
        let message = match args.services.first() {
            Some(name) => format!("service `{name}` has no containers"),
            None => format!("stack `{}` has no containers", target.stack.name),
        };
        return Err(Failure::new(message).hint("run `orc up -d` to create them"));
    }
    if let Some(view) = target.watch.view() {
        target.services = pick::with_dependencies(view, &target.services)
            .into_iter()
            .collect();
    }
    if global.dry_run {
        return target.plan("start", |task| !task.task.is_alive(), output);
    }
    target.apply_action(&RunAction::Start).await?;
    let wait = args.wait || args.wait_timeout.is_some();
    let goal = if wait { Goal::Healthy } else { Goal::Running };
    target
        .wait_for(goal, args.wait_timeout, output, "cannot start all services")
        .await
}

/// Stops services.
pub(crate) async fn stop(args: &StopArgs, global: &Global, output: &Output) -> Outcome {
    let mut target = Target::find(&args.services, OneOffs::Included, global, output).await?;
    if target.report_if_empty(output) {
        return Ok(());
    }
    if global.dry_run {
        return target.plan("stop", |task| task.task.is_alive(), output);
    }
    target
        .apply_action(&RunAction::Stop(grace(args.timeout)))
        .await?;
    target
        .wait_for(Goal::Stopped, None, output, "cannot stop all services")
        .await
}

/// Restarts services.
pub(crate) async fn restart(args: &RestartArgs, global: &Global, output: &Output) -> Outcome {
    let mut target = Target::find(&args.services, OneOffs::Excluded, global, output).await?;
    if target.report_if_empty(output) {
        return Ok(());
    }
    if global.dry_run {
        return target.plan("restart", |_| true, output);
    }
    let stop = grace(args.timeout);
    target
        .apply_action(&if args.no_deps {
            RunAction::RestartNoDeps(stop)
        } else {
            RunAction::Restart(stop)
        })
        .await?;
    if let Some(view) = target.watch.view().filter(|_| !args.no_deps) {
        target.services = pick::with_restarting_dependents(view, &target.services);
    }
    target
        .wait_for(Goal::Running, None, output, "cannot restart all services")
        .await
}

/// Removes stopped containers.
pub(crate) async fn rm(args: &RmArgs, global: &Global, output: &Output) -> Outcome {
    let mut target = Target::find(&args.services, OneOffs::Excluded, global, output).await?;
    if global.dry_run {
        return target.plan("remove", |task| args.stop || !task.task.is_alive(), output);
    }
    target.client.refuse_followed(&target.stack.name).await?;
    if args.stop && !target.services.is_empty() {
        target
            .apply_action(&RunAction::Stop(StopOptions::default()))
            .await?;
        target
            .wait_for(Goal::Stopped, None, output, "cannot stop all services")
            .await?;
    }
    let view = target.watch.view();
    let stopped = |name: &String| {
        let service = view.and_then(|view| view.services.get(name));
        service.is_some_and(|service| {
            !service.tasks.is_empty() && service.tasks.values().all(|t| !t.task.is_alive())
        })
    };
    target.services.retain(stopped);
    if target.services.is_empty() {
        output.note("no stopped containers");
        return Ok(());
    }
    let names = target
        .services
        .iter()
        .map(|name| format!("`{name}`"))
        .collect::<Vec<_>>()
        .join(", ");
    if !args.force && !confirmed(&format!("remove the containers of {names}? [y/N] "))? {
        return Err(Failure::Exit(1));
    }
    target
        .apply_action(&RunAction::Remove(StopOptions::default()))
        .await?;
    target.wait_removed(output).await
}

/// Stops services and removes their containers, without asking (`orc down SERVICE`).
pub(crate) async fn remove(
    stack: Stack,
    names: &[String],
    timeout: Option<u64>,
    global: &Global,
    output: &Output,
) -> Outcome {
    let mut target = Target::of(stack, names, OneOffs::Included, global).await?;
    if global.dry_run {
        return target.plan("remove", |_| true, output);
    }
    target.client.refuse_followed(&target.stack.name).await?;
    if target.report_if_empty(output) {
        return Ok(());
    }
    target
        .apply_action(&RunAction::Stop(grace(timeout)))
        .await?;
    target
        .wait_for(Goal::Stopped, None, output, "cannot stop all services")
        .await?;
    // Containers of `orc run --rm` were removed when they exited.
    let view = target.watch.view();
    target
        .services
        .retain(|name| view.is_some_and(|view| view.services.contains_key(name)));
    if target.services.is_empty() {
        return Ok(());
    }
    target
        .apply_action(&RunAction::Remove(StopOptions::default()))
        .await?;
    target.wait_removed(output).await
}

impl Target {
    /// Waits until the containers of the services are removed.
    async fn wait_removed(&mut self, output: &Output) -> Outcome {
        let mut renderer = output.progress();
        loop {
            let mut left = false;
            for name in &self.services {
                let service = self.watch.view().and_then(|view| view.services.get(name));
                if service.is_some_and(|service| service.run == RunState::Started) {
                    return Err(Failure::new(format!(
                        "service `{name}` was started again by another command"
                    )));
                }
                let service = service.filter(|service| !service.tasks.is_empty());
                left |= service.is_some();
                renderer.update(name, wait::removal_step(name, service));
            }
            if !left {
                renderer.finish();
                return Ok(());
            }
            wait::changed(&mut self.watch, renderer.as_mut()).await?;
        }
    }
}

/// Asks a question; only `y` and `yes` count as consent.
pub(super) fn confirmed(question: &str) -> Outcome<bool> {
    if !std::io::stdin().is_terminal() {
        return Err(
            Failure::new("cannot ask for confirmation without a terminal").hint("use `--force`"),
        );
    }
    raw::stderr(question);
    let mut answer = String::new();
    // An error counts as no.
    let _ = std::io::stdin().lock().read_line(&mut answer);
    Ok(matches!(answer.trim(), "y" | "Y" | "yes"))
}

fn grace(seconds: Option<u64>) -> StopOptions {
    StopOptions {
        signal: None,
        grace_ms: seconds.map(|seconds| seconds.saturating_mul(1000)),
    }
}
