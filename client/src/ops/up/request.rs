//! Turns Compose files and the options of `up` into a request.

use std::collections::{BTreeMap, BTreeSet};

use cluster::view::TaskView;
use cluster::{ApplyStack, RevisionOrigin, StopOptions};
use compose_spec::{LoadRequest, Loaded};

use super::{guarded, selected_services};
use crate::failure::{Failure, Outcome};
use crate::ops::images::ImageOptions;
use crate::ops::{scope, transfer};
use crate::project::files::DiskFiles;
use crate::project::provider::{ProviderVariables, Providers};
use crate::project::stack_request::StackRequest;
use crate::report::Report;
use crate::status::nodes::Nodes;
use crate::{Site, pick, project};

/// The options of `up`. Each has the meaning of the flag of `orc up` with its name.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// The services to start, with their dependencies; empty means all.
    pub services: Vec<String>,
    pub scale: BTreeMap<String, u32>,
    pub force_recreate: bool,
    pub always_recreate_deps: bool,
    pub no_recreate: bool,
    pub renew_anon_volumes: bool,
    pub no_deps: bool,
    pub no_start: bool,
    pub remove_orphans: bool,
    pub wait: bool,
    pub wait_timeout: Option<u64>,
    pub rollback: bool,
    /// How to stop containers that are replaced.
    pub stop: StopOptions,
    pub message: Option<String>,
    pub images: ImageOptions,
    pub dry_run: bool,
}

impl Options {
    /// Returns which of the selected services are recreated even if nothing changed.
    pub fn forced(&self, selected: &BTreeSet<String>) -> BTreeSet<String> {
        let named = |name: &String| self.services.is_empty() || self.services.contains(name);
        let forced = |name: &&String| {
            if named(name) {
                self.force_recreate || self.renew_anon_volumes
            } else {
                self.always_recreate_deps
            }
        };
        selected.iter().filter(forced).cloned().collect()
    }
}

impl super::Up {
    /// Fails if a request would leave a paused container in a service that it starts.
    pub fn refuse_paused(&self, put: &ApplyStack) -> Outcome {
        let Some(view) = self.watch.view().filter(|_| !put.no_start) else {
            return Ok(());
        };
        for (name, spec) in super::selected_specs(put) {
            let size = put.scale.get(name).copied();
            let stored = view.services.get(name).map(|service| &service.spec);
            // The hash omits the names of volumes and networks.
            let is_renamed = stored.is_some_and(|old| {
                old.volumes != spec.volumes || !old.networks.keys().eq(spec.networks.keys())
            });
            // Scaling down keeps the first replicas that exist.
            let slots = view
                .services
                .get(name)
                .map(scope::slots)
                .unwrap_or_default();
            let rank = |view: &TaskView| slots.range(..=view.task.slot).map(|_| 1).sum::<u32>();
            let stays = |view: &TaskView| {
                let is_same = view.task.spec.hash == spec.hash
                    && !is_renamed
                    && !put.force_recreate.contains(name);
                let has_slot = spec.is_global() || rank(view) <= size.unwrap_or(spec.replicas());
                put.no_recreate || is_same && has_slot
            };
            let mut tasks = pick::tasks_of(Some(view), name);
            if tasks.any(|view| pick::is_paused(view) && stays(view)) {
                pick::refuse_paused(view, name)?;
            }
        }
        Ok(())
    }

    /// Pulls the missing images of the running services that `create` replaces. Their containers end before the new ones
    /// are prepared, so a wrong name must fail first.
    pub async fn pull_for_create(&mut self, put: &ApplyStack, output: &dyn Report) -> Outcome {
        let Some(view) = self
            .watch
            .view()
            .filter(|_| put.no_start && !put.no_recreate)
        else {
            return Ok(());
        };
        let is_replaced = |name: &&String| {
            view.services.get(*name).is_some_and(|old| {
                old.spec.compose.image != put.spec.services[*name].compose.image
                    && old.tasks.values().any(|view| view.task.is_alive())
            })
        };
        let selected = put.spec.services.keys().filter(|name| put.selects(name));
        let replaced = selected.filter(is_replaced).cloned().collect();
        self.pull_missing(put, &replaced, output).await
    }

    /// Pulls the images of some services of a request, unless this node has them.
    pub(super) async fn pull_missing(
        &mut self,
        put: &ApplyStack,
        services: &BTreeSet<String>,
        output: &dyn Report,
    ) -> Outcome {
        let mut missing = BTreeSet::new();
        let all = put.spec.services.iter();
        for (name, spec) in all.filter(|(name, _)| services.contains(*name)) {
            let new = &spec.compose;
            if let Some(image) = new.image.clone().filter(|_| spec.image_id.is_none())
                && let image = units::variant(&image, new.platform.as_deref())
                && self.client.images(Some(image.clone())).await?.is_empty()
            {
                if new.pull_policy.as_deref() == Some("never") {
                    return Err(Failure::new(format!(
                        "cannot create `{name}`: image `{image}` is missing"
                    ))
                    .hint(format!("run `orc pull {name}`; nothing was changed")));
                }
                missing.insert(image);
            }
        }
        let missing = Vec::from_iter(missing);
        transfer::pull(&Nodes::local(&self.client), &missing, false, output).await
    }
}

/// Loads the files and builds the request. Providers run first, because services that depend on them receive their
/// variables. A dry run does not call them.
/// `check` can refuse the names of the loaded services before that.
pub async fn load(
    site: &Site,
    to_load: &LoadRequest,
    options: &Options,
    check: impl FnOnce(&BTreeSet<String>) -> Outcome,
    output: &dyn Report,
) -> Outcome<(StackRequest, Loaded)> {
    let files = DiskFiles::new(to_load);
    let to_load = LoadRequest {
        no_deps: options.no_deps,
        ..to_load.clone()
    };
    let (loaded, findings) = site.load_runnable(&to_load, &files, &[], output)?;
    let services = project::project(&loaded)?.services.keys();
    check(
        &services
            .chain(&loaded.skipped_dependencies)
            .cloned()
            .collect(),
    )?;
    let mut request = build_request(site, options, &loaded, &ProviderVariables::default())?;
    project::refuse_errors(&findings)?;
    if site
        .prepare_stack(&loaded, &options.images, options.dry_run)
        .await?
    {
        request = build_request(site, options, &loaded, &ProviderVariables::default())?;
    }
    let providers = Providers::of(&loaded);
    if providers.is_empty() {
        return Ok((request, loaded));
    }
    if options.dry_run {
        output.warning("a dry run does not call providers; dependent services may show as changed");
        return Ok((request, loaded));
    }
    // This is needed with `--no-deps`, too: without the variables, the services would seem changed.
    let provided = providers.up(output).await?;
    provided.warn_of_overrides(project::project(&loaded)?, output);
    let request = build_request(site, options, &loaded, &provided)?;
    Ok((request, loaded))
}

fn build_request(
    site: &Site,
    options: &Options,
    loaded: &Loaded,
    provided: &ProviderVariables,
) -> Outcome<StackRequest> {
    let mut project = project::project(loaded)?.clone();
    provided.add_to_project(&mut project);
    if let Some(pull) = &options.images.pull {
        // No registry has the images of services without `image`.
        for service in project
            .services
            .values_mut()
            .filter(|service| service.image.is_some())
        {
            service.pull_policy = Some(pull.clone());
        }
    }
    let mut request = StackRequest::new(site, loaded, &project, &DiskFiles::default())?;
    let services = match (options.services.is_empty(), options.no_deps) {
        (true, _) => Vec::new(),
        (false, true) => options
            .services
            .iter()
            .filter(|name| request.put.spec.services.contains_key(*name))
            .cloned()
            .collect(),
        // The loader has left only the named services and what they depend on.
        (false, false) => request.put.spec.services.keys().cloned().collect(),
    };
    request.put = ApplyStack {
        partial: !options.services.is_empty(),
        services,
        scale: options.scale.clone(),
        no_recreate: options.no_recreate,
        remove_orphans: options.remove_orphans,
        declared_services: match options.remove_orphans || options.services.is_empty() {
            true => loaded.named.clone(),
            false => BTreeSet::new(),
        },
        renew_volumes: options.renew_anon_volumes,
        note: site.note(RevisionOrigin::Up, options.message.as_deref()),
        rollout: options
            .rollback
            .then(|| guarded::policy(options.wait_timeout)),
        no_start: options.no_start,
        stop_options: options.stop.clone(),
        ..request.put
    };
    (request.put.scale).retain(|name, _| !loaded.skipped_dependencies.contains(name));
    request.put.force_recreate = options.forced(&selected_services(&request.put));
    request.check(site.is_node())?;
    Ok(request)
}
