//! YAML: from text to a tree in which every value knows its line and column, and back to text.

mod anchors;
pub(crate) mod document;
mod indent;
mod map;
pub(crate) mod node;
mod parser;
pub(crate) mod print;
mod scalar;
mod syntax;

pub(crate) use parser::{Dialect, parse};
