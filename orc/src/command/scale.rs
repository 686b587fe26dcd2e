//! `orc scale`: sets the number of replicas of services.

use std::collections::BTreeSet;

use super::up::{self, parse_scale};
use crate::global::Global;
use crate::output::Output;
use crate::project;
use client::cluster::access::Role;
use client::cluster::health::StackHealth;
use client::cluster::view::StackView;
use client::cluster::{RunState, StackName};
use client::failure::Outcome;
use client::ops::lifecycle::{plan_scale, scale};
use client::ops::scope::Scope;

/// Flags of `orc scale`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  orc scale web=3             Run three replicas of `web`
  orc scale web=2 worker=5    Scale several services at once")]
pub(crate) struct Args {
    /// Do not start dependencies
    #[arg(long)]
    no_deps: bool,
    /// Services and their replica counts, such as `web=3`
    #[arg(required = true, value_name = "SERVICE=NUMBER", value_parser = parse_scale)]
    services: Vec<(String, u32)>,
}

/// Sets the numbers and waits until the replicas run. With a file, this is an `up` of these services, unless a
/// rollback has restored them, or the user may not deploy.
pub(crate) async fn run(args: &Args, global: &Global, output: &Output) -> Outcome {
    let stack = project::stack(global, output).await?;
    let scope = Scope::with_file(stack.clone(), &project::request(global, &[])?);
    let mut client = global.connect().await?;
    let view = client.stack(&stack.name).await?;
    let names = Vec::from_iter(args.services.iter().map(|(name, _)| name.clone()));
    // If only its name selects the stack, the file in this directory may be that of another one.
    let is_own_file =
        stack.volumes.is_some() || view.as_ref().is_some_and(|view| scope.is_source_of(view));
    let follows_file = is_own_file
        && names
            .iter()
            .all(|name| scope.stack().declared.contains(name))
        && client.followed(&stack.name).await.is_none()
        && client
            .can(Role::Deploy, Some(&StackName(stack.name.clone())))
            .await;
    let affected = match &view {
        Some(view) if !args.no_deps => {
            // The rollback may have removed a service, so that only the file knows its dependencies.
            let stored = client::pick::with_dependencies(view, &names);
            Vec::from_iter(&stored | &scope.with_dependencies(view, &names))
        }
        _ => names.clone(),
    };
    let keeps_rollback = follows_file
        && client
            .keeps_rollback(&stack.name, &affected, output)
            .await?;
    if !follows_file || keeps_rollback {
        let (replicas, no_deps) = (&args.services, args.no_deps);
        let has_all = match global.dry_run {
            true => plan_scale(&mut client, &stack, replicas, no_deps, output).await?,
            false => scale(&mut client, &stack, replicas, no_deps, output).await?,
        };
        // Only the file knows services that were never started.
        if has_all {
            return Ok(());
        }
    }
    if keeps_rollback && !global.dry_run {
        // `up` would give the added replicas of these services the file's version.
        let exists = |name| {
            view.as_ref()
                .is_some_and(|view| view.services.contains_key(name))
        };
        let stored = args.services.iter().filter(|(name, _)| exists(name));
        let stored = Vec::from_iter(stored.cloned());
        if !stored.is_empty() {
            scale(&mut client, &stack, &stored, args.no_deps, output).await?;
        }
    }
    let completed = view.as_ref().map(|view| completed_services(view, &names));
    up::run(
        &up::Args::of_scale(
            names,
            args.services.clone(),
            completed.unwrap_or_default(),
            args.no_deps,
            keeps_rollback,
        ),
        global,
        output,
    )
    .await
}

/// Returns the other services that have completed, such as migrations. More replicas are no reason to run them again.
fn completed_services(view: &StackView, scaled: &[String]) -> BTreeSet<String> {
    let health = StackHealth::of(view);
    let completed = view.services.iter().filter(|(name, service)| {
        !scaled.contains(name) && service.run == RunState::Started && health.has_completed(service)
    });
    completed.map(|(name, _)| name.clone()).collect()
}
