//! Tests of a whole proxy, with real sockets. They are inside the crate, so that they can lower its limits.

mod access;
mod backends;
mod compression;
mod failures;
mod front;
mod lifecycle;
mod limits;
mod maintenance;
mod options;
mod protocols;
mod responses;
mod routes;
mod sessions;
pub(crate) mod support;
