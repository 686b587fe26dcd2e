//! Runs random commands and edits with orc and with the real Docker Compose.
//!
//! One scenario gives each program its own engine and compares the results. In another one, they take turns on one
//! orc engine. A third one tries each flag of each command.
//!
//! | variable | default | meaning |
//! |---|---|---|
//! | `ORC_WALK_SEED` | 1 | the first seed |
//! | `ORC_WALK_SEEDS` | 1 | the number of sequences, each with the next seed |
//! | `ORC_WALK_STEPS` | 25 | the steps of each sequence |
//! | `ORC_WALK_TRIES` | 200 | the most sequences to try in search of a shorter one that fails |

#![allow(clippy::print_stdout, reason = "the test runner captures the output")]

mod file;
mod flags;
mod mixed;
mod pair;
mod side;
mod steps;

use std::time::Instant;

use self::pair::Pair;
use self::steps::Step;
use crate::support::{Dockerd, Machine, number_from};

fn number(name: &str, default: u64) -> u64 {
    number_from(name).unwrap_or(default)
}

/// Removes ever smaller runs of steps, as long as `failure` still returns the index of a step that fails.
fn shrink<T: Clone>(
    mut steps: Vec<T>,
    mut tries: u64,
    mut failure: impl FnMut(&[T]) -> Option<usize>,
) -> Vec<T> {
    let mut size = steps.len().div_ceil(2);
    loop {
        let (length, mut start) = (steps.len(), 0);
        while start + 1 < steps.len() && tries > 0 {
            tries -= 1;
            let mut shorter = steps.clone();
            shorter.drain(start..(start + size).min(steps.len() - 1));
            match failure(&shorter) {
                Some(last) => steps = shorter[..=last].to_vec(),
                None => start += size,
            }
        }
        if size == 1 && steps.len() == length {
            return steps;
        }
        size = size.div_ceil(2);
    }
}

fn text(steps: &[Step]) -> String {
    Vec::from_iter(steps.iter().map(Step::to_string)).join("; ")
}

/// Walks the steps of each seed, and fails with the shortest sequences that show a problem.
fn check_seeds(
    steps_of: fn(u64, u64) -> Vec<Step>,
    mut walk: impl FnMut(&[Step]) -> Result<(), (usize, String)>,
) {
    let (first, length) = (number("ORC_WALK_SEED", 1), number("ORC_WALK_STEPS", 25));
    let mut failed = Vec::new();
    for seed in first..first + number("ORC_WALK_SEEDS", 1) {
        let (steps, start) = (steps_of(seed, length), Instant::now());
        let Err((last, mut problem)) = walk(&steps) else {
            let time = start.elapsed();
            println!("seed {seed} passes in {time:.1?}: {}", text(&steps));
            continue;
        };
        println!("seed {seed} fails: {}\n{problem}", text(&steps[..=last]));
        let tries = number("ORC_WALK_TRIES", 200);
        let shortest = shrink(steps[..=last].to_vec(), tries, |steps| {
            let (last, found) = walk(steps).err()?;
            problem = found;
            Some(last)
        });
        failed.push(format!("seed {seed}: {}\n{problem}", text(&shortest)));
    }
    assert!(
        failed.is_empty(),
        "the shortest sequences:\n{}",
        failed.join("\n\n")
    );
}

#[test]
#[ignore = "downloads Docker"]
fn random_commands_end_as_with_docker_compose() {
    let machines = [Machine::new("walk"), Machine::new("walk-docker")];
    let _docker = Dockerd::start(&machines[1]);
    let mut pair = Pair::new(&machines[0], &machines[1]);
    check_seeds(steps::for_both, |steps| pair.walk(steps));
    pair.reset();
}

#[test]
#[ignore = "downloads Docker"]
fn random_turns_of_orc_and_compose_never_run_a_service_twice() {
    check_seeds(steps::alternating, mixed::walk);
}

#[test]
#[ignore = "downloads Docker"]
fn each_flag_in_each_position_ends_as_with_docker_compose() {
    let machines = [Machine::new("flags"), Machine::new("flags-docker")];
    let _docker = Dockerd::start(&machines[1]);
    let differences = flags::differences(&machines[0], &machines[1]);
    assert!(differences.is_empty(), "{}", differences.join("\n\n"));
}

#[test]
fn shrinking_keeps_only_the_steps_that_a_failure_needs() {
    let failure = |steps: &[u32]| {
        let last = steps.iter().position(|step| *step == 20)?;
        [3, 11]
            .iter()
            .all(|step| steps.contains(step))
            .then_some(last)
    };
    assert_eq!(shrink(Vec::from_iter(0..=20), 200, failure), [3, 11, 20]);
}

#[test]
fn the_manual_gives_a_reason_for_each_tolerated_difference() {
    let calls = include_str!("pair.rs").split("tolerate(\"").skip(1);
    let phrases = Vec::from_iter(calls.filter_map(|rest| rest.split('"').next()));
    assert!(!phrases.is_empty());
    phrases.into_iter().for_each(pair::tolerate);
}
