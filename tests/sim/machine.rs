//! A simulated machine: containers, namespaces, bridges and volumes are entries in maps.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;

use agent::core::{
    Action, ActionId, CheckOutput, Failure, FailureKind, Inventory, Outcome, Record,
};
use cluster::{NetworkName, TaskId, Timestamp};
use images::ImageConfig;
use overlay_net::EndpointSpec;
use runtime::{ContainerConfig, Exit, Found, FoundState, JoinedRuns, Started};

use crate::catalog::App;
use crate::rng::Rng;

/// The time in milliseconds until a server passes its health check.
const SERVER_READY_MS: u64 = 300;
/// The same for the image `slow`.
const SLOW_READY_MS: u64 = 20_000;
const SIGKILL: i32 = 9;
/// The exit code that stands for the end of a lease.
const LEASE_CODE: i32 = 99;
/// The exit code that stands for a killed shim or a power failure.
pub(crate) const HOST_CODE: i32 = 98;

/// A change of a container that is visible from outside.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Seen {
    Started(TaskId),
    Healthy(TaskId),
    Ended(TaskId, i32),
}

/// A future exit of a container.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PlannedExit {
    pub(crate) task: TaskId,
    pub(crate) run: u64,
    pub(crate) after_ms: u64,
    pub(crate) code: i32,
}

pub(crate) struct Container {
    pub(crate) config: ContainerConfig,
    pub(crate) state: FoundState,
    /// The number of the start on this machine. An exit belongs to one start.
    run: u64,
    /// The true time of its last start.
    started_at: Timestamp,
}

impl Container {
    pub(crate) fn app(&self) -> Option<App> {
        App::of_image(&self.config.image)
    }

    /// Returns whether it accepts connections and passes its health check.
    pub(crate) fn serves(&self, now: Timestamp) -> bool {
        let age_ms = now.ms_since(self.started_at);
        matches!(self.state, FoundState::Running(_))
            && match self.app() {
                Some(app) => app.serves(age_ms),
                None if self.config.image.contains("slow") => age_ms >= SLOW_READY_MS,
                None => age_ms >= SERVER_READY_MS,
            }
    }
}

/// A volume on the disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct VolumeFiles {
    /// The id that orc sees.
    pub(crate) id: String,
    /// The same for the checks. It stays with the data, whatever orc does.
    pub(crate) origin: u64,
    pub(crate) rows: Vec<u64>,
    /// The newest release that has migrated the rows.
    pub(crate) schema: u64,
    pub(crate) inode: u64,
}

impl VolumeFiles {
    pub(crate) fn new(rng: &mut Rng) -> Self {
        let origin = rng.next();
        Self {
            id: format!("0-{origin:x}"),
            origin,
            rows: Vec::new(),
            schema: 0,
            inode: origin,
        }
    }
}

/// The state of a machine. It survives the agent.
#[derive(Default)]
pub(crate) struct Machine {
    pub(crate) containers: BTreeMap<TaskId, Container>,
    pub(crate) namespaces: BTreeMap<TaskId, Vec<IpAddr>>,
    pub(crate) bridges: BTreeSet<String>,
    /// Volumes by name, and the directories on the data disk by path.
    pub(crate) volumes: BTreeMap<String, VolumeFiles>,
    pub(crate) is_disk_missing: bool,
    pub(crate) data_records: BTreeMap<String, agent::core::DataRecord>,
    /// The content of mounted directories.
    pub(crate) markers: BTreeMap<PathBuf, u64>,
    /// The image of the last setup service that has completed.
    pub(crate) assets: Option<String>,
    pub(crate) records: BTreeMap<TaskId, Record>,
    /// The actions that wait for the exit of a container. They do not survive the agent.
    pub(crate) watchers: BTreeMap<TaskId, ActionId>,
    pub(crate) seen: Vec<Seen>,
    pub(crate) planned_exits: Vec<PlannedExit>,
    runs: u64,
    /// The exclusive tasks that may run, and when their shims kill them.
    pub(crate) lease: (BTreeSet<TaskId>, Timestamp),
    /// The difference between the clock of the machine and the true time.
    pub(crate) clock_error_ms: i64,
    /// Until when containers exit right after their start.
    pub(crate) crashes_until: Timestamp,
    /// Whether the image `mailer` crashes, as if its provider were down.
    pub(crate) breaks_mailer: bool,
    /// Whether the agent has told a running container of the image `migration` to stop.
    pub(crate) has_interrupted_migration: bool,
}

impl Machine {
    /// Returns the inventory that an agent finds when it starts.
    pub(crate) fn inventory(&self) -> Inventory {
        Inventory {
            containers: self
                .containers
                .values()
                .map(|container| Found {
                    texts: Vec::new(),
                    config: container.config.clone(),
                    state: container.state.clone(),
                    paused: false,
                })
                .collect(),
            netns: self.namespaces.keys().map(ToString::to_string).collect(),
            networks: self.bridges.iter().cloned().map(NetworkName).collect(),
            records: self.records.clone(),
        }
    }

    pub(crate) fn is_running(&self, task: TaskId) -> bool {
        self.containers
            .get(&task)
            .is_some_and(|c| matches!(c.state, FoundState::Running(_)))
    }

    pub(crate) fn running(&self) -> impl Iterator<Item = TaskId> {
        self.containers
            .keys()
            .copied()
            .filter(|task| self.is_running(*task))
    }

    /// Kills the exclusive containers that have no lease, as their shims do. Returns whether there were any.
    pub(crate) fn enforce_lease(&mut self, now: Timestamp) -> bool {
        let (tasks, end) = &self.lease;
        let has_ended = |task: &TaskId| {
            self.containers[task].config.leased.is_some() && (now >= *end || !tasks.contains(task))
        };
        let ended = Vec::from_iter(self.running().filter(has_ended));
        ended
            .iter()
            .for_each(|task| self.plan_exit(*task, 0, LEASE_CODE));
        !ended.is_empty()
    }

    /// Returns whether nothing of tasks and networks is left. Volumes may remain.
    pub(crate) fn is_empty(&self) -> bool {
        self.containers.is_empty()
            && self.namespaces.is_empty()
            && self.bridges.is_empty()
            && self.records.is_empty()
    }

    /// Performs an action. Returns `None` if the result follows when the container exits.
    pub(crate) fn perform(
        &mut self,
        id: ActionId,
        action: &Action,
        now: Timestamp,
        rng: &mut Rng,
    ) -> Option<Result<Outcome, Failure>> {
        let outcome = match action {
            Action::PullImage { reference, .. } if reference.ends_with(crate::user::MISSING) => {
                let message = format!("no such image: {reference}");
                return Some(Err(Failure {
                    message,
                    kind: FailureKind::Transient,
                }));
            }
            Action::PullImage { reference, .. } => {
                let config = ImageConfig {
                    cmd: vec!["run".to_owned()],
                    ..ImageConfig::default()
                };
                Outcome::Image {
                    id: format!("sha256:{}", reference.trim_start_matches("sha256:")),
                    config: Arc::new(config),
                }
            }
            Action::FetchBlob { digest } => Outcome::Blob(digest.clone().into_bytes()),
            Action::EnsureNetwork(spec) => {
                self.bridges.insert(spec.id.to_string());
                Outcome::Done
            }
            Action::RemoveNetwork(name) => {
                self.bridges.remove(&name.0);
                Outcome::Done
            }
            Action::EnsureVolume(name, _) | Action::CopyBundle(name, _) => {
                self.volumes
                    .entry(name.clone())
                    .or_insert(VolumeFiles::new(rng));
                Outcome::Path(volume_path(name))
            }
            Action::FindVolume { name, id } => return Some(self.find_volume(name, id.as_ref())),
            Action::IdentifyVolume { name } => {
                Outcome::VolumeId(self.volumes.get(name).map(|volume| volume.id.clone()))
            }
            Action::RemoveVolume(name) | Action::TrashVolume(name, _) => {
                self.volumes.remove(name);
                self.markers.remove(&volume_path(name));
                Outcome::Done
            }
            Action::CreateNetns(task, ..) => {
                self.namespaces.entry(*task).or_default();
                Outcome::Path(PathBuf::from(format!("/netns/{task}")))
            }
            Action::RemoveNetns(task) => {
                self.namespaces.remove(task);
                Outcome::Done
            }
            Action::Attach(task, endpoints) => {
                let addresses = endpoints.iter().flat_map(EndpointSpec::addresses).collect();
                self.namespaces.insert(*task, addresses);
                Outcome::Done
            }
            Action::SetBalance(_) => Outcome::Balanced(Vec::new()),
            Action::ServeDns { .. } => Outcome::Done,
            Action::CheckData(check) => return Some(check.perform(self)),
            Action::RecordData(request) => request.perform(self),
            Action::AwaitWrite(..) => Outcome::Written(true),
            Action::SaveRecord(task, record) => {
                match record {
                    Some(record) => self.records.insert(*task, record.clone()),
                    None => self.records.remove(task),
                };
                Outcome::Done
            }
            _ => return self.perform_on_container(id, action, now, rng),
        };
        Some(Ok(outcome))
    }

    fn find_volume(&self, name: &str, id: Option<&String>) -> Result<Outcome, Failure> {
        match self.volumes.get(name) {
            Some(volume) if id.is_none_or(|id| *id == volume.id) => {
                Ok(Outcome::Path(volume_path(name)))
            }
            _ => Err(Failure {
                message: cluster::VolumeName(name.to_owned()).missing_message(),
                kind: FailureKind::Transient,
            }),
        }
    }

    fn perform_on_container(
        &mut self,
        id: ActionId,
        action: &Action,
        now: Timestamp,
        rng: &mut Rng,
    ) -> Option<Result<Outcome, Failure>> {
        Some(match action {
            Action::CreateContainer(config) => self.create(config),
            Action::Check(task, _) if self.containers.contains_key(task) => Ok(Outcome::Done),
            Action::Check(task, _) => Err(no_such_container(*task)),
            Action::Start(task) => self.start(*task, now, rng),
            Action::FindListener(pid, _) => {
                let listens = |found: &Container| found.run == u64::from(*pid) && found.serves(now);
                Ok(Outcome::Listening(self.containers.values().any(listens)))
            }
            Action::Drain(..) => Ok(Outcome::Done),
            Action::ConnectLans(_) | Action::DisconnectLans(_) => Ok(Outcome::Done),
            Action::Watch(task) | Action::WatchProxy(task) | Action::WatchDashboard(task) => {
                match self.containers.get(task).map(|container| &container.state) {
                    Some(FoundState::Exited(exit)) => Ok(Outcome::Exited(exit.clone())),
                    Some(FoundState::Running(_)) => {
                        self.watchers.insert(*task, id);
                        return None;
                    }
                    _ => Err(no_such_container(*task)),
                }
            }
            Action::Signal(task, signal) => {
                let after_ms = rng.range(0, 300);
                self.has_interrupted_migration |= self.is_running(*task)
                    && self.containers[task].config.image.contains("migration");
                let app = self.containers.get(task).and_then(Container::app);
                if let Some(after_ms) = app.and_then(App::stop_ms) {
                    self.plan_exit(*task, after_ms, 0);
                } else if *signal == SIGKILL || rng.percent(90) {
                    // One container in ten ignores the signal, and exits only after SIGKILL.
                    self.plan_exit(*task, after_ms, 128 + signal);
                }
                Ok(Outcome::Done)
            }
            Action::Kill(task) => {
                self.plan_exit(*task, 0, 128 + SIGKILL);
                Ok(Outcome::Done)
            }
            Action::RemoveContainer(task, _) if self.is_running(*task) => Err(Failure {
                message: format!("{task} is running"),
                kind: FailureKind::Transient,
            }),
            Action::RemoveContainer(task, _) => match self.containers.remove(task) {
                Some(_) => Ok(Outcome::Done),
                None => Err(no_such_container(*task)),
            },
            Action::RunCheck(task, _) | Action::Probe(task, _) => self.probe(*task, now),
            other => Err(Failure {
                message: format!("the simulator does not support: {other}"),
                kind: FailureKind::Permanent,
            }),
        })
    }

    fn create(&mut self, config: &ContainerConfig) -> Result<Outcome, Failure> {
        let task: TaskId = config.id.parse().expect("a task's id");
        if self.is_running(task) {
            return Err(Failure {
                message: format!("{task} is running"),
                kind: FailureKind::Transient,
            });
        }
        let new = || Container {
            config: config.clone(),
            state: FoundState::Created,
            run: 0,
            started_at: Timestamp(0),
        };
        // An existing container keeps its state and gets the new configuration.
        self.containers.entry(task).or_insert_with(new).config = config.clone();
        Ok(Outcome::Done)
    }

    fn start(&mut self, task: TaskId, now: Timestamp, rng: &mut Rng) -> Result<Outcome, Failure> {
        let Some(container) = self.containers.get_mut(&task) else {
            return Err(no_such_container(task));
        };
        if matches!(container.state, FoundState::Running(_)) {
            return Err(Failure {
                message: format!("{task} is already running"),
                kind: FailureKind::Transient,
            });
        }
        self.runs += 1;
        let image = container.config.image.clone();
        (container.run, container.started_at) = (self.runs, now);
        let pid = u32::try_from(self.runs).unwrap_or(u32::MAX);
        let started = Started {
            pid,
            started_at_ms: now.0.saturating_add_signed(self.clock_error_ms),
            joined: JoinedRuns::default(),
        };
        container.state = FoundState::Running(started);
        self.seen.push(Seen::Started(task));
        self.use_data(task, rng);
        if now < self.crashes_until {
            self.plan_exit(task, 10, 1);
        } else if let Some((after_ms, code)) = App::of_image(&image).and_then(App::exit) {
            self.plan_exit(task, after_ms, code);
        } else if image.contains("job") {
            self.plan_exit(task, rng.range(20, 400), 0);
        } else if image.contains("migration") {
            let longest_ms = rng.choose(&[1_000, 1_000, 15_000]);
            self.plan_exit(task, rng.range(500, longest_ms), 0);
        } else if image.contains("crashing") || image.contains("mailer") && self.breaks_mailer {
            self.plan_exit(task, rng.range(1_500, 8_000), 1);
        }
        Ok(Outcome::Started(started))
    }

    fn probe(&mut self, task: TaskId, now: Timestamp) -> Result<Outcome, Failure> {
        match self.containers.get(&task).map(|container| &container.state) {
            Some(FoundState::Running(_)) => {
                let ready = self.containers[&task].serves(now);
                if ready {
                    self.seen.push(Seen::Healthy(task));
                }
                let code = i32::from(!ready);
                Ok(Outcome::Probed(CheckOutput {
                    code,
                    timed_out: false,
                    output: String::new(),
                }))
            }
            _ => Err(no_such_container(task)),
        }
    }

    pub(crate) fn plan_exit(&mut self, task: TaskId, after_ms: u64, code: i32) {
        if let Some(container) = self.containers.get(&task).filter(|_| self.is_running(task)) {
            self.planned_exits.push(PlannedExit {
                task,
                run: container.run,
                after_ms,
                code,
            });
        }
    }

    /// Ends a run, unless it has already ended. Returns the action that waits for it, and its
    /// outcome.
    pub(crate) fn exit_run(
        &mut self,
        planned: PlannedExit,
        now: Timestamp,
    ) -> Option<(ActionId, Outcome)> {
        let container = self
            .containers
            .get_mut(&planned.task)
            .filter(|container| container.run == planned.run)?;
        let FoundState::Running(started) = container.state else {
            return None;
        };
        let exit = Exit {
            code: if planned.code == HOST_CODE {
                128 + SIGKILL
            } else {
                planned.code
            },
            signal: (planned.code > 128).then_some(planned.code - 128),
            oom: false,
            error: match planned.code {
                LEASE_CODE => Some(runtime::LEASE_ENDED.to_owned()),
                HOST_CODE => Some(runtime::INTERRUPTED.to_owned()),
                _ => None,
            },
            started_at_ms: started.started_at_ms,
            finished_at_ms: now.0.saturating_add_signed(self.clock_error_ms),
        };
        if planned.code == 0 && container.app().is_some_and(App::copies_assets) {
            self.assets = Some(container.config.image.clone());
        }
        container.state = FoundState::Exited(exit.clone());
        self.seen.push(Seen::Ended(planned.task, planned.code));
        Some((self.watchers.remove(&planned.task)?, Outcome::Exited(exit)))
    }

    /// Simulates a power failure: all containers stop, and everything in memory is lost.
    pub(crate) fn reboot(&mut self, now: Timestamp) {
        for task in Vec::from_iter(self.running()) {
            let run = self.containers[&task].run;
            self.exit_run(
                PlannedExit {
                    task,
                    run,
                    after_ms: 0,
                    code: HOST_CODE,
                },
                now,
            );
        }
        self.namespaces.clear();
        self.bridges.clear();
        self.watchers.clear();
    }
}

fn no_such_container(task: TaskId) -> Failure {
    Failure {
        message: format!("no running container for {task}"),
        kind: FailureKind::Gone,
    }
}

pub(crate) fn volume_path(name: &str) -> PathBuf {
    format!("/volumes/{name}").into()
}
