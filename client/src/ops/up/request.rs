//! Turns Compose files and the options of `up` into a request.

use std::collections::{BTreeMap, BTreeSet};

use cluster::{ApplyStack, RevisionOrigin, StopOptions};
use compose_spec::{LoadRequest, Loaded, Target};

use super::{guarded, selected_services};
use crate::failure::Outcome;
use crate::files::DiskFiles;
use crate::ops::images::ImageOptions;
use crate::project;
use crate::provider::{ProviderVariables, Providers};
use crate::report::Report;
use crate::stack_request::StackRequest;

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
                self.force_recreate
            } else {
                self.always_recreate_deps
            }
        };
        selected.iter().filter(forced).cloned().collect()
    }
}

/// Loads the files and builds the request. Providers run first, because services that depend on them receive their
/// variables. A dry run does not call them.
/// `check` can refuse the names of the loaded services before that.
pub async fn load(
    to_load: &LoadRequest,
    options: &Options,
    check: impl FnOnce(&BTreeSet<String>) -> Outcome,
    output: &dyn Report,
) -> Outcome<(StackRequest, Loaded)> {
    let on_cluster = to_load.target == Target::Cluster;
    let (loaded, findings) =
        project::load_runnable(to_load, &DiskFiles::new(to_load), &[], output)?;
    let services = project::project(&loaded)?.services.keys();
    check(&services.cloned().collect())?;
    let request = build_request(options, &loaded, &ProviderVariables::default(), on_cluster)?;
    project::refuse_errors(&findings)?;
    let providers = Providers::of(&loaded);
    if providers.is_empty() {
        return Ok((request, loaded));
    }
    if options.dry_run {
        output.warning("a dry run does not call providers; dependent services may show as changed");
        return Ok((request, loaded));
    }
    // This is needed with `--no-deps`, too: without the variables, the services would seem changed.
    let request = build_request(options, &loaded, &providers.up(output).await?, on_cluster)?;
    Ok((request, loaded))
}

fn build_request(
    options: &Options,
    loaded: &Loaded,
    provided: &ProviderVariables,
    on_cluster: bool,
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
    if options.no_deps {
        // Services must not wait for dependencies that are not started. The next `up` without the flag restores them.
        for service in &options.services {
            project
                .services
                .get_mut(service)
                .into_iter()
                .for_each(|service| service.depends_on.clear());
        }
    }
    let mut request = StackRequest::new(loaded, &project, &DiskFiles::default())?;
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
        note: crate::history::note(RevisionOrigin::Up, options.message.as_deref()),
        rollout: options
            .rollback
            .then(|| guarded::policy(options.wait_timeout)),
        no_start: options.no_start,
        stop_options: options.stop.clone(),
        ..request.put
    };
    request.put.force_recreate = options.forced(&selected_services(&request.put));
    request.check(on_cluster)?;
    Ok(request)
}
