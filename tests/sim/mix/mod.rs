//! Features in any combination: despite all faults, followers forward each kind of request for stacks with global services,
//! jobs and scaling. One of the stacks follows a source.

mod access;
mod kinds;
mod requests;

use std::collections::BTreeSet;

use cluster::{
    ApplyStack, ChangeKind, Definition, FileDigests, MembershipAction, RevisionOrigin, Role,
    Rollout, RolloutPolicy, ServiceKey, SourceAction, StackName, StackSpec, State, SyncState,
    SyncStep, Task,
};
use serde_json::json;

use crate::check::{SingleManager, Violation};
use crate::faults;
use crate::phases::{FAULTS_MS, REQUEST_MS};
use crate::rng::Rng;
use crate::sabotage::Sabotage;
use crate::user::{DISK_HOSTS, MISSING};
use crate::world::{Setup, World};
use kinds::KINDS;
pub(crate) use kinds::Kind;
use requests::Requests;

const MANUAL: &str = "manual";
const FOLLOWED: &str = "followed";
const SOURCE: &str = "infra";
/// A node without a machine. It joins and leaves.
pub(crate) const SPARE_HOST: usize = 7;
/// The variant of a stack that must work in the end.
const GOOD: u64 = 0;
const SYNC_MS: u64 = 1_000;

/// Half of the requests have one of these kinds.
const FREQUENT: [Kind; 10] = [
    Kind::Up,
    Kind::Up,
    Kind::Rollback,
    Kind::Scale,
    Kind::Scale,
    Kind::SetRun,
    Kind::Follow,
    Kind::Read,
    Kind::Suspend,
    Kind::SetNode,
];

/// Returns a variant of a stack. Its servers may change their mode, and its jobs may be missing.
fn spec(stack: &StackName, variant: u64) -> StackSpec {
    let mut rng = Rng::new(variant);
    let mut choose = |count| if variant == GOOD { 0 } else { rng.index(count) };
    let on_disks = json!({"constraints": ["node.labels.disk==true"]});
    let on_managers = json!({"constraints": ["node.role==manager"]});
    let tag = [":0", ":1", ":2", ":3", ":4", MISSING][choose(6)];
    let mut web = json!({"image": format!("web{tag}"), "restart": "always", "deploy": {}});
    let load = json!({"min": 1, "max": 3, "metric": {"port": 80, "name": "jobs"}, "target": 10});
    match choose(6) {
        0 | 1 => web["scale"] = 2.into(),
        2 => web["scale"] = choose(2).into(),
        3 => web["container_name"] = format!("{stack}-only").into(),
        4 => web["deploy"] = json!({"mode": "global", "placement": on_disks}),
        _ => web["deploy"] = json!({"x-autoscale": load}),
    }
    // Requests must succeed despite all faults, so a failure does not stop an update.
    let update = |order| json!({"order": order, "monitor": "1s", "failure_action": "continue"});
    web["deploy"]["update_config"] = update(["stop-first", "start-first"][choose(2)]);
    let mut services = json!({
        "web": web,
        "log": {
            "image": format!("log:{}", choose(2)), "restart": "always",
            "deploy": {"mode": "global", "placement": on_managers, "update_config": update("stop-first")},
        },
    });
    for (name, mode) in [("migrate", "replicated-job"), ("sweep", "global-job")] {
        if choose(4) < 3 {
            services[name] = json!({
                "image": format!("job:{}", choose(2)), "restart": "on-failure",
                "deploy": {"mode": mode, "placement": on_disks, "update_config": update("stop-first")},
            });
        }
    }
    let project = serde_json::from_value(json!({"name": stack, "services": services}));
    StackSpec::from_project(&project.expect("a project"), &FileDigests::default()).expect("a spec")
}

fn names() -> [StackName; 2] {
    [MANUAL, FOLLOWED].map(|name| StackName(name.to_owned()))
}

impl World {
    fn run_mix(&mut self) -> Result<(), Violation> {
        self.break_forever(SPARE_HOST);
        self.converge(REQUEST_MS, |world| world.leader_state().map(drop))?;
        self.checks.single = self.leader().map(|(_, core)| SingleManager::new(core));
        self.faults = true;
        self.create_secrets();
        self.later(2_000, faults::inject_at_random);
        self.send_mixed_requests();
        self.sync();
        self.run_for(FAULTS_MS)?;
        // Followers may still repeat their last requests.
        self.faults = false;
        self.run_for(crate::followers::LONGEST_MS)?;
        // A node that was declared down returns only with a new session.
        (0..SPARE_HOST).for_each(|host| self.break_session(host, 1));
        self.heal()?;
        self.reach(deploy)?;
        self.reach(remove)
    }

    /// Sends requests that are based on the state of any manager, which may be old.
    fn send_mixed_requests(&mut self) {
        if !self.faults {
            return;
        }
        self.within(500, Self::send_mixed_requests);
        let is_missing = |kind: &Kind| !self.followers.effective.contains(kind);
        let missing = Vec::from_iter(KINDS.iter().copied().filter(is_missing));
        let kinds = self.rng.choose(&[KINDS, &missing, &FREQUENT, &FREQUENT]);
        let kinds = if kinds.is_empty() { KINDS } else { kinds };
        let (kind, host) = (self.rng.choose(kinds), self.rng.index(self.managers.len()));
        // These faults know when the group can bear them.
        match kind {
            Kind::SetRole => faults::f21_role_changes(self),
            Kind::Renumber => faults::f14_disk_is_wiped(self),
            _ => {}
        }
        let (now, core) = (self.clock(host), self.managers[host].core.as_ref());
        let Some(state) = core.map(|core| core.state()) else {
            return;
        };
        let rng = &mut self.rng;
        if let Some(mut request) = (Requests { rng, state, now }).create(kind) {
            crate::sabotage::corrupt_request(&mut request, state, self.setup.sabotage);
            self.forward(request);
        }
    }

    /// Takes the next steps of the source.
    fn sync(&mut self) {
        self.within(SYNC_MS, Self::sync);
        let Some((host, core)) = self.leader() else {
            return;
        };
        let mut requests = Vec::new();
        for (name, source) in &core.state().sources {
            for step in core.state().decide_sync(source, self.clock(host)).steps {
                requests.extend(match step {
                    SyncStep::Apply { stack, inputs } => Some(load(name, &stack, inputs)),
                    other => other.action().map(|action| on_source(name, action)),
                });
            }
        }
        requests.into_iter().for_each(|kind| self.forward(kind));
    }

    /// Sends the requests that `next` returns until it has none, and all containers match the state.
    fn reach(&mut self, next: fn(&World, &State) -> Next) -> Result<(), Violation> {
        self.converge(REQUEST_MS, |world| {
            match next(world, world.leader_state()?) {
                Ok(()) => world.check_stacks(),
                Err((why, request)) => {
                    request.into_iter().for_each(|kind| world.forward(*kind));
                    world.run_for(SYNC_MS).and(Err(why))
                }
            }
        })
    }
}

/// The reason why a goal is not reached, and the request that leads to it.
type Next = Result<(), (String, Option<Box<ChangeKind>>)>;

fn require(is_true: bool, why: &str, request: impl FnOnce() -> Option<ChangeKind>) -> Next {
    match is_true {
        true => Ok(()),
        false => Err((why.to_owned(), request().map(Box::new))),
    }
}

fn on_source(name: &str, action: SourceAction) -> ChangeKind {
    ChangeKind::SetSource {
        name: name.to_owned(),
        action: Box::new(action),
    }
}

fn load(source: &str, stack: &StackName, inputs: String) -> ChangeKind {
    let mut request = ApplyStack::new(spec(stack, inputs.parse().expect("a number")));
    request.note.origin = RevisionOrigin::Source {
        source: source.to_owned(),
        commit: inputs.clone(),
    };
    ChangeKind::ApplyStack(Box::new(ApplyStack { inputs, ..request }))
}

/// Brings both stacks to the good variant: one with a commit, and the other with `up`.
fn deploy(world: &World, state: &State) -> Next {
    let [manual, followed] = names();
    let is_encrypted = state.cluster.iter().any(|cluster| cluster.is_encrypted);
    require(!is_encrypted, "the simulated nodes have no keys", || {
        Some(ChangeKind::Membership(MembershipAction::SetEncrypted(
            false,
        )))
    })?;
    let Some((name, source)) = state.sources.iter().next() else {
        return require(false, "there is no source", || Some(requests::follow()));
    };
    let is_suspended = source.suspension.is_some()
        || (source.stacks.values()).any(|stack| stack.suspension.is_some());
    require(!is_suspended, "the source is suspended", || {
        Some(on_source(name, SourceAction::Resume(None)))
    })?;
    let inputs = GOOD.to_string();
    let is_read = source.commit.iter().any(|commit| commit.id == inputs);
    require(is_read, "the commit was not read", || {
        let policy = RolloutPolicy {
            timeout_ms: REQUEST_MS,
            rolls_back: true,
        };
        let definition = Definition {
            inputs,
            policy,
            ..Definition::default()
        };
        requests::read(state, Some(definition))
    })?;
    let now = world.clock(world.leader().map_or(0, |(host, _)| host));
    let view = state.source_view(name, now).expect("a source");
    let status = view.stacks.get(&followed).map(|stack| stack.state);
    let why = format!("the followed stack is {status:?}");
    require(status == Some(SyncState::Healthy), &why, || None)?;
    check_good(state, &followed).map_err(|why| (why, None))?;
    check_good(state, &manual).map_err(|why| {
        let up = ApplyStack {
            remove_orphans: true,
            ..ApplyStack::new(spec(&manual, GOOD))
        };
        (why, Some(ChangeKind::ApplyStack(Box::new(up)).into()))
    })
}

/// Checks that a stack runs the good variant: servers are ready, and jobs have completed.
fn check_good(state: &State, stack: &StackName) -> Result<(), String> {
    let managers = (state.nodes.values()).filter(|node| node.member.role == Role::Manager);
    let (managers, good) = (managers.count(), spec(stack, GOOD));
    for (name, count, is_good) in [
        ("web", 2, Task::is_ready as fn(&Task) -> bool),
        ("log", managers, Task::is_ready),
        ("migrate", 1, Task::has_completed),
        ("sweep", DISK_HOSTS.len(), Task::has_completed),
    ] {
        let tasks = Vec::from_iter(state.tasks_of(&ServiceKey::new(stack, name)));
        let is_good = |task: &&Task| is_good(task) && task.spec.hash == good.services[name].hash;
        if tasks.len() != count || !tasks.iter().all(is_good) {
            let tasks = tasks.iter().map(|task| (task.node, task.status.phase));
            return Err(format!("{stack}/{name} has {:?}", Vec::from_iter(tasks)));
        }
    }
    let newest = state.histories.get(stack).and_then(|all| all.newest());
    match newest.map(|revision| &revision.rollout) {
        Some(Rollout::Succeeded) => Ok(()),
        other => Err(format!("the rollout of {stack} is {other:?}")),
    }
}

fn remove(_: &World, state: &State) -> Next {
    let source = state.sources.keys().next();
    require(source.is_none(), "the source exists", || {
        Some(on_source(source?, SourceAction::Unfollow))
    })?;
    names().into_iter().try_for_each(|stack| {
        let why = format!("{stack} exists");
        let is_gone = !state.stacks.contains_key(&stack);
        require(is_gone, &why, || Some(requests::down(stack, true)))
    })
}

fn run(seed: u64, sabotage: Option<Sabotage>) -> Result<BTreeSet<Kind>, Violation> {
    let setup = Setup {
        managers: 3,
        loses_disks: seed % 3 == 1,
        sabotage,
        ..Setup::SMALL
    };
    let mut world = World::new(seed, setup);
    let result = world.run_mix();
    let ms = world.now.ms_since(World::START);
    result.map_err(|why| format!("at {ms} ms: {why}"))?;
    Ok(world.followers.effective)
}

#[test]
fn each_kind_of_request_has_the_same_result_through_a_follower() {
    let runs = crate::run_seeds(8, |seed| run(seed, None));
    let mut missing = BTreeSet::from_iter(KINDS);
    missing.retain(|kind| !runs.iter().any(|run| run.contains(kind)));
    // Some kinds need a rare state, so a change of the product may take them out of the first runs.
    for seed in (40..200).step_by(8) {
        if missing.is_empty() || !crate::expects_rare_events() {
            return;
        }
        let run = run(seed, None).unwrap_or_else(|why| panic!("ORC_SIM_SEED={seed} fails {why}"));
        missing.retain(|kind| !run.contains(kind));
    }
    assert!(
        missing.is_empty(),
        "no follower has forwarded {missing:?} with an effect"
    );
}

#[test]
#[ignore = "slow"]
fn every_sabotage_of_requests_is_caught() {
    for (sabotage, expect) in [
        // Its state or its answer to a request differs, whichever comes first.
        (Sabotage::RulesSeeWrappers, "a single manager"),
        (Sabotage::RollbacksScaleAll, "a rollback is refused"),
    ] {
        let caught = (0..20).find_map(|seed| run(seed, Some(sabotage)).err());
        assert!(
            caught.as_ref().is_some_and(|why| why.contains(expect)),
            "{sabotage:?}: {caught:?}"
        );
    }
}
