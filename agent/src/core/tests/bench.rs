//! A simulated node for tests, on which every action succeeds unless a test says otherwise.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use cluster::compose_spec::Service;
use cluster::view::{Assignments, PublishedPort, ServiceEndpoints, StackView, TaskEndpoint};
use cluster::{
    Addresses, Attachment, DesiredState, Endpoint, Gate, Network, NetworkName, NetworkSpec, NodeId,
    ServiceKey, ServiceSpec, StackName, StopOptions, Task, TaskId, TaskStatus, Timestamp, Version,
    VolumeName,
};
use images::ImageConfig;
use runtime::{Exit, Joined, JoinedRuns, Started};
use serde_json::json;

use crate::core::{
    Action, ActionId, AgentCore, CheckOutput, Failure, FailureKind, Input, Outcome, Output, Update,
};

pub(super) const NODE: NodeId = NodeId(1);
const START: u64 = 1_000_000;

/// The agent's core with a simulated node, and a log of its outputs.
pub(super) struct Bench {
    core: AgentCore,
    now: Timestamp,
    open: BTreeMap<ActionId, Action>,
    pub(super) assigned: Assignments,
    pub(super) trace: Vec<String>,
    wake: Option<Timestamp>,
    pub(super) image: ImageConfig,
    pids: u32,
    /// The main process of each task's last start.
    runs: BTreeMap<TaskId, u32>,
    /// The namespaces that each container joins.
    joined: BTreeMap<TaskId, Joined>,
}

impl Bench {
    pub(super) fn new() -> Bench {
        let image = ImageConfig {
            cmd: vec!["serve".to_owned()],
            ..ImageConfig::default()
        };
        let mut bench = Bench {
            core: AgentCore::new(NODE),
            now: Timestamp(START),
            open: BTreeMap::new(),
            assigned: Assignments::default(),
            trace: Vec::new(),
            wake: None,
            image,
            pids: 100,
            runs: BTreeMap::new(),
            joined: BTreeMap::new(),
        };
        bench.assigned.networks.insert(network_name(), network());
        bench
    }

    /// Assigns a task of a service, given as in a Compose file. `number` is its slot and its id.
    pub(super) fn task(
        &mut self,
        service: &str,
        number: u64,
        compose: serde_json::Value,
    ) -> &mut Task {
        let key = ServiceKey::new(&StackName("shop".into()), service);
        let task = Task {
            id: TaskId(number),
            service: key.clone(),
            slot: u32::try_from(number).unwrap(),
            spec: Arc::new(service_spec(compose)),
            node: NODE,
            endpoints: vec![Endpoint {
                network: network_name(),
                v4: Some(address(number)),
                v6: None,
            }],
            desired: DesiredState::Run,
            gate: Gate::Open,
            generation: 1,
            restart_options: stop(),
            status: TaskStatus::default(),
            force_update: 0,
            volume_renewals: 0,
            replaces: None,
            outdated: false,
            foreign: false,
            exclusive: false,
            refused_generation: None,
            moves_to: None,
            survives_reboots: false,
            warning: None,
            created_at: Timestamp(START),
            ready_at: None,
            version: Version(1),
        };
        let endpoint = task_endpoint(&task);
        let endpoints = self
            .assigned
            .services
            .entry(key)
            .or_insert_with(|| ServiceEndpoints {
                aliases: BTreeMap::from([(network_name(), Default::default())]),
                ..ServiceEndpoints::default()
            });
        endpoints.tasks.insert(task.id, endpoint);
        self.assigned
            .tasks
            .entry(task.id)
            .insert_entry(task)
            .into_mut()
    }

    /// Publishes port 80 of a service at port 8080.
    pub(super) fn publish(&mut self, service: &str) {
        let key = ServiceKey::new(&StackName("shop".into()), service);
        let port = PublishedPort {
            host_ip: None,
            host_port: 8080,
            protocol: "tcp".into(),
            target: 80,
            slot: None,
        };
        self.assigned
            .services
            .get_mut(&key)
            .expect("the service")
            .ports
            .push(port);
    }

    pub(super) fn change(&mut self, number: u64, change: impl FnOnce(&mut Task)) {
        change(
            self.assigned
                .tasks
                .get_mut(&TaskId(number))
                .expect("the task"),
        );
        self.complete();
    }

    /// Sends the complete assignments.
    pub(super) fn complete(&mut self) {
        self.assigned.version.0 += 1;
        let update = Update::Complete(self.assigned.clone());
        self.give(Input::Assigned(Box::new(update)));
    }

    /// Sends the complete assignments, and completes all short actions.
    pub(super) fn up(&mut self) {
        self.complete();
        self.work();
    }

    pub(super) fn give(&mut self, input: Input) {
        let outputs = self.core.step(input, self.now);
        for output in outputs {
            self.see(output);
        }
    }

    fn see(&mut self, output: Output) {
        match output {
            Output::Do(id, action) => {
                self.trace
                    .push(format!("do {}", short(&action.to_string())));
                self.open.insert(id, action);
            }
            Output::Zone(network, changes) => {
                if let Some(web) = changes.get("shop/web") {
                    let web = web.iter().flat_map(|web| &web.names["web"]);
                    let web = Vec::from_iter(web.map(ToString::to_string)).join(",");
                    self.trace.push(format!("zone {network} web={web}"));
                }
            }
            Output::View(..) => {}
            Output::Routes(plan) => {
                let all = plan.backends.values().flatten();
                let all = Vec::from_iter(all.map(|(address, _)| address.to_string()));
                self.trace.push(format!("routes [{}]", all.join(" ")));
            }
            Output::Report(report) => {
                for (id, status) in report.statuses {
                    if let Some(task) = self.assigned.tasks.get_mut(&id) {
                        task.status = status.clone();
                    }
                    self.trace.push(format!(
                        "report {}",
                        short(&format!("{id} {}", status_text(&status)))
                    ));
                }
                for network in report.ended.networks {
                    self.trace.push(format!("report {network} ended"));
                }
                for volume in report.ended.volumes {
                    self.trace.push(format!("report {volume} ended"));
                }
            }
            Output::WakeAt(at) => self.wake = Some(at),
            Output::Resync => self.trace.push("resync".into()),
        }
    }

    /// Completes all actions that end without an external event.
    pub(super) fn work(&mut self) {
        while let Some(id) = self.next_open("", true) {
            self.end(id, None);
        }
    }

    fn next_open(&self, prefix: &str, only_short: bool) -> Option<ActionId> {
        let lasting = |action: &Action| {
            matches!(
                action,
                Action::Watch(_)
                    | Action::AwaitWrite(..)
                    | Action::RunCheck(..)
                    | Action::Probe(..)
                    | Action::Hook(..)
                    | Action::RunPreStart(..)
            )
        };
        let mut open = self.open.iter();
        let fits = |action: &Action| short(&action.to_string()).starts_with(prefix);
        open.find(|(_, action)| fits(action) && !(only_short && lasting(action)))
            .map(|(id, _)| *id)
    }

    fn end(&mut self, id: ActionId, result: Option<Result<Outcome, Failure>>) {
        let action = self.open.remove(&id).expect("an open action");
        let result = result.unwrap_or_else(|| Ok(self.usual(&action)));
        self.give(Input::Done(id, result));
    }

    fn usual(&mut self, action: &Action) -> Outcome {
        match action {
            Action::PullImage { .. } => Outcome::Image {
                id: "sha256:1".into(),
                config: Arc::new(self.image.clone()),
            },
            Action::CreateNetns(task, ..) => {
                Outcome::Path(PathBuf::from(format!("/run/netns/{task}")))
            }
            Action::EnsureVolume(name, _)
            | Action::CopyBundle(name, _)
            | Action::FindVolume { name, .. } => {
                Outcome::Path(PathBuf::from(format!("/volumes/{name}")))
            }
            Action::FetchBlob { digest } => Outcome::Blob(digest.clone().into_bytes()),
            Action::Start(task) => {
                self.pids += 1;
                self.runs.insert(*task, self.pids);
                let run = |id: &Option<String>| {
                    id.as_ref()
                        .and_then(|id| self.runs.get(&id.parse().ok()?))
                        .copied()
                };
                let joined = self
                    .joined
                    .get(task)
                    .map_or_else(JoinedRuns::default, |joined| JoinedRuns {
                        network: None,
                        ipc: run(&joined.ipc),
                        pid: run(&joined.pid),
                    });
                Outcome::Started(Started {
                    pid: self.pids,
                    started_at_ms: self.now.0,
                    joined,
                })
            }
            Action::CreateContainer(config) => {
                if let Ok(task) = config.id.parse() {
                    self.joined.insert(task, config.joined.clone());
                }
                Outcome::Done
            }
            Action::SetBalance(_) => Outcome::Balanced(Vec::new()),
            _ => Outcome::Done,
        }
    }

    /// Completes the first open action whose text begins with `prefix`.
    pub(super) fn finish(&mut self, prefix: &str, result: Result<Outcome, Failure>) {
        let id = self
            .next_open(prefix, false)
            .unwrap_or_else(|| panic!("no open action `{prefix}`"));
        self.end(id, Some(result));
    }

    pub(super) fn fail(&mut self, prefix: &str, message: &str, kind: FailureKind) {
        self.finish(
            prefix,
            Err(Failure {
                message: message.into(),
                kind,
            }),
        );
    }

    /// Lets the container of a task exit by itself.
    pub(super) fn exit(&mut self, number: u64, code: i32) {
        let started = self
            .assigned
            .tasks
            .get(&TaskId(number))
            .and_then(|task| task.container()?.started_at);
        let exit = Exit {
            code,
            signal: None,
            oom: false,
            error: None,
            started_at_ms: started.unwrap_or(self.now).0,
            finished_at_ms: self.now.0,
        };
        self.finish(&format!("watch {number}"), Ok(Outcome::Exited(exit)));
    }

    /// Reports that an open action takes long.
    pub(super) fn slow(&mut self, prefix: &str) {
        let id = self
            .next_open(prefix, false)
            .unwrap_or_else(|| panic!("no open action `{prefix}`"));
        self.give(Input::Slow(id));
    }

    /// Lets the main process of a task's container exit. The exit code is not known yet.
    pub(super) fn die(&mut self, number: u64) {
        self.give(Input::MainProcessExited(self.watch_of(number)));
    }

    /// Returns the action that waits for the exit of a task's container.
    pub(super) fn watch_of(&self, number: u64) -> ActionId {
        self.next_open(&format!("watch {number}"), false)
            .expect("it is waited for")
    }

    pub(super) fn probe(&mut self, number: u64, code: i32) {
        let result = CheckOutput {
            code,
            timed_out: false,
            output: "said".into(),
        };
        self.finish(&format!("probe {number}"), Ok(Outcome::Probed(result)));
    }

    /// Advances the clock, wakes the core when it asked for it, and completes short actions.
    pub(super) fn pass(&mut self, ms: u64) {
        let end = self.now.plus_ms(ms);
        while let Some(at) = self.wake.filter(|at| *at <= end) {
            self.now = self.now.max(at);
            self.wake = None;
            self.give(Input::Wake);
            self.work();
        }
        self.now = end;
    }

    /// Returns the ports that only other nodes serve, with the reasons.
    pub(super) fn port_problems_of_node(&self) -> Vec<String> {
        self.core.port_problems_of_node()
    }

    /// Returns what users of this node see.
    pub(super) fn stacks(&self) -> Vec<StackView> {
        self.core.stacks(self.now)
    }

    /// Returns the time of the next wake-up, in milliseconds since the start of the test.
    pub(super) fn alarm(&self) -> Option<u64> {
        self.wake.map(|at| at.0 - START)
    }

    /// Returns the milliseconds since the start of the test.
    pub(super) fn clock(&self) -> u64 {
        self.now.0 - START
    }

    /// Advances the clock to the next wake-up without completing any action.
    pub(super) fn jump_to_alarm(&mut self) {
        self.now = self.wake.take().expect("an alarm");
        self.give(Input::Wake);
    }

    /// Completes actions until one begins whose text starts with `prefix`, and returns that one.
    pub(super) fn work_until(&mut self, prefix: &str) -> Action {
        loop {
            if let Some(id) = self.next_open(prefix, true) {
                return self.open[&id].clone();
            }
            let id = self
                .next_open("", true)
                .unwrap_or_else(|| panic!("`{prefix}` is never begun"));
            self.end(id, None);
        }
    }

    /// Sends an empty change from one version of the assignments to another.
    pub(super) fn delta(&mut self, from: u64, version: u64) {
        let (from, version) = (Version(from), Version(version));
        let delta = cluster::view::AssignmentsDelta {
            from,
            version,
            ..Default::default()
        };
        self.give(Input::Assigned(Box::new(Update::Delta(delta))));
    }

    /// Changes the slot of a task in the view of its service.
    pub(super) fn slot_of(&mut self, number: u64, slot: u32) {
        for service in self.assigned.services.values_mut() {
            if let Some(endpoint) = service.tasks.get_mut(&TaskId(number)) {
                endpoint.slot = slot;
            }
        }
    }

    /// Returns whether an output began with this text.
    pub(super) fn has_seen(&self, prefix: &str) -> bool {
        let bare = prefix.strip_prefix("do ").unwrap_or(prefix);
        self.trace
            .iter()
            .any(|line| line.starts_with(prefix) || line.starts_with(&format!("do {bare}")))
    }

    /// Returns the last reported status of a task.
    pub(super) fn last_report(&self) -> String {
        self.trace
            .iter()
            .rfind(|line| line.starts_with("report "))
            .cloned()
            .unwrap_or_default()
    }

    pub(super) fn has_shut_down(&self) -> bool {
        self.core.has_shut_down()
    }

    pub(super) fn is_idle(&self) -> bool {
        self.core.tasks.is_empty() && self.core.networks.is_empty() && self.core.owners.is_empty()
    }

    /// Clears the log of outputs.
    pub(super) fn clear(&mut self) {
        self.trace.clear();
    }

    /// Compares the outputs since the last call, one per line.
    #[track_caller]
    pub(super) fn check(&mut self, expected: &str) {
        let expected: Vec<&str> = expected
            .lines()
            .map(str::trim)
            .filter(|line| !line.is_empty())
            .collect();
        let seen = std::mem::take(&mut self.trace);
        assert_eq!(seen, expected, "seen:\n{}\n", seen.join("\n"));
    }
}

fn service_spec(compose: serde_json::Value) -> ServiceSpec {
    let compose: Service = serde_json::from_value(compose).expect("a service");
    let mut volumes = BTreeMap::new();
    let mut sources = compose.volumes.iter().map(|mount| mount.source.as_deref());
    if sources.any(|source| source == Some("data")) {
        volumes.insert("data".to_owned(), VolumeName("shop_data".into()));
    }
    ServiceSpec {
        compose: Service {
            image: Some("demo".into()),
            ..compose
        },
        networks: BTreeMap::from([(network_name(), Attachment::default())]),
        files: Vec::new(),
        volumes,
        hash: String::new(),
        one_off: None,
        external: None,
        image_id: None,
        other_images: BTreeMap::new(),
        base_images: BTreeMap::new(),
        marks: Default::default(),
        relative_paths: false,
        bundles: Vec::new(),
    }
}

/// Returns the manager's view of a task that does not run yet.
fn task_endpoint(task: &Task) -> TaskEndpoint {
    let v4 = task.endpoints.first().and_then(|endpoint| endpoint.v4);
    TaskEndpoint {
        encrypted: Vec::new(),
        lans: Vec::new(),
        is_doubted: false,
        is_withheld: false,
        slot: task.slot,
        node: NODE,
        container_name: task.container_name(),
        host_names: Vec::new(),
        addresses: BTreeMap::from([(network_name(), Addresses { v4, v6: None })]),
        running: false,
        ready: false,
    }
}

pub(super) fn network_name() -> NetworkName {
    NetworkName("shop_default".into())
}

pub(super) fn network() -> Network {
    Network {
        spec: NetworkSpec {
            name: network_name(),
            compose: Default::default(),
        },
        stack: StackName("shop".into()),
        further_subnets: Vec::new(),
        subnet4: "10.0.0.0/24".parse().ok(),
        gateway4: "10.0.0.1".parse().ok(),
        subnet6: None,
        gateway6: None,
        nodes: Default::default(),
        removing: false,
        created_at: cluster::Timestamp(0),
        version: Version(1),
    }
}

pub(super) fn address(number: u64) -> std::net::Ipv4Addr {
    std::net::Ipv4Addr::new(10, 0, 0, u8::try_from(number + 1).unwrap())
}

pub(super) fn service(value: serde_json::Value) -> serde_json::Value {
    value
}

pub(super) fn plain() -> serde_json::Value {
    service(json!({}))
}

/// Returns a service that publishes this host port.
pub(super) fn publishing(host_port: &str) -> serde_json::Value {
    service(json!({"ports": [{"target": 80, "published": host_port}]}))
}

pub(super) fn stop() -> StopOptions {
    StopOptions::default()
}

/// Shortens task ids by removing their zeros.
fn short(text: &str) -> String {
    text.replace("000000000000000", "")
}

/// Formats a status in one line, without most times.
fn status_text(status: &TaskStatus) -> String {
    let mut text = format!("{:?}", status.phase).to_lowercase();
    if let Some(container) = &status.container {
        let state = match container.state {
            cluster::ContainerState::Restarting { at } => {
                format!("restarting at {}", i128::from(at.0) - i128::from(START))
            }
            other => format!("{other:?}").to_lowercase(),
        };
        text += &format!(" {state} generation {}", container.generation);
        if container.restarts > 0 {
            text += &format!(" restarts {}", container.restarts);
        }
        if let Some(exit) = &container.exit {
            text += &format!(" exit {}", exit.code);
            text += &exit
                .error
                .as_ref()
                .map(|error| format!(" ({error})"))
                .unwrap_or_default();
        }
        match &container.health {
            cluster::Health::None => {}
            cluster::Health::Unhealthy {
                failing_streak,
                output,
            } => {
                text += &format!(" unhealthy {failing_streak} `{output}`");
            }
            other => text += &format!(" {}", format!("{other:?}").to_lowercase()),
        }
    }
    if let Some(problem) = &status.problem {
        let retry = problem
            .retry_at
            .map(|at| format!(", again at {}", i128::from(at.0) - i128::from(START)))
            .unwrap_or_default();
        text += &format!(" problem: {}{retry}", problem.message);
    }
    text
}
