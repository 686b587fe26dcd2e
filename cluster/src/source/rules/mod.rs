//! The changes of sources, their stacks and their previews.

mod followed;
mod preview;
mod settings;
