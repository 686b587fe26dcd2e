//! Each fault at each step of a backup to a server for SFTP.
//!
//! `ORC_BACKUP_FAULTS=16` tries all pairs. By default, each fault meets one step.

use super::{has, job, put, store};
use crate::support::{Cluster, GitDaemon, Machine, conda, eventually, number_from};

/// The calls of `restic`, in their order.
const STEPS: [&str; 4] = [
    "the first pass",
    "the second pass",
    "the mark",
    "the removal of old backups",
];
const FAULTS: [&str; 4] = ["restic", "engine", "machine", "target"];

/// Installs a `restic` that stops itself before the call with the number in `stop-at`, and the settings of ssh.
fn prepare(machine: &Machine) {
    machine.install_restic();
    let (real, work) = (conda(&["restic"]).join("restic"), machine.work());
    let (real, work) = (real.display(), work.display());
    let script = format!(
        "#!/bin/sh
        case $RESTIC_REPOSITORY:$4 in */store:backup | */store:tag | */store:forget)
            echo >>{work}/calls
            if [ $(wc -l <{work}/calls) = \"$(cat {work}/stop-at)\" ]; then echo $$ >{work}/stopped; read go <{work}/go; fi
        esac
        exec {real} \"$@\""
    );
    machine.file("wrapper", &script).file("stop-at", "0");
    machine.shell("install wrapper /usr/local/sbin/restic").ok();
    super::trust_any_host(machine);
}

fn await_end(machine: &Machine) {
    eventually("the run ends", || {
        job(machine, "store/backup")["Running"] == false
    });
}

#[test]
#[ignore = "downloads an SSH server"]
fn a_fault_at_any_step_leaves_the_service_running_and_a_whole_backup() {
    let mut cluster = Cluster::machines("backup-faults", 2);
    let (far, machine) = (cluster.take_last(), cluster.on(1));
    let key = machine.shell("mkfifo go; ssh-keygen -qt ed25519 -N '' -f key; cat key.pub");
    far.file("served/authorized_keys", key.ok())
        .shell("mkdir served/vault")
        .ok();
    let serve = || GitDaemon::ssh(&far, "10.0.0.12:22");
    let mut target = Some(serve());
    prepare(machine);
    machine
        .run("backup target add vault sftp:git@10.0.0.12:vault")
        .ok();
    machine
        .compose(&store("keep: {last: 1}, max_pause: 20s"))
        .run("up -d --wait")
        .ok();
    let mut saved = "first".to_owned();
    put(machine, &saved);
    machine.run("backup run").ok();
    for round in 0..number_from("ORC_BACKUP_FAULTS").unwrap_or(4) as usize {
        let (machine, fault, step) = (cluster.on(1), FAULTS[round % 4], (round + round / 4) % 4);
        let value = format!("{fault}-at-{}", STEPS[step].replace(' ', "-"));
        put(machine, &value);
        machine
            .shell(&format!("rm -f calls stopped; echo {} >stop-at", step + 1))
            .ok();
        machine.run("job run -d store/backup").ok();
        eventually("the backup reaches the step", || {
            machine.shell("test -s stopped").code == 0
        });
        match fault {
            "restic" => _ = machine.shell("kill -KILL $(cat stopped)").ok(),
            "engine" => machine.kill_engine(),
            "machine" => {
                cluster.power_off(1);
                cluster.plug_in(1);
                prepare(cluster.on(1));
                cluster.on(1).run("ls").ok();
            }
            _ => {
                target = None;
                machine.shell("echo >go").ok();
            }
        }
        let machine = cluster.on(1);
        has(machine, &value);
        await_end(machine);
        target.get_or_insert_with(serve);
        // A new engine repeats the run. After the mark, the backup counts.
        let has_succeeded = job(machine, "store/backup")["LastResult"] == "succeeded";
        assert_eq!(
            has_succeeded,
            step == 3 || ["engine", "machine"].contains(&fault),
            "{value}"
        );
        if has_succeeded {
            saved = value;
        }
        put(machine, "unsaved");
        machine.run("backup restore store").ok();
        has(machine, &saved);
    }
    cluster.on(1).run("backup run").ok();
    assert_eq!(
        cluster
            .on(1)
            .run("backup ls --format {{.ID}}")
            .ok()
            .lines()
            .count(),
        1
    );
    super::leaves_nothing(cluster.take_last(), "vault");
}
