//! Git servers that are down, overloaded or broken.

use crate::support::{GitServer, Machine, eventually};

/// The git server is overloaded, sends invalid data and stops, and the machine reboots: the stack returns with its
/// mounted files. `orc git ls` names the cause and the next attempt, which applies the newest commit.
#[test]
#[ignore = "slow"]
fn f80_a_followed_stack_does_not_need_its_git_server() {
    let mut machine = Machine::new("git-server-down");
    let page = |machine: &Machine| {
        machine
            .orc(&["-p", "infra", "exec", "-T", "web", "demo", "cat", "/page"])
            .stdout
    };
    let server = GitServer::new(&machine, "127.0.0.1:3000");
    machine.file("source/page", "old");
    server.push("services: {web: {image: orc/demo, command: [demo, sleep], restart: always, volumes: ['./page:/page']}}", "Start");
    machine
        .orc(&["git", "add", &server.url, "--interval", "1s"])
        .ok();
    for (answer, cause) in [
        ("Status: 429 Busy\r\n\r\n", "429"),
        ("Content-Type: text/html\r\n\r\n<p>\tLog in\n", "not valid"),
    ] {
        machine.file("served/answer", answer);
        machine.orc(&["git", "sync"]).exits(1).says(cause);
    }
    machine.file("source/page", "new");
    server.commit("Change the page");
    drop(server);

    machine.reboot();
    machine.orc(&["git", "sync"]).exits(1).says("connect");
    machine
        .orc(&["git", "ls"])
        .says("failing for")
        .says("next attempt in");
    eventually("the stack returns", || page(&machine) == "old");
    machine.shell("rm served/answer").ok();
    let _server = GitServer::new(&machine, "127.0.0.1:3000");
    eventually("the newest commit is applied", || page(&machine) == "new");
    machine.orc(&["git", "ls"]).never_says("failing");
    machine.orc(&["git", "rm", "infra", "--down"]).ok();
    machine.orc(&["volume", "rm", "git.infra"]).ok();
    machine.orc(&["engine", "stop"]).ok();
    machine.shows_nothing_left();
}
