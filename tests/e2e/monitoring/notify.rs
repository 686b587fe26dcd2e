//! Notifications about services and commits.

use std::io::{Read, Write};

use crate::support::{GitServer, Machine, Receiver, eventually};

#[test]
#[ignore = "slow"]
fn a_failing_service_causes_one_message_and_its_recovery_another() {
    let machine = Machine::new("notify-service");
    let receiver = Receiver::new(machine.listen("127.0.0.1:7000"), 1);
    // This one accepts connections, and never answers.
    let _slow = machine.listen("127.0.0.1:7001");
    assert_eq!(
        machine
            .run("notify add --no-test http://127.0.0.1:7001/")
            .ok(),
        "127.0.0.1"
    );
    for _ in 0..2 {
        assert_eq!(
            machine
                .run("notify add --no-test http://127.0.0.1:7000/CANARY")
                .ok(),
            "127.0.0.1-2"
        );
    }
    machine
        .run("notify add ftp://x/CANARY")
        .exits(1)
        .says("must begin with")
        .never_says("CANARY");
    let file = "services:
  db: {image: orc/demo, command: demo exit 3 1, restart: always, deploy: {replicas: 2}}
  web: {image: orc/demo, command: demo exit 4 1, restart: always, depends_on: [db]}";
    machine.compose(file).run("up -d");
    assert!(
        receiver
            .gets(&["service_failing work/db"])
            .contains("keeps failing: exited with code 3")
    );
    eventually("the result is listed", || {
        machine
            .run("notify ls")
            .never_says("CANARY")
            .stdout
            .contains("delivered")
    });
    machine
        .leader()
        .run("engine logs")
        .says("it responded with 503")
        .never_says("CANARY");
    machine
        .compose(
            &file
                .replace("exit 3 1", "sleep")
                .replace("exit 4 1", "sleep"),
        )
        .run("up -d")
        .ok();
    receiver.gets(&["service_recovered work/db"]);
    assert_eq!(machine.run("secret ls -q").ok(), "");
    machine.run("notify rm 127.0.0.1").ok();
    machine.run("notify rm http://127.0.0.1:7000/CANARY").ok();
    machine
        .run("notify rm 127.0.0.1")
        .exits(1)
        .says("no such receiver");
    machine.leaves_nothing();
}

#[test]
#[ignore = "slow"]
fn each_commit_causes_one_message() {
    let machine = Machine::new("notify-commits");
    let (receiver, server) = (
        Receiver::new(machine.listen("127.0.0.1:7000"), 0),
        GitServer::local(&machine),
    );
    machine.run("notify add http://127.0.0.1:7000/").ok();
    let push = |command: &str, subject| {
        for stack in ["a", "b"] {
            machine.file(
                &format!("source/{stack}/compose.yaml"),
                &format!("services: {{web: {{image: orc/demo, command: {command}}}}}"),
            );
        }
        server.commit(subject)
    };
    machine.file("source/orc.yaml", "stacks: {a: , b: }");
    let first = push("demo sleep", "Start <!channel>");
    machine
        .orc(&["git", "add", &server.url, "--interval", "1s"])
        .ok();
    assert_eq!(
        receiver.gets(&["commit_applied infra"]),
        format!(
            "Commit {} of infra (Start ‹!channel›) is applied: a; b",
            &first[..7]
        )
    );
    push("[", "Break the syntax");
    assert!(
        receiver
            .gets(&["commit_rejected infra"])
            .contains("a/compose.yaml:1:")
    );
    push("demo exit 1", "Crash");
    assert!(
        receiver
            .gets(&["commit_rolled_back infra"])
            .contains("is rolled back: a: ")
    );
    machine.run("engine restart").ok();
    push("demo sleep 999", "Repair");
    receiver.gets(&["commit_applied infra"]);
}

#[test]
#[ignore = "slow"]
fn a_waiting_message_survives_the_engine() {
    let machine = Machine::new("notify-killed");
    let server = GitServer::local(&machine);
    machine
        .run("notify add --no-test http://127.0.0.1:7000/")
        .ok();
    machine.file("source/orc.yaml", "stacks: {a: }");
    machine.file(
        "source/a/compose.yaml",
        "services: {web: {image: orc/demo, command: demo sleep}}",
    );
    server.commit("Start");
    machine.orc(&["git", "add", &server.url]).ok();
    eventually("the delivery fails", || {
        machine.run("notify ls").stdout.contains("failed")
    });
    machine.kill_engine();
    let receiver = Receiver::new(machine.listen("127.0.0.1:7000"), 0);
    machine.run("ls").ok();
    receiver.gets(&["commit_applied infra"]);
}

#[test]
fn a_new_receiver_gets_a_test_message_in_its_format() {
    let machine = Machine::new("notify-test");
    let url = "http://127.0.0.1:7000/CANARY";
    let unreachable = machine.orc(&["notify", "add", url]);
    unreachable
        .exits(0)
        .says("cannot send a test message to 127.0.0.1: Connection refused")
        .never_says("CANARY");
    let listener = machine.listen("127.0.0.1:7000");
    for (format, status, body, result) in [
        ("json", 404, r#""event":"test""#, "it responded with 404"),
        ("discord", 204, r#""content":"Test message"#, "sent a test"),
        ("ntfy", 200, "\r\n\r\nTest message", "sent a test"),
    ] {
        let listener = listener.try_clone().expect("a socket");
        let server = std::thread::spawn(move || {
            let (mut stream, mut request) =
                (listener.accept().expect("orc connects").0, String::new());
            while !request.contains("arrive here") {
                let mut part = [0; 4096];
                let count = stream.read(&mut part).expect("a request");
                assert!(count > 0, "{request}");
                request += &String::from_utf8_lossy(&part[..count]);
            }
            write!(stream, "HTTP/1.1 {status} -\r\nContent-Length: 0\r\n\r\n").expect("an answer");
            request
        });
        let added = machine.orc(&["notify", "add", "--format", format, url]);
        assert_eq!(added.says(result).ok(), "127.0.0.1");
        let request = server.join().expect("no panic");
        assert!(
            request.starts_with("POST /CANARY HTTP") && request.contains(body),
            "{request}"
        );
    }
    let list = machine.run("notify ls --format {{.LastMessage}}");
    assert_eq!(list.ok(), "delivered");
    machine.orc(&["notify", "rm", url]).ok();
}
