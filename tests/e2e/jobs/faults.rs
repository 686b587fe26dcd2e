//! Faults during backups to an SFTP server.
//!
//! `ORC_BACKUP_FAULTS=16` tries all pairs. By default, each fault meets one step.

use super::{has, in_box, job, put, start_box, store};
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

/// Starts a service with backups to a small SFTP target. Its `ssh` is the script, which may call `/usr/bin/ssh`.
fn start_with_ssh(machine: &Machine, script: &str) -> GitDaemon {
    machine.install_restic();
    let key = machine.shell("ssh-keygen -qt ed25519 -N '' -f key; cat key.pub");
    machine
        .file("served/authorized_keys", key.ok())
        .shell("mkdir served/vault")
        .ok();
    let server = GitDaemon::ssh(machine, "127.0.0.1:22");
    super::trust_any_host(machine);
    // The server has its own mount namespace.
    machine
        .shell("ssh git@127.0.0.1 mount -t tmpfs -o size=13m none vault")
        .ok();
    machine.file("wrapper", &format!("#!/bin/bash\n{script}"));
    machine.shell("install wrapper /usr/local/sbin/ssh").ok();
    machine
        .run("backup target add vault sftp:git@127.0.0.1:vault")
        .ok();
    start_box(machine, "", ", keep: {last: 1}, consistency: live");
    server
}

#[test]
#[ignore = "downloads an SSH server"]
fn a_login_banner_does_not_hide_that_a_target_is_full() {
    crate::support::skip_own_setup();
    let machine = Machine::new("sftp-banner");
    let script = r#"echo 'Authorized use only.' >&2; exec /usr/bin/ssh "$@""#;
    let server = start_with_ssh(&machine, script);
    for _ in 0..3 {
        in_box(&machine, "head -c 5000000 /dev/urandom >/data/rows");
        machine.run("job run box/backup").ok();
    }
    drop(server);
    machine
        .run("job run box/backup")
        .exits(1)
        .says("the connection to sftp:");
}

#[test]
#[ignore = "downloads an SSH server"]
fn a_dropped_connection_is_not_damage() {
    crate::support::skip_own_setup();
    let machine = Machine::new("sftp-dropped");
    let script = format!(
        r#"[ -e {}/drop ] || exec /usr/bin/ssh "$@"
        exec 3<&0
        stdbuf -o0 head -c 2000000 < <(/usr/bin/ssh "$@" <&3 2>/dev/null)
        exit 255"#,
        machine.work().display()
    );
    let _server = start_with_ssh(&machine, &script);
    in_box(&machine, "head -c 5000000 /dev/urandom >/data/rows");
    machine.run("job run box/backup").ok();
    machine.file("drop", "");
    for command in ["backup check", "backup check --repair"] {
        machine
            .run(command)
            .exits(1)
            .says("the connection to sftp:")
            .never_says("damaged");
    }
    machine.shell("rm drop").ok();
    machine.run("job run box/backup").ok();
}
