//! What a backup or an export contains, and what a restore leaves alone.

use super::{NEVER, add_directory, in_box, leaves_nothing, problem_kinds, start_box};
use crate::support::{Machine, eventually};

#[test]
#[ignore = "slow"]
fn a_restore_leaves_the_data_of_other_services_alone_unless_it_is_gone() {
    let machine = Machine::new("restore-nested");
    add_directory(&machine, "vault");
    machine
        .shell("mkdir -m 777 host host/db host/blog host/lost host/read")
        .ok();
    let file = start_box(&machine, ", './host:/host'", "");
    let service = |name: &str, mount: &str| {
        format!("  {name}: {{image: orc/demo, command: demo sleep, volumes: ['./host{mount}']}}\n")
    };
    let others = [
        ("db", "/db:/rows"),
        ("lost", "/lost:/rows"),
        ("reader", "/read:/rows:ro"),
        ("worker", ":/files"),
    ];
    let file = file + &String::from_iter(others.map(|(name, mount)| service(name, mount)));
    machine.compose(&file).run("up -d --wait").ok();
    machine.file(
        "other.yaml",
        &format!("services:\n{}", service("db", "/blog:/rows")),
    );
    machine.run("-p blog -f other.yaml up -d").ok();
    let write = |text| format!("cd /host; echo {text} | tee f db/f blog/f lost/f read/f");
    in_box(&machine, &write("old"));
    machine.run("backup run").ok();
    in_box(&machine, &(write("new") + "; rm lost/f"));
    machine
        .run("backup restore box")
        .exits(0)
        .says("`/host/db` was left alone")
        .never_says("`/host/lost`");
    assert_eq!(
        in_box(
            &machine,
            "cd /host; cat f db/f blog/f lost/f read/f | xargs"
        ),
        "old new new old old"
    );
    assert_eq!(machine.run("exec -T db demo cat /rows/f").ok(), "new");
}

#[test]
#[ignore = "slow"]
fn a_restore_does_not_rewind_the_project() {
    let (machine, target) = (
        Machine::new("restore-project"),
        Machine::new("restore-project-target"),
    );
    machine.install_restic();
    machine
        .run(&format!(
            "backup target add vault {}",
            target.work().display()
        ))
        .ok();
    machine.shell("mkdir -m 777 state").ok();
    let file = start_box(&machine, ", '.:/app', './state:/state'", "");
    in_box(&machine, "echo old | tee /app/main.py /state/f /data/f");
    machine.run("backup run").ok();
    in_box(&machine, "echo new | tee /app/main.py /state/f /data/f");
    machine
        .run("backup restore box")
        .exits(0)
        .says("`/app` was left alone");
    assert_eq!(
        in_box(&machine, "cat /app/main.py /state/f /data/f | xargs"),
        "new old old"
    );

    let only_project = file.replace("'data:/data', '.:/app', './state:/state'", "'.:/app'");
    machine.compose(&only_project).run("up -d").ok();
    machine
        .run("backup restore box")
        .exits(1)
        .says("`orc backup extract box");
    assert_eq!(in_box(&machine, "cat /app/main.py"), "new");
}

#[test]
#[ignore = "slow"]
fn the_files_beside_a_database_directory_are_saved_with_its_dump() {
    let machine = Machine::new("beside-database");
    add_directory(&machine, "vault");
    let server = "#!/bin/sh\nmkdir -p $PGDATA; exec sleep 1000\n";
    machine
        .file("postgres", server)
        .shell("chmod +x postgres")
        .ok();
    let dump =
        ", consistency: {dump: [cat, '/data/p[g]/rows'], load: [sh, -c, 'cat >\"$$PGDATA/rows\"']}";
    let file = start_box(&machine, ", './postgres:/bin/postgres:ro'", dump);
    let file = file.replace(
        "[sh, -c, 'test ! -e /data/poison && exec sleep 1000']",
        "[postgres]",
    );
    machine
        .compose(&(file + "    environment: ['PGDATA=/data/p[g]']\n"))
        .run("up -d --wait")
        .ok();
    in_box(
        &machine,
        "echo old | tee \"$PGDATA/rows\" \"$PGDATA/.index\" /data/photo",
    );
    machine.run("backup run").ok();
    in_box(&machine, "echo new | tee \"$PGDATA/rows\" /data/photo");
    machine.run("backup restore box").ok();
    assert_eq!(
        in_box(
            &machine,
            "find /data -type f -exec grep -H . {} + | sort | xargs"
        ),
        "/data/p[g]/rows:old /data/photo:old"
    );
}

#[test]
#[ignore = "slow"]
fn an_expired_backup_can_be_opened_and_restored_and_is_then_the_current_one() {
    let machine = Machine::new("expired");
    add_directory(&machine, "vault");
    start_box(&machine, "", ", keep: {last: 1}");
    for text in ["good", "lost"] {
        in_box(&machine, &format!("echo {text} >/data/rows"));
        machine.run("job run box/backup").ok();
    }
    assert_eq!(machine.run("backup ls --format {{.Expired}}").ok(), "false");
    let ids = machine.run("backup ls --expired --format {{.ID}}");
    let good = ids.ok().lines().nth(1).expect("two backups");

    machine
        .run("backup exec box true")
        .exits(1)
        .says("no open backup");
    machine.run(&format!("backup open box {good}")).ok();
    machine
        .run("backup verify")
        .exits(1)
        .says("`orc backup close`");
    assert_eq!(
        machine.run("backup exec -T box cat /data/rows").ok(),
        "good"
    );
    machine
        .run("backup exec other true")
        .exits(1)
        .says("is of `box`");
    machine.run("backup exec -T box rm /data/rows").ok();
    machine
        .run("backup exec -T box ip route get 192.0.2.1")
        .exits(2);
    machine.run("backup close").ok();
    assert_eq!(
        (
            &*in_box(&machine, "cat /data/rows"),
            &*problem_kinds(&machine)
        ),
        ("lost", "")
    );

    machine.run(&format!("backup restore box {good}")).ok();
    assert_eq!(machine.run("backup extract box /data/rows").ok(), "good");
    in_box(&machine, "echo newer >/data/rows");
    machine.run("job run box/backup").ok();
    assert_eq!(machine.run("backup extract box /data/rows").ok(), "newer");
    leaves_nothing(machine, "vault");
}

#[test]
#[ignore = "slow"]
fn an_update_without_its_backup_waits_until_a_user_skips_that() {
    let machine = Machine::new("skip-backup");
    add_directory(&machine, "vault");
    let file = start_box(&machine, "", ", before_update: true");
    in_box(&machine, "echo row >/data/rows");
    machine
        .run("backup skip box")
        .exits(1)
        .says("no update is waiting");
    machine.run("down").ok();
    machine.shell("mv vault unmounted").ok();
    let skip = "-p shop backup skip box";
    machine
        .compose(&(file + "    environment: [RELEASE=2]"))
        .run("up -d --wait")
        .exits(1)
        .says(skip);
    machine.run("exec -T box true").exits(1);
    machine.run(skip).ok();
    eventually("the release runs", || {
        machine.run("exec -T box env").stdout.contains("RELEASE=2")
    });
}

#[test]
#[ignore = "slow"]
fn a_site_is_restored_although_one_service_had_no_backup_yet() {
    let old = Machine::new("site-unsaved");
    let key = add_directory(&old, "vault");
    let file = start_box(&old, "", "")
        + &format!(
            "  young: {{image: localhost/box, command: sleep 1000, stop_signal: SIGKILL,
    volumes: ['uploads:/data'], x-backup: {{to: vault, schedule: {NEVER}}}}}"
        );
    old.compose(&file).run("up -d").ok();
    in_box(&old, "echo row >/data/rows");
    old.run("backup run box").ok();
    let (new, vault) = (Machine::new("site-unsaved-new"), old.work().join("vault"));
    new.compose(&file).install_restic();
    new.run(&format!(
        "cluster restore --no-install --key {key} --from {}",
        vault.display()
    ))
    .exits(0)
    .says("`shop/young` had data without a backup");
    assert_eq!(in_box(&new, "cat /data/rows"), "row");
}

#[test]
#[ignore = "slow"]
fn a_site_restore_checks_each_service_that_needs_no_missing_data() {
    for (dependencies, code) in [("", 1), ("young", 0)] {
        let old = Machine::new("site-unhealthy");
        let key = add_directory(&old, "vault");
        let file = start_box(&old, "", "")
            + &format!(
                "    depends_on: [{dependencies}]
    healthcheck: {{test: test ! -e /data/poison, start_period: 1m, start_interval: 50ms}}
  young: {{image: localhost/box, command: sleep 1000, stop_signal: SIGKILL,
    volumes: ['uploads:/data'], x-backup: {{to: vault, schedule: {NEVER}}}}}"
            );
        old.compose(&file).run("up -d --wait").ok();
        in_box(&old, "touch /data/poison");
        old.run("backup run box").ok();
        let new = Machine::new("site-unhealthy-new");
        new.install_restic();
        let restored = new.run(&format!(
            "cluster restore --no-install --key {key} --from {}",
            old.work().join("vault").display()
        ));
        restored
            .exits(code)
            .says("`shop/young` had data without a backup");
        assert_eq!(restored.stderr.contains("is not healthy"), code == 1);
    }
}

#[test]
#[ignore = "slow"]
fn the_volume_of_one_service_with_backups_can_be_deleted() {
    let machine = Machine::new("down-with-backup");
    add_directory(&machine, "vault");
    let file = start_box(&machine, "", "") + "  web: {image: orc/demo, command: demo sleep}";
    machine.compose(&file).run("up -d").ok();
    in_box(&machine, "echo row >/data/rows");
    machine.run("down -v box").exits(0).says("in the trash");
    machine.run("backup run").exits(1).says("no data yet");
}

#[test]
#[ignore = "slow"]
fn a_restore_lets_an_update_go_ahead_whose_backup_had_lost_its_node() {
    let old = Machine::new("site-was-down");
    let key = add_directory(&old, "vault");
    let file = start_box(&old, "", ", before_update: true");
    in_box(&old, "echo row >/data/rows");
    old.run("backup run").ok();
    old.run("down").ok();
    old.file("other.yaml", &format!("services: {{web: {{image: orc/demo, command: demo sleep, volumes: [/data], x-backup: {{to: vault, schedule: {NEVER}}}}}}}"));
    old.run("-p other -f other.yaml up -d").ok();
    old.run("-p other backup run").ok();
    let (new, vault) = (Machine::new("site-was-down-new"), old.work().join("vault"));
    new.with_box()
        .compose(&(file + "    environment: [RELEASE=2]"))
        .install_restic();
    new.run(&format!(
        "cluster restore --no-install --key {key} --from {}",
        vault.display()
    ))
    .ok();
    new.run("up -d").exits(1);
    new.run("backup restore box").ok();
    assert_eq!(in_box(&new, "echo $RELEASE; cat /data/rows"), "2\nrow");
}

#[test]
fn an_export_has_the_files_of_a_busy_volume_as_they_were_at_one_instant() {
    let machine = Machine::new("export-busy");
    let count = "i=0; while :; do i=$$((i+1)); for f in a z; do echo $$i >/data/new; mv /data/new /data/$$f; done; done";
    machine.with_box().compose(&format!(
        "name: shop
volumes: {{data: }}
services:
  box: {{build: box, stop_signal: SIGKILL, volumes: ['data:/data'], command: [sh, -c, '{count}']}}"
    ));
    machine.run("up -d").ok();
    in_box(&machine, "head -c 20000000 /dev/urandom >/data/m");
    machine
        .run("volume export shop_data -o data.tar")
        .exits(0)
        .never_says("warning");
    let numbers = machine.shell("tar -xOf data.tar ./a ./z");
    let numbers = Vec::from_iter(
        numbers
            .ok()
            .lines()
            .map(|line| line.parse::<u64>().unwrap()),
    );
    assert!(
        matches!(numbers[..], [first, last] if first == last || first == last + 1),
        "{numbers:?}"
    );
    let unchanged = machine.shell("tar -xOf data.tar ./m | md5sum");
    assert_eq!(unchanged.ok(), in_box(&machine, "md5sum </data/m"));
}
