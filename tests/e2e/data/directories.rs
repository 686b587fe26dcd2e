//! A directory is known by what it is, not by the path that leads to it.

use super::{demo, files, stack};
use crate::jobs::{add_directory, problem_kinds};
use crate::support::Machine;

const DATABASE: &str = "volumes: ['./data:/var/lib/mysql']";
const IN_USE: &str = "another stack runs a database server in the directory";
const REPLACED: &str = "still uses the files that were at";

/// Returns the backup rule of a service, which no schedule triggers.
fn backup(options: &str) -> String {
    format!("x-backup: {{to: vault, schedule: '0 0 29 2 *'{options}}}")
}

#[test]
fn a_renamed_project_gets_no_second_database_server() {
    let machine = Machine::new("renamed-database");
    machine.file("shop/compose.yaml", &stack(&[("db", DATABASE)]));
    machine.run("-f shop/compose.yaml up -d").ok();
    demo(&machine, "db", "write /var/lib/mysql/row kept").ok();
    machine.kill_engine();
    machine.shell("mv shop store").ok();
    let store = |line: &str| machine.run(&format!("-p store -f store/compose.yaml {line}"));
    let refused = store("up -d");
    refused.exits(1).says(IN_USE).says("starts automatically");
    store("run --rm db demo exit 0").ok();
    machine.run("-p shop down").ok();
    store("up -d").ok();
    assert_eq!(store("exec -T db demo cat /var/lib/mysql/row").ok(), "kept");
    store("down").ok();
}

#[test]
#[ignore = "slow"]
fn other_engines_and_links_get_no_second_server_but_tools_can_share_the_files() {
    let machine = Machine::new("linked-database");
    machine
        .compose(&stack(&[("db", DATABASE), ("twin", DATABASE)]))
        .run("up -d")
        .ok();
    machine.shell("mkdir other; ln -s ../data other/data").ok();
    let other = |line: &str| machine.run(&format!("-p other -f other/compose.yaml {line}"));
    for (more, is_refused) in [
        ("", true),
        ("command: [demo, serve]", false),
        ("deploy: {labels: {orc.many-writers: 'true'}}", false),
    ] {
        let file = stack(&[("db", &format!("{DATABASE}, {more}"))]);
        machine.file("other/compose.yaml", &file);
        let started = other("up -d");
        started.exits(is_refused.into());
        assert_eq!(started.stderr.contains(IN_USE), is_refused, "{more}");
        other("down").ok();
    }
    let orc = machine.orc_path();
    let second = |line: &str| machine.shell(&format!("ORC_DATA_DIR=$PWD/engine {orc} {line}"));
    let refused = second("up -d db");
    second("down").ok();
    second("engine shutdown").ok();
    refused.exits(1).says(IN_USE);
    // A database may lock its directory itself.
    machine.shell("flock -n data true").ok();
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
