//! `orc start`, `stop`, `restart` and `rm`: change the state of existing services.

use crate::global::Global;
use crate::output::Output;
use crate::project::{self};
use client::convergence::Goal;
use client::failure::{Failure, Outcome};
use client::ops::grace;
use client::ops::lifecycle::{OneOffs, PreStopHooks, Target};
use client::ops::scope::Scope;

/// Flags of `orc start`.
#[derive(Debug, clap::Args)]
pub(crate) struct StartArgs {
    /// Wait until all services are running and healthy, or have completed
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
    /// Do not restart dependent services that set `restart: true` in `depends_on`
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
    /// Also move the containers' anonymous volumes to the trash
    #[arg(short, long)]
    volumes: bool,
    /// Services, or replicas such as `web-2` [default: all]
    services: Vec<String>,
}

/// Returns the stack that a command refers to, with the services that its file enables.
pub(super) async fn scope(global: &Global, output: &Output) -> Outcome<Scope> {
    let stack = project::stack(global, output).await?;
    Ok(Scope::new(stack, &project::request(global, &[])?))
}

/// Like [`scope`], for commands that start no containers, which also work if the file has errors.
pub(super) async fn existing_scope(global: &Global, output: &Output) -> Outcome<Scope> {
    let stack = project::existing_stack(global, output).await?;
    Ok(Scope::new(stack, &project::request(global, &[])?))
}

/// Returns the services that a command names.
pub(super) async fn find(scope: Scope, names: &[String], global: &Global) -> Outcome<Target> {
    let site = global.site()?;
    Target::find(site, scope, names, OneOffs::Excluded, global.dry_run).await
}

/// Starts services and their dependencies.
pub(crate) async fn start(args: &StartArgs, global: &Global, output: &Output) -> Outcome {
    let mut target = find(scope(global, output).await?, &args.services, global).await?;
    let wait = args.wait || args.wait_timeout.is_some();
    let goal = if wait { Goal::Healthy } else { Goal::Running };
    let timeout = args.wait_timeout.filter(|seconds| *seconds > 0);
    let result = target.start(goal, timeout, output).await;
    if result.is_err()
        && let Err(problem) = target.cancel_start().await
    {
        output.failure(&problem);
    }
    result
}

/// Runs an operation that the engine continues after Ctrl-C. `rest` says what continues.
pub(super) async fn until_interrupt(
    operation: impl Future<Output = Outcome>,
    rest: &str,
    global: &Global,
    output: &Output,
) -> Outcome {
    tokio::select! {
        biased;
        _ = tokio::signal::ctrl_c(), if !global.dry_run => {
            output.note_after_key(&format!("{rest}; check with `orc ps -a`"));
            Err(Failure::Exit(super::up::INTERRUPTED))
        }
        result = operation => result,
    }
}

/// Stops services. Then calls the providers.
pub(crate) async fn stop(args: &StopArgs, global: &Global, output: &Output) -> Outcome {
    let (site, scope) = (global.site()?, existing_scope(global, output).await?);
    let mut target =
        Target::find(site, scope, &args.services, OneOffs::Named, global.dry_run).await?;
    let hooks = PreStopHooks::of(target.tasks());
    let stopping = target.stop(grace(args.timeout), output);
    until_interrupt(stopping, "still stopping in the background", global, output).await?;
    if global.dry_run {
        return Ok(());
    }
    let hooks_result = hooks.report(target.watch.view(), output);
    let providers = target.stack.providers.only(&args.services);
    providers.stop(output).await?;
    hooks_result
}

/// Restarts services.
pub(crate) async fn restart(args: &RestartArgs, global: &Global, output: &Output) -> Outcome {
    let mut target = find(scope(global, output).await?, &args.services, global).await?;
    let restarting = target.restart(grace(args.timeout), args.no_deps, output);
    let rest = "the restarts that have begun continue in the background";
    until_interrupt(restarting, rest, global, output).await
}

/// Removes stopped containers.
pub(crate) async fn rm(args: &RmArgs, global: &Global, output: &Output) -> Outcome {
    // Only a valid file says whose volumes to delete.
    let scope = match args.volumes {
        true => scope(global, output).await?,
        false => existing_scope(global, output).await?,
    };
    let mut target = find(scope, &args.services, global).await?;
    let confirm = |names: &[String]| {
        let question = format!("Remove the containers of `{}`?", names.join("`, `"));
        Ok(args.force || global.ask(&question)?)
    };
    target.remove_stopped(args.stop, confirm, output).await?;
    if args.volumes {
        let stack = client::cluster::StackName(target.stack.name.clone());
        let deletion = client::ops::trash::Deletion::begin(&mut target.client).await?;
        let volumes = deletion
            .volumes(|view| view.volume.belongs_to(&stack) || view.volume.spec.name.is_random());
        target.remove_anonymous(output).await?;
        deletion
            .finish(&mut target.client, &volumes, false, output)
            .await?;
    }
    Ok(())
}
