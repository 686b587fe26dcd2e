//! Operations on the host that several crates need.

pub mod abilities;
pub mod file;
pub mod git;
pub mod memory;
pub mod mounts;
pub mod names;
pub mod user_namespace;
