//! The safeguards around restores and updates, and the ways past them.

use super::{NEVER, add_directory, in_box, problem_kinds, start_box};
use crate::support::{Cluster, Machine, eventually};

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

    // Each further attempt saves the damaged data.
    for _ in 0..5 {
        machine.run("up -d --wait --rollback").exits(1);
    }
    machine
        .run("rollback --with-data -y")
        .exits(1)
        .says("--with-data r2`")
        .says("--with-data r12`");
    machine.run("rollback --with-data r2 -y").ok();
    assert_eq!(in_box(&machine, "cat /data/rows"), "second");
}

#[test]
#[ignore = "slow"]
fn a_rollback_with_data_after_a_manual_one_keeps_its_revision() {
    let machine = Machine::new("data-after-manual-rollback");
    add_directory(&machine, "vault");
    let good = start_box(&machine, "", ", before_update: true");
    machine.run("up -d --wait").ok();
    in_box(&machine, "echo good >/data/rows");
    let bad = good.replace("sleep 1000", "sleep 2000");
    machine.compose(&bad).run("up -d --wait").ok();
    in_box(&machine, "echo damaged >/data/rows");
    machine.run("job run box/backup").ok();
    machine.run("rollback").exits(0).says("restores r1");
    machine.run("rollback --with-data -y").ok();
    assert_eq!(in_box(&machine, "cat /data/rows"), "good");
}

#[test]
#[ignore = "slow"]
fn a_rollback_with_data_finds_the_backup_of_an_equal_revision() {
    let machine = Machine::new("data-of-equal-revision");
    add_directory(&machine, "vault");
    let good = start_box(&machine, "", "");
    machine.run("up -d --wait").ok();
    let bad = good.replace("sleep 1000", "sleep 2000");
    machine.compose(&bad).run("up -d --wait").ok();
    machine.run("rollback").exits(0).says("r3 restores r1");
    in_box(&machine, "echo good >/data/rows");
    machine.run("job run box/backup").ok();
    // That backup would not undo what r2 has written.
    machine
        .run("rollback --with-data -y")
        .exits(1)
        .says("no backup of the data of r1");
    machine.run("up -d --wait").ok();
    in_box(&machine, "echo damaged >/data/rows");
    machine.run("rollback --with-data -y r1").ok();
    assert_eq!(in_box(&machine, "cat /data/rows"), "good");
}

#[test]
#[ignore = "slow"]
fn a_rollback_with_data_restores_a_renamed_service_but_not_a_removed_one() {
    let machine = Machine::new("data-after-rename");
    add_directory(&machine, "vault");
    // A service that stays is no new name for one that has shared its volume.
    let first = start_box(&machine, "", ", before_update: true")
        + "  viewer: {image: localhost/box, command: sleep 1000, stop_signal: SIGKILL, volumes: ['uploads:/data']}\n";
    let with_files = format!(
        "{first}  files: {{image: localhost/box, command: sleep 1000, stop_signal: SIGKILL,
    volumes: ['uploads:/data'], x-backup: {{to: vault, schedule: {NEVER}, before_update: true}}}}"
    );
    machine.compose(&with_files).run("up -d --wait").ok();
    in_box(&machine, "echo good >/data/rows");
    machine.run("backup run").ok();
    machine.run("exec -T files touch /data/newer").ok();
    in_box(&machine, "echo better >/data/rows");
    machine
        .compose(&first.replace("  box:", "  store:"))
        .run("up -d --wait --remove-orphans")
        .ok();
    machine.run("exec -T store rm /data/rows").ok();
    machine
        .run("rollback --with-data -y")
        .exits(0)
        .says("`box` goes back to backup")
        .says("`files` keeps the data");
    assert_eq!(in_box(&machine, "cat /data/rows"), "better");
    assert_eq!(machine.run("exec -T files ls /data").ok(), "newer");
}

#[test]
#[ignore = "slow"]
fn a_program_restarts_after_its_dump_is_loaded_unless_it_is_a_database_server() {
    let machine = Machine::new("restart-after-load");
    add_directory(machine.with_box(), "vault");
    // Like SQLite, the program keeps its file open.
    let file = |directory: &str, covered: &str| {
        format!("name: shop
volumes: {{data: }}
services:
  box:
    build: box
    image: localhost/box
    working_dir: {directory}
    command: [sh, -c, 'echo start >>/starts; exec sleep 1000 3>>app.db']
    healthcheck: {{test: 'test -e /proc/1/fd/3', interval: 100ms, retries: 100}}
    stop_signal: SIGKILL
    volumes: ['data:{directory}']
    x-backup:
      to: vault
      schedule: {NEVER}
      consistency: {{dump: [echo, rows], load: [sh, -c, 'rm app.db; cat >app.db'], covers: {directory}{covered}}}
      verify_command: [grep, rows, /proc/1/fd/3]")
    };
    machine.compose(&file("/data", "/app.db"));
    for command in [
        "up -d --wait",
        "job run box/backup",
        "backup verify",
        "backup restore box",
    ] {
        machine.run(command).ok();
    }
    assert_eq!(in_box(&machine, "cat /proc/1/fd/3"), "rows");

    machine.compose(&file("/var/lib/mysql", ""));
    for command in ["up -d --wait", "job run box/backup", "backup restore box"] {
        machine.run(command).ok();
    }
    // The first start was before the restore.
    assert_eq!(in_box(&machine, "grep -c start /starts"), "2");
}

#[test]
#[ignore = "slow"]
fn a_restart_lets_an_update_proceed_after_a_bind_mount_was_replaced() {
    let machine = Machine::new("replaced-before-update");
    add_directory(&machine, "vault");
    machine.shell("mkdir dist").ok();
    let file = start_box(&machine, ", './dist:/dist'", ", before_update: true");
    machine.run("up -d --wait").ok();
    machine.shell("mv dist old; mkdir dist").ok();
    in_box(&machine, "echo row >/dist/rows");
    let restart = "-p shop restart box";
    machine
        .compose(&format!("{file}    environment: [RELEASE=2]"))
        .run("up -d --wait")
        .exits(1)
        .says(restart);
    machine.run(restart).ok();
    eventually("the new release runs", || {
        machine.run("exec -T box env").stdout.contains("RELEASE=2")
    });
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

#[test]
#[ignore = "slow"]
fn neither_a_failing_dump_nor_a_missing_target_blocks_the_way_back() {
    let machine = Machine::new("failing-dump");
    add_directory(&machine, "vault");
    let options = ", before_update: true, consistency: {dump: [sh, -c, 'test -z \"$$WRONG\" && echo rows'], load: [cat], covers: /data}";
    let good = start_box(&machine, "", options);
    machine.run("up -d --wait").ok();
    let wrong = format!("{good}    environment: [WRONG=1]\n");
    machine.compose(&wrong).run("up -d --wait").ok();
    machine.compose(&good).run("up -d --wait").ok();
    assert_eq!(
        machine.run("backup ls --format {{.Dump}}").ok(),
        "false\ntrue"
    );
    let retry = "-p shop backup run box";
    machine
        .run("status")
        .says("files were saved instead")
        .says(retry);
    machine.run(retry).ok();
    assert_eq!(problem_kinds(&machine), "");

    // The waiting revision has the content of the last good one.
    let unhealthy =
        format!("{wrong}    healthcheck: {{test: 'false', interval: 1s, retries: 1}}\n");
    machine.compose(&unhealthy).run("up -d --wait").exits(1);
    machine.shell("mv vault unmounted").ok();
    machine.compose(&good).run("up -d --wait").exits(1);
    machine.run("rollback").exits(0).says("restores r3");
    assert_eq!(in_box(&machine, "echo ${WRONG:-right}"), "right");
}

#[test]
#[ignore = "slow"]
fn a_backup_that_a_reset_disk_has_forgotten_is_kept_and_reported() {
    let machine = Machine::new("reset-disk");
    add_directory(&machine, "vault");
    start_box(&machine, "", ", keep: {last: 1}");
    let back_up = |rows: &str| {
        in_box(&machine, &format!("echo {rows} >/data/rows"));
        machine.run("job run box/backup").ok();
        Vec::from_iter(
            machine
                .run("backup ls --format {{.ID}}")
                .ok()
                .lines()
                .map(str::to_owned),
        )
    };
    let serials = machine.data().join("backup-serials");
    back_up("old");
    machine
        .shell(&format!("cp -a {} snapshot", serials.display()))
        .ok();
    let newer = back_up("new");
    assert_eq!((newer.len(), &*problem_kinds(&machine)), (1, ""));
    machine
        .shell(&format!("cp -a snapshot/. {}", serials.display()))
        .ok();
    for _ in 0..2 {
        assert_eq!(back_up("old")[1..], newer);
    }
    let restore = format!("-p shop backup restore box {}", &newer[0][..8]);
    machine.run("status").says(&restore);
    machine
        .run("backup restore box")
        .exits(1)
        .says(&newer[0][..8]);
    machine.run(&restore).ok();
    assert_eq!(in_box(&machine, "cat /data/rows"), "new");
    assert_eq!(problem_kinds(&machine), "");
}

#[test]
#[ignore = "slow"]
fn a_shrunk_dump_displaces_nothing_until_it_is_accepted() {
    let machine = Machine::new("shrunk-dump");
    add_directory(&machine, "vault");
    let options = ", keep: {last: 1}, before_update: true, consistency: {dump: [sh, -c, 'cat /data/rows | gzip'], load: [sh, -c, 'gunzip >/data/rows'], covers: /data}";
    let file = start_box(&machine, "", options);
    let marks = || {
        machine
            .run("backup ls --format {{.Shrunk}}")
            .ok()
            .to_owned()
    };
    for rows in [1_500, 1_000] {
        in_box(&machine, &format!("seq {rows} >/data/rows"));
        machine.run("job run box/backup").ok();
    }
    assert_eq!(marks(), "false");
    in_box(&machine, "rm /data/rows");
    let accept = "-p shop backup run --accept-size box";
    machine.run("backup run").exits(0).says(accept);
    assert_eq!(marks(), "true\nfalse\nfalse");
    assert_eq!(problem_kinds(&machine), "backup_shrunk");
    machine
        .run("backup restore box")
        .exits(0)
        .says("has shrunk");
    assert_eq!(
        in_box(&machine, "tail -1 /data/rows; rm /data/rows"),
        "1000"
    );
    machine.run("backup verify").exits(1).says(accept);
    machine
        .compose(&file.replace("sleep 1000", "sleep 2000"))
        .run("up -d")
        .exits(1)
        .says(accept);
    for command in [accept, "up -d --wait", "backup verify"] {
        machine.run(command).ok();
    }
    assert_eq!(problem_kinds(&machine), "");
}

#[test]
#[ignore = "slow"]
fn a_test_needs_data_but_not_the_services_that_cannot_start_in_a_copy() {
    let machine = Machine::new("verify-needed");
    add_directory(&machine, "vault");
    let file = start_box(&machine, "", "");
    machine.run("backup run").exits(0).says("check their paths");
    machine
        .run("backup verify")
        .exits(1)
        .says("is empty")
        .says("`orc backup run`");
    in_box(&machine, "echo row >/data/rows");
    // A copy has no default route.
    let tunnel = |more: &str| {
        format!("{file}  tunnel: {{image: localhost/box, stop_signal: SIGKILL, volumes: ['uploads:/state'],
    command: [sh, -c, 'ip route | grep default && exec sleep 1000'], {more}}}")
    };
    machine.compose(&tunnel("")).run("up -d").ok();
    machine.run("backup run").ok();
    machine.run("backup verify").ok();
    let saved = |more: &str| {
        tunnel(&format!(
            "x-backup: {{to: vault, schedule: {NEVER}, {more}}}"
        ))
    };
    machine.compose(&saved("")).run("up -d").ok();
    machine.run("job run tunnel/backup").ok();
    machine
        .run("backup verify")
        .exits(1)
        .says("`tunnel` is empty");
    machine.run("exec -T tunnel cp /bin/sh /state").ok();
    machine.run("job run tunnel/backup").ok();
    machine
        .run("backup verify")
        .exits(1)
        .says("`orc backup verify SERVICE`");
    machine.run("backup verify box").ok();
    machine.compose(&saved("verify: false")).run("up -d").ok();
    machine.run("backup verify").ok();
    assert_eq!(problem_kinds(&machine), "");
}

#[test]
#[ignore = "downloads an SSH server"]
fn a_deploy_key_cannot_push_out_a_backup() {
    let site = crate::remote::Site::new("key-keeps-backups", 1);
    let server = site.cluster.on(1);
    add_directory(server, "vault");
    server
        .compose(&super::store("keep: {last: 2}"))
        .run("up -d")
        .ok();
    server.run("job run store/backup").ok();
    let first = server.run("backup ls --format {{.ID}}");
    site.add_key("ci");
    server.run("access grant ci deploy shop").ok();
    server.run("access grant ci target:vault").ok();
    site.laptop.compose(&super::store("keep: {last: 1}"));
    for command in ["up -d", "backup run", "backup run"] {
        site.run_at("ci-n1", command).ok();
    }
    site.run_at("ci-n1", "backup run --accept-size")
        .exits(1)
        .says("admin");
    server
        .run(&format!("backup rm -y store {}", first.ok()))
        .ok();
}

#[test]
#[ignore = "slow"]
fn a_volume_does_not_move_during_its_backup() {
    let cluster = Cluster::new("held-volume", 1);
    let manager = cluster.on(1);
    cluster.on(2).install_restic();
    add_directory(manager, "vault");
    start_box(
        manager,
        "",
        ", consistency: {dump: [sleep, '1000'], covers: /data}",
    );
    manager.run("job run --detach box/backup").ok();
    let node = if manager.container("box")["Node"] == "n1" {
        "n2"
    } else {
        "n1"
    };
    let (command, stop) = (
        format!("volume move shop_data {node}"),
        "-p shop job stop box/backup",
    );
    manager.run(&command).exits(1).says(stop);
    manager.run(stop).ok();
    manager.run(&command).ok();
}

#[test]
#[ignore = "slow"]
fn an_interrupted_restore_of_a_site_continues() {
    let old = Machine::new("site-repeated");
    let key = add_directory(&old, "vault");
    let file = start_box(&old, "", "");
    let second = format!(
        "{file}  files: {{image: localhost/box, command: sleep 1000, stop_signal: SIGKILL,
    volumes: ['uploads:/data'], x-backup: {{to: vault, schedule: {NEVER}}}}}"
    );
    old.compose(&second).run("up -d").ok();
    old.run("exec -T files touch /data/saved").ok();
    old.run("backup run").ok();
    let line = format!(
        "cluster restore --no-install --key {key} --from {}",
        old.work().join("vault").display()
    );
    old.run(&line).exits(1).says("use an empty one");

    let new = Machine::new("site-repeated-new");
    new.compose(&second).install_restic();
    let mut command = new
        .orc_command(&Vec::from_iter(line.split(' ')))
        .stderr(std::process::Stdio::null())
        .spawn()
        .unwrap();
    eventually("the first service is being restored", || {
        new.run("job ls --all").stdout.contains("box/restore")
    });
    new.pids_of("cluster restore")
        .into_iter()
        .for_each(|pid| new.kill(pid, "KILL"));
    assert!(!command.wait().unwrap().success());
    new.run(&line)
        .exits(0)
        .says("continuing")
        .never_says("of `shop/box`");
    new.run("exec -T files mv /data/saved /data/newer").ok();
    new.run(&line).ok();
    assert_eq!(new.run("exec -T files ls /data").ok(), "newer");
}
