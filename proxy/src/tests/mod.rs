//! Tests of a whole proxy, with real sockets. They are inside the crate, so that they can lower its limits.

mod access;
mod backends;
mod failures;
mod front;
mod lifecycle;
mod limits;
mod options;
mod protocols;
mod routes;
pub(crate) mod support;
