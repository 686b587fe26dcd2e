//! Serves BuildKit's protocol in front of orc's builder, so that `docker buildx` and `docker compose build` work with orc.
//!
//! A client opens two connections. On the first, it asks for a build (`control`). On the second, the roles are reversed: the
//! client offers its files, secrets, SSH agents and logins (`session`). The clients send a Dockerfile's name and options, and never
//! its translation into LLB, so `build` can pass all of it to the engine's `ImageBuild`.
//!
//! Invariant: a client's directory reaches the disk only through the engine's `SendContext`, which keeps each file inside its copy.
//! Invariant: a build belongs to the future of its call. Dropping that future stops the build, and releases all it holds.

#[cfg(test)]
extern crate skip;

mod bases;
mod build;
mod context;
mod control;
mod export;
mod files;
mod findings;
#[cfg(test)]
#[path = "../../tests/fuzz/inputs.rs"]
mod fuzz;
mod grpc;
mod layers;
mod limits;
mod needs;
mod options;
mod progress;
mod proto;
mod register;
mod session;
mod transfer;

use std::path::PathBuf;
use std::sync::Arc;

use api::hex::sha256;
use client::Client;
use hyper::upgrade::Upgraded;
use tonic::Status;

use register::Register;
use session::Session;

type Result<T = ()> = std::result::Result<T, Status>;

/// Receives the id of a built image, and one of its names.
pub type OnTag = Box<dyn Fn(&str, &str) + Send + Sync>;

/// The server of one engine.
pub struct Server {
    client: Client,
    /// Holds the list of files of each recent context.
    listings: PathBuf,
    /// Holds the files of running builds.
    scratch: PathBuf,
    sessions: Register<Arc<Session>>,
}

impl Server {
    /// Creates a server for the engine of this host. It creates both directories when it needs them.
    #[must_use]
    pub fn new(client: Client, listings: PathBuf, scratch: PathBuf) -> Arc<Self> {
        Arc::new(Self {
            client,
            listings,
            scratch,
            sessions: Register::default(),
        })
    }

    /// Answers the calls on a connection of `POST /grpc`, until the client closes it.
    pub async fn serve_control(self: Arc<Self>, connection: Upgraded, on_tag: OnTag) {
        control::serve(self, connection, on_tag).await;
    }

    /// Lets builds use a connection of `POST /session`, until the client closes it.
    pub async fn serve_session(&self, connection: Upgraded, headers: &http::HeaderMap) {
        session::serve(&self.sessions, connection, headers).await;
    }

    fn temporary_directory(&self) -> std::io::Result<tempfile::TempDir> {
        std::fs::create_dir_all(&self.scratch)?;
        tempfile::tempdir_in(&self.scratch)
    }
}

/// Creates an error. Clients print the name of any other code before the message.
fn error(message: impl Into<String>) -> Status {
    Status::unknown(message)
}

/// Returns a function that puts the failed operation before an error.
fn while_doing(doing: impl std::fmt::Display) -> impl Fn(Status) -> Status {
    move |status| error(format!("{doing}: {}", status.message()))
}
