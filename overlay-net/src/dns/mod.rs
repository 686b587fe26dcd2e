//! DNS for containers: every container sends queries to 127.0.0.11 inside its own namespace, and one process answers
//! them all.
//!
//! The socket identifies the container, and unlike an address it cannot be forged. So each namespace has its own view.

mod answer;
mod forward;
mod hold;
mod server;
mod upstream;
mod zone;

pub use hold::hold_dns_queries;
pub(crate) use server::{Dns, Sockets};
