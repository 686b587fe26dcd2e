//! The operations that all front ends share. Each takes plain options, and sends its messages and progress to a
//! [`Report`](crate::report::Report).

pub mod availability;
pub mod backups;
pub mod build;
pub mod develop;
pub mod down;
pub mod images;
pub mod import;
pub mod lifecycle;
pub mod load;
pub mod maintenance;
pub mod offline;
mod other_project;
pub mod outdated;
pub mod restore;
pub mod rollback;
pub mod scope;
pub mod transfer;
pub mod trash;
pub mod up;
pub mod volume;
pub mod wait;
mod wait_dependencies;
mod wait_steps;

use cluster::StopOptions;

/// Returns the options for a stop that kills a container after this time, or else after its own grace period.
pub fn grace(seconds: Option<u64>) -> StopOptions {
    StopOptions {
        signal: None,
        grace_ms: seconds.map(|seconds| seconds.saturating_mul(1000)),
    }
}
