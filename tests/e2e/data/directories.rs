//! A directory is known by what it is, not by the path that leads to it.

use super::{demo, files, stack};
use crate::jobs::{add_directory, problem_kinds};
use crate::support::Machine;

const REPLACED: &str = "still uses the files that were at";

/// Returns the backup rule of a service, which no schedule triggers.
fn backup(options: &str) -> String {
    format!("x-backup: {{to: vault, schedule: '0 0 29 2 *'{options}}}")
}

#[test]
#[ignore = "slow"]
fn a_replaced_directory_is_reported_and_fails_the_backup() {
    let machine = Machine::new("replaced-mount");
    // As on a host with systemd, a rootless engine must see later mounts.
    machine.shell("mount --make-rshared /").ok();
    add_directory(&machine, "vault");
    let db = format!("volumes: ['./data:/data', './conf:/conf'], {}", backup(""));
    machine
        .file("conf", "one")
        .compose(&stack(&[("db", &db)]))
        .run("up -d")
        .ok();
    let write = |path: &str| _ = demo(&machine, "db", &format!("write {path} new")).ok();
    write("/data/row");
    for (script, written, is_saved) in [
        ("mv data old; cp -a old data", "/data/row", false),
        (
            "mount -t tmpfs none data; echo x >data/other",
            "/data/row",
            false,
        ),
        ("sed -i s/one/two/ conf", "/data/row", true),
        ("sed -i s/two/three/ conf", "/conf", false),
    ] {
        let running = machine.container("db")["ID"].clone();
        machine.shell(script).ok();
        machine.run("up -d").exits(0).says(REPLACED);
        assert_eq!(machine.container("db")["ID"], running);
        assert_eq!(problem_kinds(&machine), "mount_replaced", "{script}");
        write(written);
        let saved = machine.run("backup run db");
        saved.exits((!is_saved).into());
        assert_eq!(saved.stderr.contains(REPLACED), !is_saved, "{script}");

        machine.run("-p shop cp db:/data saved").ok();
        machine.shell("grep new saved/row && rm -r saved").ok();
        machine.run("-p shop restart db").ok();
        machine.run("backup run db").ok();
        machine.run("up -d").exits(0).never_says(REPLACED);
        assert_eq!(problem_kinds(&machine), "");
    }
}

#[test]
#[ignore = "slow"]
fn a_restore_waits_for_the_missing_disk() {
    let mut machine = Machine::new("restore-no-disk");
    add_directory(&machine, "vault");
    machine.shell("mkdir disk; mount -t tmpfs none disk").ok();
    let db = format!("volumes: ['./disk/db:/data'], {}", backup(""));
    machine.compose(&stack(&[("db", &db)])).run("up -d").ok();
    demo(&machine, "db", "write /data/row kept").ok();
    machine.run("backup run db").ok();
    machine.run("engine shutdown").ok();
    machine.reboot();
    machine.install_restic();
    let refused = machine.run("up -d");
    refused.exits(1).says("no disk is mounted");
    refused.never_says("backup restore");
    let forget = format!("volume forget {}/disk/db", machine.work().display());
    machine
        .run("backup restore db")
        .exits(1)
        .says("is not mounted")
        .says(&forget);
    assert!(!machine.work().join("disk/db").exists());
    machine.run(&forget).ok();
    assert_eq!(files(&machine, "db", "/data"), "");
    machine.run("backup restore db").ok();
    assert_eq!(files(&machine, "db", "/data"), "row");
}
