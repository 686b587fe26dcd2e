//! Merges the logs of several containers into one stream: existing lines in the order of time, then
//! new ones.

use std::collections::BTreeMap;

use api::node::{LogLine, LogsRequest, SearchRequest};
use cluster::TaskId;
use futures_util::stream::{self, SelectAll, StreamExt};
use runtime::{LogQuery, LogSearch};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Response, Status};

use super::{Answer, Answers, NodeService, status};
use crate::backend::Lines;
use crate::limits::{LOG_TASKS, STREAM_PARTS};

impl NodeService {
    /// Streams the requested logs, with or without a search. A slow reader delays only itself.
    pub(super) async fn read_logs(
        &self,
        request: LogsRequest,
        asked: Option<SearchRequest>,
    ) -> Answer<Answers<LogLine>> {
        let search = asked
            .as_ref()
            .map(|own| LogSearch::new(&own.pattern))
            .transpose();
        let search = search.map_err(|reason| {
            Status::invalid_argument(format!("the pattern is not valid: {reason}"))
        })?;
        let SearchRequest {
            pattern, ranges, ..
        } = asked.unwrap_or_default();
        let mut logs = BTreeMap::new();
        for text in &request.tasks {
            let bad = |_| Status::invalid_argument(format!("`{text}` is not the id of a task"));
            let (task, range) = (
                text.parse().map_err(bad)?,
                ranges.get(text).copied().unwrap_or_default(),
            );
            let query = LogQuery {
                tail: (request.tail.filter(|_| range.after_seq.is_none()))
                    .map(|tail| usize::try_from(tail).unwrap_or(usize::MAX)),
                since_ms: request.since_ms.max(range.since_ms),
                until_ms: request.until_ms.into_iter().chain(range.until_ms).min(),
                after_seq: range.after_seq,
                follow: false,
                marks_gaps: pattern.is_empty(),
            };
            logs.insert(task, query);
        }
        let (mut starts, mut existing) = (BTreeMap::new(), 0);
        for task in logs.keys() {
            let kept = self.archive.find(*task).await;
            existing += usize::from(kept.is_none());
            if existing > LOG_TASKS {
                return Err(Status::invalid_argument(format!(
                    "more than {LOG_TASKS} tasks at once"
                )));
            }
            starts.insert((kept.map_or(0, |(_, first_ms)| first_ms), *task), None);
        }
        let (lines, answers) = mpsc::channel(STREAM_PARTS);
        let has_pattern = !pattern.is_empty();
        let (reader, follow) = (
            Reader {
                node: self.clone(),
                search,
                has_pattern,
                lines,
            },
            request.follow,
        );
        host_ops::task::spawn(async move {
            // A search may read for long without a line to send.
            tokio::select! {
                () = reader.run(logs, starts, follow) => {}
                () = reader.lines.closed() => {}
            }
        });
        Ok(Response::new(Box::pin(ReceiverStream::new(answers))))
    }
}

struct Reader {
    node: NodeService,
    search: Option<LogSearch>,
    has_pattern: bool,
    lines: mpsc::Sender<Result<LogLine, Status>>,
}

/// The next line of each log with the rest of that log, by time. A log is opened only when its turn comes, because a stack can have
/// thousands of removed containers.
type Heads = BTreeMap<(u64, TaskId), Option<(runtime::LogLine, Lines)>>;

impl Reader {
    async fn run(&self, mut logs: BTreeMap<TaskId, LogQuery>, mut heads: Heads, follow: bool) {
        // Without any earlier line, there is no position to continue from.
        heads.retain(|(_, task), _| logs[task].tail != Some(0));
        while let Some(((_, task), head)) = heads.pop_first() {
            let query = logs.entry(task).or_default();
            let mut rest = match head {
                Some((line, rest)) => {
                    query.after_seq = Some(line.seq);
                    self.send(task, Ok(line)).await;
                    rest
                }
                None => self.open_tail(task, *query).await,
            };
            query.tail = None;
            match rest.next().await {
                Some(Ok(line)) => _ = heads.insert((line.at_ms, task), Some((line, rest))),
                Some(Err(error)) => self.send(task, Err(error)).await,
                None => {}
            }
        }
        let mut new = SelectAll::new();
        for (task, query) in logs.into_iter().filter(|_| follow) {
            let lines = self.open(task, LogQuery { follow, ..query }).await;
            new.push(lines.map(move |line| (task, line)));
        }
        while let Some((task, line)) = new.next().await {
            self.send(task, line).await;
        }
    }

    /// In a search, the tail consists of lines that are found. Counting them first needs no memory.
    async fn open_tail(&self, task: TaskId, query: LogQuery) -> Lines {
        let is_filtered = self.has_pattern || self.search.is_some() && query.until_ms.is_some();
        let Some(tail) = query.tail.filter(|_| is_filtered) else {
            return self.open(task, query).await;
        };
        let query = LogQuery {
            tail: None,
            ..query
        };
        let count = self.open(task, query).await.count().await;
        if count == 0 {
            return Box::pin(stream::empty());
        }
        Box::pin(
            self.open(task, query)
                .await
                .skip(count.saturating_sub(tail)),
        )
    }

    /// Reads a log. If its container is removed meanwhile, the rest comes from the archive.
    async fn open(&self, task: TaskId, query: LogQuery) -> Lines {
        let (archive, search, id) = (
            self.node.archive.clone(),
            self.search.clone(),
            task.to_string(),
        );
        let lines = match (archive.find(task).await, search.clone()) {
            (Some((copy, _)), search) => return Box::pin(copy.lines(query, search)),
            (None, Some(search)) => self.node.runtime.search_log(&id, query, search),
            (None, None) => self.node.runtime.logs(&id, query),
        };
        let start = (lines, query, Some((archive, search)));
        Box::pin(stream::unfold(
            start,
            move |(mut lines, mut query, mut other)| async move {
                loop {
                    match lines.next().await {
                        // A container that does not exist yet, or was removed, has no log.
                        None | Some(Err(runtime::Error::NotFound { .. })) => {
                            let (archive, search) = other.take()?;
                            lines = Box::pin(archive.find(task).await?.0.lines(query, search));
                        }
                        Some(line) => {
                            (query.tail, query.after_seq) = (
                                None,
                                line.as_ref().map_or(query.after_seq, |own| Some(own.seq)),
                            );
                            return Some((line, (lines, query, other)));
                        }
                    }
                }
            },
        ))
    }

    async fn send(&self, task: TaskId, line: runtime::Result<runtime::LogLine>) {
        let answer = line
            .map(|line| message(task, line))
            .map_err(|error| status(&error));
        // The caller of `run` notices a reader that has left.
        let _ = self.lines.send(answer).await;
    }
}

fn message(task: TaskId, line: runtime::LogLine) -> LogLine {
    let mut bytes = line.bytes;
    if !line.partial {
        bytes.push(b'\n');
    }
    LogLine {
        task: task.to_string(),
        at_ms: line.at_ms,
        at_nanos: 0,
        stderr: line.stream == runtime::Stream::Stderr,
        line: bytes,
        seq: line.seq,
    }
}
