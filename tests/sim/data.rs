//! Data stays: despite all faults, each container finds what the one before it has written.

use std::collections::BTreeMap;
use std::path::PathBuf;

use cluster::compose_spec::Project;
use cluster::view::VolumePlan;
use cluster::{
    ApplyStack, ChangeKind, DataAction, FileDigests, MembershipAction, MoveStep, ResourceAction,
    ServiceKey, StackName, StackSpec, State, Task, TaskId, Timestamp,
};
use manager::core::RequestId;
use runtime::MountSource;
use serde_json::json;

use crate::check::Violation;
use crate::machine::volume_path;
use crate::phases::{FAULTS_MS, REQUEST_MS};
use crate::sabotage::Sabotage;
use crate::world::{Setup, World, host_of, node_of};

const STACK: &str = "keep";
const MOVED: &str = "a volume moves";
const LEFT: &str = "a slot leaves its anonymous volume on a lost node";

/// Everything that containers have written.
#[derive(Default)]
pub(crate) struct Markers {
    /// The last marker in each mounted directory, and its host.
    last: BTreeMap<PathBuf, (u64, usize)>,
    /// When each host was last seen as down.
    down_at: BTreeMap<usize, Timestamp>,
    /// When each slot has last started on an empty volume, by the start of the volume's path.
    empty_at: BTreeMap<String, Timestamp>,
    /// Anonymous volumes whose host was lost before it could report them. Another host creates an empty one with that name.
    unreported: BTreeMap<PathBuf, usize>,
}

impl Markers {
    pub(crate) fn observe(&mut self, state: &State, now: Timestamp) {
        let down = state.nodes.values().filter(|node| node.state.is_down());
        self.down_at
            .extend(down.map(|node| (host_of(node.id.0), now)));
        let listed = |path: &PathBuf| {
            (state.volumes.values()).find(|volume| volume_path(&volume.spec.name.0) == *path)
        };
        for (path, (_, host)) in &self.last {
            let is_lost = self.down_at.get(host) == Some(&now);
            if is_lost && path.to_string_lossy().contains(".anonymous.") && listed(path).is_none() {
                self.unreported.insert(path.clone(), *host);
            }
        }
        (self.unreported)
            .retain(|path, host| listed(path).is_none_or(|own| own.node != Some(node_of(*host))));
        // A user has removed the other slots, which then return with new volumes.
        let slots = state.services().flat_map(|(key, service)| {
            let slots = service.wanted_slots().filter(|_| !service.removing);
            slots.map(move |slot| volume_path(&format!("{}.{}.{slot}", key.stack, key.service)))
        });
        let slots = Vec::from_iter(slots);
        self.empty_at.retain(|path, _| slots.contains(&path.into()));
        for volume in state.volumes.values() {
            if let Some(((_, host), node)) = self
                .last
                .get_mut(&volume_path(&volume.spec.name.0))
                .zip(volume.node)
            {
                *host = host_of(node.0);
            }
        }
    }
}

impl World {
    /// Lets a container that has started read its markers, and write new ones.
    pub(crate) fn check_markers(&mut self, host: usize, task: TaskId) -> Result<(), Violation> {
        let (machine, markers) = (&mut self.agents[host].machine, &mut self.checks.markers);
        for mount in machine
            .containers
            .get(&task)
            .iter()
            .flat_map(|container| &container.config.mounts)
        {
            let (MountSource::Bind { path, .. } | MountSource::Volume { path, .. }) = &mount.source
            else {
                continue;
            };
            let (text, last) = (
                path.to_string_lossy(),
                markers.last.get(path).map(|(marker, _)| *marker),
            );
            let is_known = text.contains(STACK) && markers.unreported.remove(path).is_none();
            if is_known && machine.markers.get(path).copied() != last {
                return Err(format!(
                    "task {task} has started without the data in {text}"
                ));
            }
            if let Some((end, _)) = text.match_indices('.').nth(2).filter(|_| last.is_none())
                && let Some(since) = markers.empty_at.insert(text[..end].to_owned(), self.now)
            {
                let mut earlier = markers
                    .last
                    .iter()
                    .filter(|(path, _)| path.to_string_lossy().starts_with(&text[..end]));
                if !earlier.any(|(_, (_, home))| markers.down_at.get(home) >= Some(&since)) {
                    return Err(format!(
                        "task {task} has started without the data of {}, whose node works",
                        &text[..end]
                    ));
                }
                self.occurred.insert(LEFT);
            }
            let marker = last.unwrap_or(0) + 1;
            machine.markers.insert(path.clone(), marker);
            markers.last.insert(path.clone(), (marker, host));
        }
        Ok(())
    }

    fn run_with_data(&mut self) -> Result<(), Violation> {
        self.converge(REQUEST_MS, |world| world.leader_state().map(drop))?;
        self.faults = true;
        self.create_secrets();
        self.later(2_000, crate::faults::inject_at_random);
        self.take_random_steps();
        self.run_for(2 * FAULTS_MS)?;
        self.heal()?;
        self.converge(REQUEST_MS, |world| {
            world.request(RequestId(0), &up(7, 0));
            let tasks = &world.leader_state()?.tasks;
            let is_done = |task: &Task| {
                task.is_running() && task.spec.compose.image.as_deref() == Some("store:7")
            };
            (tasks.len() == 5 && tasks.values().all(is_done))
                .then_some(())
                .ok_or_else(|| format!("{:?}", world.leader().map(|(_, core)| core.waits())))
        })?;
        let is_lost = |(path, (marker, _)): &(&PathBuf, &(u64, usize))| {
            self.agents
                .iter()
                .all(|agent| agent.machine.markers.get(*path) != Some(marker))
        };
        self.checks
            .markers
            .last
            .iter()
            .find(is_lost)
            .map_or(Ok(()), |(path, _)| {
                Err(format!("the data in {} is lost", path.display()))
            })
    }

    fn take_random_steps(&mut self) {
        if !self.faults {
            return;
        }
        self.within(5_000, Self::take_random_steps);
        let (Ok(state), stack) = (self.leader_state().cloned(), StackName(STACK.to_owned())) else {
            return;
        };
        let kind = match self.rng.index(10) {
            0..=3 => up(self.rng.index(3), self.rng.index(3)),
            4 => ChangeKind::RemoveStack {
                stack,
                volumes: false,
                only: None,
                stop_options: Default::default(),
            },
            5 => ChangeKind::Scale {
                replicas: [(
                    ServiceKey::new(&stack, "anonymous"),
                    self.rng.choose(&[1, 3]),
                )]
                .into(),
            },
            6 => ChangeKind::Membership(MembershipAction::MoveTasks(
                scheduler::rebalance(&state)
                    .iter()
                    .map(|step| (step.task, Some(step.to)))
                    .collect(),
            )),
            _ => {
                let volume = state
                    .volumes
                    .values()
                    .nth(self.rng.index(state.volumes.len().max(1)));
                let plan = volume.and_then(|volume| {
                    scheduler::plan_volume_move(&state, &volume.spec.name, volume.node?, None).ok()
                });
                return plan
                    .into_iter()
                    .for_each(|plan| self.take_move_step(plan, MoveStep::Stop));
            }
        };
        self.request(RequestId(0), &kind);
    }

    /// Acts as `orc volume move`, which may die after any step.
    fn take_move_step(&mut self, plan: VolumePlan, step: MoveStep) {
        self.request(
            RequestId(0),
            &ChangeKind::SetResource(ResourceAction::Data(DataAction::Move(
                plan.volumes.clone(),
                plan.moving,
                step,
            ))),
        );
        if self.rng.percent(97) {
            self.later(500, move |world| {
                world
                    .next_move_step(&plan)
                    .into_iter()
                    .for_each(|step| world.take_move_step(plan.clone(), step))
            });
        }
    }

    fn next_move_step(&mut self, VolumePlan { volumes, moving }: &VolumePlan) -> Option<MoveStep> {
        let state = self.leader_state().ok()?;
        let volume = state.volumes.get(volumes.first()?)?;
        volume
            .tracking
            .moving
            .filter(|known| (known.id, known.to) == (moving.id, moving.to))?;
        let users = || {
            state
                .tasks_on(moving.from)
                .filter(|task| task.volumes().any(|name| volumes.contains(name)))
        };
        if volume.is_on(moving.to) && users().next().is_none() {
            self.occurred.insert(MOVED);
            return Some(MoveStep::Finish);
        }
        if volume.is_on(moving.to) || !users().all(Task::is_at_rest) {
            return Some(MoveStep::Renew);
        }
        let (copied, copies, to) = (
            state.index,
            !self.has(Sabotage::MovesWithoutCopy),
            host_of(moving.to.0),
        );
        for name in volumes {
            let files = self.agents[host_of(moving.from.0)]
                .machine
                .volumes
                .get(&name.0)
                .cloned();
            self.agents[to]
                .machine
                .volumes
                .extend(files.map(|files| (name.0.clone(), files)));
        }
        for path in volumes
            .iter()
            .filter(|_| copies)
            .map(|name| volume_path(&name.0))
        {
            if let Some(marker) = self.agents[host_of(moving.from.0)]
                .machine
                .markers
                .get(&path)
                .copied()
            {
                self.agents[to]
                    .machine
                    .markers
                    .entry(path)
                    .or_insert(marker);
            }
        }
        Some(MoveStep::Switch(copied))
    }
}

/// Returns `orc up` on a manager, for a stack with every kind of mount.
fn up(image: usize, manager: usize) -> ChangeKind {
    let service = |scale, kind, source: Option<&str>| {
        let volumes = json!([{"type": kind, "source": source, "target": "/data"}]);
        json!({"image": format!("store:{image}"), "restart": "always", "scale": scale, "volumes": volumes})
    };
    let (named, anonymous, bind) = (
        service(2, "volume", Some("data")),
        service(2, "volume", None),
        service(1, "bind", Some("/keep")),
    );
    let services = json!({"named": named, "anonymous": anonymous, "bind": bind});
    let mut project: Project = serde_json::from_value(
        json!({"name": STACK, "services": services, "volumes": {"data": {}}}),
    )
    .expect("a project");
    project.relative_sources.insert("/keep".to_owned());
    let spec = StackSpec::from_project(&project, &FileDigests::default()).expect("a valid project");
    ChangeKind::ApplyStack(Box::new(ApplyStack {
        origin: Some(node_of(manager)),
        ..ApplyStack::new(spec)
    }))
}

fn run(seed: u64, sabotage: Option<Sabotage>) -> Result<World, Violation> {
    let mut world = World::new(
        seed,
        Setup {
            managers: 3,
            sabotage,
            ..Setup::SMALL
        },
    );
    world.run_with_data().map(|()| world)
}

#[test]
fn containers_find_their_data_after_all_faults() {
    let runs = crate::run_seeds(2, |seed| Ok(run(seed, None)?.occurred));
    for effect in [MOVED, LEFT] {
        assert!(
            runs.iter().any(|run| run.contains(effect)) || !crate::expects_rare_events(),
            "no run has reached: {effect}"
        );
    }
}

#[test]
fn every_sabotage_of_data_is_caught() {
    for (sabotage, expect) in [
        (Sabotage::MovesWithoutCopy, "without the data in"),
        (Sabotage::RenewedVolumes, "whose node works"),
    ] {
        let caught = (0..20).find_map(|seed| run(seed, Some(sabotage)).err());
        assert!(
            caught.as_ref().is_some_and(|why| why.contains(expect)),
            "{sabotage:?}: {caught:?}"
        );
    }
}
