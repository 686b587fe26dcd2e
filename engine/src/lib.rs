//! The engine: a manager and an agent in one process, behind a Unix socket.
//!
//! [`serve`] runs the engine, and [`install`] installs it as a system service. Clients find, start and stop it with
//! `client::engine`.

#[cfg(test)]
extern crate skip;

pub mod doctor;
mod forward;
pub mod helpers;
mod id_lock;
mod idle;
pub mod install;
mod limits;
pub mod log;
mod membership;
mod metrics;
mod migrate;
pub mod namespaces;
mod node_file;
pub mod serve;
mod services;
pub mod shutdown;
mod uplink;
mod wireguard_key;
mod worker;
