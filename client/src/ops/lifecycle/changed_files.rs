//! Applies changed secret and config files before a start. Docker Compose mounts these files, so its users renew a
//! certificate and then restart. In orc, a container has a copy.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use cluster::access::Role;
use cluster::view::{ServiceView, StackView};
use cluster::{ApplyStack, FileMount, RevisionOrigin, ServiceSpec, StackSpec};
use compose_spec::Files;

use super::{Target, service_of};
use crate::failure::Outcome;
use crate::ops::scope::{has_containers, is_alive};
use crate::project::files::DiskFiles;
use crate::report::Report;

/// A service with the current contents of its files.
struct Reloaded {
    spec: ServiceSpec,
    /// The contents that have changed, by path.
    contents: BTreeMap<String, Vec<u8>>,
}

impl Target {
    /// Gives the containers of the services the current contents, for their next start. `restarts` says whether those that
    /// run will start again.
    pub(super) async fn reload_files(&mut self, restarts: bool, output: &dyn Report) -> Outcome {
        let Some(view) = self.watch.stored().filter(|_| !self.dry_run).cloned() else {
            return Ok(());
        };
        let mut changed = BTreeMap::new();
        for name in BTreeSet::from_iter(
            self.services
                .iter()
                .map(|name| service_of(&self.watch, name)),
        ) {
            let service = view
                .services
                .get(name)
                .filter(|service| has_containers(service) && (restarts || !is_alive(service)));
            changed.extend(
                service
                    .and_then(reloaded)
                    .map(|found| (name.to_owned(), found)),
            );
        }
        if changed.is_empty() {
            return Ok(());
        }
        // Whoever has deployed the stack has chosen the stored paths, and must not get this user's files that way.
        let named = self.scope.secret_and_config_files();
        let may_deploy = self.client.can(Role::Deploy, Some(&view.name)).await;
        let warn = |name: &str, found: &Reloaded| {
            let paths = Vec::from_iter(found.contents.keys().map(String::as_str)).join(", ");
            output.warning(&format!(
                "`{name}` keeps its old copy of {paths}; run `orc up -d {name}` in its project to apply the change"
            ));
        };
        changed.retain(|name, found| {
            // All containers of a service have the same files, so they must start together.
            let is_whole = self.services.contains(name) || !is_alive(&view.services[name]);
            let applies =
                is_whole && may_deploy && found.contents.keys().all(|path| named.contains(path));
            if !applies {
                warn(name, found);
            }
            applies
        });
        if changed.is_empty() {
            return Ok(());
        }
        for content in changed.values().flat_map(|found| found.contents.values()) {
            self.client.put_blob(content).await?;
        }
        let put = self.request(&view, &changed).await?;
        // The engine refuses it if the containers cannot stay, as during an update.
        let Ok(reply) = self.client.apply(&put, false).await else {
            changed.iter().for_each(|(name, found)| warn(name, found));
            return Ok(());
        };
        self.watch.wait_for_version(reply.version).await
    }

    /// Returns a request that changes nothing but those files.
    async fn request(
        &mut self,
        view: &StackView,
        changed: &BTreeMap<String, Reloaded>,
    ) -> Outcome<ApplyStack> {
        let history = self.client.history(&view.name.0).await?.unwrap_or_default();
        let newest = history.newest();
        let size = |name: &String| {
            let service = view
                .services
                .get(name)
                .filter(|service| !service.spec.is_global())?;
            Some((name.clone(), service.size()))
        };
        let names = Vec::from_iter(changed.keys().cloned());
        let spec = StackSpec {
            name: view.name.clone(),
            services: (changed.iter())
                .map(|(name, found)| (name.clone(), Arc::new(found.spec.clone())))
                .collect(),
            networks: newest
                .map(|revision| revision.networks.clone())
                .unwrap_or_default(),
            volumes: newest
                .map(|revision| revision.volumes.clone())
                .unwrap_or_default(),
        };
        Ok(ApplyStack {
            expected: Some(view.version),
            partial: true,
            reloads_files: true,
            scale: names.iter().filter_map(size).collect(),
            not_started: names.iter().cloned().collect(),
            services: names,
            note: self
                .client
                .site()
                .note(RevisionOrigin::Up, Some("reload changed files")),
            ..ApplyStack::new(spec)
        })
    }
}

/// Returns a service with the current state of its files, unless all its containers have that.
fn reloaded(service: &ServiceView) -> Option<Reloaded> {
    let (mut spec, mut contents) = (ServiceSpec::clone(&service.spec), BTreeMap::new());
    let references = spec.compose.secrets.iter().chain(&spec.compose.configs);
    for (index, (file, reference)) in spec.files.iter_mut().zip(references).enumerate() {
        let (disk, Some(path)) = (DiskFiles::default(), &file.path) else {
            continue;
        };
        // A file that is gone is no reason to keep a container from starting.
        let Ok(content) = disk.read(Path::new(path), api::limits::MAX_BLOB_BYTES) else {
            continue;
        };
        let mode = disk
            .access(Path::new(path))
            .map(|access| access.mode)
            .filter(|_| reference.mode.is_none());
        (file.digest, file.mode) = (api::hex::sha256(&content), mode.unwrap_or(file.mode));
        let differs = |old: &FileMount| (&old.digest, old.mode) != (&file.digest, file.mode);
        let mut tasks = service.tasks.values().filter(|view| view.current);
        if tasks.any(|view| view.task.spec.files.get(index).is_some_and(differs)) {
            contents.insert(path.clone(), content);
        }
    }
    // The next `up` finds that the containers fit, whatever this hash is.
    spec.hash = api::hex::sha256(format!("{} reloaded", spec.hash).as_bytes());
    (!contents.is_empty()).then_some(Reloaded { spec, contents })
}
