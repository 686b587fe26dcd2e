//! Removes a part of a stack: all but its orphans and disabled profiles, or only its orphans.

use std::collections::BTreeSet;

use cluster::view::{ServiceView, StackView};
use cluster::{
    ApplyStack, ResourceAction, RevisionOrigin, RunAction, StackName, StopOptions, VolumeName,
};

use super::volumes::Selection;
use super::{Options, STALL, check_nodes, show, warn_of_down_nodes};
use crate::failure::{Failure, Outcome};
use crate::ops::lifecycle::{OneOffs, Target};
use crate::ops::scope::{Scope, declared_name, has_containers, is_exited_run, is_run};
use crate::ops::wait_steps::check_not_stuck;
use crate::ops::{up, wait};
use crate::report::Report;
use crate::status::watch::StackWatch;
use crate::{Client, Site};

/// Returns the stored services that `down` keeps. As in Docker Compose, these are the ones of disabled profiles, and
/// without `--remove-orphans` also orphans and the containers of `orc run`.
pub(super) fn kept(scope: &Scope, options: &Options, view: Option<&StackView>) -> BTreeSet<String> {
    let Some(view) = view else {
        return BTreeSet::new();
    };
    let stays = |(name, service): &(&String, &ServiceView)| {
        let declared = declared_name(name, service);
        let is_kept = match (is_run(view, service), options.remove_orphans) {
            (true, false) => true,
            (true, true) => !scope.includes(declared) && !is_exited_run(view, service),
            (false, false) => !scope.includes(declared),
            (false, true) => scope.is_disabled(declared),
        };
        is_kept && has_containers(service)
    };
    let services = view.services.iter().filter(stays);
    services.map(|(name, _)| name.clone()).collect()
}

/// Returns a stack without some services and their networks.
pub(super) fn without(view: &StackView, kept: &BTreeSet<String>) -> StackView {
    let mut rest = view.clone();
    for service in kept.iter().filter_map(|name| rest.services.remove(name)) {
        rest.networks
            .retain(|name, _| !service.spec.networks.contains_key(name));
    }
    rest
}

/// Removes the containers that Docker Compose created, except those of the kept services. The engine stores them apart
/// from the stack, so removing the stack would leave them running.
pub(super) async fn remove_compose_containers(
    site: &Site,
    scope: &Scope,
    kept: &BTreeSet<String>,
    options: &Options,
    watch: &mut StackWatch,
    output: &dyn Report,
) -> Outcome {
    let containers = watch.compose_containers();
    let services = BTreeSet::from_iter(containers.iter().map(|found| found.service().to_owned()));
    let is_of_file = |name: &String| {
        let mut own = containers.iter().filter(|found| found.service() == name);
        own.any(|found| scope.includes(&found.labels.service.service))
    };
    let (with_volumes, others): (Vec<_>, Vec<_>) =
        (services.difference(kept).cloned()).partition(|name| options.volumes && is_of_file(name));
    for (names, deletes_volumes) in [(others, false), (with_volumes, true)] {
        if names.is_empty() || options.dry_run {
            continue;
        }
        let mut target =
            Target::find(site, scope.clone(), &names, OneOffs::Excluded, false).await?;
        target.remove(options.stop.clone(), output).await?;
        if deletes_volumes {
            target.remove_anonymous(output).await?;
        }
        *watch = StackWatch::open_project(&mut target.client, &scope.stack.name).await?;
    }
    Ok(())
}

/// Removes everything of a stack except what [`kept`] returns.
pub(super) async fn remove(
    options: &Options,
    selection: &Selection<'_>,
    mut client: Client,
    mut watch: StackWatch,
    output: &dyn Report,
) -> Outcome {
    let kept = &selection.kept;
    let removed = remove_services(kept, &options.stop, &mut client, &mut watch, output).await?;
    let volumes = selection.volumes(options, &mut client, output).await?;
    remove_volumes(&volumes, &mut client, output).await?;
    warn_of_down_nodes(removed.as_ref(), output);
    let is_disabled = |name: &String| selection.scope.is_disabled(name);
    let (disabled, others): (Vec<_>, Vec<_>) = kept.iter().cloned().partition(is_disabled);
    for (names, flag) in [(disabled, "--profile '*'"), (others, "--remove-orphans")] {
        let rest = match options.volumes {
            true => ", and the stack's logs, secrets and history",
            false => "",
        };
        if !names.is_empty() {
            let names = names.join("`, `");
            output.note(&format!(
                "kept `{names}`{rest}; add `{flag}` to remove these too"
            ));
        }
    }
    Ok(())
}

/// Removes the services that the file no longer has, and the containers of `orc run` that have exited.
pub(super) async fn remove_orphans(
    site: &Site,
    scope: &Scope,
    options: &Options,
    output: &dyn Report,
) -> Outcome {
    let mut client = site.connect().await?;
    let mut watch = StackWatch::open_project(&mut client, &scope.stack.name).await?;
    let Some(view) = watch.view() else {
        return Ok(());
    };
    let (kept, orphans): (Vec<_>, Vec<_>) =
        view.services
            .iter()
            .partition(|(name, service)| match service.spec.one_off {
                Some(_) => !is_exited_run(view, service),
                None => scope.includes(name) || scope.is_disabled(name),
            });
    if orphans.is_empty() {
        return Ok(());
    }
    if options.dry_run {
        let names = Vec::from_iter(orphans.into_iter().map(|(name, _)| name.clone()));
        let target = Target::find(site, scope.stack.clone(), &names, OneOffs::Excluded, true);
        return target.await?.remove(options.stop.clone(), output).await;
    }
    let kept = kept.into_iter().map(|(name, _)| name.clone()).collect();
    remove_compose_containers(site, scope, &kept, options, &mut watch, output).await?;
    remove_services(&kept, &options.stop, &mut client, &mut watch, output)
        .await
        .map(drop)
}

/// Removes all but the kept services, and the networks that these do not use. Returns the removed part.
async fn remove_services(
    kept: &BTreeSet<String>,
    how: &StopOptions,
    client: &mut Client,
    watch: &mut StackWatch,
    output: &dyn Report,
) -> Outcome<Option<StackView>> {
    let Some(view) = watch.stored() else {
        return Ok(None);
    };
    let (removed, stack) = (without(view, kept), view.name.0.clone());
    let put = ApplyStack {
        stop_options: how.clone(),
        note: client.site().note(RevisionOrigin::Up, Some("down")),
        ..up::request_without(view, |name| !kept.contains(name))
    };
    let mut version = client.apply(&put, false).await?.version;
    let one_offs = removed
        .services
        .iter()
        .filter(|(_, service)| service.spec.one_off.is_some());
    for (name, _) in one_offs {
        // A container of `run --rm` can end by itself at any time.
        let (names, action) = (std::slice::from_ref(name), RunAction::Remove(how.clone()));
        version = client
            .set_run(&stack, names, &action)
            .await
            .unwrap_or(version);
    }
    watch.wait_for_version(version).await?;
    let mut renderer = output.progress_or_events();
    let result = loop {
        show(Some(&removed), &[], watch.view(), renderer.as_mut());
        let Some(view) = watch.view() else {
            break Ok(());
        };
        let left = view
            .services
            .iter()
            .filter(|(name, _)| removed.services.contains_key(*name));
        if let Some((name, _)) = left.clone().find(|(_, service)| !service.removing) {
            break Err(Failure::new(format!(
                "service `{name}` was started again by another command"
            )));
        }
        if let Err(failure) = check_not_stuck(left.clone()) {
            break Err(failure);
        }
        if left.count() == 0 && !has_leaving_network(view, client).await? {
            break Ok(());
        }
        wait::changed(watch, renderer.as_mut()).await?;
    };
    renderer.finish();
    result.map(|()| Some(removed))
}

/// Returns whether a network of a stack is about to disappear. It stays as long as another stack uses it.
async fn has_leaving_network(view: &StackView, client: &mut Client) -> Outcome<bool> {
    let networks = client.resources().await?.networks;
    let mut unused = networks.iter().filter(|found| found.users.is_empty());
    Ok(unused.any(|found| found.network.stack == view.name && found.network.removing))
}

pub(super) async fn remove_volumes(
    names: &[VolumeName],
    client: &mut Client,
    output: &dyn Report,
) -> Outcome {
    for name in names {
        let action = ResourceAction::RemoveVolume(name.clone());
        let doing = format!("cannot remove volume `{name}`");
        client.set_resource(&action, &doing).await?;
    }
    await_removal(names, client).await?;
    let mut renderer = output.progress_or_events();
    show(None, names, None, renderer.as_mut());
    renderer.finish();
    Ok(())
}

/// Waits for the given volumes that are being removed without their stack.
pub(crate) async fn await_removal(names: &[VolumeName], client: &mut Client) -> Outcome {
    // Such a volume moves to this stack first.
    let mut watch = StackWatch::open(client, &StackName::standalone().0).await?;
    let is_left = |view: &StackView| {
        let mut volumes = names.iter().filter_map(|name| view.volumes.get(name));
        volumes.any(|volume| volume.removing)
    };
    while watch.view().is_some_and(is_left) {
        match tokio::time::timeout(STALL, watch.changed()).await {
            Ok(changed) => changed?,
            Err(_) => check_nodes(client, watch.view()).await?,
        }
    }
    Ok(())
}
