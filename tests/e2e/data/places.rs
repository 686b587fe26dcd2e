//! A change that moves a service away from its data is held back or reported, and no rollback leads to an old copy.

use super::{demo, files, stack};
use crate::jobs::add_directory;
use crate::support::{Cluster, GitServer, Machine, Outcome, eventually};

const DB: &str = "/var/lib/mysql";

/// Returns the commands in the part of a message that begins with these words.
pub(super) fn commands_after(outcome: &Outcome, words: &str) -> Vec<String> {
    let text = outcome.stdout.clone() + &outcome.stderr;
    let (_, advice) = text.split_once(words).expect("advice");
    let advice = advice.split([';', '\n']).next().unwrap_or_default();
    let quoted = advice.split('`').filter(|part| part.starts_with("orc "));
    quoted.map(str::to_owned).collect()
}

pub(super) fn shell(machine: &Machine, command: &str) -> Outcome {
    machine.shell(&format!(
        "orc() {{ '{}' \"$@\"; }}; {command}",
        machine.orc_path()
    ))
}

/// Runs the commands with which a message moves the data.
fn move_data(machine: &Machine, outcome: &Outcome) {
    for command in commands_after(outcome, "move the data with") {
        shell(machine, &command).ok();
    }
}

/// Returns the names of the files that [`write`] has created in an exported volume.
fn archived_files(machine: &Machine, archive: &str) -> String {
    let script = format!("mkdir unpacked && tar -C unpacked -xf {archive} && ls unpacked");
    machine.shell(&script).ok().replace('\n', " ")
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
    assert_eq!(archived_files(&machine, "shop_data.tar"), "a");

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
fn a_stale_copy_holds_a_commit_back_and_no_hint_overwrites_data() {
    let cluster = Cluster::new("places-stale", 1);
    let n1 = cluster.on(1);
    let server = GitServer::local(n1);
    let push = |volume: &str, more: &str| {
        let placement = "deploy: {placement: {constraints: [node.hostname == n2]}}";
        let db = format!("volumes: ['{volume}:{DB}'], {placement}, {more}");
        server.push(&stack(&[("db", &db)]), "Change");
    };
    push("data", "");
    n1.run(&format!("git add {}", server.url)).ok();
    write(n1, "db", "a");
    push("more", "image: 'mariadb:12'");
    n1.run("git sync").exits(1).says("which is empty");
    push("more", "");
    let empty = n1.run("git sync");
    empty.exits(1).says("--node n2").never_says("load a dump");
    move_data(n1, &empty);
    write(n1, "db", "b");

    // The same advice is refused now. The user makes a copy, but starts the service again before the commit.
    let advice = commands_after(&empty, "move the data with");
    shell(n1, &advice[0]).ok();
    shell(n1, &advice[1]).exits(1).says("it has files");
    let copy = "orc volume export shop_more | orc volume import shop_data --replace";
    shell(n1, copy).ok();
    shell(n1, &advice[2]).ok();
    write(n1, "db", "c");
    push("data", "");
    let stale = n1.run("git sync");
    stale.exits(1).says("may lack its latest writes");
    assert_eq!(files(n1, "db", DB), "a b c");

    shell(n1, &commands_after(&stale, "to start without that data")[0]).ok();
    n1.run("git sync").ok();
    assert_eq!(files(n1, "db", DB), "a b");
    write(n1, "db", "d");
    push("more", "");
    let revert = n1.run("git sync");
    shell(n1, &commands_after(&revert, "to return to the data")[0]).ok();
    n1.run("git sync").ok();
    assert_eq!(files(n1, "db", DB), "a b c");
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
    let renamed = stack(&[("store", &format!("volumes: ['{DB}']"))]);
    let plan = machine.compose(&renamed).run("plan");
    plan.says("but `store` starts on").says("a named volume");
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
    write(&machine, "db", "since");
    move_data(&machine, second.exits(0));
    assert_eq!(archived_files(&machine, "shop_more.tar"), "since");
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
fn a_rollback_stays_on_a_copy_of_written_files_and_returns_to_code() {
    let machine = Machine::new("places-paths");
    let deploy = |version: u32| {
        let mounts = format!("volumes: ['./code{version}:/app', './uploads{version}:/uploads']");
        machine.compose(&stack(&[("web", &mounts)])).run("up -d")
    };
    machine.file("code1/main", "0");
    deploy(1).ok();
    demo(&machine, "web", "write /uploads/a x").ok();
    machine.file("code1/main", "1").run("stop").ok();
    machine.shell("cp -a uploads1 uploads2").ok();
    machine.file("code2/main", "2");
    deploy(2).exits(0).never_says("has its data");
    demo(&machine, "web", "write /uploads/b x").ok();

    machine.run("rollback r1").exits(0).says("`web` keeps");
    assert_eq!(files(&machine, "web", "/uploads"), "a b");
    assert_eq!(demo(&machine, "web", "cat /app/main").ok(), "1");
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
fn a_rollback_brings_no_service_back_that_has_moved_to_another_stack() {
    let machine = Machine::new("places-return");
    let mount = format!("volumes: ['data:{DB}']");
    machine
        .compose(&stack(&[("db", &mount), ("web", "")]))
        .run("up -d --wait")
        .ok();
    write(&machine, "db", "a");
    machine
        .compose(&stack(&[("web", "")]))
        .run("up -d --wait --remove-orphans")
        .ok();
    machine.run("rollback").ok();
    assert_eq!(files(&machine, "db", DB), "a");
    machine.run("up -d --wait --remove-orphans").ok();
    machine.run("volume forget shop_data").ok();
    machine
        .run("rollback")
        .exits(1)
        .says("whose data was given up");
}

#[test]
#[ignore = "slow"]
fn a_commit_starts_on_no_data_that_a_machine_has_brought_or_a_typo_has_chosen() {
    let cluster = Cluster::machines("places-joined", 2);
    let n2 = cluster.on(2);
    n2.compose(&stack(&[("db", "volumes: ['data:/d']")]))
        .run("up -d")
        .ok();
    demo(n2, "db", "write /d/test x").ok();
    n2.run("down").ok();
    cluster.create_with_managers(1, 1);
    let n1 = cluster.on(1);
    eventually("n2 has reported its volume", || {
        n1.run("volume ls -q").ok() == "shop_data"
    });
    let server = GitServer::local(n1);
    let push = |share: &str| {
        let web = format!(
            "volumes: ['{}/{share}:/d'], deploy: {{labels: {{orc.shared: /d}}, placement: {{constraints: [node.hostname == n1]}}}}",
            n1.work().display()
        );
        server.push(
            &stack(&[("db", "volumes: ['data:/d']"), ("web", &web)]),
            "Change",
        );
    };
    n1.shell("mkdir share shore").ok();
    push("share");
    n1.run(&format!("git add {}", server.url))
        .exits(1)
        .says("before it joined");
    n1.run("volume rm shop_data").ok();
    n1.run("git sync").ok();
    assert_eq!(files(n1, "db", "/d"), "");

    demo(n1, "web", "write /d/upload x").ok();
    push("shore");
    let held = n1.run("git sync");
    held.exits(1).says("which is empty");
    shell(n1, &commands_after(&held, "to start without that data")[0]).ok();
    n1.run("git sync").ok();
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

#[test]
#[ignore = "slow"]
fn commits_move_a_database_to_a_new_volume_through_a_backup() {
    let machine = Machine::new("places-upgrade");
    add_directory(&machine, "vault");
    let server = GitServer::local(&machine);
    let push = |volume: &str, clients: u32| {
        let backup = "x-backup: {to: vault, schedule: '0 0 1 1 *'}";
        let db = format!("volumes: ['{volume}:{DB}'], {backup}");
        let web = format!("depends_on: [db], deploy: {{replicas: {clients}}}");
        server.push(&stack(&[("db", &db), ("web", &web)]), "Change");
    };
    push("data", 1);
    machine.run(&format!("git add {}", server.url)).ok();
    write(&machine, "db", "a");
    push("data", 0);
    machine.run("git sync").ok();
    machine.run("-p shop backup run db").ok();
    push("more", 0);
    let (held, advice) = (machine.run("git sync"), "orc backup restore db");
    held.exits(1).never_says(advice);
    machine.run("volume forget shop_data").ok();
    machine.run("git sync").exits(0).says(advice);
    machine.run("-p shop backup restore db -y").ok();
    push("more", 1);
    machine.run("git sync").ok();
    write(&machine, "db", "b");
    assert_eq!(files(&machine, "db", DB), "a b");

    push("data", 1);
    machine.run("volume forget shop_more").ok();
    machine.run("git sync").exits(0).never_says("empty volume");
    assert_eq!(files(&machine, "db", DB), "a");
}
