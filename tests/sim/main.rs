//! Simulates a cluster with faults. The cores of the manager and the agents are real; disks,
//! networks and containers are simulated. The same seed gives the same run. `ORC_SIM_SEED=7`
//! repeats one seed, and `ORC_SIM_SEEDS=1000` runs more of them.

mod agents;
mod check;
mod faults;
mod git;
mod group;
mod machine;
mod managers;
mod rng;
mod user;
mod world;

use std::collections::BTreeMap;

use world::{Sabotage, World};

const SEEDS: u64 = 200;

fn number(name: &str) -> Option<u64> {
    std::env::var(name)
        .ok()
        .map(|text| text.parse().expect("a number"))
}

/// Returns the seeds that the environment asks for, or else the first `count`.
fn seeds(count: u64) -> Vec<u64> {
    match number("ORC_SIM_SEED") {
        Some(seed) => vec![seed],
        None => (0..number("ORC_SIM_SEEDS").unwrap_or(count)).collect(),
    }
}

#[test]
fn all_requests_are_fulfilled_despite_faults() {
    run_seeds(SEEDS, |seed| World::new(seed, None).run().map(drop));
}

/// Runs the seeds that the environment selects, or else `count` of them, on all processors.
fn run_seeds(count: u64, run: fn(u64) -> Result<(), String>) {
    let seeds = seeds(count);
    let threads = std::thread::available_parallelism()
        .map_or(1, usize::from)
        .min(seeds.len());
    let failures: Vec<String> = std::thread::scope(|scope| {
        let parts: Vec<_> = (0..threads)
            .map(|part| {
                let mine: Vec<u64> = seeds.iter().copied().skip(part).step_by(threads).collect();
                scope.spawn(move || -> Vec<String> {
                    let fails =
                        |seed: u64| run(seed).err().map(|why| format!("seed {seed}: {why}"));
                    mine.into_iter().filter_map(fails).collect()
                })
            })
            .collect();
        parts
            .into_iter()
            .flat_map(|part| part.join().expect("no panic in a core"))
            .collect()
    });
    assert!(
        failures.is_empty(),
        "{} of {} worlds (repeat one with ORC_SIM_SEED=N):\n{}",
        failures.len(),
        seeds.len(),
        failures.join("\n")
    );
}

#[test]
fn the_same_seed_gives_the_same_run() {
    for seed in [1, 2, 3] {
        let run = || World::new(seed, None).run();
        assert_eq!(run(), run(), "seed {seed}");
    }
    assert_ne!(World::new(1, None).run(), World::new(2, None).run());
}

#[test]
fn every_kind_of_fault_occurs() {
    let mut tally: BTreeMap<&str, usize> = BTreeMap::new();
    for seed in 0..10 {
        for (name, count) in World::new(seed, None).run().expect("no violation").tally {
            *tally.entry(name).or_default() += count;
        }
    }
    assert_eq!(tally.len(), 10, "{tally:?}");
    assert!(tally.values().all(|count| *count > 0), "{tally:?}");
}

#[test]
fn a_broken_gate_is_caught() {
    let caught = World::new(1, Some(Sabotage::OpenGates))
        .run()
        .expect_err("a check notices the sabotage");
    assert!(caught.contains("started before"), "{caught}");
}

#[test]
fn a_duplicate_address_is_caught() {
    let caught = World::new(1, Some(Sabotage::OneAddress))
        .run()
        .expect_err("a check notices the sabotage");
    assert!(caught.contains("is used by"), "{caught}");
}
