//! Finds, starts and stops the engine of this machine.

pub mod backend;
pub mod dirs;
pub mod identity;
pub mod lock;
pub mod log;
pub mod metrics;
pub mod privileges;
pub mod service;
pub mod start;
