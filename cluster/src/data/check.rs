//! The managers' part of the check that a node runs on a container's mounts before each start.
//!
//! A node remembers which directory each mount resolved to. If that had data, and is now missing or replaced by an
//! empty one, the container starts only with a user's consent.

use std::collections::BTreeMap;

use compose_spec::Mount;
use serde::{Deserialize, Serialize};

use crate::{PathKind, Place, Service, ServiceKey, ServiceSpec, State, Task};

/// What nodes need to know to check the mounts of a service.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct DataCheck {
    /// Set until the containers that a user's command asked for have started.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub consent: Option<Consent>,
    /// The last known directory at host paths, by [`Task::directory_key`]. A node uses it if it has no record of its
    /// own: it has not run the service yet, or was reset to a snapshot.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub shared: BTreeMap<String, Directory>,
}

/// The command for which the containers of a service are about to start.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Consent {
    /// `orc start` or `orc restart`. They use stored paths, which are outdated if the project has moved.
    Start,
    /// `orc up` or `orc run`.
    Up,
    /// `orc volume forget`.
    Forget(Place),
}

/// The identity of a mounted directory or file. It has no device number, because those can change at boot.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Directory {
    pub inode: u64,
    /// The creation time in nanoseconds, if the file system records it. Inode numbers are reused.
    pub created_ns: Option<u64>,
    /// The mount point of its file system.
    pub disk: String,
}

impl Place {
    /// Returns the command that lets services start without the data in this place.
    #[must_use]
    pub fn forget_command(&self) -> String {
        let place = self.to_string();
        match place
            .chars()
            .all(|letter| letter.is_alphanumeric() || "/._-:".contains(letter))
        {
            true => format!("orc volume forget {place}"),
            false => format!("orc volume forget '{}'", place.replace('\'', r"'\''")),
        }
    }
}

impl ServiceKey {
    /// Returns the way forward if the host path of a running container's mount leads to other files.
    #[must_use]
    pub fn replaced_mount_hint(&self, target: &str) -> String {
        let Self { stack, service } = self;
        format!(
            "`orc -p {stack} restart {service}` switches to what is there now; to keep the files in use, first run `orc -p {stack} cp {service}:{target} DIRECTORY`"
        )
    }
}

impl Task {
    /// Returns the key in [`DataCheck::shared`] for the host path of a mount, if the managers keep its directory.
    #[must_use]
    pub fn directory_key(&self, mount: &Mount, path: &str) -> Option<String> {
        match self.spec.path_kind(mount) {
            PathKind::Shared => Some(path.to_owned()),
            // Every node gets all entries, so a service that runs on each of them would have too many.
            PathKind::Data if !mount.read_only && !self.spec.is_global() => {
                Some(format!("{}:{path}", self.node))
            }
            _ => None,
        }
    }
}

impl ServiceSpec {
    /// Returns the target and the source of each bind mount, except those of system paths.
    pub fn host_mounts(&self) -> impl Iterator<Item = (&str, &str)> {
        let binds = self.binds();
        binds
            .filter(|(_, kind)| !matches!(kind, PathKind::Host | PathKind::Runtime))
            .filter_map(|(mount, _)| Some((mount.target.as_str(), mount.source.as_deref()?)))
    }

    /// If a container runs a database server, returns its project and a text that is equal for the same server in other
    /// projects. A backup tool on the same files has another image or command, and so another text.
    #[must_use]
    pub fn database_server(&self, key: &ServiceKey) -> Option<(String, String)> {
        self.database_mount()?;
        let (project, is_one_off) = match self.compose_labels() {
            Some(labels) => (labels.service.stack.0, labels.is_one_off),
            None if key.stack.is_standalone() => return None,
            None => (key.stack.0.clone(), self.one_off.is_some()),
        };
        // The name of a built image begins with its project's name.
        let image = self.image_name()?;
        let image = image.strip_prefix(&format!("{project}-")).unwrap_or(image);
        let mut program = vec![image];
        if !self.runs_server_of(&Default::default()) {
            if is_one_off {
                return None;
            }
            let words = self.compose.entrypoint.iter().chain(&self.compose.command);
            program.extend(words.flatten().map(String::as_str));
        }
        Some((project, program.join(" ")))
    }
}

impl State {
    /// Returns whether the managers record consent for a service. Users cannot give any in orc's own stacks.
    pub(crate) fn checks_data(&self, key: &ServiceKey) -> bool {
        !key.stack.is_system() && !key.stack.is_copy()
    }

    /// Returns whether a service has containers that are yet to be created or started for the last request.
    pub(crate) fn awaits_start(&self, key: &ServiceKey, service: &Service) -> bool {
        let has_started = |task: &&Task| {
            let generation = task
                .container()
                .filter(|_| task.has_run())
                .map(|container| container.generation);
            task.is_wanted() && service.is_current(task) && generation >= Some(task.generation)
        };
        let started = self.tasks_of(key).filter(has_started).map(|task| task.slot);
        let started = std::collections::BTreeSet::from_iter(started);
        // A new service that runs on each node has no slots yet.
        service.spec.is_global() && service.replicas == 0
            || service.wanted_slots().any(|slot| {
                *service.run_of(slot) == crate::RunState::Started && !started.contains(&slot)
            })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use crate::{FileDigests, ServiceKey, StackSpec};

    fn server(project: &str, mut service: Value) -> Option<String> {
        service["volumes"] =
            json!([{"type": "bind", "source": "/srv/db", "target": "/var/lib/mysql"}]);
        let project = json!({"name": project, "services": {"db": service}});
        let project = serde_json::from_value(project).unwrap();
        let stack = StackSpec::from_project(&project, &FileDigests::default()).unwrap();
        let key = ServiceKey::new(&stack.name, "db");
        Some(stack.services["db"].database_server(&key)?.1)
    }

    #[test]
    fn servers_are_the_same_in_any_version_and_project() {
        let plain = json!({"image": "mariadb:11"});
        let tuned = json!({"image": "mariadb:12", "command": ["--skip-name-resolve"]});
        let tool = json!({"image": "mariadb:11", "command": ["mariadb-backup"]});
        let allowed =
            json!({"image": "mariadb:11", "deploy": {"labels": {"orc.many-writers": "true"}}});
        for (first, second, is_same) in [
            (&plain, &tuned, true),
            (
                &json!({"image": "shop-db"}),
                &json!({"image": "store-db"}),
                true,
            ),
            (&plain, &tool, false),
            (&plain, &json!({"image": "restic"}), false),
            (&plain, &allowed, false),
        ] {
            let running = server("shop", first.clone());
            assert!(running.is_some());
            assert_eq!(
                running == server("store", second.clone()),
                is_same,
                "{second}"
            );
        }
    }
}
