//! What is true of a replica. Every command, view and rollout judges containers with this module.
//!
//! A [`Replica`] combines a task with its service and its [`Facts`], and has one [`Condition`]. What follows from a
//! condition is a matter of policy, which depends on the [`Judge`].
//!
//! A status has only the last exit, so `State::apply` derives the facts from the reports: the time and cause of recent
//! exits and unhealthy periods, and whether another service's outage excuses them. Views carry the facts to
//! the front ends.

mod condition;
mod exit;
pub(crate) mod facts;
mod observer;
mod outage;
mod recovery;
mod replica;
mod rules;
mod service;
mod workload;

pub use compose_spec::Workload;

pub use self::condition::Condition;
pub use self::exit::Cause;
pub use self::facts::Facts;
pub use self::observer::Observer;
pub use self::outage::{Outage, OutageKind, Outages};
pub use self::replica::Replica;
pub use self::service::{Replicas, StackHealth};
pub use crate::rollout::policy::{Judge, Verdict};
