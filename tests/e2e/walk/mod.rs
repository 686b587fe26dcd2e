//! Applies the same random commands and edits to orc and to Docker Compose, and compares the results after each step.
//!
//! | variable | default | meaning |
//! |---|---|---|
//! | `ORC_WALK_SEED` | 1 | the first seed |
//! | `ORC_WALK_SEEDS` | 2 | the number of sequences, each with the next seed |
//! | `ORC_WALK_STEPS` | 25 | the steps of each sequence |
//! | `ORC_WALK_TRIES` | 200 | the most sequences to try in search of a shorter one that fails |

#![allow(clippy::print_stdout, reason = "the test runner captures the output")]

mod pair;
mod side;
mod steps;

use self::pair::Pair;
use self::steps::Step;
use crate::support::{Dockerd, Machine};

fn number(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |text| text.parse().expect("a number"))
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

#[test]
#[ignore = "downloads Docker"]
fn random_commands_end_as_with_docker_compose() {
    let machines = [Machine::new("walk"), Machine::new("walk-docker")];
    let _docker = Dockerd::start(&machines[1]);
    let mut pair = Pair::new(&machines[0], &machines[1]);
    let (first, length) = (number("ORC_WALK_SEED", 1), number("ORC_WALK_STEPS", 25));
    let mut failed = Vec::new();
    for seed in first..first + number("ORC_WALK_SEEDS", 2) {
        let steps = steps::random(seed, length);
        let Err((last, mut difference)) = pair.walk(&steps) else {
            println!("seed {seed}: {length} steps without a difference");
            continue;
        };
        println!("seed {seed} fails: {}\n{difference}", text(&steps[..=last]));
        let tries = number("ORC_WALK_TRIES", 200);
        let shortest = shrink(steps[..=last].to_vec(), tries, |steps| {
            let (last, found) = pair.walk(steps).err()?;
            difference = found;
            Some(last)
        });
        failed.push(format!("seed {seed}: {}\n{difference}", text(&shortest)));
    }
    pair.reset();
    assert!(
        failed.is_empty(),
        "the shortest sequences:\n{}",
        failed.join("\n\n")
    );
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
