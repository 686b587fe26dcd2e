//! Replacing a running container's files on the host is reported, and stops a backup only if that would lack writes.

use super::{demo, stack};
use crate::jobs::{add_directory, problem_kinds};
use crate::support::Machine;

const REPLACED: &str = "still uses the files that were at";
const BACKUP: &str = "x-backup: {to: vault, schedule: '0 0 29 2 *', before_update: true}";

fn machine_with_backups(name: &str) -> Machine {
    let machine = Machine::new(name);
    // As on a host with systemd, a rootless engine must see later mounts.
    machine.shell("mount --make-rshared /").ok();
    add_directory(&machine, "vault");
    machine
}

#[test]
#[ignore = "slow"]
fn a_release_can_replace_a_directory_that_its_container_only_reads() {
    let machine = machine_with_backups("replaced-release");
    let release = |number: u32| {
        let mounts = "volumes: ['data:/data', './conf:/conf']";
        let db = format!("{mounts}, environment: {{RELEASE: {number}}}, {BACKUP}");
        machine.file("conf/settings", &number.to_string());
        machine.compose(&stack(&[("db", &db)])).run("up -d --wait")
    };
    release(1).ok();
    demo(&machine, "db", "write /data/row kept").ok();
    for (number, script) in [(2, "rm -r conf"), (3, "mv conf old")] {
        machine.shell(script).ok();
        release(number).ok();
        let settings = demo(&machine, "db", "cat /conf/settings");
        assert_eq!(settings.ok(), number.to_string());
    }

    machine.shell("mv conf older").ok();
    demo(&machine, "db", "write /conf/upload new").ok();
    release(4).exits(1).says(REPLACED);
    machine.run("-p shop restart db").ok();
    release(4).ok();
}

#[test]
#[ignore = "slow"]
fn a_disk_that_hides_files_in_a_mount_or_a_volume_is_reported() {
    let machine = machine_with_backups("replaced-disks");
    machine.shell("mkdir -p files/up files/empty device").ok();
    let db = format!("volumes: ['./files:/files', 'data:/data'], {BACKUP}");
    let device = machine.work().join("device");
    let options = format!("{{type: none, o: bind, device: {}}}", device.display());
    let file = stack(&[("db", &db), ("app", "volumes: ['more:/more']")]);
    let file = file.replace("more: }", &format!("more: {{driver_opts: {options}}}}}"));
    machine.compose(&file).run("up -d").ok();
    machine.shell("mount -t tmpfs none files/empty").ok();
    machine.run("up -d").exits(0).never_says(REPLACED);

    for (directory, service, path) in [
        ("files/up", "db", "/files/up/row"),
        ("device", "app", "/more/row"),
        ("$ORC_DATA_DIR/volumes/shop_data", "db", "/data/row"),
    ] {
        demo(&machine, service, &format!("write {path} old")).ok();
        let copy = format!("cp -a {directory} copy; mount -t tmpfs none {directory}");
        let script = format!("{copy}; cp -a copy/. {directory}; rm -r copy");
        machine.shell(&script).ok();
        machine.run("up -d").exits(0).says(REPLACED);
        assert_eq!(problem_kinds(&machine), "mount_replaced", "{directory}");
        machine.run("backup run db").ok();
        demo(&machine, service, &format!("write {path} new")).ok();
        if service == "db" {
            machine.run("backup run db").exits(1).says(REPLACED);
        }
        machine.run(&format!("-p shop restart {service}")).ok();
        machine.run("backup run db").ok();
        assert_eq!(problem_kinds(&machine), "", "{directory}");
    }
}

#[test]
#[ignore = "slow"]
fn a_deleted_directory_is_reported_and_gets_no_incomplete_backup() {
    let machine = machine_with_backups("deleted-mount");
    let release = |number: u32| {
        let common = format!("environment: {{RELEASE: {number}}}, {BACKUP}");
        let db = format!("volumes: ['data:/data', './logs:/logs'], {common}");
        let web = format!("volumes: ['./uploads:/uploads'], {common}");
        let file = stack(&[("db", &db), ("web", &web)]);
        machine.compose(&file).run("up -d --wait")
    };
    release(1).ok();
    demo(&machine, "db", "write /data/row kept").ok();
    demo(&machine, "db", "write /logs/today x").ok();
    demo(&machine, "web", "write /uploads/photo x").ok();
    machine.shell("rm -r logs uploads").ok();
    assert!(problem_kinds(&machine).contains("mount_replaced"));
    release(1).exits(0).says("orc -p shop restart web");
    machine.run("backup run db").exits(1).says("/logs");

    machine.run("-p shop restart").ok();
    assert!(!problem_kinds(&machine).contains("mount_replaced"));
    demo(&machine, "web", "write /uploads/photo x").ok();
    machine.run("backup run db").ok();
    release(2).ok();
}
