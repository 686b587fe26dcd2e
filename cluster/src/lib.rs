//! The state of the whole cluster as one value, and the only function that changes it.
//!
//! Invariant: the crate is pure. It uses no clock, files, threads, randomness or hash maps. The same changes in the
//! same order give the same state on every manager.
//!
//! Invariant: each field has one writer. Users write specs, the scheduler writes `desired`, `gate` and allocations,
//! and agents write statuses. The one exception is a rollback, which restores the old spec because the user asked for
//! it (`failure_action: rollback`).
//!
//! The log and the [`rows`] store these types as JSON.

#[doc(hidden)] // Only for orc's own crates.
pub mod access;
mod apply;
mod apply_stack;
pub mod attributes;
mod brought;
mod bundle;
mod certificates;
mod change;
mod clock;
mod compose_labels;
mod data;
mod deploy;
mod detection;
mod devices;
pub mod diff;
mod docker_access;
mod event;
pub mod feed;
mod from_project;
#[cfg(test)]
#[path = "../../tests/fuzz/inputs.rs"]
mod fuzz;
mod hash;
#[doc(hidden)] // Only for orc's own crates.
pub mod health;
mod heartbeat;
mod id;
mod import;
mod index;
pub mod jobs;
#[doc(hidden)] // Only for orc's own crates.
pub mod lan;
pub mod limits;
pub mod load;
mod managers;
mod membership;
mod needs;
mod network_spec;
mod node;
mod options;
pub mod pinned;
mod pools;
mod probe;
pub mod problems;
mod readers;
mod refusal;
mod rollout;
pub mod routes;
pub mod rows;
mod secrecy;
mod source;
mod specs;
mod stack;
mod standalone;
mod state;
pub mod step;
mod store;
mod stored_file;
mod task;
mod template;
mod time;
pub mod trust;
mod upgrade;
pub mod view;

/// The types of [`ServiceSpec::compose`].
pub use compose_spec;

pub use apply_stack::ApplyStack;
pub use bundle::Bundle;
pub use certificates::{CertificateStatus, Certificates, CertificatesAction, Generation};
pub use change::{Change, ChangeKind, Forgotten, Refusal, ResourceAction, RunAction};
#[doc(hidden)] // Only for orc's own crates.
pub use clock::ClockOffset;
pub use compose_labels::{ComposeContainer, ComposeLabels};
pub use compose_spec::{OnUnhealthy, Probe};
pub use data::*;
pub use deploy::Constraint;
pub use detection::{FormerTimeout, NodeTimeout};
pub use devices::{device_names, device_requests};
pub use docker_access::{
    Access, ApiUse, DOCKER_SOCKETS, HIDDEN_TEXT, OWN_SOCKET, is_api_socket, mounts_api_socket,
};
pub use event::Event;
pub use from_project::{FileDigests, SpecError, SpecErrors, own_volumes};
pub use hash::stable_hash;
pub use health::facts::pre_stop::PreStopReport;
pub use heartbeat::{Grant, Heartbeat, Lease, Notice};
pub use id::{NetworkName, NodeId, ServiceKey, StackName, TaskId, Version, VolumeName};
pub use import::Import;
pub use index::{AddressSet, Demand, Usage};
pub use managers::{Managers, ManagersAction};
pub use membership::{
    Authority, Availability, Candidate, Cluster, Member, MembershipAction, Role, Token,
};
pub use needs::HostNeed;
pub use node::{
    Endpoint, Network, Node, NodeDescription, NodeState, RemovedResources, names as node_names,
    overlap,
};
pub use options::{GatewayMode, NetworkOptions, VolumeDevice, is_remote_volume};
pub use pools::PoolFlags;
pub use readers::Conceal;
pub use rollout::blame::{Pause, PauseCause};
pub use rollout::history::{
    Content, History, Revision, RevisionNote, RevisionOrigin, RevisionService, Rollout,
};
pub use rollout::migration::{FIRST_SLOT, Migration, MigrationKind};
pub use rollout::phase::RolloutPhase;
pub use rollout::update::{Update, UpdateState, UpdateStep};
pub use rollout::watch::WatchProgress;
pub use rollout::{Guard, RolloutPolicy, RolloutProgress, RolloutStep, Supervision, convergence};
pub use source::*;
pub use specs::SpecId;
pub use stack::OneOff;
pub use stack::{
    Addresses, Attachment, FileMount, Former, NetworkSpec, RunState, Service, ServiceSpec, Slot,
    Stack, StackSpec, VolumeSpec,
};
pub use standalone::{ContainerAction, Standalone};
pub use state::{State, Touched};
pub use store::{
    ImageOrders, MemoryLimit, Need, NetworkFault, OomKill, Presence, SOURCE_TAG, Store,
    has_source_tag,
};
pub use stored_file::{ExternalFiles, FileKind, StoredFile};
pub use task::{
    CheckResult, ContainerState, ContainerStatus, DesiredState, Exit, Gate, Health, Phase, Problem,
    SentSignal, StopOptions, Task, TaskStatus,
};
pub use template::{TEMPLATE_LABEL, Templates, has_template};
pub use time::{Timestamp, age};
pub use trust::{Trust, TrustAction};
pub use upgrade::{ClusterVersion, NewerVersion};

/// Returns whether a field has its default, so that its JSON can look like that of a release without the field.
pub fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

fn json(value: &impl serde::Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("all maps in this crate have text keys")
}
