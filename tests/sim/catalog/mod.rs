//! Deploys good and bad applications beside host faults, and compares orc's conclusions with the truth.

mod apps;
mod roles;
mod visitors;

use cluster::convergence::{Convergence, Goal, convergence};
use cluster::health::StackHealth;
use cluster::problems::Problem;
use cluster::{
    ApplyStack, Availability, ChangeKind, FileDigests, History, ResourceAction, Rollout,
    RolloutPhase, RolloutPolicy, RunAction, ServiceKey, StackName, StackSpec, StoredFile, TaskId,
    Timestamp,
};
use serde_json::{Value, json};

pub(crate) use self::apps::App;
use self::apps::{CATALOG, Kind, PORT, route};
pub(crate) use self::visitors::Visits;
use crate::check::Violation;
use crate::machine::HOST_CODE;
use crate::sabotage::Sabotage;
use crate::world::{Setup, World};

const MINUTE_MS: u64 = 60_000;
/// The time after a deployment in which a fault occurs.
const FAULT_MS: u64 = 55_000;
/// The external secret of the application.
const SECRET: &str = "secret/key";

#[derive(Clone, Copy, Debug)]
enum Fault {
    KilledShim,
    Reboot,
    LostNode,
    EngineRestart,
    DatabaseRestart,
    Drain,
    Rotation,
}

fn key(service: &str) -> ServiceKey {
    ServiceKey::new(&StackName("shop".to_owned()), service)
}

/// Returns the request of `orc up --wait --rollback`.
fn request(services: &Value) -> ApplyStack {
    let project = json!({"name": "shop", "services": services, "volumes": {"data": {}, "pages": {}}, "secrets": {"key": {"external": true}}});
    let files = FileDigests {
        secrets: [("key".to_owned(), SECRET.to_owned())].into(),
        ..FileDigests::default()
    };
    let project = serde_json::from_value(project).expect("a project");
    let timeout = cluster::compose_spec::manifest::DEFAULT_TIMEOUT.to_std();
    ApplyStack {
        rollout: Some(RolloutPolicy::new(timeout, true)),
        ..ApplyStack::new(StackSpec::from_project(&project, &files).expect("a spec"))
    }
}

impl World {
    fn quiet(seed: u64, nodes: usize, sabotage: Option<Sabotage>) -> Result<Self, Violation> {
        let mut world = Self::new(
            seed,
            Setup {
                nodes,
                sabotage,
                ..Setup::SMALL
            },
        );
        world.checks.group.applies_entries_once = true;
        world.run_for(5_000)?;
        Ok(world)
    }

    fn deploy_shop(&mut self, request: ApplyStack) -> Result<(), Violation> {
        self.submit(&ChangeKind::ApplyStack(Box::new(request)));
        self.run_for(100)
    }

    /// Deploys the first release, with its secret and its visitors.
    fn open_shop(&mut self, services: &Value, kind: Kind) -> Result<(), Violation> {
        let (key, file) = self.secret("leaked");
        self.submit(&ChangeKind::SetResource(ResourceAction::CreateFile {
            key,
            file,
        }));
        if kind == Kind::Client {
            self.disconnect_clients();
        }
        if services["app"].get("x-routes").is_some() {
            self.visit();
            self.judge_routes();
        }
        self.deploy_shop(request(services))?;
        let is_settled = self.settle_shop()?;
        is_settled.then_some(()).ok_or_else(|| {
            format!(
                "the first release is {:?}: {services}",
                self.newest_result()
            )
        })
    }

    fn shop_history(&self) -> Option<&History> {
        self.leader_state().ok()?.histories.get(&key("").stack)
    }

    fn newest_result(&self) -> Option<Rollout> {
        Some(self.shop_history()?.newest()?.rollout.clone())
    }

    fn rollback_reason(&self) -> Option<String> {
        let mut revisions = self.shop_history()?.revisions.iter();
        revisions.find_map(|revision| match &revision.rollout {
            Rollout::RolledBack(reason) => Some(reason.clone()),
            _ => None,
        })
    }

    fn secret(&self, content: &str) -> (String, StoredFile) {
        let file = StoredFile {
            digest: content.to_owned(),
            size: 0,
            created_at: self.now,
        };
        (SECRET.to_owned(), file)
    }

    /// Returns the running containers with their hosts.
    fn running_apps(&self) -> Vec<(usize, TaskId, Kind)> {
        let machines = self.agents.iter().map(|agent| &agent.machine).enumerate();
        let apps = machines.flat_map(|(host, machine)| {
            (machine.running())
                .filter_map(move |task| Some((host, task, machine.containers[&task].app()?.kind)))
        });
        apps.collect()
    }

    fn end_app(&mut self, host: usize, task: TaskId, code: i32) {
        self.agents[host].machine.plan_exit(task, 0, code);
        self.follow_machine(host);
    }

    /// Lets the clients exit that cannot reach a database, now and in the future.
    fn disconnect_clients(&mut self) {
        let apps = self.running_apps();
        for (client, task, _) in apps.iter().filter(|app| app.2 == Kind::Client) {
            let is_served = apps.iter().any(|(host, task, kind)| {
                *kind == Kind::Database
                    && self.are_connected(*client, *host)
                    && self.agents[*host].machine.containers[task].serves(self.now)
            });
            if !is_served {
                self.end_app(*client, *task, 1);
            }
        }
        self.within(800, Self::disconnect_clients);
    }

    fn suffer(&mut self, fault: Fault) {
        let apps = self.running_apps();
        let Some(&(host, task, _)) = apps.get(self.rng.index(apps.len().max(1))) else {
            return;
        };
        self.log(format_args!("{fault:?} on n{} ({task})", host + 1));
        match fault {
            Fault::KilledShim if self.has(Sabotage::HiddenHostFaults) => {
                self.end_app(host, task, 137)
            }
            Fault::KilledShim => self.end_app(host, task, HOST_CODE),
            Fault::EngineRestart => self.kill_engine(host, 10_000),
            Fault::Reboot | Fault::LostNode => {
                // Nothing is watched while the only manager is down.
                let is_lost = matches!(fault, Fault::LostNode) && host > 0;
                self.kill_engine(host, if is_lost { 8 * MINUTE_MS } else { 20_000 });
                self.agents[host].machine.reboot(self.now);
                self.checks.visits.forget(host);
            }
            Fault::DatabaseRestart => self.submit(&ChangeKind::SetRun {
                services: vec![key("db")],
                action: RunAction::Restart(Default::default()),
            }),
            Fault::Drain => {
                self.set_availability(host, Availability::Drained);
                self.later(8 * MINUTE_MS, move |world| {
                    world.set_availability(host, Availability::Active)
                });
            }
            Fault::Rotation => {
                let ((key, file), author) = (self.secret("rotated"), String::new());
                self.submit(&ChangeKind::SetResource(ResourceAction::UpdateFile {
                    key,
                    file,
                    author,
                }));
            }
        }
    }

    /// Runs until all nodes are back and the newest revision has its final result, or for half an hour.
    fn settle_shop(&mut self) -> Result<bool, Violation> {
        for _ in 0..360 {
            self.run_for(5_000)?;
            let is_settled = self
                .shop_history()
                .is_some_and(|history| history.phase() == RolloutPhase::Settled);
            let are_active = self.leader_state().is_ok_and(|state| {
                state
                    .nodes
                    .values()
                    .all(|node| node.member.availability == Availability::Active)
            });
            if is_settled && are_active && self.agents.iter().all(|agent| agent.core.is_some()) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Checks that `status`, `up --wait` and both counts of replicas say whether the application works.
    fn check_views(&self, works: bool) -> Result<(), Violation> {
        let (_, core) = self.leader().ok_or("there is no leader")?;
        let state = core.state();
        let view = state
            .stack_view(&key("").stack, core.waits())
            .ok_or("the stack is gone")?;
        let stored = state.replicas(
            &key("app"),
            state.service(&key("app")).ok_or("the service is gone")?,
        );
        let viewed = StackHealth::of(&view).replicas(&view.services["app"]);
        let mut problems = self.problems();
        problems.retain(|problem| match works {
            true => {
                problem.kind != cluster::problems::Kind::ReleaseRolledBack
                    && !problem.message.ends_with("keeps exiting with code 0")
            }
            false => problem.is_error(),
        });
        let answers = [
            problems.is_empty(),
            convergence(&view, &["app".to_owned()].into(), Goal::Healthy, self.now)
                == Convergence::Reached,
            stored.working() == stored.wanted,
            viewed.working() == viewed.wanted,
        ];
        (answers == [works; 4])
            .then_some(())
            .ok_or_else(|| format!("the views say {answers:?} instead of {works}: {problems:?}"))
    }

    /// Checks that the containers of the application run a release, with its static files and the present secret, and that
    /// requests work.
    fn check_containers(&self, image: &str) -> Result<(), Violation> {
        let secret = &self.leader_state()?.files[SECRET].digest;
        for (host, task, kind) in self.running_apps() {
            let machine = &self.agents[host].machine;
            let config = &machine.containers[&task].config;
            if matches!(kind, Kind::Database | Kind::Setup) {
                continue;
            }
            if !config.image.ends_with(image) {
                return Err(format!("{task} runs {} instead of {image}", config.image));
            }
            if !config
                .files
                .iter()
                .any(|file| file.content == secret.as_bytes())
            {
                return Err(format!("{task} has a revoked secret"));
            }
            let tag = |image: &str| image.rsplit(':').next().map(str::to_owned);
            let has_assets = config.mounts.iter().any(|mount| mount.target == "/pages");
            if has_assets && machine.assets.as_deref().and_then(tag) != tag(image) {
                return Err(format!("{image} serves the files of {:?}", machine.assets));
            }
        }
        match self.checks.visits.has_failed {
            true => Err("a request has failed".to_owned()),
            false => Ok(()),
        }
    }

    fn check_works(&mut self, image: &str) -> Result<(), Violation> {
        self.converge(3 * MINUTE_MS, |world| {
            world.check_containers(image)?;
            world.check_views(true)
        })
    }

    /// Makes all containers of the application crash, now and at each start.
    fn break_app(&mut self) {
        for agent in &mut self.agents {
            agent.machine.crashes_until = Timestamp(u64::MAX);
        }
        for (host, task, _) in self
            .running_apps()
            .into_iter()
            .filter(|app| app.2 != Kind::Database)
        {
            self.end_app(host, task, 1);
        }
    }

    /// Checks that a fault long after the watch is reported, but changes no result.
    fn check_late_failure(&mut self, kind: Kind) -> Result<(), Violation> {
        let silence_ms = if self.rng.percent(3) {
            120 * MINUTE_MS
        } else {
            1_000
        };
        self.run_for(silence_ms)?;
        self.break_app();
        self.run_for(30_000)?;
        match self.newest_result() {
            // These have no run that could crash.
            Some(Rollout::Succeeded) if matches!(kind, Kind::Init | Kind::Periodic) => Ok(()),
            Some(Rollout::Succeeded) => {
                self.converge(3 * MINUTE_MS, |world| world.check_views(false))
            }
            other => Err(format!("after a late failure, the result is {other:?}")),
        }
    }
}

/// Gives the application and its setup service the images of a release.
fn set_release(services: &mut Value, app: App, release: u8) {
    services["app"]["image"] = app.image(release).into();
    if let Some(assets) = services.get_mut("assets") {
        assets["image"] = App {
            kind: Kind::Setup,
            ms: 500,
        }
        .image(release)
        .into();
    }
    if app.kind == Kind::Misrouted {
        services["app"]["x-routes"] = route(PORT + 1);
    }
}

fn run(seed: u64, sabotage: Option<Sabotage>) -> Result<(), Violation> {
    use Fault::*;
    let (kind, least_ms, most_ms, is_good) = CATALOG[seed as usize % CATALOG.len()];
    let nodes = crate::rng::Rng::new(!seed).choose(&[1, 3]);
    let mut world = World::quiet(seed, nodes, sabotage)?;
    let app = App {
        kind,
        ms: world.rng.range(least_ms, most_ms),
    };
    let (mut services, database) = app.services(&mut world.rng);
    let first = if is_good {
        app
    } else {
        App {
            kind: Kind::Steady,
            ms: 0,
        }
    };
    set_release(&mut services, first, 1);
    services["db"]["image"] = database.image(1).into();
    world.open_shop(&services, kind)?;

    let changes_database = world.rng.percent(40);
    if changes_database {
        services["db"]["image"] = database.image(2).into();
    }
    if !is_good || !changes_database || world.rng.percent(50) {
        set_release(&mut services, app, 2);
    }
    if world.has(Sabotage::EndlessWatches) {
        services["app"]["deploy"]["update_config"] = json!({"monitor": "24h"});
    }
    world.deploy_shop(request(&services))?;
    let fault = world.rng.choose(&[
        KilledShim,
        Reboot,
        LostNode,
        EngineRestart,
        DatabaseRestart,
        Drain,
        Rotation,
    ]);
    let fault = world.rng.percent(80).then_some(fault);
    world.within(FAULT_MS, move |world| {
        fault.into_iter().for_each(|fault| world.suffer(fault))
    });
    world.run_for(FAULT_MS)?;
    let result = match is_good {
        true => check_good_release(
            &mut world,
            kind,
            services["app"]["image"].as_str().expect("an image"),
        ),
        false => {
            let may_forget =
                kind == Kind::Erroring && nodes == 1 && matches!(fault, Some(Reboot | LostNode));
            check_bad_release(&mut world, &first.image(1), may_forget)
        }
    };
    result.map_err(|why| format!("{why}\n  {app:?}, {fault:?}, {nodes} nodes: {services}"))
}

fn check_good_release(world: &mut World, kind: Kind, image: &str) -> Result<(), Violation> {
    let is_settled = world.settle_shop()?;
    if let Some(reason) = world.rollback_reason() {
        return Err(format!("a good release was rolled back: {reason}"));
    }
    world.check_works(image)?;
    world.check_late_failure(kind)?;
    check_end(world, is_settled)
}

/// `may_forget` is set if the only proxy that knows the route to have worked may restart before it has reported that.
fn check_bad_release(world: &mut World, image: &str, may_forget: bool) -> Result<(), Violation> {
    let is_settled = world.settle_shop()?;
    let is_reported = |problem: &Problem| problem.kind == cluster::problems::Kind::RouteBroken;
    if world.rollback_reason().is_some() {
        world.check_works(image)?;
    } else if !(may_forget && world.problems().iter().any(is_reported)) {
        return Err(format!("a bad release is {:?}", world.newest_result()));
    }
    check_end(world, is_settled)
}

fn check_end(world: &World, is_settled: bool) -> Result<(), Violation> {
    is_settled.then_some(()).ok_or_else(|| {
        format!(
            "the rollout does not end: {:?}",
            world.shop_history().map(History::phase)
        )
    })
}

#[test]
fn only_bad_releases_are_rolled_back() {
    crate::run_at_least(2 * CATALOG.len() as u64, 1, |seed| run(seed, None));
}

#[test]
#[ignore = "slow"]
fn wrong_rollbacks_are_caught() {
    type Run = fn(u64, Option<Sabotage>) -> Result<(), Violation>;
    let erroring = CATALOG
        .iter()
        .position(|entry| entry.0 == Kind::Erroring)
        .expect("an entry");
    for (sabotage, run, entry, expected) in [
        (
            Sabotage::HiddenHostFaults,
            run as Run,
            0,
            "a good release was rolled back",
        ),
        (Sabotage::EndlessWatches, run, 0, "after a late failure"),
        (Sabotage::UnjudgedRoutes, run, erroring, "a bad release"),
        (
            Sabotage::UncheckedRollbacks,
            roles::run,
            0,
            "a privileged container",
        ),
    ] {
        let mut seeds = (0..200).map(|round| (round * CATALOG.len() + entry) as u64);
        let caught = seeds.find_map(|seed| run(seed, Some(sabotage)).err());
        assert!(
            caught.as_ref().is_some_and(|why| why.contains(expected)),
            "{sabotage:?}: {caught:?}"
        );
    }
}
