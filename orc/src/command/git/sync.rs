//! `orc git sync`: applies the newest commit now, and waits for the result.

use std::collections::BTreeSet;
use std::time::Duration;

use client::Client;
use client::cluster::updates::{ImageUpdate, Replacement, Usage};
use client::cluster::{FollowedView, Retry, StackName, SyncState, short_commit};
use client::failure::{Failure, Outcome};
use client::source::{SourceView, Sources, SyncWatch};

use super::{Selection, find, ls};
use crate::global::Global;
use crate::output::Output;
use crate::output::progress::{Status, Step, Widths};
use client::ops::outdated;

/// Flags of `orc git sync`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Do not wait until the stacks are healthy, or for builds that outlast a stack's timeout
    #[arg(short, long)]
    detach: bool,
    /// Remove stacks that the source no longer defines; their volumes are kept
    #[arg(long)]
    prune: bool,
    /// Update services whose tag points to a new image, and rebuild on the newest base images
    #[arg(long)]
    pull: bool,
    /// Rebuild all images without the build cache
    #[arg(long)]
    no_cache: bool,
    /// Source, stack, preview or branch to sync [default: all sources]
    #[arg(value_name = "SOURCE[/STACK]")]
    selection: Option<Selection>,
}

/// Syncs sources. Fails unless each of their stacks matches its commit.
pub(super) async fn run(
    args: &Args,
    sources: &mut Sources,
    global: &Global,
    output: &Output,
) -> Outcome {
    let selection = match &args.selection {
        Some(selection) => Some(selection.resolve(sources).await?),
        None => None,
    };
    let (views, only) = match &selection {
        Some(selection) => (
            vec![find(sources, &selection.source).await?],
            selection.stack.as_ref(),
        ),
        // A broken branch must not fail the command.
        None => {
            let all = sources.list().await?.into_iter();
            (all.filter(|view| view.preview.is_none()).collect(), None)
        }
    };
    if views.is_empty() {
        output.note("there are no sources; add one with `orc git add URL`");
    }
    let mut failures = Vec::new();
    for view in &views {
        let sync = async {
            let mut retry = Retry {
                stack: only.cloned(),
                prune: args.prune,
                ..Retry::default()
            };
            if args.pull || args.no_cache {
                let mut client = global.connect().await?;
                for (stack, _) in selected(view, only) {
                    let update = update_of(args, &mut client, stack, output).await?;
                    retry
                        .updates
                        .extend(update.map(|update| (stack.clone(), update)));
                }
            }
            wait(
                sources.sync(&view.name, Some(&retry)).await?,
                only,
                args.detach,
                output,
            )
            .await
        };
        failures.extend(sync.await.err());
    }
    output.missing(&failures)
}

fn selected<'a>(
    view: &'a SourceView,
    only: Option<&'a StackName>,
) -> impl Iterator<Item = (&'a StackName, &'a FollowedView)> {
    view.stacks
        .iter()
        .filter(move |(name, _)| only.is_none_or(|only| only == *name))
}

/// Pulls the moved images of a stack if the flags ask for that. Returns its update, unless nothing would change.
async fn update_of(
    args: &Args,
    client: &mut Client,
    stack: &StackName,
    output: &Output,
) -> Outcome<Option<ImageUpdate>> {
    let history = client.history(&stack.0).await?.unwrap_or_default();
    let mut update = ImageUpdate {
        pulls_bases: args.pull,
        no_cache: args.no_cache,
        ..ImageUpdate::default()
    };
    if args.pull {
        client.use_logins_of(&stack.0);
        let mut images = history.deployed_images();
        // The builds look up their bases, of which an earlier release may have recorded none.
        images.retain(|image| image.usage != Usage::Base);
        for (old, found) in outdated::check(client, &history, images).await? {
            let new = found.map_err(Failure::new)?;
            if !old.is(&new) {
                update.replacements.push(Replacement { old, new });
            }
        }
        outdated::pull(client, &update.replacements, output).await?;
        outdated::move_tags(client, &update.replacements).await?;
    }
    let has_builds = (history.newest())
        .is_none_or(|newest| history.services(newest).any(|(_, spec, _)| spec.is_built()));
    Ok((has_builds || !update.replacements.is_empty()).then_some(update))
}

/// Shows the progress of a sync until no stack makes any. With `detach`, waits only until the specs are applied.
pub(super) async fn wait(
    mut watch: SyncWatch,
    only: Option<&StackName>,
    detach: bool,
    output: &Output,
) -> Outcome {
    let mut view = watch.next().await?;
    let mut renderer = output.progress();
    let labels = selected(&view, only).map(|(name, _)| name.0.as_str());
    renderer.reserve(Widths::of(
        labels.chain([view.name.as_str()]),
        std::iter::empty(),
    ));
    let is_awaited = |stack: &FollowedView| {
        stack.is_progressing && (!detach || stack.state == SyncState::Applying && !stack.is_overdue)
    };
    let mut shown = BTreeSet::new();
    while view.mistake.is_none() {
        let commit = view.commit.clone().unwrap_or_default();
        let subject = (!commit.subject.is_empty()).then(|| format!(" \"{}\"", commit.subject));
        let note = format!(
            "at {}{}",
            short_commit(&commit.id),
            subject.unwrap_or_default()
        );
        renderer.update(
            "",
            Step::done(
                &view.name,
                &format!("deploying from {}", commit.reference),
                note,
            ),
        );
        shown.extend(selected(&view, only).map(|(name, _)| name.clone()));
        for name in &shown {
            let line = match view.stacks.get(name) {
                Some(stack) => step(&view, name, stack, is_awaited(stack)),
                None => Step::done(&name.0, "removed", String::new()),
            };
            renderer.update(&name.0, line);
        }
        if !selected(&view, only).any(|(_, stack)| is_awaited(stack)) {
            break;
        }
        match tokio::time::timeout(renderer.interval().unwrap_or(Duration::MAX), watch.next()).await
        {
            Ok(next) => view = next.inspect_err(|_| renderer.finish())?,
            Err(_) => renderer.tick(),
        }
    }
    renderer.finish();
    for build in selected(&view, only).filter_map(|(_, stack)| stack.failed_build.as_ref()) {
        for line in build.last_lines.lines() {
            output.note(&format!("{} | {line}", build.service));
        }
    }
    watch.explain(&view, output).await;
    ls::warn(selected(&view, only), output);
    verdict(&view, only, renderer.shows_full_texts())
}

fn has_failed(stack: &FollowedView) -> bool {
    match stack.state {
        SyncState::Healthy | SyncState::Orphaned => false,
        SyncState::RolledBack => true,
        _ => !stack.is_progressing,
    }
}

fn step(view: &SourceView, name: &StackName, stack: &FollowedView, is_awaited: bool) -> Step {
    let (state, (ready, all)) = (stack.state, stack.replicas);
    let text = match state {
        SyncState::Healthy | SyncState::Updating | SyncState::Unhealthy => {
            format!("{state} {ready}/{all}")
        }
        _ => state.to_string(),
    };
    let mut step = Step::done(&name.0, &text, ls::detail(view, name));
    if is_awaited {
        step.status = Status::Working;
    } else if has_failed(stack) {
        step.status = Status::Failed;
    } else if step.note.is_empty() && !stack.depends_on.is_empty() {
        let names: Vec<String> = stack
            .depends_on
            .iter()
            .map(|name| format!("`{name}`"))
            .collect();
        step.nodes = format!("after {}", names.join(", "));
    }
    step
}

/// Fails unless all selected stacks match the commit. The reasons are left out if they are on the screen.
fn verdict(view: &SourceView, only: Option<&StackName>, is_brief: bool) -> Outcome {
    let name = &view.name;
    let commit = view
        .commit
        .as_ref()
        .map_or("", |commit| short_commit(&commit.id));
    if let Some(mistake) = &view.mistake {
        return Err(
            Failure::new(format!("cannot sync `{name}`: {commit}: {mistake}"))
                .hint("no stack was changed; push a corrected commit"),
        );
    }
    let failed = selected(view, only).filter(|(_, stack)| has_failed(stack));
    let failed: Vec<String> = failed
        .map(|(name, stack)| {
            format!(
                "stack `{name}`: {}, {}",
                stack.state,
                ls::detail(view, name)
            )
        })
        .collect();
    let stacks = match failed.len() {
        0 => return Ok(()),
        1 => "1 stack is".to_owned(),
        count => format!("{count} stacks are"),
    };
    let hint = match selected(view, only).any(|(_, stack)| stack.state == SyncState::RolledBack) {
        true => {
            let stack = only.map(|stack| format!("/{stack}")).unwrap_or_default();
            format!("push a fix, or deploy the commit again with `orc git sync {name}{stack}`")
        }
        false => format!("the engine keeps syncing the source; see `orc git ls {name}`"),
    };
    Err(Failure::new(format!(
        "cannot sync `{name}`: {stacks} not healthy at {commit}"
    ))
    .causes(failed.into_iter().filter(|_| !is_brief))
    .hint(hint))
}
