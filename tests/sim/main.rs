//! Simulates a cluster with faults. The cores of the managers and the agents are real; disks, networks, clocks and
//! containers are simulated. The same seed gives the same run.
//!
//! `ORC_SIM_SEED=7` repeats one seed and prints its steps. `ORC_SIM_SEEDS=2000` runs more of them, best with `--release`. `--nocapture`
//! shows what each seed chose.

#![allow(clippy::print_stdout, reason = "the test runner captures the output")]

mod agents;
mod backups;
mod catalog;
mod check;
mod data;
mod faults;
mod followers;
mod git;
mod jobs;
mod machine;
mod managers;
mod mix;
mod phases;
mod previews;
#[path = "../upgrade/relabel.rs"]
mod relabel;
mod replication;
mod resets;
mod rng;
mod rules;
mod runs;
mod sabotage;
mod sessions;
mod stores;
mod updates;
mod upgrade;
mod user;
mod world;

use std::collections::BTreeSet;
use std::time::Instant;

use cluster::{ApplyStack, ChangeKind, FileDigests, NetworkName, StackSpec};
use serde_json::json;
use world::{Setup, World};

/// The number of seeds without `ORC_SIM_SEEDS`.
const DEFAULT_SEEDS: u64 = 2;
/// The number of seeds that is sure to reach every fault and effect.
const SEEDS: u64 = 12;

/// The effects that some run must reach, besides all faults.
const EFFECTS: [&str; 8] = [
    "a write is lost",
    "a disk loses its data",
    "a snapshot arrives incomplete",
    "a lease ends",
    "a task is given up with its node",
    "a request is refused as stale",
    "a voter is lost forever",
    "a worker is lost forever",
];

fn number(name: &str) -> Option<u64> {
    std::env::var(name)
        .ok()
        .map(|text| text.parse().expect("a number"))
}

/// Returns whether enough seeds run to expect rare events. A change of the product can take such an event out of any
/// single run.
fn expects_rare_events() -> bool {
    number("ORC_SIM_SEED").is_none() && number("ORC_SIM_SEEDS").is_some_and(|count| count >= SEEDS)
}

/// Runs one in `step` of the seeds that the environment selects, on all processors.
fn run_seeds<T: Send>(step: usize, run: fn(u64) -> Result<T, String>) -> Vec<T> {
    run_at_least(0, step, run)
}

fn run_at_least<T: Send>(least: u64, step: usize, run: fn(u64) -> Result<T, String>) -> Vec<T> {
    let all = 0..number("ORC_SIM_SEEDS").unwrap_or(DEFAULT_SEEDS).max(least);
    let seeds = number("ORC_SIM_SEED")
        .map_or(all, |seed| seed..seed + 1)
        .step_by(step);
    let run = move |seed| {
        let result =
            std::panic::catch_unwind(|| run(seed)).unwrap_or_else(|_| Err("a panic".to_owned()));
        result.map_err(|why| format!("ORC_SIM_SEED={seed} fails {why}"))
    };
    let count = std::thread::available_parallelism().map_or(1, usize::from);
    let results: Vec<_> = std::thread::scope(|scope| {
        let parts = (0..count).map(|part| seeds.clone().skip(part).step_by(count));
        let threads: Vec<_> = parts
            .map(|seeds| scope.spawn(move || Vec::from_iter(seeds.map(run))))
            .collect();
        threads
            .into_iter()
            .flat_map(|thread| thread.join().expect("panics are caught"))
            .collect()
    });
    let failures = Vec::from_iter(
        results
            .iter()
            .filter_map(|result| result.as_ref().err().cloned()),
    );
    assert!(
        failures.is_empty(),
        "{} of {} runs:\n{}",
        failures.len(),
        results.len(),
        failures.join("\n")
    );
    results.into_iter().flatten().collect()
}

fn run(seed: u64, setup: Setup) -> Result<World, String> {
    println!("seed {seed}: {setup:?}");
    let mut world = World::new(seed, setup);
    world.run().map(|()| world)
}

#[test]
fn a_cluster_survives_all_faults() {
    let runs = run_seeds(1, |seed| Ok(run(seed, Setup::choose(seed))?.occurred));
    let occurred = BTreeSet::from_iter(runs.iter().flatten());
    let faults = faults::FAULTS
        .iter()
        .chain(&faults::MANAGER_FAULTS)
        .map(|(name, _)| name);
    let missing = Vec::from_iter(
        faults
            .chain(&EFFECTS)
            .filter(|name| !occurred.contains(name)),
    );
    assert!(
        missing.is_empty() || !expects_rare_events(),
        "no run has reached {missing:?}"
    );
}

#[test]
fn a_cluster_with_one_manager_survives_all_faults() {
    run_seeds(2, |seed| run(seed, Setup::SMALL).map(drop));
}

#[test]
fn managers_whose_disks_go_back_in_time_catch_up() {
    let restores = run_seeds(2, |seed| {
        let mut world = World::new(
            seed,
            Setup {
                managers: 3,
                loses_disks: true,
                ..Setup::SMALL
            },
        );
        world.faults = true;
        world.create_secrets();
        for _ in 0..10 {
            faults::disk_goes_back_in_time(&mut world);
            world.run_for(6_000)?;
        }
        world.heal()?;
        Ok(world.checks.group.restored_members.len())
    });
    assert!(
        restores.iter().any(|count| *count > 0) || !expects_rare_events(),
        "no disk was restored"
    );
}

#[test]
fn each_proxy_knows_the_ready_replicas_after_all_faults() {
    run_seeds(4, |seed| {
        let setup = Setup {
            managers: 3,
            has_routes: true,
            ..Setup::SMALL
        };
        run(seed, setup).map(drop)
    });
}

/// In this run, a machine reboots between the removal of a volume and that of its last task.
#[test]
#[ignore = "slow"]
fn a_removed_volume_does_not_return_after_a_reboot() {
    run(1451, Setup::choose(1451)).unwrap();
}

/// Also prints the speed for `benches/scale.sh`.
#[test]
#[ignore = "slow"]
fn the_same_seed_gives_the_same_trace() {
    let (began, mut simulated_ms) = (Instant::now(), 0);
    let traces = [1, 2, 1, 2].map(|seed| {
        let world = run(
            seed,
            Setup {
                managers: 3,
                ..Setup::choose(seed)
            },
        )
        .unwrap();
        simulated_ms += world.now.ms_since(World::START);
        world.trace
    });
    println!(
        "simulated seconds per second: {}",
        u128::from(simulated_ms) / began.elapsed().as_millis()
    );
    assert_eq!(traces[..2], traces[2..]);
    assert_ne!(traces[0], traces[1]);
}

#[test]
#[ignore = "slow"]
fn no_address_is_in_use_after_10000_starts_and_stops() {
    const REPLICAS: usize = 25;
    let mut world = World::new(
        1,
        Setup {
            nodes: 2,
            ..Setup::SMALL
        },
    );
    world.checks.group.applies_entries_once = true;
    world.run_for(2_000).unwrap();
    for replicas in [REPLICAS, 0].repeat(10_000 / REPLICAS) {
        let web = json!({"image": "web", "scale": replicas, "stop_grace_period": "0s"});
        let project =
            serde_json::from_value(json!({"name": "shop", "services": {"web": web}})).unwrap();
        let spec = StackSpec::from_project(&project, &FileDigests::default()).unwrap();
        world.submit(&ChangeKind::ApplyStack(Box::new(ApplyStack::new(spec))));
        let is_done = |world: &mut World| {
            let state = world.leader_state()?;
            let running = state
                .tasks
                .values()
                .filter(|task| task.is_running())
                .count();
            let addresses = state.used_addresses(&NetworkName("shop_default".into()));
            let is_done = running == replicas && addresses.is_some() == (replicas > 0);
            is_done
                .then_some(())
                .ok_or_else(|| format!("{running} tasks run, and {addresses:?} are in use"))
        };
        world.converge(30_000, is_done).unwrap();
    }
    assert!(world.leader_state().unwrap().task_count >= 10_000);
    assert!(
        world
            .agents
            .iter()
            .all(|agent| agent.machine.namespaces.is_empty())
    );
}
