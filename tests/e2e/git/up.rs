//! A followed stack takes the steps of `orc up`.

use super::{orc, remove_all, row, write_stack};
use crate::support::{Cluster, GitServer, Machine, eventually};

/// Builds the image `app:1` with a text in `/build`.
fn tag(machine: &Machine, text: &str) {
    machine
        .file("app/Dockerfile", "FROM orc/demo\nCOPY build /\n")
        .file("app/build", text);
    orc(machine, "image build -t app:1 app").ok();
}

#[test]
#[ignore = "slow"]
fn all_nodes_run_one_image_for_a_tag_until_a_sync_pulls() {
    let cluster = Cluster::new("git-pinned", 1);
    let n1 = cluster.on(1);
    let server = GitServer::new(n1, "127.0.0.1:3000");
    tag(n1, "one");
    tag(cluster.on(2), "stale");
    let push = |round: u32| {
        let web = format!("image: 'app:1', deploy: {{mode: global}}, environment: [N={round}]");
        write_stack(n1, ".", &web);
        server.commit("Change");
    };
    let builds = || {
        [1, 2].map(|index| {
            orc(
                n1,
                &format!("-p infra exec -T --index {index} web demo cat /build"),
            )
            .ok()
            .to_owned()
        })
    };
    push(1);
    n1.orc(&["git", "add", &server.url]).ok();
    assert_eq!(builds(), ["one"; 2]);

    tag(n1, "two");
    let containers = orc(n1, "-p infra ps -q").stdout;
    n1.file("source/.env", "UNUSED=1");
    server.commit("Change no service");
    orc(n1, "git plan infra").exits(0);
    orc(n1, "git sync").ok();
    assert_eq!(orc(n1, "-p infra ps -q").stdout, containers);
    push(2);
    orc(n1, "git sync").ok();
    assert_eq!(builds(), ["one"; 2]);
    orc(n1, "git sync --pull").ok();
    assert_eq!(builds(), ["two"; 2]);
    orc(n1, "git rm --down infra").ok();
    cluster.dissolves();
}

#[test]
#[ignore = "slow"]
fn warnings_are_shown_until_a_commit_removes_their_cause() {
    let machine = Machine::new("git-warnings");
    let server = GitServer::new(&machine, "127.0.0.1:3000");
    let web =
        "environment: [A=$UNSET], external_links: [absent], volumes: ['./app.conf:/app.conf:ro']";
    write_stack(&machine, ".", web);
    machine.file("source/app.conf", "");
    server.commit("Start");
    for command in [
        &format!("git add {}", server.url),
        "git plan infra",
        "git ls",
        "git ls infra",
    ] {
        orc(&machine, command)
            .exits(0)
            .says("compose.yaml:3:")
            .says("UNSET")
            .says("`absent`")
            .never_says("app.conf");
    }
    let warnings = row(&machine, "infra")["Warnings"].clone();
    assert_eq!(warnings.as_array().map(Vec::len), Some(2), "{warnings}");
    machine.kill_engine();
    eventually("the next engine has the warnings", || {
        row(&machine, "infra")["Warnings"] == warnings
    });
    write_stack(&machine, ".", "environment: [A=1]");
    server.commit("Correct");
    orc(&machine, "git sync").exits(0).never_says("warning:");
    remove_all(&machine, &["infra"]);
}

#[test]
#[ignore = "slow"]
fn a_single_machine_also_keeps_the_image_of_a_tag_until_a_sync_pulls() {
    let machine = Machine::new("git-pinned-single");
    let server = GitServer::new(&machine, "127.0.0.1:3000");
    let push = |round: u32| {
        let web = format!("image: 'app:1', environment: [N={round}]");
        write_stack(&machine, ".", &web);
        server.commit("Change");
    };
    let build = || orc(&machine, "-p infra exec -T web demo cat /build");
    tag(&machine, "one");
    push(1);
    machine.orc(&["git", "add", &server.url]).ok();
    tag(&machine, "two");
    push(2);
    orc(&machine, "git sync").ok();
    assert_eq!(build().ok(), "one");
    orc(&machine, "git sync --pull").ok();
    assert_eq!(build().ok(), "two");
    orc(&machine, "git rm --down infra").ok();
}

/// The first sync on a single machine leaves the choice of the image to the first container.
#[test]
#[ignore = "slow"]
fn a_stack_without_pinned_images_keeps_its_containers_and_their_image() {
    let cluster = Cluster::machines("git-unpinned", 1);
    let n1 = cluster.on(1);
    let server = GitServer::new(n1, "127.0.0.1:3000");
    tag(n1, "one");
    write_stack(n1, ".", "image: 'app:1'");
    server.commit("Start");
    n1.orc(&["git", "add", &server.url]).ok();
    cluster.create(&[]);
    let container = orc(n1, "-p infra ps -q").ok().to_owned();
    tag(n1, "two");
    write_stack(n1, ".", "image: 'app:1', scale: 2");
    server.commit("Scale");
    orc(n1, "git sync").ok();
    orc(n1, "-p infra ps -q").says(&container);
    assert_eq!(
        orc(n1, "-p infra exec -T --index 2 web demo cat /build").ok(),
        "one"
    );
    orc(n1, "git rm --down infra").ok();
    cluster.dissolves();
}
