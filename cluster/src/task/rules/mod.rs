//! The changes of tasks: the scheduler's decisions, the reports of agents, and requests for single replicas.

pub(crate) mod create;
pub(crate) mod decision;
mod replica;
mod report;
mod slots;
