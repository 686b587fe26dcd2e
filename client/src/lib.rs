//! The shared part of all front ends: loads projects, applies and watches them, and explains their state.
//!
//! The command line is one front end. This crate does not print, parse flags or use a terminal: [`report::Report`] receives
//! messages for the user, and [`exec_session::Console`] is the user's side of an interactive command.
//!
//! A front end begins with a [`Site`], which says where its command runs, and gets a [`Client`] from that.
//!
//! The crate re-exports `api` and `cluster`, because its functions return their types.
//!
//! Invariant: all files of a project, including secrets and configs, are read through the caller's `Files`.
#![cfg_attr(
    not(all(target_os = "linux", not(client_only))),
    allow(dead_code, unused_imports)
)]

#[cfg(test)]
extern crate skip;

pub mod audit;
pub mod build;
mod client;
pub mod docker;
pub mod engine;
pub mod exec_session;
pub mod failure;
#[cfg(test)]
#[path = "../../tests/fuzz/inputs.rs"]
mod fuzz;
pub mod history;
mod host;
pub mod http;
pub mod limits;
pub mod logs;
pub mod one_off;
pub mod ops;
pub mod pick;
pub mod project;
pub mod remote;
pub mod report;
pub mod requests;
mod site;
pub mod source;
pub mod status;
pub mod why;

/// Types for front ends.
pub use {api, cluster};

pub use api::now_ms;
pub use client::{Client, incompatible_reply, refusal};
pub use cluster::{convergence, step};
pub use host::architecture;
pub use host::scheduling::cluster_rules;
pub use requests::refusal::{Kind, Reply};
pub use site::Site;
pub use status::checks::NodeProblem;

/// Returns how long ago a time was: `8m ago`.
#[must_use]
pub fn ago(at: cluster::Timestamp) -> String {
    let span = status::task_text::span(cluster::Timestamp(now_ms()), at);
    format!("{span} ago")
}
