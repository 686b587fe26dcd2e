//! `--wait-timeout` without `--wait`: limits how long each service waits for its `depends_on` conditions.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use client::Client;
use client::cluster::Timestamp;
use client::cluster::view::StackView;
use client::convergence::{Convergence, Goal, convergence};
use client::failure::{Failure, Outcome};
use client::ops::scope::required_goal;
use client::status::watch::StackWatch;

/// Fails when one of these services has waited too long for its dependencies. It never returns otherwise.
pub(super) async fn enforce(
    mut client: Client,
    stack: String,
    selected: BTreeSet<String>,
    seconds: Option<u64>,
) -> Outcome {
    let Some(seconds) = seconds else {
        return std::future::pending().await;
    };
    let mut watch = StackWatch::open(&mut client, &stack).await?;
    let mut waiting_since = BTreeMap::new();
    let mut names = selected.clone();
    while !names.is_empty() {
        let mut time_left = Duration::MAX;
        if let Some(view) = watch.view() {
            // The command also waits for the dependencies of a service that keeps running.
            names.retain(|name| {
                is_pending(view, name, Goal::Started)
                    || pending_dependencies(view, name, &selected).next().is_some()
            });
            for name in &names {
                let Some(dependency) = awaited_dependency(view, name, &selected) else {
                    continue;
                };
                let since = waiting_since
                    .entry(name.clone())
                    .or_insert_with(Instant::now);
                time_left =
                    time_left.min(Duration::from_secs(seconds).saturating_sub(since.elapsed()));
                if time_left.is_zero() {
                    return Err(Failure::new(format!(
                        "timeout waiting for dependencies: `{name}` has waited {seconds} s for `{dependency}`"
                    ))
                    .hint("still starting in the background; check with `orc ps -a`"));
                }
            }
        }
        if let Ok(changed) = tokio::time::timeout(time_left, watch.changed()).await {
            changed?;
        }
    }
    std::future::pending().await
}

/// Returns a dependency that does not meet its condition yet. The time only counts once all dependencies have started,
/// so that it does not include image pulls.
fn awaited_dependency<'a>(
    view: &'a StackView,
    name: &str,
    selected: &BTreeSet<String>,
) -> Option<&'a String> {
    let dependencies = &view.services.get(name)?.spec.compose.depends_on;
    if dependencies
        .keys()
        .any(|other| is_pending(view, other, Goal::Started))
    {
        return None;
    }
    pending_dependencies(view, name, selected).next()
}

/// Returns the selected dependencies of a service that may still meet their conditions.
fn pending_dependencies<'a>(
    view: &'a StackView,
    name: &str,
    selected: &BTreeSet<String>,
) -> impl Iterator<Item = &'a String> {
    let service = view
        .services
        .get(name)
        .filter(|service| service.replicas > 0);
    let dependencies = service
        .into_iter()
        .flat_map(|service| &service.spec.compose.depends_on);
    dependencies.filter_map(move |(other, dependency)| {
        (selected.contains(other) && is_pending(view, other, required_goal(dependency)?))
            .then_some(other)
    })
}

fn is_pending(view: &StackView, name: &str, goal: Goal) -> bool {
    let names = BTreeSet::from([name.to_owned()]);
    let state = convergence(view, &names, goal, Timestamp(client::now_ms()));
    matches!(state, Convergence::Pending { .. })
}
