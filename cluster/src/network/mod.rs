//! Networks: their specs, driver options and addresses.

pub mod lan;
pub(crate) mod options;
pub(crate) mod pools;
pub(crate) mod rules;
mod spec;
