//! Deploys good and bad applications beside host faults, and compares orc's conclusions with the truth.

mod apps;
mod roles;

use cluster::convergence::{Convergence, Goal, convergence};
use cluster::health::StackHealth;
use cluster::{
    ApplyStack, ChangeKind, History, Rollout, RolloutPhase, RolloutPolicy, RunAction, ServiceKey,
    StackName, StackSpec, TaskId, Timestamp,
};
use serde_json::{Value, json};

pub(crate) use self::apps::App;
use self::apps::{CATALOG, Kind};
use crate::check::Violation;
use crate::machine::HOST_CODE;
use crate::sabotage::Sabotage;
use crate::world::{Setup, World};

const MINUTE_MS: u64 = 60_000;

#[derive(Clone, Copy, Debug)]
enum Fault {
    KilledShim,
    Reboot,
    LostNode,
    EngineRestart,
    DatabaseRestart,
}

fn key(service: &str) -> ServiceKey {
    ServiceKey::new(&StackName("shop".to_owned()), service)
}

/// Returns the request of `orc up --wait --rollback`.
fn request(services: &Value) -> ApplyStack {
    let project = json!({"name": "shop", "services": services, "volumes": {"data": {}}});
    let project = serde_json::from_value(project).expect("a project");
    let timeout = cluster::compose_spec::manifest::DEFAULT_TIMEOUT.to_std();
    ApplyStack {
        rollout: Some(RolloutPolicy::new(timeout, true)),
        ..ApplyStack::new(StackSpec::from_project(&project, &Default::default()).expect("a spec"))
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

    fn shop_history(&self) -> Option<&History> {
        self.leader_state().ok()?.histories.get(&key("").stack)
    }

    fn result_of(&self, number: u64) -> Option<Rollout> {
        Some(self.shop_history()?.revision(number)?.rollout.clone())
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
            }
            Fault::DatabaseRestart => self.submit(&ChangeKind::SetRun {
                services: vec![key("db")],
                action: RunAction::Restart(Default::default()),
            }),
        }
    }

    /// Runs until all nodes are back and the newest revision has its final result, or for half an hour.
    fn settle_shop(&mut self) -> Result<bool, Violation> {
        for _ in 0..360 {
            self.run_for(5_000)?;
            let is_settled = self
                .shop_history()
                .is_some_and(|history| history.phase() == RolloutPhase::Settled);
            if is_settled && self.agents.iter().all(|agent| agent.core.is_some()) {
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
        match self.result_of(2) {
            // These have no run that could crash.
            Some(Rollout::Succeeded) if matches!(kind, Kind::Init | Kind::Periodic) => Ok(()),
            Some(Rollout::Succeeded) => {
                self.converge(3 * MINUTE_MS, |world| world.check_views(false))
            }
            other => Err(format!("after a late failure, the result is {other:?}")),
        }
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
    services["app"]["image"] = first.image(1).into();
    services["db"]["image"] = database.image(1).into();
    if kind == Kind::Client {
        world.disconnect_clients();
    }
    world.deploy_shop(request(&services))?;
    if !world.settle_shop()? {
        return Err(format!(
            "the first release is {:?}: {services}",
            world.result_of(1)
        ));
    }

    let changes_database = world.rng.percent(40);
    if changes_database {
        services["db"]["image"] = database.image(2).into();
    }
    if !is_good || !changes_database || world.rng.percent(50) {
        services["app"]["image"] = app.image(2).into();
    }
    if world.has(Sabotage::EndlessWatches) {
        services["app"]["deploy"]["update_config"] = json!({"monitor": "24h"});
    }
    world.deploy_shop(request(&services))?;
    let fault = world
        .rng
        .choose(&[KilledShim, Reboot, LostNode, EngineRestart, DatabaseRestart]);
    let fault = Some(fault).filter(|_| world.rng.percent(70));
    world.within(55_000, move |world| {
        fault.into_iter().for_each(|fault| world.suffer(fault))
    });
    check_result(&mut world, kind, is_good)
        .map_err(|why| format!("{why}\n  {app:?}, {fault:?}, {nodes} nodes: {services}"))
}

fn check_result(world: &mut World, kind: Kind, is_good: bool) -> Result<(), Violation> {
    let is_settled = world.settle_shop()?;
    match world.result_of(2) {
        Some(Rollout::RolledBack(reason)) if is_good => {
            return Err(format!("a good release was rolled back: {reason}"));
        }
        Some(Rollout::RolledBack(_)) => {}
        other if !is_good => return Err(format!("a bad release is {other:?}")),
        _ => {}
    }
    world.converge(3 * MINUTE_MS, |world| world.check_views(true))?;
    if is_good {
        world.check_late_failure(kind)?;
    }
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
    for (sabotage, run, expected) in [
        (
            Sabotage::HiddenHostFaults,
            run as Run,
            "a good release was rolled back",
        ),
        (Sabotage::EndlessWatches, run, "after a late failure"),
        (
            Sabotage::UncheckedRollbacks,
            roles::run,
            "a privileged container",
        ),
    ] {
        let mut seeds = (0..200).map(|round| round * CATALOG.len() as u64);
        let caught = seeds.find_map(|seed| run(seed, Some(sabotage)).err());
        assert!(
            caught.as_ref().is_some_and(|why| why.contains(expected)),
            "{sabotage:?}: {caught:?}"
        );
    }
}
