//! Decides which changes of the state deserve a message. Pure: from the state, the time and the earlier calls.

mod certificates;
mod jobs;
mod nodes;

use std::collections::{BTreeMap, BTreeSet};

use cluster::{
    ContainerState, DesiredState, Health, NodeId, RunState, ServiceKey, State, SyncState, Task,
    Timestamp, short_commit,
};
use serde::Serialize;

use crate::limits::{FAILING_MS, RECOVERY_MS, RELAPSE_MS, TEXT_CHARS};

/// The kind of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Event {
    NodeLost,
    NodeBack,
    NodeRemoved,
    NodeUnreachable,
    NodeReachable,
    ClockWrong,
    ClockRight,
    DiskLow,
    DiskOk,
    ServiceFailing,
    ServiceRecovered,
    ServiceStopped,
    CommitApplied,
    CommitRejected,
    CommitRolledBack,
    CommitFailed,
    CertificateFailing,
    CertificateIssued,
    JobFailed,
    JobRecovered,
    Test,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct Message {
    pub(crate) event: Event,
    /// The name of the node, `STACK/SERVICE`, a job, the name of the source, or a host.
    subject: String,
    text: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    commit: Option<String>,
}

impl Message {
    fn of_commit(event: Event, name: &str, commit: &cluster::Commit, texts: &[String]) -> Self {
        let result = match event {
            Event::CommitRejected => "is rejected",
            Event::CommitRolledBack => "is rolled back",
            Event::CommitFailed => "has failed",
            _ => "is applied",
        };
        let details = if texts.is_empty() {
            String::new()
        } else {
            format!(": {}", texts.join("; "))
        };
        let text = format!(
            "Commit {} of {name} ({}) {result}{details}",
            short_commit(&commit.id),
            commit.subject
        );
        Message {
            commit: Some(commit.id.clone()),
            ..Message::new(event, name, &text)
        }
    }

    pub(crate) fn new(event: Event, subject: impl ToString, text: &str) -> Self {
        // Chats would turn `@all` or `<!channel>` in a commit or in a container's output into an alarm for everyone.
        let text = text
            .replace(char::is_control, " ")
            .replace('@', "@\u{200b}")
            .replace('<', "‹")
            .replace('>', "›");
        Self {
            event,
            subject: subject.to_string(),
            text: text.chars().take(TEXT_CHARS).collect(),
            commit: None,
        }
    }
}

/// How each service fails at the moment.
type Failures<'a> = BTreeMap<&'a ServiceKey, String>;

#[derive(Debug)]
struct Failing {
    /// `None` once a message has said so.
    since: Option<Timestamp>,
    last_seen: Timestamp,
    /// Whether a container runs again after a crash, so that time alone can end the problem.
    has_restarted: bool,
}

/// The problems and commits that receivers know.
#[derive(Debug, Default)]
pub(crate) struct News {
    has_begun: bool,
    lost: BTreeMap<NodeId, String>,
    full: BTreeSet<NodeId>,
    /// The nodes with a problem of the network, and those with a wrong clock.
    checked: [String; 2],
    failing: BTreeMap<ServiceKey, Failing>,
    /// The hosts that get no new certificate.
    uncertified: BTreeSet<String>,
    /// The jobs whose last run has failed.
    failed_jobs: BTreeSet<cluster::jobs::JobKey>,
    /// The last result for each stack of each source, with the digest of its files. The empty name means the whole source.
    results: BTreeMap<String, BTreeMap<String, (Event, String)>>,
}

impl News {
    /// Begins with a state whose problems count as known, because an earlier leader has reported them.
    pub(crate) fn of(state: &State, now: Timestamp) -> Self {
        let mut news = Self::default();
        news.look(state, now);
        news.has_begun = true;
        news.failing
            .values_mut()
            .for_each(|failing| failing.since = None);
        news
    }

    /// Returns whether a message may become due although the state stays the same.
    pub(crate) fn needs_time(&self) -> bool {
        self.failing
            .values()
            .any(|failing| failing.since.is_some() || failing.has_restarted)
    }

    pub(crate) fn look(&mut self, state: &State, now: Timestamp) -> Vec<Message> {
        let mut messages = Vec::new();
        self.look_at_nodes(state, &mut messages);
        self.look_at_disks(state, &mut messages);
        self.look_at_services(state, now, &mut messages);
        self.look_at_certificates(state, now, &mut messages);
        self.look_at_jobs(state, &mut messages);
        self.results
            .retain(|source, _| state.sources.contains_key(source));
        state.sources.keys().for_each(|source| {
            messages.extend(
                self.look_at_source(state, source, now)
                    .into_iter()
                    .flatten(),
            )
        });
        messages
    }

    fn look_at_services(&mut self, state: &State, now: Timestamp, messages: &mut Vec<Message>) {
        let tasks = state
            .tasks
            .values()
            .filter(|task| task.spec.one_off.is_none() && state.is_up(task.node));
        let failures = BTreeMap::from_iter(
            tasks.filter_map(|task| Some((&task.service, failure(task, now)?))),
        );
        self.end_failures(state, &failures, now, messages);
        self.begin_failures(state, &failures, now, messages);
    }

    fn end_failures(
        &mut self,
        state: &State,
        failures: &Failures<'_>,
        now: Timestamp,
        messages: &mut Vec<Message>,
    ) {
        self.failing.retain(|key, failing| {
            let is_back = |container: &cluster::ContainerStatus| {
                container.restarts > 0 && container.is_alive()
            };
            failing.has_restarted = state.tasks_of(key).filter_map(Task::container).any(is_back);
            let service = state.service(key).filter(|service| {
                service.run == RunState::Started && service.replicas > 0 && !service.removing
            });
            let works = |slot| {
                state.tasks_of(key).any(|task| {
                    task.slot == slot && task.is_ready_or_completed() && state.is_up(task.node)
                })
            };
            messages.push(match service {
                _ if failures.contains_key(key) => return true,
                Some(_)
                    if failing.has_restarted && now.ms_since(failing.last_seen) < RELAPSE_MS =>
                {
                    return true;
                }
                _ if failing.since.is_some() => return false,
                None => Message::new(
                    Event::ServiceStopped,
                    key,
                    &format!("Service {key} was stopped or removed"),
                ),
                Some(service) if service.started_slots().all(works) => Message::new(
                    Event::ServiceRecovered,
                    key,
                    &format!("Service {key} works again"),
                ),
                Some(_) => return true,
            });
            false
        });
    }

    fn begin_failures(
        &mut self,
        state: &State,
        failures: &Failures<'_>,
        now: Timestamp,
        messages: &mut Vec<Message>,
    ) {
        for (key, reason) in failures {
            // The message about the commit, or about the other service, names the cause.
            let is_guarded = state
                .histories
                .get(&key.stack)
                .is_some_and(|history| history.guard().is_some())
                && state.owner_of(&key.stack).is_some();
            let mut needed = state
                .service(key)
                .into_iter()
                .flat_map(|service| service.spec.compose.depends_on.keys());
            let is_effect = is_guarded
                || needed.any(|name| failures.contains_key(&ServiceKey::new(&key.stack, name)));
            let new = Failing {
                since: Some(now),
                last_seen: now,
                has_restarted: true,
            };
            let Failing {
                since, last_seen, ..
            } = self.failing.entry((*key).clone()).or_insert(new);
            *last_seen = now;
            if is_effect {
                *since = since.and(Some(now));
            } else if since
                .take_if(|since| now.ms_since(*since) >= FAILING_MS)
                .is_some()
            {
                messages.push(Message::new(
                    Event::ServiceFailing,
                    key,
                    &format!("Service {key} keeps failing: {reason}"),
                ));
            }
        }
    }

    /// Returns one message for each result that stacks have newly reached, once none is on its way.
    fn look_at_source(
        &mut self,
        state: &State,
        name: &str,
        now: Timestamp,
    ) -> Option<Vec<Message>> {
        let (source, view) = (state.sources.get(name)?, state.source_view(name, now)?);
        let (commit, known) = (
            view.commit?,
            self.results.entry(name.to_owned()).or_default(),
        );
        let mut results = vec![match &view.mistake {
            Some(mistake) => (
                String::new(),
                Event::CommitRejected,
                commit.id.clone(),
                mistake.clone(),
            ),
            None => (
                String::new(),
                Event::CommitApplied,
                String::new(),
                String::new(),
            ),
        }];
        for (stack, followed) in view.stacks.iter().filter(|_| view.mistake.is_none()) {
            let event = match followed.state {
                SyncState::Rejected => Event::CommitRejected,
                SyncState::RolledBack => Event::CommitRolledBack,
                SyncState::Failed => Event::CommitFailed,
                SyncState::Healthy | SyncState::Unhealthy => Event::CommitApplied,
                SyncState::Applying | SyncState::Updating
                    if followed.is_progressing && self.has_begun =>
                {
                    return None;
                }
                _ => continue,
            };
            let text = if event == Event::CommitApplied {
                stack.0.clone()
            } else {
                let logs = followed
                    .logs_command
                    .iter()
                    .map(|own| format!("; see `{own}`"));
                format!("{stack}: {}{}", followed.detail, String::from_iter(logs))
            };
            results.push((
                stack.0.clone(),
                event,
                source.stacks[stack].definition.inputs.clone(),
                text,
            ));
        }
        known
            .retain(|stack, _| stack.is_empty() || view.stacks.keys().any(|name| name.0 == *stack));
        known
            .entry(String::new())
            .or_insert((Event::CommitApplied, String::new()));
        let mut texts = BTreeMap::<_, Vec<_>>::new();
        for (stack, event, inputs, text) in results {
            if known.insert(stack, (event, inputs.clone())) != Some((event, inputs)) {
                texts
                    .entry(event)
                    .or_default()
                    .extend((!text.is_empty()).then_some(text));
            }
        }
        let message =
            |(event, texts): (Event, Vec<String>)| Message::of_commit(event, name, &commit, &texts);
        Some(texts.into_iter().map(message).collect())
    }
}

/// Returns how a task that should run fails. The text quotes no command or output, which can hold passwords.
fn failure(task: &Task, now: Timestamp) -> Option<String> {
    if task.desired != DesiredState::Run {
        return None;
    }
    if task.problem().is_some() {
        return Some("it cannot start; `orc why` has the reason".to_owned());
    }
    let container = task.container()?;
    if container.is_alive() && matches!(container.health, Health::Unhealthy { .. }) {
        return Some("it is unhealthy".to_owned());
    }
    let exit = container.exit.as_ref().filter(|exit| exit.code != 0)?;
    let is_down =
        matches!(container.state, ContainerState::Restarting { .. }) || task.final_exit().is_some();
    let is_back = container.restarts > 0
        && container
            .started_at
            .is_some_and(|at| now.ms_since(at) < RECOVERY_MS);
    (is_down || is_back).then(|| client::why::exit_text(exit))
}
