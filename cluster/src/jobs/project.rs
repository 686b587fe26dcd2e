//! The files of a project that its services mount read-only, such as `./nginx.conf`. Each backup of the stack has them,
//! because a new machine would lack them.

use std::collections::BTreeSet;
use std::path::Path;

use serde::{Deserialize, Serialize};

use super::Location;
use crate::{NodeId, PathKind, ServiceSpec, StackName, State};

/// The project files that a node saves.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct ProjectFiles {
    /// The outermost read-only paths.
    pub paths: Vec<String>,
    /// The paths that services write to or list in `orc.per-node`, which are left out.
    pub written: Vec<String>,
}

/// Returns whether a path of the host is in the directory of one of these Compose files.
pub(super) fn is_in_project(path: &str, compose_files: &[String]) -> bool {
    let mut directories = compose_files
        .iter()
        .filter_map(|file| Path::new(file).parent());
    directories
        .any(|directory| directory.parent().is_some() && Path::new(path).starts_with(directory))
}

impl ServiceSpec {
    /// Returns the paths of its node that a service mounts, with or without the right to write.
    pub(crate) fn node_paths(&self, read_only: bool) -> impl Iterator<Item = &String> {
        let binds = self
            .binds()
            .filter(move |(mount, kind)| *kind == PathKind::Data && mount.read_only == read_only);
        binds.filter_map(|(mount, _)| mount.source.as_ref())
    }
}

impl State {
    /// Returns the project files of a stack's services on a node, or on any node.
    #[must_use]
    pub fn project_files(&self, name: &StackName, node: Option<NodeId>) -> ProjectFiles {
        let Some(stack) = self.stacks.get(name) else {
            return ProjectFiles::default();
        };
        let services = || {
            stack
                .services
                .values()
                .filter(|service| service.spec.one_off.is_none())
        };
        let written = BTreeSet::from_iter(
            services()
                .flat_map(|service| service.spec.binds())
                .filter(|(mount, kind)| !mount.read_only || *kind == PathKind::PerNode)
                .filter_map(|(mount, _)| mount.source.as_ref()),
        );
        let on_node = services().filter(|service| node.is_none() || service.home == node);
        let paths = on_node
            .flat_map(|service| service.spec.node_paths(true))
            .filter(|path| {
                is_in_project(path, &stack.config_files)
                    && !written.iter().any(|data| Path::new(path).starts_with(data))
            });
        let outermost = Location::outermost(paths.cloned().map(Location::Host).collect());
        let paths = outermost.into_iter().filter_map(|location| match location {
            Location::Host(path) => Some(path),
            Location::Volume(..) => None,
        });
        ProjectFiles {
            paths: paths.collect(),
            written: written.into_iter().cloned().collect(),
        }
    }
}
