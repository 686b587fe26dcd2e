//! The engine's end of the link.

use std::collections::BTreeMap;
use std::io;

use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::net::UnixStream;
use tokio::time::timeout;

use super::{Answer, FIRST_VERSION, Greeting, Lines, Request, VERSION, unknown_version};
use crate::limits::LINK_ANSWER;
use crate::table::Change;
use crate::{Counters, Problem, Table};

/// An engine's connection to one proxy. After an error or a cancelled call, drop it: the proxy will connect again.
pub struct Link {
    lines: Lines,
    version: u32,
    /// The table that the proxy has acknowledged.
    live: Option<Table>,
    /// Set during a call. If it stays set, the next answer would belong to the wrong request.
    is_waiting: bool,
}

impl Link {
    /// Agrees on a version with the proxy that has opened this connection.
    ///
    /// # Errors
    /// Fails if the peer is not a proxy with a version in common.
    pub async fn accept(stream: UnixStream) -> io::Result<Self> {
        let mut lines = Lines(BufReader::new(stream));
        let Greeting { version } = timeout(LINK_ANSWER, lines.receive()).await??;
        if version < FIRST_VERSION {
            return Err(unknown_version(version));
        }
        let version = version.min(VERSION);
        lines.send(&Greeting { version }).await?;
        Ok(Self {
            lines,
            version,
            live: None,
            is_waiting: false,
        })
    }

    /// Sends the parts of a table that the proxy lacks, and waits until every new request uses the table. Returns all of its
    /// entries that the proxy cannot use.
    ///
    /// # Errors
    /// Fails if the proxy has exited, does not answer or refuses the message.
    pub async fn apply(&mut self, table: &Table) -> io::Result<Vec<Problem>> {
        let table = match self.version {
            FIRST_VERSION => table.for_version_1(),
            2 => table.for_version_2(),
            _ => table.clone(),
        };
        let request = match self.live.take() {
            Some(live) => Request::Change(Change::between(&live, &table)),
            None => Request::Table(table.clone()),
        };
        let Answer::Live(problems) = self.call(&request).await? else {
            return Err(io::ErrorKind::InvalidData.into());
        };
        self.live = Some(table);
        Ok(problems)
    }

    /// Returns the counters of each route that has had a request. They count from the start of the proxy's process.
    ///
    /// # Errors
    /// Fails if the proxy has exited or does not answer.
    pub async fn counters(&mut self) -> io::Result<BTreeMap<String, Counters>> {
        match self.call(&Request::Counters).await? {
            Answer::Counters(counters) => Ok(counters),
            _ => Err(io::ErrorKind::InvalidData.into()),
        }
    }

    /// Waits until the proxy has closed the link. Cancelling this call does no harm.
    pub async fn closed(&mut self) {
        // The proxy sends nothing without a request, so any result ends the link.
        let _ = self.lines.0.fill_buf().await;
    }

    async fn call(&mut self, request: &Request) -> io::Result<Answer> {
        if std::mem::replace(&mut self.is_waiting, true) {
            return Err(io::Error::other("an earlier call has not finished"));
        }
        let exchange = async {
            self.lines.send(request).await?;
            self.lines.receive().await
        };
        let answer = timeout(LINK_ANSWER, exchange).await??;
        self.is_waiting = false;
        match answer {
            Answer::Refused(reason) => Err(io::Error::other(format!(
                "the proxy cannot read the request: {reason}"
            ))),
            answer => Ok(answer),
        }
    }
}
