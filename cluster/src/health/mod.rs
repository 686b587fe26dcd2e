//! What is true of a replica.

pub(crate) mod facts;
