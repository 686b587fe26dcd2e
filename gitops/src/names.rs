//! Keeps services from leaving their data for a stack with another name. A volume's name begins with its stack's name.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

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

/// Something that a service can write to.
struct Data {
    key: ServiceKey,
    image: String,
    place: Place,
    /// Whether a node has it, and no user has given it up.
    is_kept: bool,
    is_database: bool,
}

impl Data {
    fn is_mounted_by(&self, key: &ServiceKey, spec: &std::sync::Arc<ServiceSpec>) -> bool {
        places(&first_spec(key, spec)).any(|place| place == self.place)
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

    fn add_data(&mut self, state: &State, key: &ServiceKey, spec: &std::sync::Arc<ServiceSpec>) {
        let anonymous = state.attached_volumes(key, None);
        let anonymous = anonymous.map(|(_, volume)| Place::Volume(volume.spec.name.clone()));
        let is_database = state.hands_over_database(key, spec);
        for place in places(&first_spec(key, spec)).chain(anonymous) {
            let is_kept = match &place {
                Place::Volume(name) => state
                    .volumes
                    .get(name)
                    .is_some_and(|volume| volume.node.is_some()),
                _ => (state.homes.get(&key.stack).into_iter().flatten())
                    .any(|home| home.place == place),
            };
            self.data.push(Data {
                key: key.clone(),
                image: repository(spec, &key.stack),
                place,
                is_kept,
                is_database,
            });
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
        self.check_renamed_stack(name, spec, defined)?;
        spec.map_or(Ok(()), |spec| self.check_moved_services(spec, defined))
    }

    fn check_moved_services(&self, spec: &StackSpec, defined: &KnownStacks) -> Result<(), String> {
        let specs =
            |stack: &StackName| Some(&defined.get(stack)?.prepared.as_ref()?.request.put.spec);
        // A stack without a request is unchanged or has a mistake, and keeps its services.
        let dropped = self.data.iter().filter(|data| {
            let ServiceKey { stack, service } = &data.key;
            let is_dropped = match specs(stack) {
                Some(old) => !old.services.contains_key(service),
                None => !defined.contains_key(stack) && self.known.contains(&spec.name),
            };
            data.is_kept && *stack != spec.name && is_dropped && !self.adoptable.contains_key(stack)
        });
        let is_used = |data: &Data| {
            defined.keys().filter_map(specs).any(|stack| {
                let mut services = stack.services.iter();
                services
                    .any(|(name, new)| data.is_mounted_by(&ServiceKey::new(&stack.name, name), new))
            })
        };
        for data in dropped.filter(|data| !is_used(data)) {
            let mut successors = spec.services.iter().filter(|(name, new)| {
                !self.services.contains(&ServiceKey::new(&spec.name, name))
                    && repository(new, &spec.name) == data.image
                    && (**name == data.key.service || data.is_database)
            });
            if let Some((name, _)) = successors.next() {
                let Data { key, place, .. } = data;
                let advice = match place {
                    Place::Volume(volume) => {
                        format!("mount an external volume with `name: {volume}`")
                    }
                    _ => "mount that path".to_owned(),
                };
                return Err(format!(
                    "{} has its data in `{place}`, but would start without it as `{name}` in stack `{}`; {advice}, \
                     or run `{}` if you have copied the data or do not need it",
                    key.describe(),
                    spec.name,
                    place.forget_command()
                ));
            }
        }
        Ok(())
    }

    fn check_renamed_stack(
        &self,
        name: &StackName,
        spec: Option<&StackSpec>,
        defined: &KnownStacks,
    ) -> Result<(), String> {
        let is_left = |data: &&Data| {
            let key = &data.key;
            let adoptable = self.adoptable.get(&key.stack);
            let Some(new) = spec else {
                return adoptable.is_none();
            };
            adoptable.is_none_or(|services| services.iter().eq(new.services.keys()))
                && new.services.get(&key.service).is_some_and(|service| {
                    repository(service, name) == data.image
                        && !data.is_mounted_by(&ServiceKey::new(name, &key.service), service)
                })
        };
        let mut dropped = self
            .data
            .iter()
            .filter(|data| !defined.contains_key(&data.key.stack));
        let Some(Data { key, place, .. }) =
            dropped.find(is_left).filter(|_| !self.known.contains(name))
        else {
            return Ok(());
        };
        let old = &key.stack;
        let advice = match self.adoptable.contains_key(old) {
            true => "set `--adopt=false`".to_owned(),
            false => format!("run `orc -p {old} down --override` and `orc git sync`"),
        };
        Err(format!(
            "stack `{name}` looks like `{old}` under another name, and would start without its data in `{place}`; keep the name \
             `{old}` as its key in `orc.yaml`, or with `name: {old}` if it has no key there, or {advice}"
        ))
    }
}

/// Returns the directory of a Compose file, which is named `SOURCE:PATH` or has an absolute path.
pub(crate) fn directory_of(file: &str) -> &Path {
    let path = file.split_once(':').filter(|_| !file.starts_with('/'));
    Path::new(path.map_or(file, |(_, path)| path))
        .parent()
        .unwrap_or(Path::new(""))
}

/// Returns the spec of the first replica, because templates can put the name of the stack into that of a volume.
fn first_spec(key: &ServiceKey, spec: &std::sync::Arc<ServiceSpec>) -> std::sync::Arc<ServiceSpec> {
    cluster::Templates::of_slot(key, spec, 1).spec()
}

/// Returns the named volumes and the writable paths of a service.
fn places(spec: &ServiceSpec) -> impl Iterator<Item = Place> {
    let writable = spec.compose.volumes.iter().filter(|mount| !mount.read_only);
    writable.filter_map(|mount| {
        let named = || {
            Some(Place::Volume(
                spec.volumes.get(mount.source.as_ref()?)?.clone(),
            ))
        };
        spec.place_of(mount).or_else(named)
    })
}

/// Returns the image of a service without its tag, and without the stack's name if it is built.
fn repository(spec: &ServiceSpec, stack: &StackName) -> String {
    let image = spec.compose.image.as_deref().unwrap_or_default();
    let last = image.rsplit('/').next().unwrap_or(image);
    let name = last.split([':', '@']).next().unwrap_or(last);
    name.strip_prefix(&format!("{stack}-"))
        .unwrap_or(name)
        .to_owned()
}
