//! The version of a cluster: the release whose fields and rules all nodes know.
//!
//! Managers of two releases apply the same log, and must arrive at the same rows. So a release behaves like the cluster's
//! version, not like its own: new changes wait for it ([`ChangeKind::needed_version`]), new fields are left out of the
//! JSON while they are unset, and new rules of `apply` test [`State::cluster_version`].

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::{
    ChangeKind, ManagersAction, MembershipAction, Node, Refusal, ResourceAction, SourceAction,
    State,
};

/// The first two numbers of a release. Releases that differ only in the third one have the same formats.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ClusterVersion(pub u32, pub u32);

impl ClusterVersion {
    /// The version of a state that does not name one.
    pub const FIRST: Self = Self(0, 1);
    /// Adds [`crate::Certificates`].
    pub const CERTIFICATES: Self = Self(0, 2);
    /// Adds homes, anonymous volumes, working directories, moves of volumes, and the secret values of sources.
    pub const DATA: Self = Self(0, 2);
    /// Adds standalone containers, and the use of Docker's API by services.
    pub const DOCKER_API: Self = Self(0, 2);
    /// Adds the keys of nodes for WireGuard, encrypted networks, and clients' addresses behind published ports.
    pub const ENCRYPTION: Self = Self(0, 2);
    /// Adds updates of external secrets, keys for SOPS, signers of sources, and other names for the files of secrets.
    pub const SECRETS: Self = Self(0, 2);
    /// Adds `x-autoscale` and `x-balance`.
    pub const LOAD: Self = Self(0, 2);
    /// Applies the same rules to a request, whichever manager received it.
    pub const FORWARDED_REQUESTS: Self = Self(0, 3);
    /// Keeps a user's number of replicas in rollbacks and commits only if the new spec allows it.
    pub const KEPT_REPLICAS: Self = Self(0, 3);
    /// Decides `create`, `--no-recreate`, `restart --no-deps`, `down` and rollbacks by the containers that exist.
    pub const ANY_ORDER: Self = Self(0, 3);
    /// Adds [`crate::Store`], and the ways back after the loss of a node with data.
    pub const LOST_NODES: Self = Self(0, 3);
    /// Refuses a second server on the files of a database.
    pub const ONE_WRITER: Self = Self(0, 3);
    /// Confines what workers bring and what restricted sources use. Adds the labels of tokens.
    pub const BOUNDARIES: Self = Self(0, 3);
    /// Adds [`crate::ContainerAction::SetLimits`].
    pub const NEW_LIMITS: Self = Self(0, 3);
    /// Adds an image for each processor, see [`crate::pinned`].
    pub const PLATFORMS: Self = Self(0, 3);
    /// Adds [`crate::routes`].
    pub const ROUTES: Self = Self(0, 3);
    /// Adds [`crate::jobs`].
    pub const JOBS: Self = Self(0, 3);
    /// Lets `failure_action: rollback` return to the image that a name had before.
    pub const IMAGE_ROLLBACK: Self = Self(0, 3);
    /// Adds [`crate::jobs::Rollback`]. A database stays stopped if a restore may have emptied it.
    pub const DATA_ROLLBACK: Self = Self(0, 4);
    /// Managers of this release report a lost quorum.
    pub const QUORUM_ALERTS: Self = Self(0, 4);
    /// Records the ids of volumes. A database in an anonymous volume waits for its node, and a container is replaced if
    /// it refers to other volumes or networks.
    pub const VOLUME_IDS: Self = Self(0, 4);
    /// Adds the check of targets, `job stop`, restores from other repositories, and the return from a failed restore.
    pub const CHECKED_BACKUPS: Self = Self(0, 4);
    /// Watches revisions after their rollout, pauses rollouts for outside causes, and protects migrations.
    pub const SUPERVISION: Self = Self(0, 4);
    /// Managers compare their logs before they vote.
    pub const LOG_CHECKS: Self = Self(0, 4);
    /// A service uses the external secret or config that it names, and not others with the same content.
    pub(crate) const FILE_USERS: Self = Self(0, 4);
    /// A stack takes over the containers that Docker Compose created for its project, and container names are unique.
    /// Adds [`ResourceAction::ConnectTask`].
    pub(crate) const ONE_OWNER: Self = Self(0, 4);
    /// Adds the network drivers `macvlan` and `ipvlan`.
    pub(crate) const LAN_NETWORKS: Self = Self(0, 4);
    /// Adds the log drivers `gelf`, `fluentd` and `loki`, syslog over connections, and more options and templates.
    pub(crate) const LOG_FORWARDING: Self = Self(0, 4);
    /// Adds the settings for load balancers and for ACME accounts, and further keys of routes.
    pub(crate) const ROUTE_OPTIONS: Self = Self(0, 4);
    /// Adds users, the audit log and the shared dashboard. Restricted sources need permits for low ports and the host.
    pub(crate) const ROLES: Self = Self(0, 4);
    /// Adds previews.
    pub(crate) const PREVIEWS: Self = Self(0, 4);
    /// Also refuses a second server on database files that belong to one replica, one node or another stack.
    pub(crate) const ONE_WRITER_PER_REPLICA: Self = Self(0, 5);
    /// Stores [`crate::health::Facts`], and judges rollouts by them.
    pub(crate) const HEALTH_FACTS: Self = Self(0, 5);
    /// Checks the data behind mounts and the content of backups.
    pub const DATA_CHECKS: Self = Self(0, 5);
    /// Adds [`crate::NetworkFault`], forwarded probes and the node timeout. Keeps a replica on a node that returns.
    pub const HOSTS: Self = Self(0, 5);
    /// Stores permissions, image names and the confinement on stacks instead of on users and specs.
    pub const STACK_RIGHTS: Self = Self(0, 5);
    /// Nodes report out-of-memory kills, their memory reserve and what fills their disk. A full disk holds back new previews.
    pub(crate) const MEMORY_REPORTS: Self = Self(0, 5);
    /// Stores the output of a source's failed build. Previews restore backups, and keep their volumes if `expire` shrinks.
    pub const PREVIEW_TOOLS: Self = Self(0, 5);
    /// Scaling keeps the replicas that exist, `--no-recreate` adds replicas of the new version, and a removed container
    /// frees its name.
    pub(crate) const EXISTING_REPLICAS: Self = Self(0, 5);
    /// A service with data for each replica is updated one replica at a time, and can be backed up with a dump.
    pub(crate) const REPLICA_DATA: Self = Self(0, 5);
    /// On a single machine, further containers of a service get the image of its first one.
    pub(crate) const DEPLOYED_IMAGES: Self = Self(0, 5);
    /// The oldest release that this program works with.
    pub const PREVIOUS: Self = Self(0, 5);
    /// The version of this program.
    pub const CURRENT: Self = Self(0, 6);

    /// Parses the version of a release: `0.2` or `0.2.1`.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let mut numbers = text.trim().split('.').map(|number| number.parse().ok());
        Some(Self(numbers.next()??, numbers.next()??))
    }

    /// Checks that this program knows the version.
    ///
    /// # Errors
    /// The version is newer than this program.
    pub fn check_known(self) -> Result<(), NewerVersion> {
        (self <= Self::CURRENT)
            .then_some(())
            .ok_or(NewerVersion(self))
    }

    /// Checks that a cluster with this version and these nodes can apply a change.
    ///
    /// # Errors
    /// The change needs a higher version. The refusal names the nodes to upgrade.
    pub fn check_change<'a>(
        self,
        kind: &ChangeKind,
        nodes: impl Iterator<Item = &'a Node>,
    ) -> Result<(), Refusal> {
        let needed = kind.needed_version();
        if needed <= self {
            return Ok(());
        }
        let older = crate::node::names(nodes.filter(|node| node.release() < needed));
        Err(Refusal::Conflict {
            message: format!(
                "this needs orc {needed} on all nodes, and the cluster has version {self}"
            ),
            hint: Some(match older.is_empty() {
                true => {
                    "the cluster version is raised as soon as the managers have a leader; try again"
                        .to_owned()
                }
                false => {
                    format!("upgrade {older}; `orc node rm` removes a node that will not return")
                }
            }),
        })
    }
}

impl Default for ClusterVersion {
    fn default() -> Self {
        Self::FIRST
    }
}

impl fmt::Display for ClusterVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.0, self.1)
    }
}

/// Data or a cluster belongs to a later release than this program.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("it needs orc {0} or later, and this is orc {own}", own = ClusterVersion::CURRENT)]
pub struct NewerVersion(pub ClusterVersion);

impl Node {
    /// Returns the highest cluster version that the node's program knows.
    #[must_use]
    pub fn release(&self) -> ClusterVersion {
        ClusterVersion::parse(&self.description.program).unwrap_or_default()
    }
}

impl crate::ServiceSpec {
    /// Returns the oldest version whose agents do all that the service asks for.
    pub(crate) fn needed_version(&self) -> ClusterVersion {
        let mut options = self.compose.security_opt.iter();
        let is_confined = self.compose.userns_mode.as_deref() == Some("auto")
            || options.any(|option| option.parse::<compose_spec::SecurityOption>().is_err());
        let has_several = self
            .image_id
            .as_ref()
            .is_some_and(crate::PinnedImage::is_per_architecture);
        let names_dump_mounts = self
            .backup()
            .is_some_and(|rule| !rule.dump_covers.is_empty());
        let has_new_logging = self.compose.logging.iter().any(needs_log_forwarder);
        let has_test_options = self
            .backup()
            .is_some_and(|rule| !rule.is_verified || !rule.verify_command.is_empty());
        highest([
            (has_test_options, ClusterVersion::DATA_CHECKS),
            (
                self.backup().is_some() && self.has_data_per_replica(),
                ClusterVersion::REPLICA_DATA,
            ),
            (
                self.declared_workload().is_some(),
                ClusterVersion::HEALTH_FACTS,
            ),
            (has_new_logging, ClusterVersion::LOG_FORWARDING),
            (names_dump_mounts, ClusterVersion::CHECKED_BACKUPS),
            (is_confined, ClusterVersion::BOUNDARIES),
            (has_several, ClusterVersion::PLATFORMS),
            (self.has_routes(), ClusterVersion::ROUTES),
            (self.has_route_options(), ClusterVersion::ROUTE_OPTIONS),
            (self.has_jobs(), ClusterVersion::JOBS),
            (self.compose.use_api_socket, ClusterVersion::DOCKER_API),
            (self.follows_load(), ClusterVersion::LOAD),
        ])
    }
}

/// Returns whether the shims of 0.3, which sent datagrams to syslog or the journal, could not forward this log.
fn needs_log_forwarder(logging: &compose_spec::Logging) -> bool {
    let Ok(Some(settings)) = logging.forwarding() else {
        return false;
    };
    let is_new_option = |name: &String| {
        name.starts_with("cache-") || name.starts_with("syslog-tls-") || name.ends_with("-regex")
    };
    !matches!(logging.driver_name(), "syslog" | "journald")
        || !settings.address.is_datagram()
        || logging.options.keys().any(is_new_option)
        || compose_spec::expand_tag(&settings.tag, str::to_owned).is_none()
}

impl crate::jobs::Action {
    fn needed_version(&self) -> ClusterVersion {
        match self {
            Self::Start(_, crate::jobs::Cause::Restore(snapshot, _))
                if snapshot.repository().is_some() =>
            {
                ClusterVersion::CHECKED_BACKUPS
            }
            Self::Cancel { .. }
            | Self::Resume { .. }
            | Self::Abort { .. }
            | Self::Revert { .. } => ClusterVersion::CHECKED_BACKUPS,
            Self::StartWith { .. } | Self::Warn { .. } => ClusterVersion::DATA_CHECKS,
            _ => ClusterVersion::JOBS,
        }
    }
}

impl crate::access::Action {
    fn needed_version(&self) -> ClusterVersion {
        let permits = match self {
            Self::Stack { .. } => return ClusterVersion::STACK_RIGHTS,
            Self::Grant { rights, .. }
            | Self::Revoke {
                rights: Some(rights),
                ..
            } => Some(&rights.permits),
            _ => None,
        };
        let versions = permits
            .into_iter()
            .flatten()
            .map(crate::Permit::needed_version);
        versions.fold(ClusterVersion::ROLES, Ord::max)
    }
}

impl SourceAction {
    fn needed_version(&self) -> ClusterVersion {
        match self {
            Self::Permit(permits, _) => {
                let versions = permits.iter().map(crate::Permit::needed_version);
                versions.max().unwrap_or(ClusterVersion::BOUNDARIES)
            }
            Self::SetPreviews(settings) => {
                let versions = settings.permits.iter().map(crate::Permit::needed_version);
                versions.fold(ClusterVersion::PREVIEWS, Ord::max)
            }
            Self::RejectBuild { .. } => ClusterVersion::PREVIEW_TOOLS,
            _ if self.concerns_previews() => ClusterVersion::PREVIEWS,
            _ if self.has_secret_values() => ClusterVersion::DATA,
            _ => ClusterVersion::FIRST,
        }
    }
}

/// Returns the highest of the versions that are needed.
fn highest(versions: impl IntoIterator<Item = (bool, ClusterVersion)>) -> ClusterVersion {
    let needed = versions.into_iter().filter(|(is_needed, _)| *is_needed);
    needed.map(|(_, version)| version).max().unwrap_or_default()
}

impl ChangeKind {
    /// Returns the version that a cluster needs before the change may enter its log. Older managers could not read it.
    #[must_use]
    pub fn needed_version(&self) -> ClusterVersion {
        match self {
            Self::Once(_, kind) => kind.needed_version(),
            Self::Managers(
                ManagersAction::SetNodeTimeout(_) | ManagersAction::EndFormerTimeout(_),
            ) => ClusterVersion::HOSTS,
            Self::Managers(ManagersAction::Certificates(_)) => ClusterVersion::CERTIFICATES,
            Self::Membership(MembershipAction::SetEncrypted(_)) => ClusterVersion::ENCRYPTION,
            Self::SetResource(ResourceAction::CreateNetwork(spec)) => spec.needed_version(),
            Self::ApplyStack(request) => {
                let spec = &request.spec;
                let services = spec
                    .services
                    .values()
                    .map(|own| (true, own.needed_version()));
                let networks = spec
                    .networks
                    .values()
                    .map(|network| (true, network.needed_version()));
                let checkouts = (spec.has_checkouts(), ClusterVersion::DATA);
                highest(services.chain(networks).chain([checkouts]))
            }
            Self::CreateOneOff { spec, .. } => spec.needed_version(),
            Self::SetResource(ResourceAction::Trust(..)) => ClusterVersion::BOUNDARIES,
            Self::SetResource(ResourceAction::Routes(action)) => match &**action {
                crate::routes::Action::Set(settings) if settings.has_options() => {
                    ClusterVersion::ROUTE_OPTIONS
                }
                _ => ClusterVersion::ROUTES,
            },
            Self::SetResource(ResourceAction::Jobs(action)) => action.needed_version(),
            Self::SetResource(ResourceAction::UpdateFile { .. }) => ClusterVersion::SECRETS,
            Self::SetResource(ResourceAction::ConnectTask { .. }) => ClusterVersion::ONE_OWNER,
            Self::SetResource(ResourceAction::Data(_)) => ClusterVersion::DATA,
            Self::SetResource(ResourceAction::Container(
                _,
                crate::ContainerAction::SetLimits(..),
            )) => ClusterVersion::NEW_LIMITS,
            Self::SetResource(
                ResourceAction::Container(..) | ResourceAction::GrantDockerApi(..),
            ) => ClusterVersion::DOCKER_API,
            Self::Membership(MembershipAction::AddLabelledToken { .. }) => {
                ClusterVersion::BOUNDARIES
            }
            Self::SetSource { action, .. } => action.needed_version(),
            Self::Access(action) => action.needed_version(),
            Self::RollBack { .. } => ClusterVersion::DATA_ROLLBACK,
            Self::Supervise {
                step: crate::Supervision::Retry(_) | crate::Supervision::AwaitReports,
                ..
            } => ClusterVersion::HEALTH_FACTS,
            Self::RestartElsewhere { .. } => ClusterVersion::HEALTH_FACTS,
            Self::Supervise { .. } => ClusterVersion::SUPERVISION,
            Self::PutStore(..) => ClusterVersion::LOST_NODES,
            Self::Autoscale { .. } => ClusterVersion::LOAD,
            Self::Membership(MembershipAction::Admit(candidate)) => {
                candidate.import.needed_version()
            }
            _ => ClusterVersion::FIRST,
        }
    }
}

impl State {
    /// Returns the version that all nodes support, if the cluster has not reached it. Nodes that are down count, because
    /// they may return.
    #[must_use]
    pub fn next_cluster_version(&self) -> Option<ClusterVersion> {
        let mut releases = self.nodes.values().map(Node::release);
        let lowest = releases.try_fold(ClusterVersion::CURRENT, |lowest, release| {
            Some(lowest.min(release)).filter(|lowest| *lowest > self.cluster_version)
        });
        lowest.filter(|_| !self.nodes.is_empty())
    }

    /// Returns whether all nodes know a change, and it only waits for the leader to raise the version.
    #[must_use]
    pub fn is_about_to_allow(&self, kind: &ChangeKind) -> bool {
        let needed = kind.needed_version();
        needed > self.cluster_version && self.next_cluster_version() >= Some(needed)
    }

    /// Returns whether the rules of [`ClusterVersion::BOUNDARIES`] apply.
    pub(crate) fn has_boundaries(&self) -> bool {
        self.cluster_version >= ClusterVersion::BOUNDARIES
    }

    /// Checks that all managers can read a change.
    ///
    /// # Errors
    /// See [`ClusterVersion::check_change`].
    pub fn check_change(&self, kind: &ChangeKind) -> Result<(), Refusal> {
        self.cluster_version.check_change(kind, self.nodes.values())
    }
}
