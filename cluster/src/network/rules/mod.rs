//! The changes of networks, and the checks of their addresses.

pub(crate) mod address;
mod allocate;
mod connect;
pub(crate) mod lan;
mod resource;
pub(crate) mod subnets;
