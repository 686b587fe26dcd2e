//! Follows stacks and nodes, and describes their state for users.

pub mod activity;
pub(crate) mod checks;
pub(crate) mod compose_containers;
pub mod container_events;
#[cfg(test)]
mod convergence_tests;
pub mod host_check;
mod leader_loss;
pub(crate) mod mounts;
pub mod moves;
pub mod nodes;
mod problems;
pub mod pulls;
pub mod routes;
pub mod summary;
pub mod task_text;
pub mod watch;
