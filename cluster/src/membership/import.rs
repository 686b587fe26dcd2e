//! The stacks of a single machine, which it brings along when it joins a cluster.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{
    FileKind, History, Home, Network, NetworkName, Stack, StackName, State, Task, TaskId, Volume,
    VolumeName,
};

/// The stacks of a machine with everything that belongs to them.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Import {
    /// The stacks.
    pub stacks: BTreeMap<StackName, Stack>,
    /// Their histories, and those of stacks that were removed recently.
    pub histories: BTreeMap<StackName, History>,
    /// Their tasks, which keep their ids and containers.
    pub tasks: BTreeMap<TaskId, Task>,
    /// Their networks.
    pub networks: BTreeMap<NetworkName, Network>,
    /// Their volumes.
    pub volumes: BTreeMap<VolumeName, Volume>,
    /// The homes of their other mounts.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub homes: BTreeMap<StackName, Vec<Home>>,
}

impl State {
    /// Names the protections that a single machine would lose by joining a cluster, each with the command that shows it.
    #[must_use]
    pub fn protections(&self) -> Vec<&'static str> {
        let lacks = |kind: FileKind| self.files.keys().all(|key| kind.name_in(key).is_none());
        let all = [
            (
                self.trust.is_empty(),
                "its signature requirements (`orc trust ls`)",
            ),
            (self.users.is_empty(), "its users (`orc access ls`)"),
            (
                self.audit_log.is_empty(),
                "its audit log (`orc access log`)",
            ),
            (lacks(FileKind::Secret), "its secrets (`orc secret ls`)"),
            (
                lacks(FileKind::Config),
                "its configs (`orc secret ls --config`)",
            ),
            (
                lacks(FileKind::Login),
                "its registry logins (`orc registry ls`)",
            ),
            (
                lacks(FileKind::Receiver),
                "its notification receivers (`orc notify ls`)",
            ),
            (
                self.targets.is_empty(),
                "its backup targets (`orc backup target ls`)",
            ),
        ];
        let present = all.into_iter().filter(|(is_empty, _)| !is_empty);
        present.map(|(_, text)| text).collect()
    }

    /// Returns the stacks of a single machine.
    #[must_use]
    pub fn export(&self) -> Import {
        let mut volumes = BTreeMap::clone(&self.volumes);
        // The agent reports these again. The cluster may know them, if the machine has been one of its nodes.
        volumes.retain(|name, volume| {
            volume.tracking.owner.is_none()
                && !(volume.tracking.is_undeclared && self.users_of_volume(name).is_empty())
        });
        let (mut stacks, mut networks) = (
            BTreeMap::clone(&self.stacks),
            BTreeMap::clone(&self.networks),
        );
        // Standalone containers leave the shared network behind, and the cluster may have its own.
        let shared = NetworkName::shared();
        if self.services_in(&shared).next().is_none() {
            networks.remove(&shared);
            stacks
                .values_mut()
                .for_each(|stack| stack.networks.retain(|_, spec| spec.name != shared));
        }
        let mut import = Import {
            stacks,
            histories: BTreeMap::clone(&self.histories),
            tasks: BTreeMap::clone(&self.tasks),
            networks,
            volumes,
            homes: BTreeMap::clone(&self.homes),
        };
        // The cluster has a proxy of its own, or starts one for these routes. It also has its own users and dashboard.
        for service in [
            crate::ServiceKey::proxy(),
            crate::access::dashboard_service(),
        ] {
            import.recreate(&service.stack);
            import.stacks.remove(&service.stack);
        }
        import
    }
}

impl Import {
    /// Returns the digests of the secrets and configs that the stacks use.
    pub fn digests(&self) -> impl Iterator<Item = &str> {
        let services = self
            .stacks
            .values()
            .flat_map(|stack| stack.services.values());
        let specs = services.flat_map(crate::Service::specs);
        let specs = specs.chain(self.tasks.values().map(|task| &task.spec));
        let specs = specs.chain(
            self.histories
                .values()
                .flat_map(|history| history.specs.values()),
        );
        specs.flat_map(|spec| spec.digests())
    }

    /// Forgets the containers, networks and addresses of a stack, so that the cluster creates new ones. Volumes stay.
    pub fn recreate(&mut self, name: &StackName) {
        self.tasks.retain(|_, task| task.service.stack != *name);
        self.networks.retain(|_, network| network.stack != *name);
        let stack = self.stacks.get_mut(name);
        for service in stack
            .into_iter()
            .flat_map(|stack| stack.services.values_mut())
        {
            service.slots.clear();
            service.vips.clear();
            service.cached_addresses.clear();
            service.host_ports.clear();
            service.former = None;
            service.update = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::jobs::Target;
    use crate::{FileKind, State, StoredFile};

    #[test]
    fn stored_files_and_backup_targets_count_as_protections() {
        assert_eq!(State::new().protections().join(", "), "");
        for (kind, expected) in [
            (FileKind::Secret, "its secrets (`orc secret ls`)"),
            (FileKind::Config, "its configs (`orc secret ls --config`)"),
            (FileKind::Login, "its registry logins (`orc registry ls`)"),
            (
                FileKind::Receiver,
                "its notification receivers (`orc notify ls`)",
            ),
        ] {
            let mut state = State::new();
            let file = StoredFile {
                digest: "00".into(),
                size: 1,
                created_at: Default::default(),
            };
            state.files.insert(kind.key("site"), file);
            assert_eq!(state.protections(), [expected]);
        }
        let mut state = State::new();
        let target = Target {
            location: "/srv/vault".into(),
            digest: "00".into(),
        };
        state.targets.insert("vault".to_owned(), target);
        let expected = "its backup targets (`orc backup target ls`)";
        assert_eq!(state.protections(), [expected]);
    }
}
