//! Support for scenarios: machines, commands, and checks of their real state.

mod browser;
mod cluster;
mod docker;
mod git;
mod http;
mod images;
mod leftovers;
mod link;
mod load;
mod machine;
mod managers;
mod outcome;
mod receiver;
mod registry;
mod uploads;
mod user;
mod wait;

pub(crate) use browser::{Browser, Dashboard};
pub(crate) use cluster::Cluster;
pub(crate) use docker::{Dockerd, tools};
pub(crate) use git::{GitDaemon, GitServer};
pub(crate) use http::{Response, get};
pub(crate) use images::conda;
pub(crate) use load::Load;
pub(crate) use machine::Machine;
pub(crate) use outcome::Outcome;
pub(crate) use receiver::Receiver;
pub(crate) use registry::Registry;
pub(crate) use uploads::Uploads;
pub(crate) use wait::{eventually, eventually_some};
