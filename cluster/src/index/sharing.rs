//! Finds the services of a stack that may share namespaces or files, without visiting all the others.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use super::{insert, remove};
use crate::{PathKind, Service, ServiceKey, ServiceSpec, StackName, State, VolumeName};

/// Something that several services can use.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Shared {
    /// The namespaces or mounts of the service with this name.
    Owner(String),
    Volume(VolumeName),
    /// A path of the host. Those below it follow directly in the order.
    Path(PathBuf),
}

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Sharing {
    used: BTreeMap<ServiceKey, Vec<Shared>>,
    /// The names of the services of a stack that use something.
    users: BTreeMap<(StackName, Shared), BTreeSet<String>>,
}

impl Sharing {
    /// Notes that a service was added, changed or removed.
    pub(super) fn update(&mut self, key: &ServiceKey, service: Option<&Service>) {
        let used = service.map_or_else(Vec::new, |service| used_by(&service.spec));
        for shared in self.used.remove(key).into_iter().flatten() {
            remove(&mut self.users, &(key.stack.clone(), shared), &key.service);
        }
        for shared in &used {
            let entry = (key.stack.clone(), shared.clone());
            insert(&mut self.users, &entry, key.service.clone());
        }
        if !used.is_empty() {
            self.used.insert(key.clone(), used);
        }
    }
}

fn used_by(spec: &ServiceSpec) -> Vec<Shared> {
    let owners = spec.owners().map(|name| Shared::Owner(name.to_owned()));
    let volumes = spec.volumes.values().cloned().map(Shared::Volume);
    let paths = spec
        .binds()
        .filter(|(_, kind)| matches!(kind, PathKind::Data | PathKind::Runtime))
        .filter_map(|(mount, _)| Some(Shared::Path(mount.source.as_ref()?.into())));
    owners.chain(volumes).chain(paths).collect()
}

impl State {
    /// Returns the names of the other services in a stack that this spec joins, that join its service, or that mount one
    /// of its volumes or an overlapping data path. Some of the names may not exist.
    #[must_use]
    pub fn services_sharing_with<'a>(
        &'a self,
        key: &ServiceKey,
        spec: &'a ServiceSpec,
    ) -> BTreeSet<&'a str> {
        let users = &self.lookup.sharing.users;
        let entry = |shared| (key.stack.clone(), shared);
        let mut found = Vec::from_iter(users.get(&entry(Shared::Owner(key.service.clone()))));
        for shared in used_by(spec) {
            match shared {
                Shared::Owner(_) => {}
                Shared::Volume(_) => found.extend(users.get(&entry(shared))),
                Shared::Path(path) => {
                    for above in path.ancestors().skip(1) {
                        found.extend(users.get(&entry(Shared::Path(above.into()))));
                    }
                    let following = users.range(entry(Shared::Path(path.clone()))..);
                    let below = following.take_while(|((stack, other), _)| {
                        *stack == key.stack
                            && matches!(other, Shared::Path(other) if other.starts_with(&path))
                    });
                    found.extend(below.map(|(_, names)| names));
                }
            }
        }
        let names = found.into_iter().flatten().map(String::as_str);
        let names = names.chain(spec.owners());
        names.filter(|name| *name != key.service).collect()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::{ApplyStack, Change, ChangeKind, FileDigests, StackSpec, Timestamp};

    fn up(state: &mut State, stack: &str, services: &Value) {
        let volumes = json!({"data": {"name": format!("{stack}_data")}});
        let project = json!({"name": stack, "services": services, "volumes": volumes});
        let project = serde_json::from_value(project).unwrap();
        let spec = StackSpec::from_project(&project, &FileDigests::default()).unwrap();
        let kind = ChangeKind::ApplyStack(Box::new(ApplyStack::new(spec)));
        let at = Timestamp(1);
        state.apply(Change { at, kind }).unwrap();
        assert!(state.has_exact_lookup());
    }

    fn sharing(state: &State, service: &str) -> String {
        let key = ServiceKey::new(&StackName("shop".into()), service);
        let names = state.services_sharing_with(&key, &state.service(&key).unwrap().spec);
        Vec::from_iter(names).join(" ")
    }

    #[test]
    fn only_services_with_something_in_common_are_visited() {
        let mounting = |kind: &str, source: &str| json!({"image": "a", "volumes": [{"type": kind, "source": source, "target": "/x"}]});
        let mut services = json!({
            "alone": {"image": "a"},
            "owner": {"image": "a"},
            "sidecar": {"image": "a", "pid": "service:owner"},
            "db": mounting("volume", "data"),
            "dump": mounting("volume", "data"),
            "top": mounting("bind", "/srv/app"),
            "left": mounting("bind", "/srv/app/left"),
            "right": mounting("bind", "/srv/app/right"),
            "beside": mounting("bind", "/srv/app-2"),
        });
        let mut state = State::new();
        up(&mut state, "shop", &services);
        up(
            &mut state,
            "wiki",
            &json!({"web": mounting("bind", "/srv/app/web")}),
        );
        for (service, expected) in [
            ("alone", ""),
            ("owner", "sidecar"),
            ("sidecar", "owner"),
            ("db", "dump"),
            ("top", "left right"),
            ("left", "top"),
            ("beside", ""),
        ] {
            assert_eq!(sharing(&state, service), expected, "{service}");
        }
        services["sidecar"]["pid"] = json!("service:alone");
        up(&mut state, "shop", &services);
        assert_eq!(sharing(&state, "owner"), "");
        assert_eq!(sharing(&state, "alone"), "sidecar");
    }
}
