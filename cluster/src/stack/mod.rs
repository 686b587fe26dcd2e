//! Stacks and services: their specs, which users write, and their state.

pub(crate) mod compose_labels;
pub(crate) mod deploy;
pub(crate) mod devices;
pub mod diff;
pub(crate) mod needs;
pub mod pinned;
mod probe;
pub(crate) mod request;
pub(crate) mod rules;
pub(crate) mod standalone;
pub(crate) mod template;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::{
    NetworkName, NodeId, StackName, StopOptions, Task, Timestamp, Update, Version, VolumeName,
};

/// The spec of a stack, made from a resolved Compose project.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct StackSpec {
    /// The project's name.
    pub name: StackName,
    /// The services, without those of disabled profiles.
    pub services: BTreeMap<String, Arc<ServiceSpec>>,
    /// The networks that the services use, by their key in the file.
    pub networks: BTreeMap<String, NetworkSpec>,
    /// The named volumes, by their key in the file.
    pub volumes: BTreeMap<String, VolumeSpec>,
}

/// The spec of a service. `compose` holds the resolved Compose attributes; the other fields add what Compose leaves
/// open.
// `remote` derives inherent functions, which skip `marks`. Only the trait implementations in `packed::marks` call them.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct ServiceSpec {
    /// The resolved Compose attributes.
    pub compose: compose_spec::Service,
    /// The service's networks by full name, with its aliases and addresses there.
    pub networks: BTreeMap<NetworkName, Attachment>,
    /// Secrets and configs, by digest.
    pub files: Vec<FileMount>,
    /// The mounted files of a commit.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub bundles: Vec<crate::Bundle>,
    /// The full names of the named volumes in `compose.volumes`, by their key in the file.
    pub volumes: BTreeMap<String, VolumeName>,
    /// The hash of everything that affects a container. A new hash means that the tasks are replaced. It consists of
    /// the hash of `compose_spec` and the digests of `files` and `bundles`.
    pub hash: String,
    /// Set for a one-off (`orc run`). One-offs are not part of the file, are never orphans, and are removed with the
    /// stack.
    #[serde(default)]
    pub one_off: Option<OneOff>,
    /// The exact image to use, whatever `compose.image` refers to now. It does not affect `hash`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub image_id: Option<crate::PinnedImage>,
    /// The same for the images that its hooks and mounts name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub other_images: BTreeMap<String, crate::PinnedImage>,
    /// The images from which its own was built, if the deploying node knows them. No container needs them, so those
    /// of a registry are named by their digests.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub base_images: BTreeMap<String, crate::PinnedImage>,
    /// Whether the service mounts paths that the file gives relative to its own directory.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub relative_paths: bool,
    /// The external secrets and configs among `files`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub external: Option<Box<crate::ExternalFiles>>,
    /// What orc has added. It does not affect `hash`.
    #[serde(skip)]
    pub marks: Marks,
}

/// The facts that orc adds to a service's Compose attributes.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Marks {
    /// Set if the containers are confined.
    pub confinement: Option<HostAccess>,
    /// Whether `x-jobs`, `x-backup` and `x-update` count. They do not in a spec that was stored before orc knew them.
    pub has_jobs: bool,
    /// The name of the job, in the container of one of its runs.
    pub run_of_job: Option<String>,
    /// The `x-backup` of a preview, which can restore backups but makes none.
    pub restore_rule: Option<serde_json::Value>,
    /// The digests of the routes' secrets and error page, or the keys of external ones, by name. `x-routes` counts only if this is set.
    pub route_secrets: Option<BTreeMap<String, String>>,
    /// Whether a preview has deployed the service. This outlives the preview in the stack's history.
    pub is_preview: bool,
    /// Whether new containers are named `STACK_SERVICE_SLOT`, for `--compatibility`.
    pub has_underscore_names: bool,
}

/// Whether confined containers may connect to their node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum HostAccess {
    Granted,
    Denied,
}

impl HostAccess {
    pub(crate) fn new(is_granted: bool) -> Self {
        match is_granted {
            true => Self::Granted,
            false => Self::Denied,
        }
    }
}

impl Marks {
    /// Returns the marks of a container that runs a service's image for another purpose.
    pub(crate) fn only_confinement(&self) -> Self {
        Self {
            confinement: self.confinement,
            ..Self::default()
        }
    }
}

/// The attributes that only one-offs have.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OneOff {
    /// The service in the file that the one-off was created from.
    pub service: String,
    /// Whether to remove the container when it exits (`--rm`).
    pub auto_remove: bool,
    /// Set for a container of Docker's API.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub standalone: Option<Box<crate::Standalone>>,
}

/// A service's settings for one network.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attachment {
    /// Additional names of the service in this network.
    pub aliases: BTreeSet<String>,
    /// The fixed IPv4 address, if any.
    pub ipv4: Option<IpAddr>,
    /// The fixed IPv6 address, if any.
    pub ipv6: Option<IpAddr>,
    /// The order of interfaces: the network with the highest value becomes `eth0`; equal values are ordered by name.
    pub priority: i64,
    /// The network with the highest value gets the default route; if all are equal, the first that leads outside.
    #[serde(default)]
    pub gateway_priority: i64,
    /// The fixed MAC address, if any.
    #[serde(default)]
    pub mac: Option<String>,
    /// The name of the interface; `None` means `eth0`, `eth1`, ...
    #[serde(default)]
    pub interface: Option<String>,
    /// Kernel parameters of the interface, with `IFNAME` in place of its name.
    #[serde(default)]
    pub sysctls: BTreeMap<String, String>,
    /// Additional addresses that are only valid in this network.
    #[serde(default)]
    pub link_local: BTreeSet<IpAddr>,
}

/// A secret or config in a container.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileMount {
    /// The absolute path in the container.
    pub target: String,
    /// SHA-256 of the content in hexadecimal. The content itself is stored as a blob.
    pub digest: String,
    /// The owner in the container; `None` means the container's user.
    pub uid: Option<u32>,
    /// The group in the container; `None` means the group of the container's user.
    pub gid: Option<u32>,
    /// The permission bits.
    pub mode: u32,
    /// The file that it was read from, on the machine where `up` ran. `restart` reads it again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
}

/// The spec of a network.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct NetworkSpec {
    /// The full name.
    pub name: NetworkName,
    /// The resolved Compose attributes.
    pub compose: compose_spec::Network,
}

/// The spec of a named volume.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct VolumeSpec {
    /// The full name.
    pub name: VolumeName,
    /// The resolved Compose attributes.
    pub compose: compose_spec::Volume,
}

/// A stack and its current services.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Stack {
    /// The services, including one-offs, orphans and services that are being removed.
    pub services: crate::rows::Table<String, Service>,
    /// The declared networks, by their key in the file.
    pub networks: BTreeMap<String, NetworkSpec>,
    /// The declared volumes, by their key in the file.
    pub volumes: BTreeMap<String, VolumeSpec>,
    /// Whether the user has requested removal (`orc down`). The stack disappears once everything in it was removed.
    pub removing: bool,
    /// The last `orc up` or `orc down` that changed the stack.
    pub version: Version,
    /// When the stack was created.
    pub created_at: Timestamp,
    /// Paths of the Compose files of the last `orc up`.
    #[serde(default)]
    pub config_files: Vec<String>,
    /// The node where the last `orc up` ran.
    #[serde(default)]
    pub origin: Option<NodeId>,
    /// The fixed addresses in the file, also those of services that were not started, by the key of their network.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub fixed_addresses: BTreeMap<String, BTreeSet<IpAddr>>,
    /// The services of all stacks that `orc docker grant` has given full access. Only the standalone stack has them.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub docker_grants: BTreeSet<crate::ServiceKey>,
    /// The tasks that were running a migration when the stack was last changed.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub migrations: BTreeMap<crate::TaskId, crate::MigrationKind>,
    /// Set while its routes are in maintenance mode.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub maintenance: Option<crate::routes::Maintenance>,
}

impl Stack {
    /// Creates an empty stack.
    pub(crate) fn new(version: Version, created_at: Timestamp) -> Self {
        Self {
            version,
            created_at,
            ..Self::default()
        }
    }
}

/// A service: its spec, the user's requests, and its allocations.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Service {
    /// The current spec.
    pub spec: Arc<ServiceSpec>,
    /// The highest slot number. Gaps below it are `Absent` in `stopped_slots`.
    pub replicas: u32,
    /// Whether its tasks should run.
    pub run: RunState,
    /// The slots for which the user asked something else (`orc stop web-2`). If `run` is `Started`, they are stopped or
    /// have no container.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub stopped_slots: BTreeMap<u32, RunState>,
    /// Counts forced replacements: its tasks are replaced when it grows, even if the spec did not change
    /// (`--force-recreate`).
    pub force_update: u64,
    /// The tasks of earlier specs that `--no-recreate` has kept while it added replicas. They count as up to date.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub kept_tasks: BTreeSet<crate::TaskId>,
    /// Whether the reason for the last forced replacement was that the image's name now refers to another image.
    #[serde(default)]
    pub newer_image: bool,
    /// Counts renewals of anonymous volumes. New tasks only keep the volumes of tasks with the same count.
    #[serde(default)]
    pub volume_renewals: u64,
    /// The data of each slot, which survives the replacement of its task.
    pub slots: BTreeMap<u32, Slot>,
    /// The slots without a task, if the service runs once on each node: their nodes left, or cannot run it.
    #[serde(default)]
    pub skipped: BTreeSet<u32>,
    /// The only node that can run the service, because it mounts paths of that node.
    #[serde(default)]
    pub home: Option<NodeId>,
    /// The virtual address in each network, see [`ServiceSpec::wants_virtual_address`].
    pub vips: BTreeMap<NetworkName, IpAddr>,
    /// The addresses that its replicas had before it got a virtual one. Clients may have cached them, so they keep leading
    /// to the service.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub cached_addresses: BTreeMap<NetworkName, BTreeSet<IpAddr>>,
    /// The host ports that the engine chose because the spec leaves them open. The key is `INDEX/SLOT`: the index in
    /// `spec.compose.ports`, and the slot or 0 for all slots.
    pub host_ports: BTreeMap<String, u16>,
    /// Whether the service is being removed. It disappears with its last task.
    pub removing: bool,
    /// How to stop tasks that are replaced or removed.
    pub stop_options: StopOptions,
    /// Whether the file no longer contains the service and the user did not ask to remove orphans.
    pub orphan: bool,
    /// The update that replaces the tasks a few at a time, while it runs or if it failed.
    #[serde(default)]
    pub update: Option<Update>,
    /// The old version, which keeps running until the first task of the new version takes over.
    #[serde(default)]
    pub former: Option<Former>,
    /// Whether dependents with `restart: true` restart when the first task of the old version was removed.
    #[serde(default)]
    pub restarts_dependents: bool,
    /// The dependencies that `up --no-deps` has left out, until the containers that it asked for have started.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub skipped_dependencies: BTreeSet<String>,
    /// Whether a rollback has restored this version, whose migration had completed before. A run-once service then has
    /// no replicas, and new tasks of a server skip their shared `pre_start` steps.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_migrated: bool,
    /// The revisions whose migrations its data lacks since the last restore.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub undone_revisions: BTreeSet<u64>,
    /// What nodes need to check its mounts before a start.
    #[serde(default, skip_serializing_if = "crate::is_default")]
    pub data_check: crate::DataCheck,
    /// The networks that `docker network connect` has added to single tasks, each with its aliases.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub connections: BTreeMap<crate::TaskId, BTreeMap<NetworkName, BTreeSet<String>>>,
    /// When the user last changed it.
    pub changed_at: Timestamp,
    /// The last change to the service.
    pub version: Version,
}

/// The old version of a service, which runs while the new one is being prepared. Its names and ports stay in use, and
/// applying its spec again keeps its tasks.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Former {
    /// Its spec.
    pub spec: Arc<ServiceSpec>,
    /// Its `Service::force_update`.
    pub force_update: u64,
    /// Its `Service::volume_renewals`.
    pub volume_renewals: u64,
    /// Its `Service::host_ports`.
    pub host_ports: BTreeMap<String, u16>,
    /// Its `Service::vips`.
    pub vips: BTreeMap<NetworkName, IpAddr>,
}

/// Whether the tasks of a service should run, as requested by the user.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RunState {
    /// Tasks run.
    #[default]
    Started,
    /// Containers are stopped and kept (`orc stop`, `orc kill`).
    Stopped(StopOptions),
    /// Containers are removed and not recreated until the next `orc up` (`orc rm`).
    Absent,
}

/// The data of a slot, which survives the replacement of its task.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Slot {
    /// The slot's addresses, by network. A replacement keeps them because clients cache them.
    pub addresses: BTreeMap<NetworkName, Addresses>,
    /// The slot's node, if the service runs once on each node.
    #[serde(default)]
    pub node: Option<NodeId>,
    /// The version of the service that was running in the slot when its task had to leave its node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub moved_version: Option<String>,
}

/// The addresses of a slot in a network.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Addresses {
    /// The IPv4 address, if the network has IPv4.
    pub v4: Option<std::net::Ipv4Addr>,
    /// The IPv6 address, if the network has IPv6.
    pub v6: Option<std::net::Ipv6Addr>,
}

impl Service {
    /// Returns every spec that tasks run now or may run later: the current one, the old one, and the one that an
    /// update can roll back to.
    pub fn specs(&self) -> impl Iterator<Item = &Arc<ServiceSpec>> {
        let other = self.update.as_ref().map(|update| &update.previous_spec);
        std::iter::once(&self.spec)
            .chain(other)
            .chain(self.former.as_ref().map(|former| &former.spec))
    }

    /// Returns [`Service::cached_addresses`], each with its network.
    pub(crate) fn each_cached_address(&self) -> impl Iterator<Item = (&NetworkName, IpAddr)> {
        let networks = self.cached_addresses.iter();
        networks.flat_map(|(network, all)| all.iter().map(move |address| (network, *address)))
    }

    /// Returns the networks of the current and the old version, and those that single tasks were connected to.
    pub fn networks(&self) -> impl Iterator<Item = &NetworkName> {
        let former = self
            .former
            .iter()
            .flat_map(|former| former.spec.networks.keys());
        let connected = self.connections.values().flat_map(BTreeMap::keys);
        self.spec.networks.keys().chain(former).chain(connected)
    }
}

/// Returns the number of slots up to the last one, without those whose containers were removed one by one.
pub(crate) fn size_without_gaps(last: u32, stopped_slots: &BTreeMap<u32, RunState>) -> u32 {
    let slots = stopped_slots.range(..=last);
    let gaps = slots.filter(|(_, run)| **run == RunState::Absent);
    gaps.fold(last, |size, _| size.saturating_sub(1))
}

impl Former {
    /// Captures the current version of a service.
    pub(crate) fn of(service: &Service) -> Self {
        Self {
            spec: service.spec.clone(),
            force_update: service.force_update,
            volume_renewals: service.volume_renewals,
            host_ports: service.host_ports.clone(),
            vips: service.vips.clone(),
        }
    }

    /// Returns whether a task runs this version.
    #[must_use]
    pub fn runs_as(&self, task: &Task) -> bool {
        task.spec.hash == self.spec.hash && task.force_update == self.force_update
    }
}

impl Addresses {
    /// Returns the addresses that are present.
    pub fn each(&self) -> impl Iterator<Item = IpAddr> + use<> {
        [self.v4.map(IpAddr::V4), self.v6.map(IpAddr::V6)]
            .into_iter()
            .flatten()
    }
}

impl VolumeSpec {
    /// Returns whether both specs describe the same data. Their labels may differ.
    #[must_use]
    pub fn has_same_data(&self, other: &VolumeSpec) -> bool {
        let driver = |spec: &VolumeSpec| {
            spec.compose
                .driver
                .clone()
                .filter(|driver| driver != "local")
        };
        driver(self) == driver(other) && self.compose.driver_opts == other.compose.driver_opts
    }
}

impl ServiceSpec {
    /// Returns the networks in the order of the interfaces `eth0`, `eth1`, ...
    #[must_use]
    pub fn networks_in_order(&self) -> Vec<(&NetworkName, &Attachment)> {
        let mut networks: Vec<_> = self.networks.iter().collect();
        networks.sort_by_key(|(name, attachment)| (std::cmp::Reverse(attachment.priority), *name));
        networks
    }
}
