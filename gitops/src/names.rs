//! Keeps services from leaving their data for a stack with another name. A volume's name begins with its stack's name.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use cluster::compose_spec::manifest::StackEntry;
use cluster::{
    Place, RevisionOrigin, ServiceKey, ServiceSpec, Source, StackName, StackSpec, State,
};

use crate::load::KnownStacks;

/// The stacks that exist when a commit is read.
#[derive(Default)]
pub(crate) struct Names {
    /// The followed stacks that run or have run from a directory.
    by_directory: BTreeSet<(PathBuf, String)>,
    /// The stacks of which only volumes are left.
    remains: BTreeSet<String>,
    /// The stacks that have a history.
    known: BTreeSet<StackName>,
    /// The services that exist.
    services: BTreeSet<ServiceKey>,
    /// The data of the running stacks whose place a new one could take.
    data: Vec<Data>,
    /// The services of those among them that come from `orc up`.
    adoptable: BTreeMap<StackName, BTreeSet<String>>,
}

/// Something that a service can write to, that a node has, and that no user has given up.
struct Data {
    key: ServiceKey,
    spec: Arc<ServiceSpec>,
    /// The path in the container, which is unknown for an anonymous volume.
    target: Option<String>,
    place: Place,
    is_database: bool,
}

impl Data {
    fn is_mounted_by(&self, key: &ServiceKey, spec: &Arc<ServiceSpec>) -> bool {
        places(&first_spec(key, spec)).any(|(_, place)| place == self.place)
    }

    /// Returns whether a new service of another stack would look for this data.
    fn is_expected_by(&self, name: &str, new: &ServiceSpec) -> bool {
        let has_same_name = name == self.key.service;
        if new.has_version_of_image(&self.spec) {
            return has_same_name || self.is_database;
        }
        // A moved directory changes the build context, and a fork of a database has another repository.
        let are_built = self.spec.compose.build.is_some() && new.compose.build.is_some();
        let has_same_path = places(new).any(|(target, _)| Some(target) == self.target.as_ref());
        has_same_name && (are_built || self.is_database && has_same_path)
    }
}

impl Names {
    pub(crate) fn of(state: &State, name: &str, source: &Source) -> Self {
        let mut names = Self::default();
        for (stack, history) in &state.histories {
            names.known.insert(stack.clone());
            let mut origins = history
                .revisions
                .iter()
                .map(|revision| &revision.note.origin);
            let is_ours = match state.owner_of(stack) {
                Some((owner, ..)) => owner == name,
                None => origins.any(|origin| matches!(origin, RevisionOrigin::Source { .. })),
            };
            for file in history.config_files.iter().filter(|_| is_ours) {
                let directory = directory_of(file);
                names
                    .by_directory
                    .insert((directory.to_owned(), stack.0.clone()));
            }
        }
        let owners = state.volumes.values().map(|volume| &volume.stack);
        names.remains = owners
            .filter(|stack| !names.known.contains(*stack))
            .map(|stack| stack.0.clone())
            .collect();
        let adopts =
            source.settings.adopt && source.stacks.values().all(|stack| stack.applied.is_none());
        for (key, service) in state.services().filter(|(_, service)| !service.removing) {
            let is_replaceable = match state.owner_of(&key.stack) {
                Some((owner, _, stack)) => owner == name && stack.removal.is_none(),
                None if adopts => names
                    .adoptable
                    .entry(key.stack.clone())
                    .or_default()
                    .insert(key.service.clone()),
                None => false,
            };
            if is_replaceable {
                names.add_data(state, &key, &service.spec);
            }
            names.services.insert(key);
        }
        names
    }

    fn add_data(&mut self, state: &State, key: &ServiceKey, spec: &Arc<ServiceSpec>) {
        let spec = first_spec(key, spec);
        let declared = places(&spec).map(|(target, place)| (Some(target.clone()), place));
        let anonymous = state.attached_volumes(key, None);
        let anonymous =
            anonymous.map(|(_, volume)| (None, Place::Volume(volume.spec.name.clone())));
        for (target, place) in declared.chain(anonymous) {
            let is_kept = match &place {
                Place::Volume(name) => {
                    !state.is_unwritten(name)
                        && state
                            .volumes
                            .get(name)
                            .is_some_and(|volume| volume.node.is_some())
                }
                _ => (state.homes.get(&key.stack).into_iter().flatten())
                    .any(|home| home.place == place),
            };
            if is_kept {
                self.data.push(Data {
                    key: key.clone(),
                    spec: spec.clone(),
                    target,
                    place,
                    is_database: state.hands_over_database(key, &spec),
                });
            }
        }
    }

    /// Returns the directories from which a followed stack runs.
    pub(crate) fn directories_of(&self, name: &StackName) -> impl Iterator<Item = &Path> {
        let found = self
            .by_directory
            .iter()
            .filter(|(_, stack)| *stack == name.0);
        found.map(|(directory, _)| directory.as_path())
    }

    /// Returns the name of a discovered stack. A stack that runs under the name of its directory keeps that one, which
    /// orc 0.1 has given it in spite of `name`. `declared` is that of `StackLoader::declared_name`.
    pub(crate) fn of_directory(
        &self,
        name: &str,
        entry: &StackEntry,
        declared: impl FnOnce() -> Option<String>,
    ) -> String {
        // After `up --override`, the directory is in a clone on the user's disk.
        let is_here = |found: &Path| {
            *found == entry.path || found.is_absolute() && found.ends_with(&entry.path)
        };
        let here = self.by_directory.iter().filter(|(found, _)| is_here(found));
        let mut running = here.map(|(_, stack)| stack.as_str());
        if self.remains.contains(name) || running.clone().any(|stack| stack == name) {
            return name.to_owned();
        }
        // A mistake in its files must not make it another stack.
        let found = declared().or_else(|| running.next().map(str::to_owned));
        found
            .filter(|found| !found.is_empty())
            .unwrap_or_else(|| name.to_owned())
    }

    /// Refuses a stack that gets a service which the commit drops elsewhere, but not the data of that service. `spec` is
    /// `None` if a mistake hides it.
    pub(crate) fn check_new(
        &self,
        name: &StackName,
        spec: Option<&StackSpec>,
        defined: &KnownStacks,
    ) -> Result<(), String> {
        let is_new_stack = !self.known.contains(name);
        for data in self.data.iter().filter(|data| data.key.stack != *name) {
            let ServiceKey { stack, service } = &data.key;
            let is_renamed = is_new_stack && !defined.contains_key(stack);
            let is_dropped = match (self.adoptable.get(stack), spec_of(defined, stack)) {
                (Some(services), _) => {
                    is_renamed && spec.is_some_and(|new| services.iter().eq(new.services.keys()))
                }
                (None, Some(old)) => !old.services.contains_key(service),
                // A stack without a request is unchanged or has a mistake, and keeps its services.
                (None, None) => !defined.contains_key(stack),
            };
            if !is_dropped {
                continue;
            }
            if is_renamed && spec.is_none() {
                return Err(self.refuse_renamed(data, name));
            }
            let mut added = spec.into_iter().flat_map(|spec| self.added_services(spec));
            let successor = added.find(|(key, new)| data.is_expected_by(&key.service, new));
            let stacks = defined.keys().filter_map(|stack| spec_of(defined, stack));
            let mut added = stacks.flat_map(|spec| self.added_services(spec));
            match successor {
                None => {}
                Some(_) if added.any(|(key, new)| data.is_mounted_by(&key, new)) => {}
                Some((key, _)) if is_renamed && key.service == *service => {
                    return Err(self.refuse_renamed(data, name));
                }
                Some((key, _)) => return Err(refuse_moved(data, &key)),
            }
        }
        Ok(())
    }

    fn added_services<'a>(
        &'a self,
        stack: &'a StackSpec,
    ) -> impl Iterator<Item = (ServiceKey, &'a Arc<ServiceSpec>)> {
        let services = stack.services.iter();
        services
            .map(|(name, spec)| (ServiceKey::new(&stack.name, name), spec))
            .filter(|(key, _)| !self.services.contains(key))
    }

    fn refuse_renamed(&self, Data { key, place, .. }: &Data, name: &StackName) -> String {
        let old = &key.stack;
        let advice = match self.adoptable.contains_key(old) {
            true => "set `--adopt=false`".to_owned(),
            false => format!("run `orc -p {old} down --override` and `orc git sync`"),
        };
        format!(
            "stack `{name}` looks like `{old}` under another name, and would start without its data in `{place}`; keep the name \
             `{old}` as its key in `orc.yaml`, or with `name: {old}` if it has no key there, or {advice}"
        )
    }
}

fn refuse_moved(Data { key, place, .. }: &Data, new: &ServiceKey) -> String {
    let advice = match place {
        Place::Volume(volume) => format!("mount an external volume with `name: {volume}`"),
        _ => "mount that path".to_owned(),
    };
    format!(
        "{} has its data in `{place}`, but would start without it as `{}` in stack `{}`; {advice}, \
         or run `{}` if you have copied the data or do not need it",
        key.describe(),
        new.service,
        new.stack,
        place.forget_command()
    )
}

fn spec_of<'a>(defined: &'a KnownStacks, stack: &StackName) -> Option<&'a StackSpec> {
    Some(&defined.get(stack)?.prepared.as_ref()?.request.put.spec)
}

/// Returns the directory of a Compose file, which is named `SOURCE:PATH` or has an absolute path.
pub(crate) fn directory_of(file: &str) -> &Path {
    let path = file.split_once(':').filter(|_| !file.starts_with('/'));
    Path::new(path.map_or(file, |(_, path)| path))
        .parent()
        .unwrap_or(Path::new(""))
}

/// Returns the spec of the first replica, because templates can put the name of the stack into that of a volume.
fn first_spec(key: &ServiceKey, spec: &Arc<ServiceSpec>) -> Arc<ServiceSpec> {
    cluster::Templates::of_slot(key, spec, 1).spec()
}

/// Returns the writable volumes and paths of a service, each with its path in the container.
fn places(spec: &ServiceSpec) -> impl Iterator<Item = (&String, Place)> {
    let writable = spec.compose.volumes.iter().filter(|mount| !mount.read_only);
    writable.filter_map(|mount| {
        let named = || {
            Some(Place::Volume(
                spec.volumes.get(mount.source.as_ref()?)?.clone(),
            ))
        };
        Some((&mount.target, spec.place_of(mount).or_else(named)?))
    })
}
