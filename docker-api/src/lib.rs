//! Serves Docker's Engine API, so that programs which were written for Docker work with orc.
//!
//! Queries are answered from `view`, a copy of the state that follows a watch. Changes go to the engine like those of any
//! other client, and are answered when the copy shows their result. `routes` says which level of access each request needs.

mod archive;
mod attach;
mod build;
mod call;
mod compose_file;
mod connection;
mod container;
mod create;
mod error;
mod events;
mod exec;
mod fields;
mod filters;
mod follow;
mod image;
mod image_archive;
mod limits;
mod logs;
mod network;
mod registry;
mod relay;
mod routes;
mod stats;
mod swarm;
mod system;
mod view;
mod volume;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use client::Client;
use client::engine::dirs::Dirs;
use cluster::{NodeId, TaskId};
use serde_json::{Map, Value};
use sha2::{Digest, Sha256};
use tokio::net::UnixListener;
use tokio::sync::{Notify, watch};

/// A JSON object.
type Object = Map<String, Value>;

/// The engine that the server belongs to.
pub struct Config {
    /// Leads to the services that the engine offers its users.
    pub client: Client,
    pub dirs: Dirs,
    pub engine_id: String,
    pub node: NodeId,
    /// Whether the engine has no copy of the cluster's state.
    pub is_worker: bool,
    /// Receives the requests of a task that its level did not allow.
    pub on_refusal: Box<dyn Fn(TaskId, String) + Send + Sync>,
}

/// The server of one engine. Cheap to clone.
#[derive(Clone)]
pub struct Server(Arc<Api>);

/// The state that all connections share.
struct Api {
    config: Config,
    view: watch::Sender<view::View>,
    /// Starts the watch. An engine without clients of this API does not pay for it.
    wanted: Notify,
    /// The `config` of images, by their ids.
    image_configs: Mutex<BTreeMap<String, Arc<Object>>>,
    execs: Mutex<exec::Execs>,
    router: std::sync::OnceLock<axum::Router>,
    /// Each connection holds a clone.
    connections: Arc<()>,
}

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

impl Api {
    fn scratch(&self) -> PathBuf {
        self.config.dirs.docker_api().join("tmp")
    }

    /// Creates a directory for the files of one request.
    fn temporary_directory(&self) -> std::io::Result<tempfile::TempDir> {
        std::fs::create_dir_all(self.scratch())?;
        tempfile::tempdir_in(self.scratch())
    }
}

/// Each operation leaves the value consistent, so a panic in another thread does no harm.
fn locked<T>(value: &Mutex<T>) -> MutexGuard<'_, T> {
    value.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Returns 64 hexadecimal digits that depend only on the text.
fn hash_id(text: &str) -> String {
    api::hex::encode(&Sha256::digest(text))
}

/// Returns 64 random hexadecimal digits.
fn random_id() -> std::io::Result<String> {
    let mut bytes = [0; 32];
    rustix::rand::getrandom(&mut bytes, rustix::rand::GetRandomFlags::empty())?;
    Ok(api::hex::encode(&bytes))
}

/// Returns the fields of a JSON object; none for other values.
fn object(value: Value) -> Object {
    match value {
        Value::Object(fields) => fields,
        _ => Object::new(),
    }
}

/// Returns the entries of a JSON object whose values are texts, such as labels.
fn texts(value: Option<&Value>) -> BTreeMap<String, String> {
    let entries = value.and_then(Value::as_object).into_iter().flatten();
    entries
        .filter_map(|(name, value)| Some((name.clone(), value.as_str()?.to_owned())))
        .collect()
}

/// Formats a time with nine decimals, which some clients rely on. `None` is the zero time of Go.
fn time(at: impl Into<Option<cluster::Timestamp>>) -> String {
    let at = at
        .into()
        .and_then(|at| jiff::Timestamp::from_millisecond(at.0.try_into().ok()?).ok());
    at.map_or_else(
        || "0001-01-01T00:00:00Z".to_owned(),
        |at| format!("{at:.9}"),
    )
}
