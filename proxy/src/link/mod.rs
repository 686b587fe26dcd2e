//! The protocol between an engine and its proxy: lines of JSON on a unix socket.
//!
//! The proxy connects. The container's shim holds the listener, so the connection waits in its queue while no engine runs.
//!
//! 1. The proxy sends `{"version":N}` with the newest version that it knows.
//! 2. The engine answers in the same form with the version that both will use. These two lines must never change.
//! 3. The engine sends requests, and the proxy answers each before it reads the next. The first table is complete.
//!
//! An engine meets the proxy of the previous release during an upgrade. So any new field or variant needs a new version, and
//! must not be sent to a proxy with an older one.

mod engine;
mod proxy;

use std::collections::BTreeMap;
use std::io;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::UnixStream;

pub use engine::Link;
pub(crate) use proxy::follow;

use crate::limits::TABLE_BYTES;
use crate::table::Change;
use crate::{Counters, Problem, Table};

/// The newest version of the messages. Each version includes the earlier ones.
pub(crate) const VERSION: u32 = 3;
const FIRST_VERSION: u32 = 1;

#[derive(Serialize, Deserialize)]
pub(crate) struct Greeting {
    pub(crate) version: u32,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Request {
    Table(Table),
    Change(Change),
    Counters,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Answer {
    /// Every worker uses the new table.
    Live(Vec<Problem>),
    Counters(BTreeMap<String, Counters>),
    /// The proxy did not understand the request, and has kept its table.
    Refused(String),
}

struct Lines(BufReader<UnixStream>);

impl Lines {
    async fn send(&mut self, message: &impl Serialize) -> io::Result<()> {
        let mut line = serde_json::to_vec(message)?;
        line.push(b'\n');
        self.0.write_all(&line).await
    }

    /// Reads a message. After an error of the kind `InvalidData`, the next message can still be read.
    async fn receive<T: DeserializeOwned>(&mut self) -> io::Result<T> {
        let mut line = Vec::new();
        let mut limited = (&mut self.0).take(TABLE_BYTES as u64);
        limited.read_until(b'\n', &mut line).await?;
        match line.last() {
            Some(b'\n') => serde_json::from_slice(&line)
                .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error)),
            _ if line.len() == TABLE_BYTES => Err(io::Error::other(format!(
                "a message exceeds the limit of {} MiB",
                TABLE_BYTES >> 20
            ))),
            _ => Err(io::ErrorKind::UnexpectedEof.into()),
        }
    }
}

pub(crate) fn unknown_version(version: u32) -> io::Error {
    let message =
        format!("version {version} is not supported, only versions {FIRST_VERSION} to {VERSION}");
    io::Error::new(io::ErrorKind::Unsupported, message)
}
