//! `orc up`: sends the stack to the engine and shows the progress.

mod args;
mod guarded;
mod last_output;
mod newer_images;
mod orphans;
mod pin;
mod plan;
mod several_nodes;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use client::cluster::view::StackView;
use client::cluster::{ApplyStack, RevisionOrigin, StopOptions};
use compose_spec::{Loaded, Target};

pub(crate) use args::{Args, CreateArgs, parse_scale};
pub(crate) use orphans::remove as remove_orphans;
pub(crate) use plan::{PlanArgs, plan, text as plan_text};

use crate::attach::{self, Abort, AttachOptions};
use crate::cli::Global;
use crate::command::build::NeededImages;
use crate::output::Output;
use crate::output::log::LogStyle;
use crate::project;
use crate::wait::{self, WaitCondition};
use client::Client;
use client::convergence::Goal;
use client::failure::{Failure, Outcome};
use client::files::DiskFiles;
use client::provider::{ProviderVariables, Providers};
use client::stack_request::StackRequest;
use client::watch::StackWatch;

/// The exit code after Ctrl-C.
pub(super) const INTERRUPTED: u8 = 130;

/// Applies the stack. Then shows its logs, or waits until all services have started.
pub(crate) async fn run(args: &Args, global: &Global, output: &Output) -> Outcome {
    let (mut request, loaded) = build(args, global, output).await?;
    if request.put.partial && request.put.services.is_empty() {
        // Providers run all of the named services.
        return Ok(());
    }
    let mut client = Client::connect(&global.dirs()?).await?;
    client.restart_if_outdated(output).await?;
    let mut watch = watch(&mut client, &request.put.spec.name.0).await?;
    let before = watch.view().cloned();
    request.check_ports(&mut client, output).await?;
    request.warn_of_shared(&mut client, output).await?;
    client::project::mention_attributes_without_effect(&loaded, output);
    // A failed build must leave everything as it is.
    let images = NeededImages {
        loaded: &loaded,
        services: selected_services(&request.put).into_iter().collect(),
        flags: &args.later.build,
        pull: args.pull.as_deref(),
        dry_run: global.dry_run,
    };
    images.ensure(&mut client, output).await?;
    let on_cluster = global.dirs()?.is_node();
    if on_cluster {
        pin::pin(&mut client, &mut request.put, global.dry_run, output).await?;
    } else if !global.dry_run {
        newer_images::refresh(&mut client, before.as_ref(), &request.put, output).await?;
    }
    mark_newer_images(&mut client, before.as_ref(), &mut request.put).await?;
    if global.dry_run {
        let reply = client.apply(&request.put, true).await?;
        output.data(plan::text(&reply));
        return Ok(());
    }
    request.upload_blobs(&mut client).await?;
    let revision = match args.rollback {
        true => Some(guarded::newest_revision(&mut client, &request.put.spec.name.0).await?),
        false => None,
    };
    let since_ms = client::now_ms();
    let reply = client.apply(&request.put, false).await?;
    watch.wait_for_version(reply.version).await?;
    orphans::warn(watch.view(), output);
    if on_cluster {
        several_nodes::mention_files(&mut client, before.as_ref(), &request.put, output).await?;
    }

    let condition = condition(args, &request.put, before, watch.view());
    if let Some(before) = revision
        && guarded::wait(&mut client, &mut watch, &condition, before, output).await?
    {
        return Ok(());
    }
    if args.detach || args.wait || args.no_start {
        let result = start_in_background(&client, &mut watch, &condition, output).await;
        if on_cluster {
            several_nodes::warn_of_ports(&mut client, watch.view(), output).await?;
        }
        return result;
    }
    let selected = selected_services(&request.put);
    let options = attach_options(args, &request.put, &selected, output, since_ms);
    attach::attach(&client, &mut watch, &condition, options, output).await
}

/// Returns what the command waits for. `before` is the stack before the request, `view` the stack after it.
fn condition(
    args: &Args,
    put: &ApplyStack,
    before: Option<StackView>,
    view: Option<&StackView>,
) -> WaitCondition {
    let goal = match (args.no_start, args.wait) {
        (true, _) => Goal::Created,
        (false, true) => Goal::Healthy,
        (false, false) => Goal::Started,
    };
    let selected = selected_services(put);
    let timeout = args
        .wait_timeout
        .filter(|_| args.wait)
        .map(Duration::from_secs);
    let removed_orphans = orphans::being_removed(view);
    WaitCondition {
        timeout,
        before,
        removed_orphans,
        ..WaitCondition::new(selected, goal)
    }
}

/// Waits until the services have started, and reports jobs that have failed. Ctrl-C ends only the wait.
async fn start_in_background(
    client: &Client,
    watch: &mut StackWatch,
    condition: &WaitCondition,
    output: &Output,
) -> Outcome {
    let message = "cannot start all services";
    tokio::select! {
        result = wait::until_converged(watch, condition, output, message) => {
            if result.is_err() {
                last_output::print(client, watch, condition, output).await;
            }
            result?
        }
        _ = tokio::signal::ctrl_c() => {
            output.note_after_key("still starting in the background; check with `orc ps -a`");
            return Err(Failure::Exit(INTERRUPTED));
        }
    }
    for name in &condition.names {
        let service = watch.view().and_then(|view| view.services.get(name));
        let tasks = service
            .into_iter()
            .flat_map(|service| service.tasks.values());
        let mut exits = tasks.filter_map(|task| task.task.final_exit());
        if let Some(exit) = exits.find(|exit| exit.code != 0) {
            let code = exit.code;
            output.note(&format!(
                "`{name}` exited with code {code}; see `orc logs {name}`"
            ));
        }
    }
    Ok(())
}

/// Watches the stack that will be applied.
async fn watch(client: &mut Client, stack: &str) -> Outcome<StackWatch> {
    let doing = format!("cannot apply stack {stack}");
    match StackWatch::open(client, stack).await {
        Ok(watch) => client.check_quorum(&doing).await.map(|()| watch),
        Err(failure) => Err(client.explain_refusal(&doing, failure).await),
    }
}

/// Returns the request of a plain `orc up`, without calling providers.
pub(crate) async fn request_of_file(global: &Global, output: &Output) -> Outcome<ApplyStack> {
    let dry = Global {
        dry_run: true,
        ..global.clone()
    };
    let (request, _) = build(&Args::default(), &dry, output).await?;
    Ok(request.put)
}

/// Loads the files and builds the request. Providers run first, because services that depend on them receive their
/// variables. A dry run does not call them.
async fn build(args: &Args, global: &Global, output: &Output) -> Outcome<(StackRequest, Loaded)> {
    let to_load = project::runnable_request(global, &args.services)?;
    let on_cluster = to_load.target == Target::Cluster;
    let (loaded, findings) =
        project::load_runnable(&to_load, &DiskFiles::new(&to_load), &[], output)?;
    let request = build_request(args, &loaded, &ProviderVariables::default(), on_cluster)?;
    project::refuse_errors(&findings)?;
    let providers = Providers::of(&loaded);
    if providers.is_empty() {
        return Ok((request, loaded));
    }
    if global.dry_run {
        output.warning("a dry run does not call providers; dependent services may show as changed");
        return Ok((request, loaded));
    }
    // This is needed with `--no-deps`, too: without the variables, the services would seem changed.
    let request = build_request(args, &loaded, &providers.up(output).await?, on_cluster)?;
    Ok((request, loaded))
}

/// Marks the services to recreate because the tag of their image has moved.
async fn mark_newer_images(
    client: &mut Client,
    before: Option<&StackView>,
    put: &mut ApplyStack,
) -> Outcome {
    if !put.no_recreate {
        let moved = newer_images::outdated_services(client, before, put).await?;
        put.newer_images = moved.difference(&put.force_recreate).cloned().collect();
        put.force_recreate.extend(moved);
    }
    Ok(())
}

/// Returns the services that a request is about.
fn selected_services(put: &ApplyStack) -> BTreeSet<String> {
    let all = put.spec.services.keys().cloned();
    if put.services.is_empty() {
        all.collect()
    } else {
        put.services.iter().cloned().collect()
    }
}

/// Returns whose logs to show, and when to stop.
fn attach_options(
    args: &Args,
    put: &ApplyStack,
    selected: &BTreeSet<String>,
    output: &Output,
    since_ms: u64,
) -> AttachOptions {
    let mut attached = args.attached(selected);
    let silent = |name: &String| {
        put.spec
            .services
            .get(name)
            .is_some_and(|s| s.compose.attach == Some(false))
    };
    attached.retain(|name| args.attach.contains(name) || !silent(name));
    let named = if args.services.is_empty() {
        selected.iter().cloned().collect()
    } else {
        args.services.clone()
    };
    AttachOptions {
        style: LogStyle {
            prefix: !args.no_log_prefix,
            color: !args.no_color && output.color(),
            timestamps: args.timestamps,
        },
        since_ms,
        attached,
        stopped: named,
        abort: match (args.abort_on_container_failure, &args.exit_code_from) {
            (true, _) => Abort::OnFailure,
            (false, Some(_)) => Abort::OnExit,
            (false, None) if args.abort_on_container_exit => Abort::OnExit,
            (false, None) => Abort::Never,
        },
        exit_code_from: args.exit_code_from.clone(),
        stop: grace(args),
    }
}

fn grace(args: &Args) -> StopOptions {
    StopOptions {
        signal: None,
        grace_ms: args.timeout.map(|seconds| seconds.saturating_mul(1000)),
    }
}

fn build_request(
    args: &Args,
    loaded: &Loaded,
    provided: &ProviderVariables,
    on_cluster: bool,
) -> Outcome<StackRequest> {
    let mut project = project::project(loaded)?.clone();
    provided.add_to_project(&mut project);
    args.check(&project.services.keys().cloned().collect())?;
    if let Some(pull) = &args.pull {
        // No registry has the images of services without `image`.
        for service in project
            .services
            .values_mut()
            .filter(|service| service.image.is_some())
        {
            service.pull_policy = Some(pull.clone());
        }
    }
    if args.no_deps {
        // Services must not wait for dependencies that are not started. The next `up` without the flag restores them.
        for service in &args.services {
            project
                .services
                .get_mut(service)
                .into_iter()
                .for_each(|service| service.depends_on.clear());
        }
    }
    let mut request = StackRequest::new(loaded, &project, &DiskFiles::default())?;
    let services = match (args.services.is_empty(), args.no_deps) {
        (true, _) => Vec::new(),
        (false, true) => args
            .services
            .iter()
            .filter(|name| request.put.spec.services.contains_key(*name))
            .cloned()
            .collect(),
        // The loader has left only the named services and what they depend on.
        (false, false) => request.put.spec.services.keys().cloned().collect(),
    };
    request.put = ApplyStack {
        partial: !args.services.is_empty(),
        services,
        scale: args.scale.iter().cloned().collect::<BTreeMap<_, _>>(),
        no_recreate: args.no_recreate,
        remove_orphans: args.remove_orphans,
        declared_services: match args.remove_orphans || args.services.is_empty() {
            true => loaded.named.clone(),
            false => BTreeSet::new(),
        },
        renew_volumes: args.renew_anon_volumes,
        note: client::history::note(RevisionOrigin::Up, args.message.as_deref()),
        rollout: args.rollback.then(|| guarded::policy(args.wait_timeout)),
        no_start: args.no_start,
        stop_options: grace(args),
        ..request.put
    };
    request.put.force_recreate = args.forced(&selected_services(&request.put));
    request.check(on_cluster)?;
    Ok(request)
}
