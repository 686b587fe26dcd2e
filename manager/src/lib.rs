//! The manager: stores the cluster state, applies requests, runs the scheduler and sends assignments to agents.
//!
//! [`core`] makes all decisions and is pure. The rest of the crate translates sockets, disk and clock to its inputs,
//! and carries out each of its outputs with one call.
//!
//! Invariant: acknowledged changes are on disk and part of the state.

mod admission;
mod ask;
mod attempts;
mod blobs;
mod clocks;
mod control;
pub mod core;
mod disk;
mod dispatch;
mod encoding;
mod hub;
mod import;
mod integrity;
mod leave;
mod limits;
mod manager;
mod origins;
mod run;
mod sources;

pub use admission::AdmissionService;
pub use control::ControlService;
pub use disk::DiskError;
pub use dispatch::DispatchService;
pub use manager::{Exporter, Idle, Manager, ManagerConfig, ManagerError, start};
pub use scheduler::simulate;
pub use sources::Sources;
