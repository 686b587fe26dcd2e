//! The manager: stores the cluster state, applies requests, runs the scheduler and sends assignments to agents.
//!
//! [`core`] makes all decisions and is pure. The rest of the crate translates sockets, disk and clock to its inputs,
//! and carries out each of its outputs with one call.
//!
//! Invariant: acknowledged changes are on disk and part of the state.
//!
//! Invariant: a node can report only about itself, and can read only the secrets and configs that its own tasks use.
//! For this rule, a reverse proxy task uses the certificates and user lists of all routes.

#[cfg(test)]
extern crate skip;

mod admission;
mod ask;
mod attempts;
mod backup;
mod blobs;
mod cipher;
mod clocks;
mod control;
pub mod core;
mod disk;
mod dispatch;
mod full_disks;
#[cfg(test)]
#[path = "../../tests/fuzz/inputs.rs"]
mod fuzz;
mod group;
mod handle;
mod hub;
mod import;
mod leave;
mod limits;
mod manager;
mod offline;
mod origins;
mod run;
mod whole_state;

pub use admission::AdmissionService;
pub use backup::{Backup, BackupError};
pub use control::ControlService;
pub use disk::DiskError;
pub use dispatch::DispatchService;
pub use full_disks::FullDisks;
pub use group::{Group, GroupConfig};
pub use handle::StateHandle;
pub use limits::MAX_STATE_BYTES;
pub use manager::{
    Idle, Manager, ManagerConfig, ManagerError, create_member, create_with_state, read_blob, start,
};
pub use offline::read_state;
pub use scheduler::simulate;
pub use whole_state::WholeState;
