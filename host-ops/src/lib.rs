//! Operations on the host that several crates need.

pub mod file;
pub mod git;
pub mod mounts;
pub mod names;
