//! The facts that released agents send as text.

mod missing_volume;
pub(crate) mod pre_stop;
mod warnings;
