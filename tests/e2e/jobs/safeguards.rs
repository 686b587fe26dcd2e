//! The safeguards around restores and updates, and the ways past them.

use super::{add_directory, in_box, start_box};
use crate::support::{Machine, eventually};

#[test]
#[ignore = "slow"]
fn a_restore_does_not_carry_off_a_disk_inside_the_directory() {
    let machine = Machine::new("disk-inside");
    add_directory(&machine, "vault");
    machine
        .shell("mkdir -p media/videos && mount -t tmpfs none media/videos")
        .ok();
    start_box(&machine, ", './media:/media'", "");
    in_box(&machine, "echo film >/media/videos/one");
    machine.run("job run box/backup").ok();
    machine.run("backup restore box").exits(1).says("umount ");
    assert_eq!(
        machine.run("backup extract box /media/videos/one").ok(),
        "film"
    );
    machine.shell("umount media/videos").ok();
    machine.run("backup restore box").ok();
    assert_eq!(in_box(&machine, "cat /media/videos/one"), "film");
}

#[test]
#[ignore = "slow"]
fn a_rollback_with_data_after_an_automatic_one_undoes_only_the_failed_release() {
    let machine = Machine::new("data-after-rollback");
    add_directory(&machine, "vault");
    let first = start_box(&machine, "", ", before_update: true");
    machine.run("up -d --wait").ok();
    machine
        .compose(&first.replace("sleep 1000", "sleep 2000"))
        .run("up -d --wait")
        .ok();
    in_box(&machine, "echo second >/data/rows");
    let bad = first.replace("exec sleep 1000", "echo third >/data/rows; exit 1");
    machine
        .compose(&bad)
        .run("up -d --wait --rollback")
        .exits(1);
    assert_eq!(in_box(&machine, "cat /data/rows"), "third");
    machine
        .run("rollback --with-data --dry-run")
        .exits(0)
        .says(" of r2,")
        .never_says("nothing to do");
    machine.run("rollback --with-data -y").ok();
    assert_eq!(in_box(&machine, "cat /data/rows"), "second");
}

#[test]
#[ignore = "slow"]
fn an_update_saves_files_instead_of_a_dump_only_if_the_database_is_unhealthy() {
    let machine = Machine::new("unhealthy-dump");
    add_directory(&machine, "vault");
    let options =
        ", before_update: true, consistency: {dump: [echo, rows], load: [cat], covers: /data}";
    let unchecked = start_box(&machine, "", options);
    let checked =
        format!("{unchecked}    healthcheck: {{test: 'test ! -e /data/large', interval: 1s}}\n");
    machine.compose(&checked).run("up -d --wait").ok();
    in_box(&machine, "echo rows >/data/large");
    eventually("the database is unhealthy", || {
        machine.container("box")["Health"] == "unhealthy"
    });
    machine.compose(&unchecked).run("up -d --wait").ok();
    assert_eq!(
        machine.run("backup ls --format {{.Dump}}").ok(),
        "false\ntrue"
    );
    assert_eq!(machine.run("backup extract box /data/large").ok(), "rows");
}
