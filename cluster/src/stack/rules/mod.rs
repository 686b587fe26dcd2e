//! The requests that change stacks and their services.

mod autoscale;
pub(crate) mod claims;
pub(crate) mod conflict;
mod forget;
mod one_off;
pub(crate) mod run;
mod scale;
pub(crate) mod standalone;
mod system;
mod take_over;
pub(crate) mod up;
