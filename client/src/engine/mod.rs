//! Finds, starts and stops the engine of this machine.

pub mod backend;
pub mod dirs;
pub mod identity;
pub mod lock;
pub mod log;
pub mod metrics;
#[cfg(all(target_os = "linux", not(client_only)))]
pub mod privileges;
pub mod service;
#[cfg_attr(
    not(all(target_os = "linux", not(client_only))),
    path = "cannot_start.rs"
)]
pub mod start;
