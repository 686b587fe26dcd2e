//! The engine checks a source at its interval and after a webhook.

use super::{color, end, file};
use crate::support::{GitServer, Machine, eventually};

#[test]
#[ignore = "slow"]
fn a_source_is_checked_at_its_interval_also_after_a_restart() {
    let machine = Machine::new("git-poll");
    let server = GitServer::new(&machine, "127.0.0.1:3000");
    server.push(&file("red"), "Start in red");
    let missing = machine.orc(&["git", "add", &server.url, "--ref", "mian"]);
    missing.exits(1).says("branch `mian` does not exist");
    machine
        .orc(&["git", "add", &server.url, "--interval", "1s"])
        .ok();
    server.push(&file("blue"), "Prefer blue");
    eventually("the push is applied", || color(&machine) == "blue");
    machine.kill_engine();
    server.push(&file("green"), "Prefer green");
    eventually("the push is applied after a restart", || {
        color(&machine) == "green"
    });
    end(&machine);
}

/// Sends a webhook with GitHub's published example of a signature. Returns the status.
fn send_webhook(machine: &Machine, source: &str, last_digit: char) -> String {
    let signature = "757107ea0eb2509fc211221cce984b8a37570b6d7586c22c46f4379c8b043e1";
    let script = format!(
        "curl -s -o answer -w '%{{http_code}}' -d 'Hello, World!' -H 'X-Hub-Signature-256: sha256={signature}{last_digit}' \
         http://127.0.0.1:4791/git/{source}"
    );
    machine.shell(&script).ok().to_owned()
}

#[test]
fn a_webhook_with_the_right_secret_triggers_a_sync() {
    let machine = Machine::new("git-webhook");
    let server = GitServer::new(&machine, "127.0.0.1:3000");
    server.push(&file("red"), "Start in red");
    machine
        .orc(&["git", "add", &server.url, "--interval", "99999h"])
        .ok();
    machine
        .orc(&["git", "webhook", "infra"])
        .exits(1)
        .says("--listen");
    machine.file("secret", "It's a Secret to Everybody\n");
    let webhook = [
        "git",
        "webhook",
        "infra",
        "--listen",
        "127.0.0.1:4791",
        "--secret-file",
        "secret",
    ];
    machine
        .orc(&webhook)
        .exits(0)
        .says("http://127.0.0.1:4791/git/infra");

    server.push(&file("blue"), "Prefer blue");
    eventually("the listener is open", || {
        send_webhook(&machine, "infra", '8') == "401"
    });
    let wrong_secret = machine.shell("cat answer").ok().to_owned();
    assert_eq!(send_webhook(&machine, "other", '7'), "401");
    assert_eq!(machine.shell("cat answer").ok(), wrong_secret);
    // The body has no declared length, so the engine must stop reading it.
    let endless = "head -c 1G /dev/zero | curl -s -o answer -w '%{size_upload}' -X POST -T - http://127.0.0.1:4791/git/infra";
    let sent: u64 = machine.shell(endless).stdout.parse().expect("a number");
    assert!((25 << 20..100 << 20).contains(&sent), "{sent}");
    assert_eq!(color(&machine), "red");
    assert_eq!(send_webhook(&machine, "infra", '7'), "202");
    eventually("the push is applied", || color(&machine) == "blue");
    end(&machine);
}

#[test]
#[ignore = "slow"]
fn sources_of_one_url_share_a_request() {
    let machine = Machine::new("git-requests");
    let server = GitServer::new(&machine, "127.0.0.1:3000");
    server.push("services: {web: {image: orc/demo, scale: 0}}", "Start");
    for name in ["a", "b", "c", "d"] {
        machine
            .orc(&[
                "git",
                "add",
                &server.url,
                "--name",
                name,
                "--interval",
                "1s",
            ])
            .ok();
    }
    let log = machine.work().join("served/requests");
    let requests = || {
        std::fs::read_to_string(&log)
            .expect("a log")
            .lines()
            .count()
    };
    let (began, before) = (std::time::Instant::now(), requests());
    eventually("the server is polled", || requests() >= before + 5);
    assert!(began.elapsed().as_secs() >= 2);
    for name in ["a", "b", "c", "d"] {
        machine.orc(&["git", "rm", "--down", name]).ok();
    }
    machine.orc(&["engine", "stop"]).ok();
    machine.shows_nothing_left();
}

#[test]
#[ignore = "slow"]
fn the_local_copy_drops_old_commits_and_can_be_deleted() {
    let machine = Machine::new("git-copy");
    let server = GitServer::new(&machine, "127.0.0.1:3000");
    server.push(&file("red"), "Start in red");
    machine.orc(&["git", "add", &server.url]).ok();
    for _ in 0..6 {
        machine.shell("head -c 1M /dev/urandom > source/noise").ok();
        server.commit("Replace a large file");
        machine.orc(&["git", "sync"]).ok();
    }
    eventually("old commits are removed", || {
        machine
            .leader()
            .shell("test $(du -sm $ORC_DATA_DIR/git | cut -f 1) -le 4")
            .code
            == 0
    });
    machine.leader().shell("rm -r $ORC_DATA_DIR/git").ok();
    machine.orc(&["git", "sync"]).ok();
    end(&machine);
}
