//! Changes the numbers of replicas.

use std::collections::BTreeSet;

use cluster::view::StackView;
use cluster::{RunAction, RunState, ServiceSpec};

use crate::convergence::Goal;
use crate::failure::Outcome;
use crate::ops::wait::{self, WaitCondition};
use crate::project::Stack;
use crate::report::Report;
use crate::status::watch::StackWatch;
use crate::{Client, pick};

/// Sets the numbers of replicas of stored services, for callers without a file, and waits until they run. As in docker
/// compose, this also starts stopped services and their dependencies. Returns false and changes nothing if a service was
/// never created.
pub async fn scale(
    client: &mut Client,
    stack: &Stack,
    replicas: &[(String, u32)],
    no_deps: bool,
    output: &dyn Report,
) -> Outcome<bool> {
    let mut watch = StackWatch::open(client, &stack.name).await?;
    let names: Vec<String> = replicas.iter().map(|(name, _)| name.clone()).collect();
    let existing = pick::services(stack, watch.view(), &names)?.len();
    if existing < names.iter().collect::<BTreeSet<_>>().len() {
        return Ok(false);
    }
    let before = watch.view().cloned();
    for (name, size) in replicas {
        if let Some(service) = watch.view().and_then(|view| view.services.get(name)) {
            warn_of_writers(name, &service.spec, (service.size(), *size), output);
        }
    }
    if let Some(view) = watch.view().filter(|_| !no_deps) {
        let stopped = stopped_dependencies(view, &names);
        if !stopped.is_empty() {
            client
                .set_run(&stack.name, &stopped, &RunAction::Start)
                .await?;
        }
    }
    let condition = WaitCondition {
        before,
        ..WaitCondition::new(names, Goal::Started)
    };
    let (earlier, version) = (watch.version(), client.scale(&stack.name, replicas).await?);
    watch.wait_for_version(version).await?;
    let views = (condition.before.as_ref(), watch.view());
    crate::ops::volume::mention_detached(client, views, earlier, output).await;
    wait::until_converged(&mut watch, &condition, output, "cannot start all replicas").await?;
    Ok(true)
}

/// Reports what [`scale`] would do. Returns false if a service was never created.
pub async fn plan_scale(
    client: &mut Client,
    stack: &Stack,
    replicas: &[(String, u32)],
    no_deps: bool,
    output: &dyn Report,
) -> Outcome<bool> {
    let view = client.stack(&stack.name).await?;
    let names = Vec::from_iter(replicas.iter().map(|(name, _)| name.clone()));
    pick::services(stack, view.as_ref(), &names)?;
    let has_all = |view: &StackView| names.iter().all(|name| view.services.contains_key(name));
    let Some(view) = view.filter(has_all) else {
        return Ok(false);
    };
    if !no_deps {
        for name in stopped_dependencies(&view, &names) {
            output.line(&format!("start  {name}"));
        }
    }
    for (name, size) in replicas {
        let service = &view.services[name];
        output.line(&format!("scale  {name} from {} to {size}", service.size()));
        if *size > 0 && matches!(service.run, RunState::Stopped(_)) {
            output.warning(&format!("`{name}` is stopped, and scaling starts it"));
        }
        if service.spec.autoscale().is_some() {
            output.note(&format!(
                "autoscaling will change the replicas of `{name}` again"
            ));
        }
        warn_of_writers(name, &service.spec, (service.size(), *size), output);
    }
    Ok(true)
}

/// Returns the dependencies of the services that were stopped on request.
fn stopped_dependencies(view: &StackView, names: &[String]) -> Vec<String> {
    let needed = pick::with_dependencies(view, names);
    let stopped = |name: &String| {
        view.services
            .get(name)
            .is_some_and(|service| matches!(service.run, RunState::Stopped(_)))
    };
    needed
        .into_iter()
        .filter(|name| !names.contains(name) && stopped(name))
        .collect()
}

/// Warns if a service goes from one writer of its files to several, although its file asks for one. The state refuses that
/// for a database.
pub(crate) fn warn_of_writers(
    name: &str,
    spec: &ServiceSpec,
    (old, new): (u32, u32),
    output: &dyn Report,
) {
    let is_new = old <= 1 && new > 1 && spec.replicas() <= 1;
    if let Some(text) = spec.warning_of_writers(name).filter(|_| is_new) {
        output.warning(&text);
    }
}
