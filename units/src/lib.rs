//! Sizes, durations, and the names of CPU architectures and capabilities, as Docker writes them, and retry delays.
//! This crate is pure.

mod backoff;
mod capability;
mod processor;
mod scalar;
mod size;
mod wildcard;

pub use backoff::Backoff;
pub use capability::CAPABILITIES;
pub use processor::*;
pub use scalar::*;
pub use size::{SizeStyle, size_text};
pub use wildcard::matches_wildcard;
