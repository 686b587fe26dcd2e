//! Finds the files that several containers of a service would write at once.

use compose_spec::{Mount, MountKind};

use crate::stack::template::{has_node_template, has_slot_template, has_task_template};
use crate::{PathKind, ServiceSpec};

/// Which containers of a service see the same files in a mount.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Sharing {
    /// All of them.
    Service,
    /// Those on the same node.
    Node,
    /// A replica and its successor. `orc run` uses the files of the first replica.
    Replica,
}

impl ServiceSpec {
    /// Returns the volume name or host path of a writable mount that can hold data.
    pub(crate) fn written_source<'a>(&'a self, mount: &'a Mount) -> Option<&'a str> {
        let source = mount.source.as_ref().filter(|_| !mount.read_only)?;
        match (mount.kind, self.path_kind(mount)) {
            (MountKind::Volume, _) => Some(&self.volumes.get(source)?.0),
            (MountKind::Bind, PathKind::Data | PathKind::Shared | PathKind::PerNode) => {
                Some(source)
            }
            _ => None,
        }
    }

    /// Returns whether the file declares such a mount.
    pub(crate) fn writes_data(&self) -> bool {
        let mut mounts = self.compose.volumes.iter();
        mounts.any(|mount| self.written_source(mount).is_some())
    }

    /// Returns who shares such a mount, or `None` if each container gets its own.
    pub(crate) fn sharing(&self, mount: &Mount) -> Option<Sharing> {
        let name = self.written_source(mount)?;
        let is_per_node =
            mount.kind == MountKind::Bind && self.path_kind(mount) == PathKind::PerNode;
        if has_task_template(name) {
            None
        } else if has_slot_template(name) {
            Some(Sharing::Replica)
        } else if is_per_node || has_node_template(name) {
            Some(Sharing::Node)
        } else {
            Some(Sharing::Service)
        }
    }

    pub(crate) fn is_shared(&self, mount: &Mount) -> bool {
        self.sharing(mount) == Some(Sharing::Service)
    }

    /// Returns whether a template gives each replica its own volume or directory, as in a replicated database.
    #[must_use]
    pub fn has_data_per_replica(&self) -> bool {
        let mut mounts = self.compose.volumes.iter();
        mounts.any(|mount| self.sharing(mount) == Some(Sharing::Replica))
    }

    /// Returns the warning for a user who scales the service beyond one replica, if they all write the same files. The
    /// file of a service with a fixed port is written for one replica, because Docker Compose cannot start a second one.
    #[must_use]
    pub fn warning_of_writers(&self, service: &str) -> Option<String> {
        let context = self
            .compose
            .build
            .as_ref()
            .and_then(|build| build.context.as_deref());
        let is_source = |mount: &Mount| {
            let source = mount
                .source
                .as_deref()
                .filter(|_| mount.kind == MountKind::Bind);
            source.is_some() && source == context
                || Some(&mount.target) == self.compose.working_dir.as_ref() && source.is_some()
        };
        let is_meant = |mount: &&Mount| {
            self.is_shared(mount) && self.path_kind(mount) != PathKind::Shared && !is_source(mount)
        };
        let mounts = self.compose.volumes.iter().filter(is_meant);
        let names = Vec::from_iter(mounts.map(|mount| self.describe_source(mount)));
        let mut ports = self
            .compose
            .ports
            .iter()
            .filter_map(|port| crate::view::host_port_range(port.published.as_deref()?));
        (!names.is_empty() && ports.any(|(first, last)| first == last && first > 0)).then(|| {
            format!(
                "all replicas of `{service}` write to {}; the application must support multiple writers there",
                names.join(" and ")
            )
        })
    }

    pub(crate) fn describe_source(&self, mount: &Mount) -> String {
        let source = mount.source.as_deref().unwrap_or_default();
        match (self.place_of(mount), self.volumes.get(source)) {
            (None, Some(volume)) => format!("volume `{volume}`"),
            (Some(place), _) => format!("`{place}`"),
            (None, None) => format!("`{source}`"),
        }
    }
}
