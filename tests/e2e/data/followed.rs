//! A followed stack keeps and shares its files as `git pull && orc up` does.

use super::{demo, files, stack};
use crate::git::{row, write_stack};
use crate::support::{Cluster, GitServer, Machine, eventually};

#[test]
#[ignore = "slow"]
fn stacks_of_a_source_share_nested_paths_on_one_node() {
    let cluster = Cluster::new("followed-nested", 1);
    let (n1, server) = (cluster.on(1), GitServer::local(cluster.on(1)));
    n1.file("source/orc.yaml", "stacks: {backup: , shop: }")
        .file("source/data/readme", "");
    write_stack(n1, "backup", "volumes: ['../data:/all:ro']");
    write_stack(
        n1,
        "shop",
        "user: '70', command: [demo, sleep], volumes: ['../data/db:/db']",
    );
    server.commit("Start");
    n1.orc(&["git", "add", &server.url]).ok();
    n1.run("-p shop run --rm -T web demo write /db/f kept").ok();
    let data = row(n1, "shop")["Data"][0].clone();
    assert_eq!(data["Place"], "git.infra/data/db");
    n1.run("git ls infra")
        .says(data["Path"].as_str().expect("a path"));
    n1.run(&format!(
        "node drain {} --with-volumes",
        data["Node"].as_str().expect("a node")
    ))
    .ok();
    assert_ne!(row(n1, "shop")["Data"][0]["Node"], data["Node"]);
    n1.run("git rm infra --down").ok();
    n1.run("-p shop down -v").ok();
    n1.orc(&["git", "add", &server.url]).ok();
    assert_eq!(
        n1.run("-p backup exec -T web demo cat /all/db/f").ok(),
        "kept"
    );
}

#[test]
#[ignore = "slow"]
fn a_change_of_place_is_refused_only_if_it_would_hide_data() {
    let machine = Machine::new("followed-places");
    let (server, up) = (GitServer::local(&machine), "-f source/compose.yaml up -d");
    let file = |directory| stack(&[("app", &format!("volumes: ['./{directory}:/d']"))]);
    machine.file("source/one/conf", "1");
    server.push(&file("one"), "Start");
    machine.run(up).ok();
    demo(&machine, "app", "write /d/state x").ok();
    machine
        .orc(&["git", "add", "--adopt", &server.url])
        .exits(1)
        .says("source/one`");
    demo(&machine, "app", "rm /d/state").ok();
    machine.run("git sync").ok();
    demo(&machine, "app", "write /d/state x").ok();

    machine.shell("mv source/one source/two").ok();
    server.push(&file("two"), "Rename");
    machine.run("git sync").exits(1).says("`git.infra/one`");
    machine
        .shell("cd \"$ORC_DATA_DIR/volumes/git.infra/_data/content\" && mv one two")
        .ok();
    machine.run("git sync").ok();
    machine.run("-p shop rollback").ok();
    assert_eq!(files(&machine, "app", "/d"), "conf state");
    machine.run("git rm infra").ok();
    machine
        .run(up)
        .exits(1)
        .says("`orc volume forget git.infra/two`");
    assert_eq!(files(&machine, "app", "/d"), "conf state");
    machine.run("volume forget git.infra/two").ok();
    machine.run(up).ok();
    assert_eq!(files(&machine, "app", "/d"), "conf");
}

#[test]
fn the_old_version_gets_its_files_back_when_a_new_one_fails_beside_it() {
    let machine = Machine::new("followed-beside");
    let server = GitServer::local(&machine);
    let app = "volumes: ['./c:/c'], deploy: {update_config: {order: start-first}}";
    machine.file("source/c/good", "");
    machine.file("source/orc.yaml", "stacks: {shop: {path: ., timeout: 10s}}");
    server.push(&stack(&[("app", app)]), "Start");
    machine.orc(&["git", "add", &server.url]).ok();
    demo(&machine, "app", "write /c/state x").ok();
    let before = machine.pids_of("demo sleep");
    machine.shell("mv source/c/good source/c/bad").ok();
    server.push(
        &stack(&[(
            "app",
            &format!("{app}, healthcheck: {{test: [CMD, demo, exit, '1'], interval: 100ms}}"),
        )]),
        "Break",
    );
    machine.run("git sync").exits(1).says("rolled back");
    eventually("the files are back", || {
        files(&machine, "app", "/c") == "good state" && machine.pids_of("demo sleep") == before
    });
}

#[test]
fn a_source_does_not_adopt_read_only_mounts_without_their_files() {
    let machine = Machine::new("followed-uncommitted");
    let server = GitServer::local(&machine);
    machine
        .file("source/certs/.gitignore", "*.key")
        .file("source/certs/site.key", "");
    server.push(&stack(&[("app", "volumes: ['./certs:/c:ro']")]), "Start");
    machine.run("-f source/compose.yaml up -d").ok();
    machine
        .orc(&["git", "add", "--adopt", &server.url])
        .exits(1)
        .says("certs/site.key`, which the commit lacks");
    demo(&machine, "app", "cat /c/site.key").ok();
}

#[test]
fn a_nested_directory_belongs_to_its_own_service_and_is_not_a_link() {
    let machine = Machine::new("followed-inner");
    let server = GitServer::local(&machine);
    let outer = ("outer", "user: '7', volumes: ['./data:/d']");
    server.push(&stack(&[outer]), "Start");
    machine.orc(&["git", "add", &server.url]).ok();
    machine
        .shell("ln -s / \"$ORC_DATA_DIR/volumes/git.infra/_data/content/data/db\"")
        .ok();
    server.push(
        &stack(&[outer, ("inner", "user: '8', volumes: ['./data/db:/d']")]),
        "Grow",
    );
    machine.run("git sync").ok();
    demo(&machine, "inner", "write /d/f x").ok();
    assert_eq!(files(&machine, "outer", "/d/db"), "f");
}
