//! Serves Docker's Engine API, so that programs which were written for Docker work with orc.
//!
//! Queries are answered from `model`, a copy of the state that follows a watch. Changes go to the engine like those of any
//! other client, and are answered when the copy shows their result. `routes` says which level of access each request needs.
//!
//! On a worker, the copy is a reduced one, and is saved to disk so that it is available after a restart without a
//! manager.
//!
//! A request to create a container is converted to an in-memory Compose file, so it passes the same checks as `orc up`.
//! Responses are built directly as JSON, because the types of the `bollard` crate describe a later API version and lack
//! fields that version 1.45 has.
//!
//! When a container mounts the Docker socket, its shim holds the listening socket and passes it to each new engine. The
//! mount therefore keeps working when the engine restarts.
//!
//! Invariant: a read-only client sees only the attributes that `ServiceSpec::for_readers` lists.

#[cfg(test)]
extern crate skip;

mod archive;
mod attach;
mod build;
mod buildx;
mod call;
mod compose_file;
mod connection;
mod container;
mod create;
mod direct;
mod error;
mod events;
mod exec;
mod fields;
mod filters;
mod follow;
#[cfg(test)]
#[path = "../../tests/fuzz/inputs.rs"]
mod fuzz;
mod idle_services;
mod image;
mod image_archive;
mod json;
mod limits;
mod logins;
mod logs;
mod model;
mod network;
mod registry;
mod relay;
mod routes;
mod state;
mod stats;
mod swarm;
mod system;
mod unread;
mod volume;

use std::sync::{Arc, Mutex};

use cluster::TaskId;
use tokio::net::UnixListener;
use tokio::sync::{Notify, watch};

pub use direct::describe_containers;
use state::Api;
pub use state::Config;

/// The server of one engine. Cheap to clone.
#[derive(Clone)]
pub struct Server(Arc<Api>);

impl Server {
    /// Creates the server. [`Server::follow`] must run beside its sockets.
    #[must_use]
    pub fn new(config: Config) -> Self {
        let api = Api {
            config,
            view: watch::Sender::default(),
            wanted: Notify::new(),
            image_configs: Mutex::default(),
            execs: Mutex::default(),
            buildkit: Default::default(),
            router: Default::default(),
            connections: Arc::default(),
        };
        // An earlier engine may have been killed during a request.
        let _ = std::fs::remove_dir_all(api.scratch());
        Self(Arc::new(api))
    }

    /// Keeps the copy of the state up to date, from the first request on. Never returns.
    pub async fn follow(self) {
        follow::run(&self.0).await;
    }

    /// Serves the socket of the host, which gives the engine's user full access. Never returns.
    pub async fn serve_host(self, listener: UnixListener) {
        connection::accept(self.0, listener, None).await;
    }

    /// Serves the socket of a container, at the level of its service. Never returns.
    pub async fn serve_task(self, listener: UnixListener, task: TaskId) {
        self.0.wanted.notify_one();
        connection::accept(self.0, listener, Some(task)).await;
    }

    /// Returns whether a client is connected.
    #[must_use]
    pub fn has_clients(&self) -> bool {
        Arc::strong_count(&self.0.connections) > 1
    }
}
