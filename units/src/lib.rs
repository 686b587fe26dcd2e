//! Sizes, durations, and the names of CPU architectures and capabilities, as Docker writes them, and retry delays.
//! This crate is pure.

mod backoff;
mod capability;
mod processor;
mod scalar;

pub use backoff::Backoff;
pub use capability::CAPABILITIES;
pub use processor::*;
pub use scalar::*;
