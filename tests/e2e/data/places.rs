//! A change that moves a service away from its data is held back or reported, and no rollback leads to an old copy.

use super::{demo, files, stack};
use crate::jobs::add_directory;
use crate::support::{GitServer, Machine, Outcome, eventually};

const DB: &str = "/var/lib/mysql";

/// Runs the three commands with which a message moves the data.
fn move_data(machine: &Machine, outcome: &Outcome) {
    let text = outcome.stdout.clone() + &outcome.stderr;
    let (_, advice) = text.split_once("move the data with").expect("advice");
    for command in advice.split('`').skip(1).step_by(2).take(3) {
        let script = format!("orc() {{ '{}' \"$@\"; }}; {command}", machine.orc_path());
        machine.shell(&script).ok();
    }
}

fn write(machine: &Machine, service: &str, name: &str) {
    demo(machine, service, &format!("write {DB}/{name} x")).ok();
}

#[test]
#[ignore = "slow"]
fn rollbacks_and_reverts_do_not_return_to_the_volume_before_a_rename() {
    let machine = Machine::new("places-rename");
    let server = GitServer::local(&machine);
    let push = |service: &str, volume: &str, web: &str| {
        let mount = format!("volumes: ['{volume}:{DB}']");
        server.push(&stack(&[(service, &mount), ("web", web)]), "Change");
    };
    push("db", "data", "labels: [v=1]");
    machine.run(&format!("git add {}", server.url)).ok();
    write(&machine, "db", "a");
    push("db", "more", "labels: [v=2]");
    move_data(&machine, machine.run("git sync").exits(1));
    write(&machine, "db", "b");

    let rollback = machine.run("-p shop rollback");
    rollback
        .exits(0)
        .says("`db` keeps `shop_more`")
        .says("volume `shop_more` keeps its current data");
    assert_eq!(files(&machine, "db", DB), "a b");
    push("db", "data", "labels: [v=1]");
    let revert = machine.run("git sync");
    revert.exits(1).says("`shop_data`, which it left in r2");
    move_data(&machine, &revert);
    assert_eq!(files(&machine, "db", DB), "a b");

    // Neither a stack that is down nor a new name for the service hides the move.
    write(&machine, "db", "c");
    machine.run("-p shop down --override").ok();
    push("store", "more", "");
    let renamed = machine.run("git resume infra");
    renamed.exits(1).says("`orc volume forget shop_data`");
    machine.run("volume forget shop_data").ok();
    machine.run("git sync").ok();
    assert_eq!(files(&machine, "store", DB), "a b");
    push("sql", "more", "");
    machine.run("git sync").ok();
    assert_eq!(files(&machine, "sql", DB), "a b");
}

#[test]
#[ignore = "slow"]
fn up_warns_about_data_that_it_leaves_and_keeps_it() {
    let machine = Machine::new("places-up");
    let mount = |source: &str, more: &str| {
        machine.compose(&stack(&[(
            "db",
            &format!("volumes: ['{source}{DB}'], {more}"),
        )]))
    };
    mount("", "").run("up -d --wait").ok();
    write(&machine, "db", "a");
    let warning = "has its data in `shop.db.1.";
    mount("data:", "").run("plan").says(warning);
    machine.run("up -d").exits(0).says(warning);
    write(&machine, "db", "lost");
    let rollback = machine.run("rollback");
    rollback
        .exits(0)
        .says("without what it has written to `shop_data`");
    assert_eq!(files(&machine, "db", DB), "a");

    let second = mount("more:", "labels: [v=2]").run("up -d");
    machine
        .run("up -d --force-recreate -V")
        .exits(0)
        .never_says("has its data");
    move_data(&machine, second.exits(0));
    write(&machine, "db", "b");
    machine
        .run("rollback r1")
        .exits(0)
        .says("`db` keeps `shop_more`");
    assert_eq!(files(&machine, "db", DB), "a b");

    // A directory inside the volume counts only if it has files.
    let inner = |name: &str| {
        let service = format!("volumes: ['more:/pg'], environment: [PGDATA=/pg/{name}]");
        machine.compose(&stack(&[("db", &service)])).run("up -d")
    };
    inner("").exits(0).never_says("has its data");
    inner("18").exits(0).says("`shop_more/18`, which is empty");
}

#[test]
#[ignore = "slow"]
fn a_service_takes_its_data_into_another_stack_and_environments_share_none_silently() {
    let machine = Machine::new("places-split");
    let server = GitServer::local(&machine);
    let (web, mount) = (
        ("web", "volumes: ['./up:/up']"),
        format!("volumes: ['data:{DB}']"),
    );
    let db = ("db", mount.as_str());
    let commit = |stacks: &str| {
        machine.file("source/orc.yaml", &format!("stacks: {{{stacks}}}"));
        server.commit("Change");
    };
    machine.file("source/shop/compose.yaml", &stack(&[db, web]));
    commit("shop: ");
    machine.run(&format!("git add {}", server.url)).ok();
    write(&machine, "db", "a");

    machine.file("source/shop/compose.yaml", &stack(&[web]));
    machine.file("source/sql/compose.yaml", &stack(&[db]));
    commit("shop: , sql: ");
    let split = machine.run("git sync");
    split
        .exits(1)
        .says("mount an external volume with `name: shop_data`");
    assert_eq!(files(&machine, "db", DB), "a");
    let kept = stack(&[db]).replace("data: ,", "data: {name: shop_data, external: true},");
    machine.file("source/sql/compose.yaml", &kept);
    commit("shop: , sql: {depends_on: [shop]}");
    eventually("the old server has stopped", || {
        machine.run("git sync").never_says("both write").code == 0
    });
    machine
        .run(&format!("-p sql exec -T db demo cat {DB}/a"))
        .ok();

    commit("shop: , sql: , staging: {path: shop}");
    let staging = machine.run("git sync");
    staging.exits(0).says("both write to `./shop/up`");
    machine.file("source/sql/compose.yaml", &stack(&[db]));
    commit("shop: , pg: {path: sql}");
    let renamed = machine.run("git sync");
    renamed
        .exits(1)
        .says("keep the name `sql` as its key in `orc.yaml`");
}

#[test]
#[ignore = "slow"]
fn the_advice_for_a_new_volume_restores_the_backup_that_the_update_makes() {
    let machine = Machine::new("places-backup");
    add_directory(&machine, "vault");
    let file = |volume: &str, version: u32| {
        let backup = "x-backup: {to: vault, schedule: '0 0 1 1 *', before_update: true}";
        stack(&[(
            "db",
            &format!("volumes: ['{volume}:{DB}'], labels: [v={version}], {backup}"),
        )])
    };
    machine.compose(&file("data", 1)).run("up -d --wait").ok();
    write(&machine, "db", "a");
    machine.run("backup run db").ok();
    write(&machine, "db", "b");
    let moved = machine.compose(&file("more", 2)).run("up -d --wait");
    moved.exits(0).says("run `orc backup restore db`");
    machine.run("backup restore db -y").ok();
    write(&machine, "db", "c");
    machine
        .run("rollback")
        .exits(0)
        .says("`db` keeps `shop_more`");
    assert_eq!(files(&machine, "db", DB), "a b c");
    // The deliberate way back.
    machine
        .compose(&file("data", 1))
        .run("up -d --wait")
        .exits(0)
        .says("which it left");
    assert_eq!(files(&machine, "db", DB), "a b");
}
