//! Deployments that nobody attends: releases that crash late, and migrations with Alembic on PostgreSQL.

use crate::support::{Cluster, GitServer, Machine, eventually};

/// Returns an Alembic migration that follows the one with the previous number, and runs an SQL statement.
pub(crate) fn migration(number: usize, statement: &str) -> String {
    let previous = match number {
        1 => "None".to_owned(),
        _ => format!("'{}'", number - 1),
    };
    format!(
        "from alembic import op\nrevision = '{number}'\ndown_revision = {previous}\n\
         def upgrade():\n    op.execute('{statement}')\n"
    )
}

pub(crate) fn results(machine: &Machine, stack: &str) -> String {
    let format = "{{.Result}}{{if .Watched}}?{{end}}";
    let history = machine.orc(&["-p", stack, "history", "--format", format]);
    Vec::from_iter(history.ok().lines().rev()).join(", ")
}

fn shop(command: &str) -> String {
    format!(
        "name: shop\nservices:\n  web: {{image: orc/demo, command: [demo, {command}], restart: always}}\n"
    )
}

#[test]
#[ignore = "slow"]
fn a_release_that_crashes_late_is_rolled_back_after_the_command_has_returned() {
    let machine = Machine::new("late-crash");
    machine.compose(&shop("sleep")).run("up -d --wait").ok();
    // The command may see the result just before the leader has recorded it.
    eventually("the release is watched", || {
        let history = machine.run("history");
        history.ok().contains("succeeded (still watching)")
    });
    let worker = "  worker: {image: orc/demo, command: [demo, sleep], depends_on: [web]}";
    machine.compose(&(shop("exit, '1', '4'") + worker));
    machine
        .run("up -d --wait --rollback")
        .exits(0)
        .says("keeps watching r2");
    eventually("the release is rolled back", || {
        results(&machine, "shop") == "succeeded, rolled back, succeeded?"
    });
    machine.run("history").says("`web` crashed 3 times");
    machine.run("status").exits(0).says("release_rolled_back");

    // The file still describes the release that crashes.
    for command in [
        "scale worker=1",
        "run --rm -T worker demo exit 0",
        "scale web=2",
    ] {
        machine.run(command).exits(0).says("r3 rolled back to");
    }
    machine
        .run("ps --format {{.Command}}")
        .says("sleep")
        .never_says("exit");
    assert_eq!(machine.ps().len(), 3);
    machine.leaves_nothing();
}

#[test]
#[ignore = "downloads Debian packages for images"]
fn commits_neither_interrupt_nor_repeat_an_alembic_migration() {
    let machine = Machine::with_example("migrations");
    machine
        .shell("mkdir source && mv *.* Dockerfile migrations source")
        .ok();
    let server = GitServer::local(&machine);
    let sql = |text: &str| {
        let psql = [
            "-p",
            "migrations",
            "exec",
            "-T",
            "db",
            "psql",
            "-U",
            "app",
            "-tAc",
            text,
        ];
        machine.orc(&psql).ok().to_owned()
    };
    let push = |number: usize, statement: &str| {
        machine.file(
            &format!("source/migrations/versions/{number}.py"),
            &migration(number, statement),
        );
        server.commit(&format!("Migration {number}"));
    };
    server.commit("Count visits");
    machine
        .run(&format!(
            "git add {} --name infra --interval 1h",
            server.url
        ))
        .ok();
    machine.run("git ls infra").says("healthy (still watching)");
    assert_eq!(
        machine.get("127.0.0.1:8080", "/").unwrap().body,
        "visit 1\n"
    );

    // This migration runs until the test inserts a row.
    sql("create table signal ()");
    let waits = "do $$ begin while not exists (select from signal) loop perform pg_sleep(0.1); end loop; end $$";
    let is_migrating =
        || sql("select count(*) from pg_stat_activity where query like 'do $$%'") == "1";
    push(2, waits);
    machine.run("git sync -d").ok();
    eventually("the migration runs", is_migrating);
    let container = || machine.run("-p migrations ps -q migrate").ok().to_owned();
    let first = container();
    push(3, "alter table visit add column country text");
    machine.run("git sync -d").ok();
    machine
        .run("git ls infra")
        .says("waiting for the migration of `migrate`");
    eventually("the wait has a reason", || {
        machine
            .run("-p migrations why")
            .stdout
            .contains("running until its migration has finished")
    });
    assert_eq!(container(), first);
    sql("insert into signal default values");
    eventually("both migrations are done", || {
        results(&machine, "migrations") == "succeeded, replaced, succeeded?"
    });
    assert_eq!(sql("table alembic_version"), "3");

    // Alembic refuses a database that is newer than its files, so this rollback depends on skipping it.
    machine
        .shell("cp source/app.py app.py && echo 'raise SystemExit(1)' >source/app.py")
        .ok();
    push(4, "alter table visit add column city text");
    machine.run("git sync").exits(1).says("rolled back");
    assert_eq!(sql("table alembic_version"), "4");
    assert_eq!(
        machine.get("127.0.0.1:8080", "/").unwrap().body,
        "visit 2\n"
    );

    // A user can end a migration that hangs, although the stack follows a repository.
    machine.shell("cp app.py source").ok();
    sql("delete from signal");
    push(5, waits);
    machine.run("git sync -d").ok();
    eventually("the migration runs", is_migrating);
    machine.run("-p migrations stop -t 0 migrate").ok();
    eventually("its commit is rolled back", || {
        results(&machine, "migrations").ends_with("rolled back, succeeded?")
    });
    sql("insert into signal default values");
    machine.run("git sync").ok();
    assert_eq!(sql("table alembic_version"), "5");
    crate::git::remove_all(&machine, &["migrations"]);
}

#[test]
#[ignore = "slow"]
fn a_migration_behind_a_partition_gets_no_second_copy() {
    let cluster = Cluster::new("partitioned-migration", 2);
    let n1 = cluster.on(1);
    n1.compose(
        "name: shop
services:
  migrate:
    image: orc/demo
    command: [demo, sleep]
    deploy: {placement: {constraints: [node.role == worker]}}
  web:
    image: orc/demo
    command: [demo, serve]
    depends_on: {migrate: {condition: service_completed_successfully}}
",
    );
    let up = n1.start("up -d --wait --rollback");
    let copies = || [2, 3].map(|node| cluster.on(node).pids_of("demo sleep"));
    eventually("the migration runs", || copies().concat().len() == 1);
    let before = copies();
    let node = if before[0].is_empty() { 3 } else { 2 };
    cluster.cut(node);
    up.says("the rollout is paused because `migrate`");
    n1.run("why")
        .says("the migration may still be running there");
    assert_eq!(copies(), before);

    // The program exits with code 0 after SIGTERM.
    cluster.on(node).kill(before.concat()[0], "TERM");
    cluster.heal(node);
    eventually("the rollout has resumed", || {
        results(n1, "shop") == "succeeded?"
    });
    assert!(copies().concat().is_empty());
    drop(up);
    cluster.leaves_nothing();
}

#[test]
#[ignore = "slow"]
fn a_rollout_that_resumes_does_not_repeat_its_pre_start_command() {
    let machine = Machine::new("resumed-migration");
    machine.with_box().compose(
        "name: shop
volumes: {data: }
services:
  db: {image: orc/demo, command: [demo, sleep]}
  web:
    build: box
    command: [sh, -c, 'until rm /data/crash; do sleep 0.1; done; exit 1']
    stop_signal: SIGKILL
    depends_on: [db]
    volumes: ['data:/data']
    pre_start: [{command: [sh, -c, 'echo migrated >>/data/log']}]
",
    );
    machine.run("up -d --wait --rollback").ok();
    machine.run("stop db").ok();
    // The container may exit before this command does.
    machine.run("exec -T web touch /data/crash");
    eventually("the rollout is paused", || {
        machine.run("history").stdout.contains("paused because")
    });
    machine.run("start db").ok();
    eventually("the rollout has resumed", || {
        results(&machine, "shop") == "succeeded?"
    });
    assert_eq!(machine.run("exec -T web cat /data/log").ok(), "migrated");
}

#[test]
#[ignore = "slow"]
fn a_release_that_recovers_after_two_crashes_does_not_fail() {
    let machine = Machine::new("two-crashes");
    machine.with_box().compose(
        "name: shop
services:
  web:
    build: box
    command: [sh, -c, 'echo >>/starts; [ $$(wc -l </starts) = 3 ] && exec sleep 4343; sleep 3; exit 1']
    restart: always
    stop_signal: SIGKILL
",
    );
    machine.run("up -d --wait --rollback").ok();
    eventually("the third start is reported", || {
        machine
            .run("exec -T web wc -l /starts")
            .stdout
            .starts_with('3')
    });
    assert_eq!(results(&machine, "shop"), "succeeded?");
}
