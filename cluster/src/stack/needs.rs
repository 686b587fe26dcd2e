//! The things that a service needs from its host. The manager asks all nodes for them, and places tasks by the answers.

use std::collections::BTreeSet;
use std::fmt;

use compose_spec::is_device_name;
use serde::{Deserialize, Serialize};

use crate::{Node, PathKind, ServiceSpec, device_names, device_requests};

/// The GPUs of a node that count for the spread of replicas. Nodes repeat the check for each.
const COUNTED_GPUS: usize = 8;

/// Something that only some hosts have.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum HostNeed {
    /// A device, by its path or its name: `/dev/kvm`, `nvidia.com/gpu=all`.
    Device(String),
    /// A runtime for containers: `crun`.
    Runtime(String),
    /// Processors, as in `cpuset`: `0-3,8`.
    Cpus(String),
    /// A cgroup of the host's administrator, by its absolute path.
    Cgroup(String),
    /// The source of a bind mount, or a parent interface; see [`HostNeed::parent_interface`].
    Path(String),
}

impl ServiceSpec {
    /// Returns what a node must have to run the service.
    #[must_use]
    pub fn host_needs(&self) -> BTreeSet<HostNeed> {
        if self.standalone().is_some() {
            // Its node is fixed, and its agent reports what is missing.
            return BTreeSet::new();
        }
        let compose = &self.compose;
        let sources = compose.devices.iter().map(|device| device.source.clone());
        let by_path = sources.filter(|source| !is_device_name(source));
        // The agent reports invalid requests.
        let devices = by_path.chain(device_names(compose).unwrap_or_default());
        let mut needs: BTreeSet<_> = devices.map(HostNeed::Device).collect();
        needs.extend(compose.runtime.clone().map(HostNeed::Runtime));
        let cpus = compose.cpuset.clone().filter(|cpus| !cpus.is_empty());
        needs.extend(cpus.map(HostNeed::Cpus));
        // Relative cgroups are below that of the engine, which every node has.
        let cgroup = compose.cgroup_parent.clone();
        needs.extend(
            cgroup
                .filter(|path| path.starts_with('/'))
                .map(HostNeed::Cgroup),
        );
        // The nodes of these services do not depend on their paths.
        if !self.is_global() && !self.needs_project_files() {
            let binds = self
                .binds()
                .filter(|(mount, _)| !crate::mounts_api_socket(mount))
                .filter(|(mount, kind)| *kind != PathKind::PerNode || !mount.creates_source());
            let is_fixed = |path: &&str| !crate::has_template(path);
            let paths = binds.filter_map(|(mount, _)| {
                let path = mount.source.as_deref()?;
                let parents = path.rmatch_indices('/').map(|(end, _)| &path[..end.max(1)]);
                [path].into_iter().chain(parents).find(is_fixed)
            });
            needs.extend(paths.map(|path| HostNeed::Path(path.to_owned())));
        }
        needs
    }

    /// Returns the number of GPUs that each replica takes, and the questions whose answers count those of a node.
    #[must_use]
    pub fn counted_gpus(&self) -> Option<(usize, Vec<HostNeed>)> {
        let (_, requests) = device_requests(&self.compose).ok()?;
        let request = requests.into_iter().find(|own| own.count > Some(0))?;
        let vendor = (request.driver).map_or_else(String::new, |name| name + ".com/");
        let cards = (0..COUNTED_GPUS).map(|index| HostNeed::Device(format!("{vendor}gpu={index}")));
        Some((request.count?.try_into().ok()?, cards.collect()))
    }

    /// Returns the number of GPUs that one task uses. A request for all of them counts as many as are ever counted.
    #[must_use]
    pub fn gpus_used(&self) -> usize {
        let (_, requests) = device_requests(&self.compose).unwrap_or_default();
        let counts = requests
            .iter()
            .map(|request| match request.device_ids.len() {
                0 => request
                    .count
                    .and_then(|count| count.try_into().ok())
                    .unwrap_or(COUNTED_GPUS),
                ids => ids,
            });
        counts.sum()
    }
}

impl Node {
    /// Returns whether the node has something, or `None` if it has not answered yet.
    #[must_use]
    pub fn provides(&self, need: &HostNeed) -> Option<bool> {
        let mut answers = self.description.provides.iter();
        let (_, has) = answers.find(|(asked, _)| asked == need)?;
        Some(*has)
    }
}

impl fmt::Display for HostNeed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(parent) = self.parent_interface() {
            return write!(f, "network interface `{parent}`");
        }
        match self {
            Self::Device(name) => write!(f, "device `{name}`"),
            Self::Runtime(name) => write!(f, "runtime `{name}`"),
            Self::Cpus(list) => write!(f, "CPUs `{list}`"),
            Self::Cgroup(path) => write!(f, "cgroup `{path}`"),
            Self::Path(path) => match path.strip_prefix("/proc/sys/fs/binfmt_misc/") {
                Some(name) => write!(f, "emulator `{name}` of the package `qemu-user-static`"),
                None => write!(f, "path `{path}`"),
            },
        }
    }
}
