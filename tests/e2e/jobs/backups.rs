//! Backups on one machine, with their faults.

use super::{add_directory, has, in_box, leaves_nothing, put, start_box, store};
use crate::support::{Dashboard, Machine, eventually};

#[test]
fn an_update_waits_for_a_backup_and_a_rollback_brings_its_data_back() {
    let machine = Machine::new("backup-rollback");
    // The engine of a user sees no later mounts.
    machine.install_restic();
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
    eventually("the replaced data is in the trash", || {
        machine
            .shell("grep -rq migrated $ORC_DATA_DIR/volumes/.trash")
            .code
            == 0
    });
    machine
        .run("backup target rm -y vault")
        .exits(1)
        .says("change its `x-backup` first");
    leaves_nothing(machine, "vault");
}

#[test]
#[ignore = "slow"]
fn a_backup_that_cannot_be_tagged_fails_and_keeps_the_previous_one() {
    let machine = Machine::new("backup-untagged");
    add_directory(&machine, "vault");
    machine.compose(&store("keep: {last: 1}"));
    machine.run("up -d --wait").ok();
    put(&machine, "first");
    machine.run("job run store/backup").ok();

    // The real restic gets a read-only snapshot directory for its `tag` command.
    let wrapper = r#"#!/bin/sh
        case " $* " in *" tag "*) ;; *) exec "$0.real" "$@" ;; esac
        chmod 500 "$RESTIC_REPOSITORY/snapshots"
        trap 'chmod 700 "$RESTIC_REPOSITORY/snapshots"' EXIT
        setpriv --bounding-set -dac_override "$0.real" "$@""#;
    machine.file("wrapper", wrapper);
    machine
        .shell("install --backup --suffix .real wrapper /usr/local/sbin/restic")
        .ok();
    put(&machine, "second");
    machine
        .run("job run store/backup")
        .exits(1)
        .says("the earlier backups were kept");
    machine.run("backup restore store").ok();
    has(&machine, "first");
    leaves_nothing(machine, "vault");
}

#[test]
#[ignore = "slow"]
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
    add(" --key other").exits(1).says("the key does not match");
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

#[test]
#[ignore = "downloads an SSH server"]
fn a_dump_goes_to_sftp_and_a_rollback_from_a_laptop_loads_it() {
    let site = crate::remote::Site::new("backup-sftp", 1);
    let (laptop, server) = (&site.laptop, site.cluster.on(1));
    server.install_restic();
    let key = laptop.work().with_file_name("key");
    server
        .shell(&format!(
            "install -m 600 {} key; mkdir served/vault",
            key.display()
        ))
        .ok();
    super::trust_any_host(server);
    let remote = |line: &str| laptop.run(&format!("-H ssh://git@n1 {line}"));
    remote("backup target add vault sftp:git@10.0.0.11:vault").ok();
    let dump = "{dump: [cat, /data/a], load: [sh, -c, 'cat >/data/a']}";
    let file = format!(
        "name: shop
volumes: {{data: }}
services:
  box:
    build: box
    command: sleep 1000
    stop_signal: SIGKILL
    volumes: ['data:/data']
    x-backup: {{to: vault, schedule: {}, before_update: true, consistency: {dump}}}",
        super::NEVER
    );
    laptop.with_box().compose(&file.replace("vault", "valt"));
    remote("up -d").exits(1).says("use `vault`");
    for (word, file) in [
        ("old", file.clone()),
        ("migrated", file.replace("1000", "2000")),
    ] {
        laptop.compose(&file);
        remote("up -d --wait").ok();
        server
            .orc(&[
                "-p",
                "shop",
                "exec",
                "box",
                "sh",
                "-c",
                &format!("echo {word} >/data/a"),
            ])
            .ok();
    }
    remote("rollback --with-data --yes").ok();
    assert_eq!(remote("exec box cat /data/a").ok(), "old");

    remote("exec box rm /data/a").ok();
    let backup = remote("backup ls box --format json").json().remove(0);
    let dashboard = Dashboard::start(laptop, &["-H", "ssh://git@n1", "ui"]);
    let form = format!(
        "action=restore&stack=shop&name=box/{}",
        backup["ID"].as_str().unwrap()
    );
    dashboard.act(&form).unwrap();
    remote("exec box cat /data/a").ok();
}

#[test]
#[ignore = "slow"]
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

    new.install_restic();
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
    restore("other").exits(1).says("the key does not match");
    restore(&key).ok();
    has(&new, "mine");
    new.run("-p shop job run show")
        .exits(0)
        .says("hidden")
        .says("built here");
    new.run("-p shop job run store/backup").ok();
    restore(&key).exits(0).says("no data was replaced");
}

#[test]
#[ignore = "slow"]
fn a_rollback_with_data_completes_although_its_command_and_its_engine_are_killed() {
    let machine = Machine::new("rollback-killed");
    add_directory(&machine, "vault");
    // This service ignores its stop signal, so the rollback waits until the test kills it.
    let slow = "  slow: {image: orc/demo, command: demo sleep 4343, stop_signal: SIGWINCH, stop_grace_period: 5m}";
    for (version, value) in [(1, "old"), (2, "migrated")] {
        let file = format!(
            "{}    environment: [VERSION={version}]\n{slow}",
            store("before_update: true")
        );
        machine.compose(&file).run("up -d --wait").ok();
        put(&machine, value);
    }
    let rollback = machine.start("rollback --with-data --yes");
    rollback.says("stopping the stack");
    machine.kill(machine.pids_of("rollback --with-data")[0], "KILL");
    drop(rollback);
    machine.kill_engine();
    // The kill can also interrupt a backup of the state, which may never run on this machine again.
    let spool = machine.data().join("jobs/site.interrupted");
    std::fs::create_dir_all(&spool).expect("the data directory is writable");
    std::fs::write(spool.join("state"), "key").expect("the data directory is writable");
    machine.run("status").exits(0).says("rolled back to r1");
    machine.run("up -d").exits(1).says("is being rolled back");

    machine.kill(machine.pids_of("demo sleep 4343")[0], "KILL");
    has(&machine, "old");
    machine.run("inspect store").says("VERSION=1");
    eventually("the stack is healthy", || {
        machine.run("status").stdout.contains("No problems")
    });
    leaves_nothing(machine, "vault");
}

#[test]
#[ignore = "slow"]
fn an_update_backs_up_a_stopped_database_and_one_without_replicas() {
    let machine = Machine::new("stopped-before-update");
    add_directory(&machine, "vault");
    let options = ", before_update: true, consistency: {dump: [cat, /data/rows], load: [sh, -c, 'cat >/data/rows'], covers: /data}";
    let first = super::start_box(&machine, "", options);
    let release = |number: u32, settings: &str| {
        let web = format!("  web: {{image: orc/demo, command: demo sleep {number}000}}");
        machine.compose(&format!("{first}    {settings}\n{web}"));
        machine.run("up -d --wait")
    };
    let is_newest_dump = || {
        let listing = machine.run("backup ls --format {{.Dump}}");
        listing.ok().starts_with("true")
    };
    super::in_box(&machine, "echo first >/data/rows");
    machine.run("stop").ok();
    release(1, "").ok();
    assert!(
        is_newest_dump(),
        "the unchanged database starts for its dump"
    );

    machine.run("stop").ok();
    release(2, "environment: [VERSION=2]").ok();
    assert!(!is_newest_dump(), "the old version does not start again");
    super::in_box(&machine, "echo damaged >/data/rows");
    machine.run("rollback --with-data -y").ok();
    assert_eq!(super::in_box(&machine, "cat /data/rows"), "first");

    release(3, "scale: 0").ok();
    let count = || {
        machine
            .run("backup ls --expired --format {{.ID}}")
            .ok()
            .lines()
            .count()
    };
    let before = count();
    release(4, "scale: 0").ok();
    machine.run("backup run").ok();
    assert_eq!(count(), before + 2);
    assert_eq!(machine.run("backup extract box /data/rows").ok(), "first");
}

#[test]
#[ignore = "slow"]
fn a_rollback_with_a_dump_runs_a_changed_one_time_service() {
    let machine = Machine::new("dump-and-once");
    add_directory(&machine, "vault");
    let options =
        ", before_update: true, consistency: {dump: [echo, rows], load: [cat], covers: /data}";
    let first = super::start_box(&machine, "", options);
    for word in ["old", "new"] {
        let task =
            format!("  task: {{image: orc/demo, command: demo echo {word}, x-workload: once}}");
        machine.compose(&format!("{first}{task}"));
        machine.run("up -d --wait").ok();
    }
    machine.run("rollback --with-data -y").ok();
    assert_eq!(machine.container("task")["State"], "exited");
}

#[test]
#[ignore = "slow"]
fn a_service_pauses_only_if_its_files_change_during_the_upload() {
    let machine = Machine::new("backup-quiet");
    add_directory(&machine, "vault");
    start_box(&machine, "", "");
    in_box(&machine, "echo old >/data/file; echo same >/data/other");
    let back_up = || {
        machine.run("job run box/backup").ok();
        let history = machine.run("job history box/backup --format {{.Detail}}");
        history.ok().lines().next().unwrap_or_default().to_owned()
    };
    eventually("the files count as quiet", || {
        back_up().contains("not paused")
    });

    // The file changes after restic has read it.
    let wrapper = r#"#!/bin/sh
        "$0.real" "$@" || exit
        case " $* " in *" backup "*) ;; *) exit ;; esac
        grep -q old VOLUME/file && echo new >VOLUME/file; true"#;
    let volume = machine.run("volume inspect shop_data -f {{.Mountpoint}}");
    machine.file("wrapper", &wrapper.replace("VOLUME", volume.ok().trim()));
    machine
        .shell("install --backup --suffix .real wrapper /usr/local/sbin/restic")
        .ok();
    assert!(back_up().contains("paused for"));
    in_box(&machine, "rm /data/file /data/other");
    machine.run("backup restore box").ok();
    assert_eq!(
        in_box(&machine, "cat /data/file /data/other").trim(),
        "new\nsame"
    );
    leaves_nothing(machine, "vault");
}
