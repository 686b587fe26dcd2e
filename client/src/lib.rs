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

pub mod access;
pub mod activity;
pub mod audit;
pub mod build;
pub mod bundle;
pub mod certificates;
mod checks;
mod client;
mod compatibility;
mod compose_containers;
pub mod container_events;
#[cfg(test)]
mod convergence_tests;
pub mod docker;
pub mod engine;
pub mod event;
pub mod exec_session;
pub mod failure;
pub mod files;
#[cfg(test)]
#[path = "../../tests/fuzz/inputs.rs"]
mod fuzz;
pub mod history;
mod host;
pub mod host_check;
pub mod http;
mod image_names;
mod image_requests;
mod jobs;
mod leader_loss;
pub mod limits;
pub mod logs;
pub mod membership;
pub mod monitor;
mod mounts;
pub mod moves;
mod node_requests;
pub mod nodes;
pub mod one_off;
pub mod ops;
pub mod pick;
mod problems;
pub mod progress;
pub mod project;
pub mod provider;
mod proxies;
pub mod pulls;
mod recovery;
mod references;
mod refusal;
pub mod remote;
pub mod report;
pub mod routes;
mod site;
pub mod source;
pub mod stack_request;
pub mod task_text;
pub mod watch;
pub mod why;

/// Types for front ends.
pub use {api, cluster};

pub use api::now_ms;
pub use checks::NodeProblem;
pub use client::{Client, incompatible_reply, refusal};
pub use cluster::{convergence, step};
pub use host::architecture;
pub use host::scheduling::cluster_rules;
pub use refusal::{Kind, Reply};
pub use site::Site;

/// Returns how long ago a time was: `8m ago`.
#[must_use]
pub fn ago(at: cluster::Timestamp) -> String {
    format!("{} ago", task_text::span(cluster::Timestamp(now_ms()), at))
}
