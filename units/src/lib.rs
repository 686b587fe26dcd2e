//! Sizes, durations, and the names of CPU architectures and capabilities, as Docker writes them, retry delays, and the
//! text of files. This crate is pure.

mod backoff;
mod built_in;
mod capability;
mod path;
mod processor;
mod restore_directory;
mod scalar;
mod size;
mod text;
mod wildcard;

pub use backoff::Backoff;
pub use built_in::{BUILT_IN_IMAGE, is_built_in_image};
pub use capability::CAPABILITIES;
pub use path::below_root;
pub use processor::*;
pub use restore_directory::RESTORE_DIRECTORY;
pub use scalar::*;
pub use size::{SizeStyle, size_text};
pub use text::{InvalidText, decode_text, decode_text_lossy, shell_word};
pub use wildcard::matches_wildcard;
