//! Tests of a whole proxy, with real sockets. They are inside the crate, so that they can lower its limits.

#[allow(dead_code)]
pub(crate) mod support;
