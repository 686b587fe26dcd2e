//! Backups on one machine, with their faults.

use super::{add_directory, has, job, leaves_nothing, put, store};
use crate::support::{Machine, conda, eventually};

fn ids(machine: &Machine) -> Vec<String> {
    let listed = machine.run("backup ls --format {{.ID}}");
    listed.ok().lines().map(str::to_owned).collect()
}

#[test]
fn an_update_waits_for_a_backup_and_a_rollback_brings_its_data_back() {
    let machine = Machine::new("backup-rollback");
    // The engine of a user sees no later mounts.
    machine.install_packages(&["restic"]);
    let first = store("before_update: true");
    machine
        .compose(&first)
        .run("up -d")
        .exits(1)
        .says("orc backup target add vault");
    add_directory(&machine, "vault");
    machine.run("up -d --wait").ok();
    put(&machine, "old");
    machine
        .compose(&format!("{first}    environment: [VERSION=2]\n"))
        .run("up -d --wait")
        .ok();
    machine
        .run("backup ls")
        .exits(0)
        .says("r1")
        .says("before an update");
    put(&machine, "migrated");

    machine.run("rollback --with-data").exits(1).says("--yes");
    has(&machine, "migrated");
    machine
        .run("rollback --with-data --yes")
        .exits(0)
        .says("shop_data-before-");
    has(&machine, "old");
    machine
        .shell("grep -rq migrated \"$ORC_DATA_DIR\"/volumes/shop_data-before-*")
        .ok();
    machine
        .run("backup target rm vault")
        .exits(1)
        .says("change its `x-backup` first");
    leaves_nothing(machine, "vault");
}

#[test]
fn a_target_that_cannot_work_is_found_before_the_night() {
    let machine = Machine::new("backup-targets");
    let add = |flags: &str| {
        machine.run(&format!(
            "backup target add vault {}/vault{flags}",
            machine.work().display()
        ))
    };
    machine.shell("mount -t tmpfs none /usr/local/sbin; printf '#!/bin/sh\necho restic 0.14.0' >/usr/local/sbin/restic; chmod +x /usr/local/sbin/restic").ok();
    add("").exits(1).says("too old");
    add_directory(&machine, "vault");
    add(" --key other").exits(1).says("the key does not fit");
    machine
        .run("backup target add far s3:http://127.0.0.1:1/bucket")
        .exits(1)
        .says("cannot add target `far`");
    machine
        .run("backup target add near backups")
        .exits(1)
        .says("is not an absolute path");

    machine.shell("mv vault unmounted").ok();
    add("").exits(1).says("does not exist");
    machine
        .compose(&store("before_update: true"))
        .run("up -d --wait")
        .exits(0)
        .says("cannot use target `vault`");
    put(&machine, "kept");
    let before = machine.container("store")["ID"].clone();
    let update = format!(
        "{}    environment: [VERSION=2]\n",
        store("before_update: true")
    );
    machine
        .compose(&update)
        .run("up -d --wait")
        .exits(1)
        .says("backup");
    assert_eq!(machine.container("store")["ID"], before);
    has(&machine, "kept");
    assert!(
        !machine.work().join("vault").exists(),
        "an unmounted disk is not filled"
    );
    machine.shell("mv unmounted vault").ok();
    leaves_nothing(machine, "vault");
}

/// Lets `restic` stop at a call, so that a fault meets each step. The call with the number in `stop-at` creates `stopped`.
fn stop_restic_at_calls(machine: &Machine) {
    let (real, work) = (conda(&["restic"]).join("restic"), machine.work());
    let (real, work) = (real.display(), work.display());
    let script = format!(
        "#!/bin/sh
        case $RESTIC_REPOSITORY:$4 in */store:backup | */store:tag | */store:forget)
            echo >>{work}/calls
            if [ $(wc -l <{work}/calls) = \"$(cat {work}/stop-at)\" ]; then touch {work}/stopped; exec sleep infinity; fi
        esac
        exec {real} \"$@\""
    );
    machine.file("wrapper", &script).file("stop-at", "0");
    machine.shell("install wrapper /usr/local/sbin/restic").ok();
}

#[test]
fn a_fault_at_any_step_leaves_the_service_running_and_earlier_backups_whole() {
    crate::support::skip_own_setup();
    let mut machine = Machine::new("backup-faults");
    add_directory(&machine, "vault");
    stop_restic_at_calls(&machine);
    machine
        .compose(&store("keep: {last: 1}, max_pause: 20s"))
        .run("up -d --wait")
        .ok();
    put(&machine, "good");
    machine.run("backup run").ok();
    let good = ids(&machine);
    let reach = |machine: &Machine, step: usize| {
        machine
            .shell(&format!("rm -f calls stopped; echo {step} >stop-at"))
            .ok();
        machine.run("job run -d store/backup").ok();
        eventually("the backup reaches the step", || {
            machine.work().join("stopped").exists()
        });
    };
    let ends = |machine: &Machine| {
        eventually("the run ends", || {
            job(machine, "store/backup")["Running"] == false
        })
    };
    put(&machine, "later");
    // The steps are the first pass, the paused one, and the mark that lets the backup count.
    for step in 1..=3 {
        reach(&machine, step);
        machine.kill(machine.pids_of("sleep infinity")[0], "KILL");
        ends(&machine);
        assert_eq!(job(&machine, "store/backup")["LastResult"], "failed");
        has(&machine, "later");
    }
    assert_eq!(ids(&machine), good);

    reach(&machine, 2);
    machine.shell("mv vault unmounted").ok();
    machine.kill_engine();
    has(&machine, "later");
    ends(&machine);
    machine.shell("mv unmounted vault").ok();
    machine.run("backup restore store").ok();
    has(&machine, "good");

    // Unlike a power cut, the test could not kill a frozen process.
    reach(&machine, 3);
    machine.reboot();
    machine.install_packages(&["restic"]);
    ends(&machine);
    has(&machine, "good");
    machine.run("backup run").ok();
    assert_eq!(ids(&machine).len(), 1);
    leaves_nothing(machine, "vault");
}

#[test]
fn a_single_machine_returns_with_its_secrets_its_built_image_and_its_data() {
    crate::support::skip_own_setup();
    let (old, new) = (Machine::new("backup-old"), Machine::new("backup-new"));
    let key = add_directory(&old, "vault");
    let file = store("").replace("image: orc/demo", "build: .\n    secrets: [word]\n    x-jobs: {show: {command: [demo, cat, /run/secrets/word, /page]}}");
    old.file("Dockerfile", "FROM orc/demo\nCOPY page /page")
        .file("page", "built here");
    old.shell(&format!(
        "echo hidden | {} secret create word",
        old.orc_path()
    ))
    .ok();
    old.compose(&format!("{file}secrets: {{word: {{external: true}}}}"))
        .run("up -d --wait")
        .ok();
    put(&old, "mine");
    old.run("backup run").exits(0).says("without a registry: 1");

    new.install_packages(&["restic"]);
    let lock = format!(
        "export RESTIC_REPOSITORY=vault/stacks/shop/store RESTIC_PASSWORD=$(printf %s {key}/stacks/shop/store | sha256sum | cut -c-64)
         unshare --uts sh -c 'hostname lost; sleep 99 | restic --no-cache backup --stdin' >/dev/null 2>&1 &"
    );
    old.shell(&lock).ok();
    eventually("a lost node has a lock", || {
        old.shell("ls vault/stacks/shop/store/locks/*").code == 0
    });
    let restore = |key: &str| {
        new.run(&format!(
            "cluster restore --no-install --from {}/vault --key {key}",
            old.work().display()
        ))
    };
    restore("other").exits(1).says("the key does not fit");
    restore(&key).ok();
    has(&new, "mine");
    new.run("-p shop job run show")
        .exits(0)
        .says("hidden")
        .says("built here");
    new.run("-p shop job run store/backup").ok();
    restore(&key).exits(1).says("use an empty one");
}
