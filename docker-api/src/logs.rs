//! The logs of containers, tasks and services.

use std::mem::take;

use api::node::{LogLine, LogsRequest};
use bytes::Bytes;
use client::Client;
use cluster::TaskId;
use cluster::view::TaskView;

use crate::call::{Call, Sink, produce, stream};
use crate::error::{Answer, Error, Result};
use crate::limits::{LOG_PART_BYTES, STREAM_PARTS};
use crate::model::execs::Streams;
use crate::model::{View, ids};
use crate::state::Api;
use crate::swarm;

/// The lines that a client wants, and their form.
#[derive(Clone)]
pub(crate) struct Selection {
    request: LogsRequest,
    streams: Streams,
    timestamps: bool,
}

impl Selection {
    pub(crate) fn until_now(streams: Streams) -> Self {
        let request = LogsRequest {
            until_ms: Some(api::now_ms() + 1),
            ..LogsRequest::default()
        };
        Self {
            request,
            streams,
            timestamps: false,
        }
    }

    fn of(call: &Call, tty: bool) -> Result<Self> {
        let streams = Streams {
            stdout: call.flag("stdout"),
            stderr: call.flag("stderr"),
            tty,
        };
        if !streams.stdout && !streams.stderr {
            return Err(Error::invalid(
                "Bad parameters: you must choose at least one stream",
            ));
        }
        let until_ms = call.time("until")?.map(|until| until.0 + 1);
        let request = LogsRequest {
            tasks: Vec::new(),
            follow: call.flag("follow") && until_ms.is_none_or(|until| until > api::now_ms()),
            tail: call.text("tail").and_then(|tail| tail.parse().ok()),
            since_ms: call.time("since")?.map(|since| since.0),
            until_ms,
        };
        Ok(Self {
            request,
            streams,
            timestamps: call.flag("timestamps"),
        })
    }

    /// Sends the lines of a task, each after `details`. Unlike the agent's stream, this one ends when the container exits.
    pub(crate) async fn send(
        &self,
        api: &Api,
        mut client: Client,
        task: TaskId,
        details: &str,
        sink: &Sink,
    ) -> Result {
        let has_exited = |view: &View| {
            view.container(task)
                .is_none_or(|found| !found.status.is_alive() && !found.service.removing)
        };
        let follow = self.request.follow && !has_exited(&api.view.borrow());
        let mut request = LogsRequest {
            tasks: vec![task.to_string()],
            follow,
            ..self.request.clone()
        };
        let mut last = LogLine {
            at_ms: api::now_ms(),
            ..LogLine::default()
        };
        loop {
            let mut lines = client
                .node
                .logs(client.request(request.clone()))
                .await?
                .into_inner();
            let mut end =
                std::pin::pin!(self.end(api.until(|view| has_exited(view).then_some(()))));
            // Lines that arrive together are sent together, because each part costs a system call.
            let mut frames = Vec::new();
            loop {
                if frames.len() >= LOG_PART_BYTES {
                    sink.send(take(&mut frames).into()).await?;
                }
                let received = tokio::select! {
                    biased;
                    received = lines.message() => received,
                    () = std::future::ready(()), if !frames.is_empty() => {
                        sink.send(take(&mut frames).into()).await?;
                        continue;
                    }
                    () = &mut end, if request.follow => break,
                };
                let Ok(Some(line)) = received else {
                    sink.send(frames.into()).await?;
                    return Ok(received.map(drop)?);
                };
                if line.seq > last.seq {
                    frames.extend_from_slice(&self.frame(&line, details));
                    last = line;
                }
            }
            // The last lines may still be on their way, so they are read from the file.
            request.follow = false;
            if last.seq > 0 || request.tail == Some(0) {
                (request.tail, request.since_ms) = (None, Some(last.at_ms));
            }
        }
    }

    /// Returns no bytes for a stream that the client does not want.
    fn frame(&self, line: &LogLine, details: &str) -> Bytes {
        let stamp = match self.timestamps {
            true => timestamp(line) + " ",
            false => String::new(),
        };
        let text = [stamp.as_bytes(), details.as_bytes(), &line.line].concat();
        self.streams.frame(line.stderr, &text).unwrap_or_default()
    }

    async fn end(&self, exit: impl Future<Output = ()>) {
        let left = self
            .request
            .until_ms
            .map_or(u64::MAX, |until| until.saturating_sub(api::now_ms()));
        let _ = tokio::time::timeout(std::time::Duration::from_millis(left), exit).await;
    }
}

/// Formats the time of a line. Loki drops a line whose time and text it has already, and the log's times are only
/// milliseconds, so the record's number fills the rest, as with the `loki` driver.
fn timestamp(line: &LogLine) -> String {
    let nanos = i128::from(line.at_ms) * 1_000_000 + i128::from(line.seq % 1_000_000);
    let at = jiff::Timestamp::from_nanosecond(nanos).unwrap_or_default();
    format!("{at:.9}")
}

pub(crate) async fn of_container(call: Call) -> Answer {
    let view = call.task()?;
    if view
        .task
        .spec
        .compose
        .logging
        .as_ref()
        .is_some_and(|logging| logging.driver.as_deref() == Some("none"))
    {
        return Err(Error::not_implemented(
            "configured logging driver does not support reading",
        ));
    }
    of_tasks(call, vec![view], false).await
}

pub(crate) async fn of_task(call: Call) -> Answer {
    let (view, details) = (
        swarm::find_task(&call.view(), &call.name)?.clone(),
        call.flag("details"),
    );
    of_tasks(call, vec![view], details).await
}

pub(crate) async fn of_service(call: Call) -> Answer {
    let views = Vec::from_iter(
        swarm::find_service(&call.view(), &call.name)?
            .1
            .tasks
            .values()
            .filter(|view| !view.is_node_down)
            .cloned(),
    );
    let details = call.flag("details");
    of_tasks(call, views, details).await
}

async fn of_tasks(call: Call, views: Vec<TaskView>, with_details: bool) -> Answer {
    let selection = Selection::of(&call, views.iter().any(|view| view.task.spec.compose.tty))?;
    let mut sources = Vec::new();
    for view in &views {
        let (task, service) = (&view.task, ids::service(&view.task.service));
        let details = format!(
            "com.docker.swarm.node.id={},com.docker.swarm.service.id={service},com.docker.swarm.task.id={} ",
            task.node, task.id
        );
        sources.push((
            call.client_at(view).await?,
            task.id,
            if with_details { details } else { String::new() },
        ));
    }
    let content_type = selection.streams.content_type(call.minor);
    stream(
        content_type,
        produce(
            STREAM_PARTS,
            |_| Bytes::new(),
            |sink| async move {
                let all = sources.iter().map(|(client, task, details)| {
                    selection.send(&call.api, client.clone(), *task, details, &sink)
                });
                futures_util::future::try_join_all(all).await.map(drop)
            },
        ),
    )
}
