//! Kills the release `ORC_RECORD` at random points of `tests/upgrade/workload.sh`, and copies its data directory each time.
//!
//! The copies go to the directory `killed` beside the release's binary, where `tests/upgrade/run.sh` picks them up.

use std::fs;
use std::path::PathBuf;

use super::program_of;
use super::record::{install, recorded_release};
use crate::support::{Cluster, GitServer, Machine, Outcome, Random, eventually, number_from};

const WORKLOAD: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/upgrade/workload.sh");
/// The time limit of a step that should finish.
const PATIENCE_MS: usize = 120_000;
/// An interrupted step runs for at most this long.
const INTERRUPTION_MS: usize = 4_000;

/// Takes steps on a machine.
struct Workload<'a> {
    machine: &'a Machine,
    git: GitServer<'a>,
    random: Random,
}

impl<'a> Workload<'a> {
    fn new(machine: &'a Machine, git_address: &str, seed: u64) -> Self {
        machine.install_local_ssh();
        machine
            .shell(&format!("ln -s {} /run/ssh/orc", machine.orc_path()))
            .ok();
        Self {
            machine,
            git: GitServer::new(machine, git_address),
            random: Random::new(seed + number_from("ORC_RECORD_SEED").unwrap_or(0)),
        }
    }

    fn script(&self, arguments: &str, limit_ms: usize) -> Outcome {
        let (url, seconds) = (&self.git.url, limit_ms as f64 / 1000.0);
        self.machine.shell(&format!(
            "PATH=/run/ssh:$PATH GIT_URL={url} timeout -s KILL {seconds} {WORKLOAD} {arguments} 2>&1"
        ))
    }

    /// Returns all steps of the release in a random order.
    fn steps(&mut self) -> Vec<String> {
        let listed = self.script("steps", PATIENCE_MS);
        let mut steps = Vec::from_iter(listed.ok().split_whitespace().map(str::to_owned));
        for last in 1..steps.len() {
            steps.swap(last, self.random.below(last + 1));
        }
        steps
    }

    #[allow(clippy::print_stdout, reason = "shows why a recording lacks something")]
    fn take(&mut self, step: &str, limit_ms: usize) {
        let seed = self.random.below(30_000);
        println!("{}", self.script(&format!("{step} {seed}"), limit_ms));
    }

    /// Begins a step, and returns while the engine is still working on it.
    fn interrupt(&mut self, step: &str) {
        let limit_ms = 100 + self.random.below(INTERRUPTION_MS);
        self.take(step, limit_ms);
    }
}

fn kill_engine(machine: &Machine) {
    eventually("no engine runs", || {
        let Some(engine) = machine.engine() else {
            return true;
        };
        // It may just have exited because it was idle.
        machine.shell(&format!(
            "kill -KILL {engine}; while [ -e /proc/{engine} ]; do sleep 0.01; done"
        ));
        false
    });
}

/// Copies the files that survive a power failure, except for caches and for the copies of orc's binary in images.
fn copy_data(machine: &Machine, name: &str) {
    let copy: PathBuf = program_of(&recorded_release()).with_file_name(format!("killed/{name}"));
    let _ = fs::remove_dir_all(&copy);
    fs::create_dir_all(&copy).expect("create the directory");
    machine
        .shell(&format!(
            "cd /run/data/ && find ./images -type f -size +5M >/run/binaries
            tar -c --one-file-system --exclude ./run --exclude ./restic --exclude ./engine.log -X /run/binaries . | tar -x -C {}",
            copy.display()
        ))
        .ok();
}

#[test]
#[ignore = "run by `tests/upgrade/run.sh record COMMIT`"]
fn a_single_machine_is_killed_during_and_after_commands() {
    for run in 1..=2 {
        let machine = Machine::new("record-killed");
        install(&machine, &recorded_release());
        machine.install_restic();
        let mut workload = Workload::new(&machine, "127.0.0.1:3000", run);
        for (number, step) in workload.steps().iter().enumerate() {
            if workload.random.below(3) == 0 {
                workload.interrupt(step);
                kill_engine(&machine);
                copy_data(&machine, &format!("machine{run}-{number:02}-during-{step}"));
            }
            workload.take(step, PATIENCE_MS);
            kill_engine(&machine);
            copy_data(&machine, &format!("machine{run}-{number:02}-after-{step}"));
        }
    }
}

/// The managers join at different times, so they save their rows at different entries. One of them misses the last steps.
#[test]
#[ignore = "run by `tests/upgrade/run.sh record COMMIT`"]
fn three_managers_are_killed_one_after_the_other() {
    let cluster = Cluster::machines("record-killed", 3);
    for node in 1..=3 {
        install(cluster.on(node), &recorded_release());
    }
    cluster.create_with_managers(3, 0);
    let mut workload = Workload::new(cluster.on(1), "10.0.0.11:3000", 3);
    for step in ["git_push", "secrets"] {
        workload.take(step, PATIENCE_MS);
    }

    // Another manager takes over, so that the requests of `n1` are forwarded from now on.
    workload.interrupt("update");
    kill_engine(cluster.on(1));
    eventually("another manager leads", || cluster.leader(2) != 1);
    cluster.on(1).run("ls").ok();
    cluster.becomes_healthy(1, 3);
    workload.take("rollback", PATIENCE_MS);

    let follower = if cluster.leader(1) == 2 { 3 } else { 2 };
    kill_engine(cluster.on(follower));
    for step in ["volumes", "refusals"] {
        workload.take(step, PATIENCE_MS);
    }
    workload.interrupt("update");
    for node in 1..=3 {
        kill_engine(cluster.on(node));
    }
    for node in 1..=3 {
        copy_data(cluster.on(node), &format!("cluster-n{node}"));
    }
}
