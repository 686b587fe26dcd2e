//! Decides which bind mounts hold data.

use std::path::Path;

use compose_spec::{Mount, MountKind};

use crate::ServiceSpec;

/// Labels in `deploy`. Each lists paths in the container, with commas between them.
const SHARED_LABEL: &str = "orc.shared";
const PER_NODE_LABEL: &str = "orc.per-node";

/// Files and directories that describe a host, so that each node has its own.
const HOST_PATHS: [&str; 17] = [
    "/dev",
    "/proc",
    "/sys",
    "/lib/modules",
    "/run/dbus",
    "/run/udev",
    "/tmp/.X11-unix",
    "/usr/share/zoneinfo",
    "/etc/group",
    "/etc/hostname",
    "/etc/hosts",
    "/etc/localtime",
    "/etc/machine-id",
    "/etc/passwd",
    "/etc/resolv.conf",
    "/etc/ssl/certs",
    "/etc/timezone",
];

/// The meaning of a path of the host in a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PathKind {
    /// Its files are on one node.
    Data,
    /// It is in `/run`. Services that share it need the same node, but nothing in it lasts.
    Runtime,
    /// It is a socket, or describes the host.
    Host,
    /// All nodes see the same files there.
    Shared,
    /// Each node has files of its own there.
    PerNode,
}

impl PathKind {
    fn of(path: &Path) -> Self {
        let is_below = |tops: &[&str]| tops.iter().any(|top| path.starts_with(top));
        let is_socket = path
            .extension()
            .is_some_and(|end| end == "sock" || end == "socket");
        if is_socket || is_below(&HOST_PATHS) && !is_below(&["/dev/shm"]) {
            Self::Host
        // Desktops mount disks in `/run/media`.
        } else if is_below(&["/run", "/var/run", "/dev/shm"])
            && !is_below(&["/run/media", "/run/mount"])
        {
            Self::Runtime
        } else {
            Self::Data
        }
    }
}

impl ServiceSpec {
    fn marked(&self, label: &str) -> impl Iterator<Item = &str> {
        let list = self
            .compose
            .deploy
            .as_ref()
            .and_then(|deploy| deploy.labels.get(label));
        let targets = list.into_iter().flat_map(|list| list.split(','));
        targets
            .map(|target| target.trim().trim_end_matches('/'))
            .filter(|target| !target.is_empty())
    }

    pub(crate) fn per_node_targets(&self) -> impl Iterator<Item = &str> {
        self.marked(PER_NODE_LABEL)
    }

    /// Returns the meaning of a mount's source.
    #[must_use]
    pub fn path_kind(&self, mount: &Mount) -> PathKind {
        let has = |label| {
            self.marked(label)
                .any(|target| *Path::new(target) == mount.target)
        };
        let source = mount.source.as_deref().unwrap_or_default();
        match (has(SHARED_LABEL), has(PER_NODE_LABEL)) {
            (_, true) => PathKind::PerNode,
            (true, _) if mount.kind == MountKind::Bind => PathKind::Shared,
            _ if crate::stack::template::has_node_template(source) => PathKind::PerNode,
            _ => PathKind::of(Path::new(source)),
        }
    }

    /// Returns the mounts of paths of the host.
    pub fn binds(&self) -> impl Iterator<Item = (&Mount, PathKind)> {
        let mounts = self.compose.volumes.iter();
        let binds = mounts.filter(|mount| mount.kind == MountKind::Bind && mount.source.is_some());
        binds.map(|mount| (mount, self.path_kind(mount)))
    }

    /// Returns whether the service can write to a path of this kind.
    pub(crate) fn writes_to(&self, kind: PathKind) -> bool {
        self.binds()
            .any(|(mount, found)| found == kind && !mount.read_only)
    }

    /// Returns whether the service mounts files beside its Compose file that only one node has.
    #[must_use]
    pub fn needs_project_files(&self) -> bool {
        let has = |kinds: &[PathKind]| self.binds().any(|(_, kind)| kinds.contains(&kind));
        self.relative_paths
            && !self.is_global()
            && (has(&[PathKind::Data]) || !has(&[PathKind::Shared, PathKind::PerNode]))
    }

    /// Checks that the labels name mounts. Only the image knows its anonymous volumes, so those cannot be checked.
    pub(crate) fn check_marks(&self) -> Result<(), String> {
        for label in [SHARED_LABEL, PER_NODE_LABEL] {
            for target in self.marked(label) {
                let mut mounts = self.compose.volumes.iter();
                let is_valid = match mounts
                    .clone()
                    .find(|mount| *Path::new(target) == mount.target)
                {
                    Some(mount) if label == SHARED_LABEL => mount.kind == MountKind::Bind,
                    Some(mount) => {
                        mount.kind == MountKind::Bind
                            || mount.source.is_none()
                            || super::home::checked_out(mount).is_some()
                    }
                    None => {
                        label == PER_NODE_LABEL
                            && target.starts_with('/')
                            && mounts.all(|mount| mount.source.as_deref() != Some(target))
                    }
                };
                if !is_valid {
                    return Err(format!(
                        "the label `{label}` lists `{target}`, where no path of the host is mounted; list paths in the container, such as `/data,/cache`"
                    ));
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_paths_that_can_hold_lasting_files_are_data() {
        for (kind, paths) in [
            (
                PathKind::Host,
                "/etc/localtime /var/run/docker.sock /srv/app.socket /dev/dri",
            ),
            (PathKind::Runtime, "/run/php /var/run/postgresql /dev/shm"),
            (
                PathKind::Data,
                "/srv/pg /etc/pihole /development /run/media/disk /",
            ),
        ] {
            for path in paths.split(' ') {
                assert_eq!(PathKind::of(Path::new(path)), kind, "{path}");
            }
        }
    }
}
