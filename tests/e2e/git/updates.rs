//! Safe updates of followed stacks: rollbacks, order, manual changes and moved tags.

use super::{orc, remove_all, row, write_stack};
use crate::support::{GitServer, Machine, eventually};

const EXITS: &str = "command: [demo, cat, /missing]";
/// The service becomes healthy once the test creates a file in it.
const HELD: &str =
    "healthcheck: {test: [CMD, demo, cat, /ready], start_period: 1h, start_interval: 100ms}";

fn revisions(machine: &Machine, stack: &str) -> usize {
    machine
        .orc(&["-p", stack, "history", "-q"])
        .ok()
        .lines()
        .count()
}

fn reaches(machine: &Machine, stack: &str, state: &str) {
    eventually(&format!("`{stack}` is {state}"), || {
        row(machine, stack)["State"] == state
    });
}

#[test]
#[ignore = "slow"]
fn a_failed_commit_is_rolled_back_and_not_tried_again() {
    let machine = Machine::new("git-rollback");
    let server = GitServer::new(&machine, "127.0.0.1:3000");
    let push = |attributes: &str| {
        let rolling =
            "ports: ['8080:80'], deploy: {update_config: {order: start-first, monitor: 100ms}}";
        write_stack(&machine, "shop", &format!("{rolling}, {attributes}"));
        server.commit("Change the shop")
    };
    let is_read = |commit: &str| orc(&machine, "git ls").ok().contains(&commit[..7]);
    machine.file("source/orc.yaml", "stacks: {shop: }");
    let first = push("");
    machine
        .orc(&["git", "add", &server.url, "--interval", "1s"])
        .ok();
    machine.answers("127.0.0.1:8080");
    let container = orc(&machine, "-p shop ps -q").stdout;

    push(&format!("{EXITS}, {HELD}"));
    eventually("the commit is rolled back", || {
        assert_eq!(
            machine
                .get("127.0.0.1:8080", "/")
                .expect("the old version answers")
                .status,
            200
        );
        row(&machine, "shop")["State"] == "rolled back"
    });
    orc(&machine, "git ls infra")
        .says("`web` exited (1)")
        .says(&first[..7]);
    machine.file("source/README", "");
    let unrelated = server.commit("Explain");
    eventually("the next commit is read", || is_read(&unrelated));
    assert_eq!(
        (revisions(&machine, "shop"), &row(&machine, "shop")["State"]),
        (3, &"rolled back".into())
    );
    orc(&machine, "git sync").exits(1).says("rolled back");
    assert_eq!(revisions(&machine, "shop"), 5);
    assert_eq!(orc(&machine, "-p shop ps -q").stdout, container);

    // A fix does not wait for the five minutes of the rollout before it.
    push(HELD);
    reaches(&machine, "shop", "updating");
    let fix = push("hostname: fixed");
    reaches(&machine, "shop", "healthy");
    assert_eq!(row(&machine, "shop")["Commit"], fix);
    orc(&machine, "-p shop rollback").ok();
    orc(&machine, "git ls infra")
        .says("rolled back")
        .says(&first[..7]);

    machine.file(
        "source/orc.yaml",
        "stacks: {shop: {timeout: 1s, failure_action: keep}}",
    );
    push("image: absent, pull_policy: never");
    reaches(&machine, "shop", "failed");
    orc(&machine, "git ls infra").says("not healthy within 1s");
    remove_all(&machine, &["shop"]);
}

#[test]
#[ignore = "slow"]
fn a_stack_waits_until_its_dependency_is_healthy_at_the_same_commit() {
    let machine = Machine::new("git-order");
    let server = GitServer::new(&machine, "127.0.0.1:3000");
    machine.file(
        "source/orc.yaml",
        "stacks: {db: , shop: {depends_on: [db]}}",
    );
    let push = |db: &str, shop: &str| {
        write_stack(&machine, "db", db);
        write_stack(&machine, "shop", shop);
        server.commit("Change both")
    };
    push("", "");
    machine
        .orc(&["git", "add", &server.url])
        .exits(0)
        .says("after `db`");

    let second = push(HELD, "hostname: second");
    orc(&machine, "git sync -d").ok();
    assert_eq!(row(&machine, "shop")["Detail"], "for `db` (updating)");
    assert_eq!(revisions(&machine, "shop"), 1);
    let release = || orc(&machine, "-p db exec -T web demo write /ready yes");
    eventually("the second stack follows", || {
        release();
        row(&machine, "shop")["Commit"] == second
    });

    push(EXITS, "hostname: third");
    orc(&machine, "git sync -d");
    reaches(&machine, "db", "rolled back");
    let shop = row(&machine, "shop");
    assert_eq!(
        [&shop["Commit"], &shop["State"], &shop["Detail"]],
        [&second, "waiting", "for `db` (rolled back)"]
    );
    remove_all(&machine, &["db", "shop"]);
}

#[test]
#[ignore = "slow"]
fn manual_changes_are_refused_or_suspend_the_stack() {
    let machine = Machine::new("git-manual");
    let server = GitServer::new(&machine, "127.0.0.1:3000");
    machine.file("source/orc.yaml", "stacks: {shop: }");
    write_stack(&machine, "shop", "environment: {A: commit, B: commit}");
    let commit = server.commit("Start");
    machine.orc(&["git", "add", &server.url]).ok();
    let shop = |command: &str| orc(&machine, &format!("-f source/shop/compose.yaml {command}"));
    let replicas = || shop("ps -q").ok().lines().count();
    for command in ["up -d", "down", "scale web=5", "stop", "kill", "rm -f"] {
        shop(command)
            .exits(1)
            .says(&format!("source `infra` at {}", &commit[..7]))
            .says("--override");
    }
    for command in ["restart", "logs", "run --rm -T web demo env PATH"] {
        shop(command).ok();
    }
    let without_files = orc(&machine, "-p shop run --rm -T -e B=flag web demo env");
    without_files.exits(0).says("A=commit").says("B=flag");
    write_stack(&machine, "shop", "environment: {A: local}");
    for (flags, expected) in [("", "commit"), (" --build", "local")] {
        let line = format!("--project-directory source/shop run --rm -T{flags} web demo env A");
        assert_eq!(orc(&machine, &line).ok(), expected);
    }
    shop("run --rm -T -v notes:/notes web demo env A").says("as deployed from Git");
    orc(&machine, "volume rm notes").ok();
    write_stack(&machine, "shop", "environment: {A: commit, B: commit}");
    shop("stop --override wbe").exits(1);
    assert_ne!(row(&machine, "shop")["State"], "suspended");

    shop("scale web=5 --override").ok();
    orc(&machine, "git sync").exits(1);
    assert_eq!(replicas(), 5);
    for listing in ["ls", "git ls", "git ls infra"] {
        orc(&machine, listing)
            .says("suspended")
            .says("ago, until `orc git resume infra/shop`: orc scale --override");
    }
    orc(&machine, "git resume").ok();
    assert_eq!(replicas(), 1);

    shop("down --override").ok();
    orc(&machine, "git suspend infra/shop --for 1s -m lunch").ok();
    reaches(&machine, "shop", "healthy");
    assert_eq!(replicas(), 1);
    remove_all(&machine, &["shop"]);
}

#[test]
#[ignore = "slow"]
fn a_moved_tag_is_applied_only_on_request() {
    let machine = Machine::new("git-tags");
    let server = GitServer::new(&machine, "127.0.0.1:3000");
    machine.compose("services: {base: {image: orc/demo, command: [demo, serve]}}");
    orc(&machine, "up -d").ok();
    let tag = |build: &str| {
        orc(&machine, &format!("exec -T base demo write /build {build}")).ok();
        orc(&machine, "commit base shop/web:1").ok();
    };
    let build = || {
        orc(&machine, "-p infra exec -T web demo cat /build")
            .ok()
            .to_owned()
    };
    tag("one");
    write_stack(&machine, ".", "image: 'shop/web:1'");
    server.commit("Start");
    machine.orc(&["git", "add", &server.url]).ok();
    tag("two");
    orc(&machine, "git sync").ok();
    orc(&machine, "git ls infra").says("tag `shop/web:1` has moved");
    assert_eq!(build(), "one");
    orc(&machine, "git sync --pull").ok();
    assert_eq!(build(), "two");
    orc(&machine, "git ls infra").never_says("has moved");
    orc(&machine, "down -v -t 0").ok();
    remove_all(&machine, &["infra"]);
}

#[test]
fn a_build_that_hangs_is_a_problem_until_another_commit_replaces_it() {
    let machine = Machine::new("hanging-build");
    let server = GitServer::local(&machine);
    machine
        .file("source/orc.yaml", "stacks: {shop: {path: ., timeout: 2s}}")
        .file(
            "source/Dockerfile",
            "FROM orc/demo\nRUN [\"demo\", \"sleep\"]\n",
        );
    server.push("services: {web: {build: ., command: demo sleep}}", "Hang");
    machine
        .run(&format!("git add --detach {}", server.url))
        .exits(0)
        .says("still building");
    machine.run("git sync --detach").ok();
    machine
        .run("status --format json")
        .says("sync_slow")
        .says("logs --build");
    machine
        .file("source/orc.yaml", "stacks: {shop: {path: .}}")
        .file("source/Dockerfile", "FROM orc/demo\n");
    server.commit("Repair");
    machine.run("git sync").ok();
    machine.run("status --format json").never_says("sync_slow");
    machine.run("git rm infra --down").ok();
}

#[test]
fn the_hints_undo_the_removal_of_a_volume() {
    let machine = Machine::new("git-trash");
    let server = GitServer::new(&machine, "127.0.0.1:3000");
    machine.file("source/orc.yaml", "stacks: {shop: }");
    write_stack(&machine, "shop", "volumes: ['data:/data']");
    server.commit("Start");
    machine.orc(&["git", "add", &server.url]).ok();
    let run = |line: &str| orc(&machine, line);
    run("-p shop exec -T web demo write /data/row kept").ok();
    run("-p shop down -v --override").ok();
    run("git resume infra/shop").ok();

    run("trash restore shop_data")
        .exits(1)
        .says("run `orc git suspend infra/shop` first");
    run("git suspend infra/shop").ok();
    run("trash restore shop_data").ok();
    run("git resume infra/shop").ok();
    assert_eq!(run("-p shop exec -T web demo cat /data/row").ok(), "kept");
}
