//! The engine checks a source at its interval and after a webhook.

use std::io::Write;

use super::{color, end, file};
use crate::support::{GitServer, Machine, eventually};

#[test]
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
    if machine.shell("curl --version").code != 0 {
        // Written directly, because the test harness hides the output of successful tests.
        let _ = writeln!(std::io::stderr(), "skipped: `curl` is missing");
        return;
    }
    let server = GitServer::new(&machine, "127.0.0.1:3000");
    server.push(&file("red"), "Start in red");
    machine
        .orc(&["git", "add", &server.url, "--interval", "1h"])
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
    assert_eq!(color(&machine), "red");
    assert_eq!(send_webhook(&machine, "infra", '7'), "202");
    eventually("the push is applied", || color(&machine) == "blue");
    end(&machine);
}
