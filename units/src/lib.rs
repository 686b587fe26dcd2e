//! Sizes, durations, and the names of processors and capabilities, as Docker writes them. This crate is pure.

mod capability;
mod processor;
mod scalar;

pub use capability::CAPABILITIES;
pub use processor::*;
pub use scalar::*;
