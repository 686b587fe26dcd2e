//! The proxy's end of the link.

use std::convert::Infallible;
use std::io;
use std::path::Path;
use std::time::Duration;

use tokio::io::BufReader;
use tokio::net::UnixStream;

use super::{Answer, FIRST_VERSION, Greeting, Lines, Request, VERSION, unknown_version};
use crate::limits::LINK_PAUSE;
use crate::server::Server;

/// Answers each engine that listens at the socket, one after the other.
pub(crate) async fn follow(socket: &Path, server: &Server) -> Infallible {
    let (mut pause, mut reported) = (LINK_PAUSE.0, None);
    loop {
        let Err(error) = answer(socket, server, &mut pause).await;
        if reported.replace(error.kind()) != Some(error.kind()) || pause == LINK_PAUSE.0 {
            tracing::warn!("cannot reach the engine: {error}; the routes stay as they are");
        }
        // A socket that refuses connections has no event to wait for. A socket that a shim holds does not refuse.
        tokio::time::sleep(pause).await;
        pause = LINK_PAUSE.1.min(pause * 2);
    }
}

async fn answer(socket: &Path, server: &Server, pause: &mut Duration) -> io::Result<Infallible> {
    let mut lines = Lines(BufReader::new(UnixStream::connect(socket).await?));
    lines.send(&Greeting { version: VERSION }).await?;
    let Greeting { version } = lines.receive().await?;
    if !(FIRST_VERSION..=VERSION).contains(&version) {
        return Err(unknown_version(version));
    }
    // A change refers to the table of this engine, never to that of an earlier one.
    let mut has_table = false;
    loop {
        let answer = match lines.receive().await {
            Ok(Request::Table(table)) => {
                (has_table, *pause) = (true, LINK_PAUSE.0);
                Answer::Live(server.update(|_| table).await?)
            }
            Ok(Request::Change(change)) if has_table => {
                Answer::Live(server.update(|old| change.apply(old)).await?)
            }
            Ok(Request::Change(_)) => Answer::Refused("a change needs a table before it".into()),
            Ok(Request::Counters) => Answer::Counters(server.counters().await),
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                has_table = false;
                Answer::Refused(error.to_string())
            }
            Err(error) => return Err(error),
        };
        lines.send(&answer).await?;
    }
}
