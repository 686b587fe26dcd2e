//! Where the data of services is. A task runs only on the node that has its data.
//!
//! A volume names its node itself. Other mounts have a [`Home`], which outlives their service and their stack.
//!
//! An image can declare volumes, and only the agent reads images. Anonymous volumes therefore enter the state as part
//! of their task's status.

mod anonymous;
mod check;
pub(crate) mod comparison;
pub(crate) mod database;
mod holder;
mod home;
pub(crate) mod identity;
mod image;
mod left;
mod paths;
mod programs;
mod rules;
pub(crate) mod storage;
#[cfg(test)]
mod tests;
mod trash;
mod volume;
pub(crate) mod writers;

pub use anonymous::{Detachment, SlotOwner, anonymous_name};
pub use check::{Consent, Contents, DataCheck, Directory};
pub use comparison::Comparison;
pub use database::{DataFacts, Database};
pub use holder::Holder;
pub use home::{Home, Place, hidden_homes};
pub use identity::{AssignedVolume, ExpectedVolume};
pub use image::{ImagePaths, KnownImages, ServiceVersion};
pub use left::{LeftData, LeftPlace};
pub use paths::PathKind;
pub use programs::{FoundServer, Process, runs_default_command};
pub use storage::{DataDirectory, DataMove, replacements};
pub use trash::{TrashOwner, Undeleted};
pub(crate) use volume::VolumeMarks;
pub use volume::{DataAction, FoundVolume, MoveStep, Tracking, Volume, VolumeMove};
