//! Decides what changes next in a cluster, when to decide again, and why something waits.
//!
//! Invariant: this crate is pure. Its results depend only on the state and the time. Each change
//! carries the version of the object it was decided on. If a user changes the object first, the
//! change is refused and the scheduler decides again.
//!
//! Each module answers one question: `replicas`: which slots get a task? `update`: which tasks are
//! replaced now? `gate`: may a task start? `order`: what must stop first? `allocate`: which
//! addresses and ports does a slot get? `place`: on which node does a task run? `reap`: what can be
//! forgotten? `rollout`: has a stack reached its newest revision? `load`: how many replicas does a service need, and
//! which get the connections? `images`: which nodes keep an image? `outlook`: what would the loss of a node cost?
//! `jobs`: which jobs start now?

mod allocate;
mod allocations;
mod decide;
mod gate;
mod images;
mod jobs;
pub mod limits;
pub mod load;
mod order;
mod outlook;
mod place;
mod plan;
mod reap;
mod replicas;
mod rollout;
#[cfg(test)]
mod teams;
#[cfg(test)]
mod testing;
mod update;
mod wait;

pub use decide::{Decision, decide, decide_all, decide_touched};
pub use images::{Images, emulator_need};
pub use jobs::{Timetable, check_restore, nodes_for_copy};
pub use outlook::outlook;
pub use place::{plan_volume_move, rebalance};
pub use plan::{Plan, Step, StepKind, dry_run, simulate, simulated_reports};
pub use units::ARCHITECTURE as PROCESSOR;
