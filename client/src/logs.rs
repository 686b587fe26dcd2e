//! Reads the logs of several tasks, including tasks that appear later.
//!
//! On a cluster, the logs of a task are on its node. If a node does not answer, the others are still read.

mod merge;
mod node;

use std::collections::BTreeMap;

use api::node::{LogLine, LogsRequest};
use cluster::view::{StackView, TaskView};
use cluster::{NodeId, Task, TaskId};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use crate::client::{self, Client};
use crate::failure::{Failure, Outcome};
use api::now_ms;

/// Number of lines that are buffered on the way from the engine.
const QUEUE: usize = 256;

/// Prints log lines.
pub trait Printer: Send {
    /// Prints one line; `time` is in RFC 3339.
    fn line(&mut self, name: &str, time: &str, line: &[u8]);
}

/// The lines to read.
#[derive(Clone, Copy, Debug, Default)]
pub struct Query {
    /// Whether to wait for new lines.
    pub follow: bool,
    /// Maximum number of old lines per task.
    pub tail: Option<u64>,
    /// Time of the first line, in milliseconds since the epoch.
    pub since_ms: Option<u64>,
    /// Time of the last line, in milliseconds since the epoch.
    pub until_ms: Option<u64>,
}

/// A task whose logs are read.
struct Source {
    /// The displayed name.
    name: String,
    task: TaskView,
}

/// The logs of some tasks.
pub struct Lines {
    client: Client,
    query: Query,
    sender: mpsc::Sender<Outcome<LogLine>>,
    receiver: mpsc::Receiver<Outcome<LogLine>>,
    /// The tasks by id.
    sources: BTreeMap<String, Source>,
    /// The number and time of the last printed line of each task.
    printed: BTreeMap<String, (u64, u64)>,
    opened_ms: u64,
    open: usize,
    /// The reasons why the logs of some nodes are missing.
    missing: Vec<Failure>,
    /// They end with this value, even if no line arrives.
    readers: JoinSet<()>,
}

impl Lines {
    /// Creates a reader without tasks.
    pub fn new(client: Client, query: Query) -> Self {
        let (sender, receiver) = mpsc::channel(QUEUE);
        let (sources, printed) = Default::default();
        Self {
            client,
            query,
            sender,
            receiver,
            sources,
            printed,
            opened_ms: now_ms(),
            open: 0,
            missing: Vec::new(),
            readers: JoinSet::new(),
        }
    }

    /// Continues on a new connection, after the lines that were printed. The caller adds the tasks again.
    pub fn resume(&mut self, client: Client) {
        let last = |task| {
            self.printed
                .get(task)
                .map_or(self.opened_ms, |(_, at_ms)| *at_ms)
        };
        let since_ms = self.sources.keys().map(last).min().max(self.query.since_ms);
        let query = Query {
            tail: None,
            since_ms,
            ..self.query
        };
        *self = Self {
            printed: std::mem::take(&mut self.printed),
            opened_ms: self.opened_ms,
            ..Self::new(client, query)
        };
    }

    /// Adds the tasks of some services. The engine merges the old lines of tasks that are added together by time.
    pub fn add(&mut self, view: &StackView, wanted: impl Fn(&str) -> bool) {
        self.add_tasks(view, |service, _| wanted(service));
    }

    /// Like [`Lines::add`], for single tasks.
    pub fn add_tasks(&mut self, view: &StackView, wanted: impl Fn(&str, &Task) -> bool) {
        let mut new = Vec::new();
        for (service, value) in &view.services {
            // There is no log before there is a container.
            let tasks = value
                .tasks
                .values()
                .filter(|task| task.task.container().is_some());
            for task in tasks.filter(|task| wanted(service, &task.task)) {
                let name = short_name(
                    view,
                    service,
                    value.spec.one_off.is_some(),
                    &task.container_name,
                );
                let source = Source {
                    name,
                    task: task.clone(),
                };
                let known = self.sources.insert(task.task.id.to_string(), source);
                if known.is_none() {
                    new.push(task);
                }
            }
        }
        self.request(&new);
    }

    /// Requests the logs of tasks, which come from each node in the order of time.
    fn request(&mut self, tasks: &[&TaskView]) {
        while self.readers.try_join_next().is_some() {}
        let mut by_node = BTreeMap::<NodeId, Vec<&TaskView>>::new();
        for task in tasks {
            by_node.entry(task.task.node).or_default().push(task);
        }
        let mut streams = Vec::new();
        for tasks in by_node.into_values() {
            let request = LogsRequest {
                tasks: tasks.iter().map(|task| task.task.id.to_string()).collect(),
                follow: self.query.follow,
                tail: self.query.tail,
                since_ms: self.query.since_ms,
                until_ms: self.query.until_ms,
            };
            let names: Vec<&str> = tasks.iter().map(|task| self.name(task.task.id)).collect();
            let doing = format!("cannot read the logs of {}", names.join(", "));
            let (client, task) = (self.client.clone(), tasks[0].clone());
            let (to, receiver) = mpsc::channel(QUEUE);
            self.readers.spawn(
                node::Reader {
                    client,
                    task,
                    request,
                    to,
                }
                .run(doing),
            );
            streams.push(receiver);
        }
        if streams.is_empty() {
            return;
        }
        self.open += 1;
        let (follow, sender) = (self.query.follow, self.sender.clone());
        self.readers.spawn(async move {
            if follow {
                merge::as_they_come(streams, &sender).await;
            } else {
                merge::by_time(streams, &sender).await;
            }
            // A line without a task marks the end.
            let _ = sender.send(Ok(LogLine::default())).await;
        });
    }

    /// Returns the reasons why the logs of some nodes are missing.
    pub fn take_missing(&mut self) -> Vec<Failure> {
        std::mem::take(&mut self.missing)
    }

    /// Returns the displayed names of all tasks.
    pub fn names(&self) -> impl Iterator<Item = String> {
        self.sources.values().map(|source| source.name.clone())
    }

    /// Returns the displayed name of a task.
    pub fn name(&self, task: TaskId) -> &str {
        let source = self.sources.get(&task.to_string());
        source.map_or("", |source| &source.name)
    }

    /// Returns whether there may be more lines.
    pub fn is_open(&self) -> bool {
        self.open > 0
    }

    /// Returns the next line, or `None` at the end of all logs, and when the logs of a node are missing
    /// ([`Lines::take_missing`]). Cancel safe.
    pub async fn next(&mut self) -> Outcome<Option<LogLine>> {
        while self.open > 0 {
            // `self` holds a sender, so that the channel is never closed.
            match self.receiver.recv().await {
                Some(Ok(line)) if line.task.is_empty() => self.open -= 1,
                Some(Err(failure)) if self.is_on_cluster() => {
                    self.missing.push(failure);
                    return Ok(None);
                }
                Some(line) => return line.map(Some),
                None => break,
            }
        }
        Ok(None)
    }

    fn is_on_cluster(&self) -> bool {
        self.sources
            .values()
            .any(|source| !source.task.node.is_empty())
    }

    /// Notes a line, and returns whether it is new. A reader that connects again can repeat lines.
    pub fn is_new(&mut self, line: &LogLine) -> bool {
        let is_new = self
            .printed
            .get(&line.task)
            .is_none_or(|(seq, _)| line.seq > *seq);
        if is_new {
            self.printed
                .insert(line.task.clone(), (line.seq, line.at_ms));
        }
        is_new
    }

    /// Prints a line unless it was printed before.
    pub fn print(&mut self, line: &LogLine, printer: &mut dyn Printer) {
        if !self.is_new(line) {
            return;
        }
        let source = self.sources.get(&line.task);
        let name = source.map_or(line.task.as_str(), |source| &source.name);
        printer.line(name, &time(line), &line.line);
    }

    /// Prints the remaining lines of a container that has exited. The stream may deliver the last lines after the exit is
    /// known, so this reads the log again.
    pub async fn print_rest_of(&mut self, task: TaskId, printer: &mut dyn Printer) -> Outcome {
        let task = task.to_string();
        let (tail, since_ms) = match self.printed.get(&task) {
            Some((_, at_ms)) => (None, Some(*at_ms)),
            None if self.query.tail == Some(0) => (None, Some(self.opened_ms)),
            None => (self.query.tail, self.query.since_ms),
        };
        let until_ms = self.query.until_ms;
        let request = LogsRequest {
            tasks: vec![task],
            follow: false,
            tail,
            since_ms,
            until_ms,
        };
        let Some(source) = self.sources.get(&request.tasks[0]) else {
            return Ok(());
        };
        let (node, name) = (source.task.task.node, &source.task.node);
        let mut client = match self.client.on_answering(node, name).await {
            Ok(client) => client,
            Err(failure) => {
                let doing = format!("cannot read the last logs of {}", source.name);
                self.missing.push(failure.while_doing(&doing));
                return Ok(());
            }
        };
        let mut stream = client.logs(request).await?;
        let failed = |status: tonic::Status| client::refusal("cannot read the logs", &status);
        while let Some(line) = stream.message().await.map_err(failed)? {
            self.print(&line, printer);
        }
        Ok(())
    }

    /// Like [`Lines::print_rest_of`], for all tasks.
    pub async fn print_rest(&mut self, printer: &mut dyn Printer) -> Outcome {
        let tasks: Vec<TaskId> = self
            .sources
            .keys()
            .filter_map(|task| task.parse().ok())
            .collect();
        for task in tasks {
            self.print_rest_of(task, printer).await?;
        }
        Ok(())
    }
}

/// Shortens `shop-web-1` to `web-1`, as docker compose does.
fn short_name(view: &StackView, service: &str, one_off: bool, container: &str) -> String {
    if one_off {
        return service.to_owned();
    }
    let prefix = format!("{}-", view.name);
    container
        .strip_prefix(&prefix)
        .unwrap_or(container)
        .to_owned()
}

/// Formats the time of a line as Docker does: RFC 3339 with nanoseconds.
fn time(line: &LogLine) -> String {
    let nanos = i128::from(line.at_ms) * 1_000_000 + i128::from(line.at_nanos);
    jiff::Timestamp::from_nanosecond(nanos)
        .map_or_else(|_| "-".to_owned(), |time| format!("{time:.9}"))
}
