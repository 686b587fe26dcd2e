//! `orc kill`: sends a signal to the main processes of services. A signal that stops a service also changes its desired
//! state, so that the engine does not restart it.

use clap::builder::FalseyValueParser;
use client::cluster::view::{ServiceView, TaskView};
use client::cluster::{RunAction, StopOptions};

use super::lifecycle;
use crate::global::Global;
use crate::output::Output;
use crate::project;
use client::convergence::Goal;
use client::failure::{Failure, Outcome};
use client::ops::lifecycle::{OneOffs, Target};
use client::report::Report;
use client::report::event::{Action, Object};
use client::report::progress::Status;
use client::status::nodes::Nodes;

/// Flags of `orc kill`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Signal to send, as a name or number
    #[arg(short, long, value_name = "SIGNAL", default_value = "SIGKILL")]
    signal: String,
    /// Include services that are not in the Compose file or are in a disabled profile
    #[arg(long, env = "COMPOSE_REMOVE_ORPHANS", hide_env = true, value_parser = FalseyValueParser::new())]
    remove_orphans: bool,
    /// Services, or replicas such as `web-2` [default: all]
    services: Vec<String>,
}

const SIGKILL: i32 = 9;
/// SIGINT, SIGQUIT, SIGKILL and SIGTERM stop a service for good.
const STOPPING: [i32; 4] = [2, 3, SIGKILL, 15];

/// Sends a signal to services.
pub(crate) async fn run(args: &Args, global: &Global, output: &Output) -> Outcome {
    let signal = compose_spec::signal_number(&args.signal).ok_or_else(|| {
        Failure::new(format!("`{}` is not a signal", args.signal))
            .hint("signals have names like SIGHUP or HUP, or numbers from 1 to 64")
    })?;
    let scope = match args.remove_orphans {
        true => project::existing_stack(global, output).await?.into(),
        false => lifecycle::existing_scope(global, output).await?,
    };
    let (site, names) = (global.site()?, &args.services);
    let mut target = Target::find(site, scope, names, OneOffs::Included, global.dry_run).await?;
    if global.dry_run {
        return target.plan("kill", |task| task.task.is_alive(), output);
    }
    target.client.refuse_followed(&target.stack.name).await?;
    let mut to_signal = Vec::new();
    let mut to_stop = Vec::new();
    let mut stopping = Vec::new();
    for (name, service) in target.views() {
        if running_containers(service).next().is_none() {
            continue;
        }
        if stops(service, signal) {
            to_stop.push(name.clone());
            stopping.extend(running_containers(service).cloned());
        } else {
            to_signal.extend(running_containers(service).cloned());
        }
    }
    if to_stop.is_empty() && to_signal.is_empty() {
        output.note("no running containers");
        return Ok(());
    }
    let nodes = Nodes::of(&target.client, &to_signal).await;
    for task in &to_signal {
        if let Some(mut client) = nodes.client(task) {
            client.signal(&task.task.id.to_string(), signal).await?;
            output.event(Object::Container.event(&task.container_name, Action::Kill, Status::Done));
        }
    }
    let signalled = output.missing(&nodes.failures_of("cannot send the signal to", &to_signal));
    if to_stop.is_empty() {
        return signalled;
    }
    target.services = to_stop;
    let grace_ms = (signal == SIGKILL).then_some(0);
    target
        .apply_action(&RunAction::Stop(StopOptions {
            signal: Some(signal.to_string()),
            grace_ms,
        }))
        .await?;
    let nodes = Nodes::of(&target.client, &stopping).await;
    let unreachable = nodes.failures_of("cannot stop", &stopping);
    if !unreachable.is_empty() {
        // These nodes stop their containers when they return.
        return output.missing(&unreachable);
    }
    target
        .wait_for(Goal::Stopped, None, output, "cannot stop all services")
        .await?;
    signalled
}

/// Returns the running containers, including those that are stopping: `kill` is the way to speed that up.
fn running_containers(service: &ServiceView) -> impl Iterator<Item = &TaskView> {
    service.tasks.values().filter(|task| task.task.is_alive())
}

/// Returns whether a signal stops this service.
fn stops(service: &ServiceView, signal: i32) -> bool {
    let own = service
        .spec
        .compose
        .stop_signal
        .as_deref()
        .and_then(compose_spec::signal_number);
    STOPPING.contains(&signal) || own == Some(signal)
}
