//! Targets that are damaged, deleted, full or slow.

use super::{add_directory, in_box, job, leaves_nothing, start_box};
use crate::support::{Machine, eventually};

const REPOSITORY: &str = "vault/stacks/shop/box";

#[test]
#[ignore = "slow"]
fn damage_is_reported_and_no_new_backup_builds_on_it() {
    let machine = Machine::new("target-damaged");
    add_directory(&machine, "vault");
    start_box(&machine, "", ", keep: {last: 1}, consistency: live");
    in_box(
        &machine,
        "head -c 3000000 /dev/urandom | tee /data/lasting | tr a b >/data/gone",
    );
    let sum = in_box(&machine, "md5sum /data/lasting");
    machine.run("job run box/backup").ok();
    in_box(&machine, "rm /data/gone");
    machine
        .shell(&format!(
            "find {REPOSITORY}/data -size +100k -type f -delete"
        ))
        .ok();

    machine
        .run("backup check")
        .exits(1)
        .says("`shop/box`: the repository is damaged");
    machine.run("status").says("vault/check");
    machine
        .run("job run box/backup")
        .exits(1)
        .says("uploaded again in full");
    machine.run("backup restore box").ok();
    assert_eq!(in_box(&machine, "md5sum /data/lasting"), sum);
    machine.run("backup check --repair").exits(0).says("intact");
    assert_eq!(
        machine.run("backup ls --format {{.Damaged}}").ok(),
        "false\ntrue"
    );
    machine.run("job run box/backup").ok();

    machine.shell(&format!("rm -r {REPOSITORY}")).ok();
    machine.run("backup check").exits(1).says("has disappeared");
    machine
        .run("job run box/backup")
        .exits(1)
        .says("earlier ones have disappeared");
    machine.run("job run box/backup").ok();
    leaves_nothing(machine, "vault");
}

#[test]
#[ignore = "slow"]
fn corrupt_data_stops_retention_until_it_is_repaired() {
    let machine = Machine::new("target-corrupt");
    add_directory(&machine, "vault");
    start_box(&machine, "", ", keep: {last: 1}, consistency: live");
    in_box(&machine, "head -c 3000000 /dev/urandom >/data/rows");
    machine.run("job run box/backup").ok();
    let pack = format!("$(find {REPOSITORY}/data -size +100k -type f)");
    machine
        .shell(&format!(
            "chmod u+w {pack}; dd if=/dev/zero of={pack} bs=1 seek=5000 count=99 conv=notrunc"
        ))
        .ok();

    machine
        .run("backup restore box")
        .exits(1)
        .never_says("There were");
    machine.run("backup check").exits(1);
    machine
        .run("job run box/backup")
        .exits(1)
        .says("a check has found damage");
    machine.run("backup check --repair").ok();
    assert_eq!(
        machine.run("backup ls --format {{.Damaged}}").ok(),
        "true\ntrue"
    );
    machine
        .run("backup verify")
        .exits(1)
        .says("only damaged backups");
    machine
        .run("backup restore box")
        .exits(1)
        .says("to use it anyway");
    machine.run("job run box/backup").ok();
    let sum = in_box(&machine, "md5sum /data/rows");
    machine.run("backup restore box").ok();
    assert_eq!(in_box(&machine, "md5sum /data/rows"), sum);
}

#[test]
#[ignore = "slow"]
fn a_full_target_is_pruned_and_a_full_node_refuses_a_copy() {
    crate::support::skip_own_setup();
    let machine = Machine::new("target-full");
    let mount = "mkdir -p vault \"$ORC_DATA_DIR/volumes\"; chmod 700 \"$ORC_DATA_DIR\"; mount -t tmpfs -o size=13m none vault; mount -t tmpfs -o size=8m none \"$ORC_DATA_DIR/volumes\"";
    machine.shell(mount).ok();
    machine.install_restic();
    machine
        .run(&format!(
            "backup target add vault {}/vault",
            machine.work().display()
        ))
        .ok();
    start_box(&machine, "", ", keep: {last: 1}");
    for _ in 0..3 {
        in_box(&machine, "head -c 5000000 /dev/urandom >/data/rows");
        machine
            .run("job run box/backup")
            .exits(0)
            .says("no local copy was possible");
    }
    machine
        .run("backup verify")
        .exits(1)
        .says("would fill the node's disk");
    machine
        .run("backup restore box")
        .exits(1)
        .says("stop the service to skip this check");
}

#[test]
#[ignore = "slow"]
fn the_service_runs_during_the_upload_of_what_it_had_at_the_pause() {
    let machine = Machine::new("target-slow");
    add_directory(&machine, "vault");
    // Each upload of the service waits for the test.
    let wrapper = format!(
        r#"#!/bin/sh
        case $RESTIC_REPOSITORY:$4 in */box:backup) echo >>{0}/uploads; read go <{0}/go ;; esac
        exec "$0.real" "$@""#,
        machine.work().display()
    );
    machine.file("wrapper", &wrapper).file("uploads", "");
    machine
        .shell("mkfifo go; install --backup --suffix .real wrapper /usr/local/sbin/restic")
        .ok();
    start_box(&machine, "", "");
    in_box(
        &machine,
        "cd /data; mkdir a; seq 99999 | tee same changed a/moved >removed; ln same link",
    );
    // Newer files would be copied in any case.
    eventually("the files are old", || {
        in_box(
            &machine,
            "echo $(($(date +%s) - $(stat -c %Z /data/link) > 3))",
        ) == "1"
    });
    let list = "cd /data; find . -type f | sort | xargs md5sum; stat -c '%n %a %h' *";

    machine.run("job run -d box/backup").ok();
    let await_upload = |count: &str| {
        eventually("restic is called", || {
            machine.shell("wc -l <uploads").ok() == count
        });
    };
    await_upload("1");
    in_box(
        &machine,
        "cd /data; mv a b; rm removed; echo first >>changed",
    );
    let at_pause = in_box(&machine, list);
    machine.shell("echo >go").ok();
    await_upload("2");
    in_box(
        &machine,
        "cd /data; echo later | tee same changed b/moved >new",
    );
    machine.shell("echo >go").ok();
    eventually("the backup has ended", || {
        job(&machine, "box/backup")["Running"] == false
    });
    machine
        .run("job history box/backup")
        .says("succeeded")
        .never_says("no local copy");
    machine.run("backup restore box").ok();
    assert_eq!(in_box(&machine, list), at_pause);
    leaves_nothing(machine, "vault");
}

#[test]
#[ignore = "slow"]
fn a_site_can_be_restored_after_its_saved_image_was_deleted_from_the_target() {
    crate::support::skip_own_setup();
    let old = Machine::new("site-damaged-old");
    let key = add_directory(&old, "vault");
    start_box(&old, "", ", consistency: live");
    in_box(&old, "echo rows >/data/file");
    old.run("backup run").ok();
    old.shell("find vault -size +100k -type f -delete").ok();
    old.run("backup run")
        .exits(1)
        .says("the repository is damaged");

    let new = Machine::new("site-damaged-new");
    new.install_restic();
    let vault = old.work().join("vault");
    new.run(&format!(
        "cluster restore --no-install --from {} --key {key}",
        vault.display()
    ))
    .ok();
    assert_eq!(new.run("-p shop exec -T box cat /data/file").ok(), "rows");
}

#[test]
#[ignore = "slow"]
fn a_test_needs_room_for_all_dumps_together() {
    crate::support::skip_own_setup();
    let machine = Machine::new("verify-dumps");
    let mount = "mkdir -p \"$ORC_DATA_DIR/volumes\"; chmod 700 \"$ORC_DATA_DIR\"; mount -t tmpfs -o size=8m none \"$ORC_DATA_DIR/volumes\"";
    machine.shell(mount).ok();
    add_directory(&machine, "vault");
    let dump = ", consistency: {dump: [head, -c, '1500000', /dev/zero], load: [wc]}";
    let file = start_box(&machine, "", dump);
    let second = "  second: {extends: box, volumes: ['uploads:/data']}";
    machine.compose(&(file + second)).run("up -d").ok();
    machine.run("backup run").ok();
    machine
        .run("backup verify")
        .exits(1)
        .says("would fill the node's disk");
}

#[test]
#[ignore = "slow"]
fn an_image_from_an_archive_is_saved_with_the_site() {
    let machine = Machine::new("site-loaded-image");
    add_directory(&machine, "vault");
    let name = "127.0.0.1:1/store:1";
    machine.file("Dockerfile", "FROM orc/demo\nENV LOADED=1");
    machine.run(&format!("image build -t {name} .")).ok();
    machine.run(&format!("image save -o image.tar {name}")).ok();
    machine.run(&format!("image rm {name}")).ok();
    // A plain OCI layout gives the image the digest of its manifest.
    machine
        .shell("mkdir layout; tar -C layout -xf image.tar; tar -C layout -cf image.tar oci-layout index.json blobs")
        .ok();
    machine.run("image load -i image.tar").ok();
    machine
        .run(&format!("image inspect {name}"))
        .says("store@sha256:");
    machine
        .compose(&super::store("").replace("orc/demo", name))
        .run("up -d --wait")
        .ok();
    machine
        .run("backup run")
        .exits(0)
        .says("without a registry: 1");
}
