//! Restored data gets the migrations that it lacks, and no others.

use super::{NEVER, add_directory, in_box, problem_kinds};
use crate::support::{Cluster, GitServer, Machine, eventually};

/// Deploys a release whose migration appends its number to the schema. `web` notes the schema that it has started on.
fn release(machine: &Machine, number: u32, is_pre_start: bool) {
    let migration =
        format!("command: [sh, -c, 'test ! -e /data/odd && printf {number} >>/data/schema']");
    let (web, migrate) = match is_pre_start {
        true => (
            format!("depends_on: [box], pre_start: [{{{migration}}}]"),
            String::new(),
        ),
        false => (
            "depends_on: {migrate: {condition: service_completed_successfully}}".to_owned(),
            format!("migrate: {{<<: *box, depends_on: [box], {migration}}}"),
        ),
    };
    let file = format!("name: shop
x-box: &box {{build: box, image: localhost/box, stop_signal: SIGKILL, volumes: ['data:/data']}}
volumes: {{data: }}
services:
  box: {{<<: *box, command: sleep 1000, x-backup: {{to: vault, schedule: {NEVER}, before_update: true, consistency: live}}}}
  web: {{<<: *box, command: [sh, -c, 'cp /data/schema /seen; exec sleep 100{number}'], {web}}}
  {migrate}");
    machine.compose(&file).run("up -d --wait").ok();
    await_schema(machine, &number.to_string());
}

/// Waits until `web` has started on the present schema, which must end with these migrations.
#[track_caller]
fn await_schema(machine: &Machine, end: &str) -> String {
    let schema = in_box(machine, "cat /data/schema");
    assert!(schema.ends_with(end), "{schema} lacks {end}");
    eventually("`web` has started on it", || {
        machine.run("exec -T web cat /seen").stdout == schema
    });
    schema
}

fn check_restores(is_pre_start: bool) {
    let machine = Machine::new("restore-migrations");
    add_directory(machine.with_box(), "vault");
    release(&machine, 1, is_pre_start);
    release(&machine, 2, is_pre_start);
    machine
        .run("backup restore box")
        .exits(0)
        .says("has migrated this data of r1");
    assert_eq!(await_schema(&machine, "2"), "12");
    machine.run("job run box/backup").ok();
    machine
        .run("backup restore box")
        .exits(0)
        .never_says("migrat");
    // `web` shares the volume, and each restart runs its steps.
    assert_eq!(
        await_schema(&machine, "2"),
        if is_pre_start { "122" } else { "12" }
    );
    for (command, schema) in [
        ("rollback --with-data -y r1", "1"),
        ("rollback r2", "12"),
        ("rollback r1", "12"),
    ] {
        machine.run(command).ok();
        assert_eq!(await_schema(&machine, schema), schema, "{command}");
    }
    assert_eq!(problem_kinds(&machine), "");

    in_box(&machine, "touch /data/odd");
    machine.run("job run box/backup").ok();
    let ids = machine.run("backup ls --format {{.ID}}");
    let restore = format!("backup restore box {}", &ids.ok()[..8]);
    in_box(&machine, "rm /data/odd");
    release(&machine, 3, is_pre_start);
    machine
        .run(&restore)
        .exits(1)
        .says("`orc -p shop stop` first")
        .says("previous data is back");
    eventually("`web` runs again", || {
        machine.run("exec -T web true").code == 0
    });
    await_schema(&machine, "3");
    machine.run("-p shop stop").ok();
    machine.run(&restore).exits(0).says("when it starts");
}

#[test]
#[ignore = "slow"]
fn a_migration_service_runs_if_the_restored_data_lacks_it() {
    check_restores(false);
}

#[test]
#[ignore = "slow"]
fn a_pre_start_step_runs_if_the_restored_data_lacks_it() {
    check_restores(true);
}

#[test]
#[ignore = "slow"]
fn a_migration_follows_a_restore_to_another_node() {
    let cluster = Cluster::new("migration-moves", 1);
    let manager = cluster.on(1);
    cluster.on(2).install_restic();
    add_directory(manager.with_box(), "vault");
    release(manager, 1, false);
    release(manager, 2, false);
    let first = manager.run("backup ls --format {{.ID}}");
    release(manager, 3, false);
    let node = if manager.container("box")["Node"] == "n1" {
        "n2"
    } else {
        "n1"
    };
    manager
        .run(&format!("backup restore box {} --node {node}", first.ok()))
        .ok();
    assert_eq!(await_schema(manager, "3"), "13");
    // The migration of r3 includes the earlier one.
    manager.run("rollback r2").ok();
    assert_eq!(await_schema(manager, "3"), "13");
}

#[test]
#[ignore = "slow"]
fn a_mounted_script_runs_if_it_has_run_since_the_backup() {
    let machine = Machine::new("mounted-migration");
    add_directory(&machine, "vault");
    let file = super::start_box(&machine, "", "")
        + "  migrate: {image: localhost/box, command: sh /sql/all, volumes: ['data:/data', './sql:/sql:ro']}
  web: {image: orc/demo, command: demo sleep, depends_on: {migrate: {condition: service_completed_successfully}}}";
    machine
        .file("sql/all", "echo 1 >/data/schema")
        .compose(&file)
        .run("up -d --wait")
        .ok();
    machine.run("job run box/backup").ok();
    machine
        .run("backup restore box")
        .exits(0)
        .never_says("migrat");
    machine
        .file("sql/all", "echo 2 >/data/schema")
        .run("up -d --wait")
        .ok();
    machine.run("backup restore box").ok();
    assert_eq!(in_box(&machine, "cat /data/schema"), "2");
}

#[test]
#[ignore = "slow"]
fn commits_and_restores_keep_the_schema_of_followed_stacks() {
    let machine = Machine::new("followed-schema");
    add_directory(machine.with_box(), "vault");
    machine
        .compose("services: {box: {build: box, image: localhost/box}}")
        .run("build")
        .ok();
    let server = GitServer::local(&machine);
    let web = "web: {image: orc/demo, command: demo sleep, stop_signal: SIGKILL, depends_on: {migrate: {condition: service_completed_successfully}}}";
    let write_app = |version: u32| {
        let migrate =
            format!("migrate: {{image: localhost/box, command: echo migrated {version}}}");
        machine.file(
            "source/app/compose.yaml",
            &format!("services: {{{web}, {migrate}}}"),
        );
    };
    // Only `box` has the volume, so a new one does not change the migration. `load` waits for a file.
    let write_database = |version: u32, volume: &str| {
        let dump = "{dump: [echo, rows], load: [sh, -c, 'cat; touch /loading; until rm /go; do sleep 0.1; done'], covers: /data}";
        let file = format!("volumes: {{{volume}: }}
services:
  box: {{image: localhost/box, command: sleep 1000, stop_signal: SIGKILL, volumes: ['{volume}:/data'],
    x-backup: {{to: vault, schedule: {NEVER}, before_update: true, consistency: {dump}}}}}
  migrate: {{image: localhost/box, command: echo {version}, depends_on: [box]}}
  {web}");
        machine.file("source/db/compose.yaml", &file);
    };
    let migration_id = || machine.run("-p db ps -aq migrate").ok().to_owned();
    machine.file(
        "source/orc.yaml",
        "stacks: {db: {path: db}, app: {path: app, depends_on: [db]}}",
    );
    write_database(1, "data");
    write_app(1);
    server.commit("Begin");
    machine
        .orc(&["git", "add", &server.url, "--interval", "1h"])
        .ok();
    machine.run("-p db job run box/backup").ok();
    write_app(2);
    server.commit("Migrate from the other stack");
    machine.run("git sync").ok();

    let restore = std::thread::scope(|scope| {
        let restore = scope.spawn(|| machine.run("-p db backup restore box"));
        eventually("the dump is being loaded", || {
            machine.run("-p db exec -T box test -e /loading").code == 0
        });
        write_database(2, "data");
        server.commit("Migrate during the restore");
        machine.run("git sync -d").ok();
        eventually("the commit waits", || {
            crate::git::row(&machine, "db")["Detail"] == "for the restore of `db/box`"
        });
        machine.run("-p db exec -T box touch /go").ok();
        restore.join().expect("the command ends")
    });
    let migrate = "-p app run --rm migrate";
    restore.exits(0).says(migrate);
    machine.run(migrate).exits(0).says("migrated 2");
    machine.run("git sync").ok();

    let before = migration_id();
    write_database(2, "empty");
    server.commit("Use another volume");
    machine.run("volume forget db_data -y").ok();
    machine.run("git sync").ok();
    assert_ne!(migration_id(), before);
}
