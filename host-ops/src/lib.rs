//! Operations on the host that several crates need.

#[cfg(test)]
extern crate skip;

pub mod abilities;
pub mod apparmor;
pub mod elf;
pub mod emulator;
pub mod file;
pub mod git;
pub mod id_range;
pub mod interface;
pub mod line_pattern;
pub mod memory;
pub mod mounts;
pub mod names;
pub mod peer;
pub mod random;
pub mod task;
pub mod user_namespace;
