//! Error messages. Nothing may start after an error in the file.

use crate::support::{Machine, eventually};

/// Faulty files, and the messages that each must cause.
const FAULTS: [(&str, &[&str]); 5] = [
    (
        "services: {web: {image: x, depends_on: [cache]}, cash: {image: y}}\n",
        &["compose.yaml:1:", "cache", "not defined"],
    ),
    (
        "services:\n  a: {image: x, depends_on: [b]}\n  b: {image: x, depends_on: [a]}\n",
        &["a -> b -> a", "compose.yaml:"],
    ),
    (
        "services:\n  web:\n    image: ${TAG:?give a tag}\n",
        &["compose.yaml:3:", "TAG", "give a tag"],
    ),
    ("services:\n  web:\n    image: [\n", &["compose.yaml:"]),
    (
        "services:\n  web:\n    build: {context: ., isolation: process}\n",
        &["compose.yaml:3:", "build.isolation", "Windows"],
    ),
];

#[test]
fn a_faulty_file_is_reported_with_locations_and_starts_nothing() {
    let machine = Machine::new("faults");
    for (file, words) in FAULTS {
        machine.compose(file);
        let up = machine.orc(&["up", "-d"]);
        up.exits(1).says("error");
        for word in words {
            up.says(word);
        }
    }
    assert_eq!(machine.engine(), None, "a faulty file starts no engine");
    machine.file("none/.keep", "");
    machine
        .orc(&[
            "--project-directory",
            "none",
            "-f",
            "none/compose.yaml",
            "up",
        ])
        .exits(1)
        .says("none/compose.yaml");
}

#[test]
fn an_unavailable_image_does_not_delay_other_services() {
    let machine = Machine::new("no-image");
    machine.compose(
        "
services:
  good: {image: orc/demo, command: [demo, sleep]}
  bad: {image: '127.0.0.1:9/no/such:1'}
",
    );
    let up = machine.orc(&["up", "-d"]);
    assert_ne!(up.code, 0, "{up}");
    up.says("127.0.0.1:9/no/such:1");
    eventually("the other service runs", || {
        machine.pids_of("demo sleep").len() == 1
    });
    machine
        .orc(&["ps", "-a"])
        .exits(0)
        .says("127.0.0.1:9/no/such:1");
    machine.leaves_nothing();
}

#[test]
fn a_command_missing_from_the_image_exits_with_127_and_a_reason() {
    let machine = Machine::new("no-command");
    machine.compose("services: {web: {image: orc/demo, command: [no-such-program]}}\n");
    let up = machine.orc(&["up", "-d"]);
    assert_ne!(up.code, 0, "{up}");
    up.says("no-such-program");
    let web = machine.ps().remove(0);
    assert_eq!(web["ExitCode"], 127, "{web}");
    machine
        .orc(&["run", "--rm", "web", "neither-this"])
        .exits(127);
    machine.leaves_nothing();
}

#[test]
fn two_concurrent_ups_leave_one_consistent_stack() {
    let machine = Machine::new("two-ups");
    machine.compose(
        "services: {web: {image: orc/demo, command: [demo, sleep], deploy: {replicas: 3}}}\n",
    );
    let mut first = machine
        .orc_command(&["up", "-d"])
        .spawn()
        .expect("it starts");
    let mut second = machine
        .orc_command(&["up", "-d"])
        .spawn()
        .expect("it starts");
    first.wait().expect("it exits");
    second.wait().expect("it exits");
    machine.orc(&["up", "-d"]).ok();
    assert_eq!(machine.pids_of("demo sleep").len(), 3);
    machine.leaves_nothing();
}

#[test]
fn a_socket_of_another_user_is_refused() {
    let machine = Machine::new("foreign-socket");
    machine.compose("services: {web: {image: orc/demo, command: [demo, sleep]}}\n");
    machine.orc(&["up", "-d"]).ok();
    let socket = machine
        .shell("find \"$ORC_DATA_DIR\" /run -name engine.sock")
        .ok()
        .to_owned();
    assert!(!socket.is_empty(), "the engine's socket is found");
    machine.shell(&format!("chown 12345 '{socket}'")).ok();
    let ps = machine.orc(&["ps"]);
    assert_ne!(ps.code, 0, "{ps}");
    ps.says("12345");
    machine.shell(&format!("chown 0 '{socket}'")).ok();
    machine.leaves_nothing();
}

#[test]
fn all_errors_of_a_file_are_reported_at_once() {
    let machine = Machine::new("one-round");
    machine.compose(
        "
services:
  a: {image: orc/demo, isolation: x, secrets: [gone]}
  b: {image: orc/demo, credential_spec: {file: x}}
secrets:
  gone: {file: ./not-there}
",
    );
    machine
        .orc(&["up", "-d"])
        .exits(1)
        .says("a.isolation` is not supported")
        .says("b.credential_spec` is not supported")
        .says("cannot read secret `gone`")
        .says("not-there");
    machine.orc(&["config", "-q"]).ok();
    machine.file("not-there", "there now");
    machine.compose(
        "
services:
  a: {image: orc/demo, ports: ['8080:80']}
  b: {image: orc/demo, ports: ['8080:80']}
  c: {image: orc/demo}
  d: {image: orc/demo}
",
    );
    machine
        .orc(&["up", "-d", "--scale", "c=99999", "--scale", "d=99999"])
        .exits(1)
        .says("services `a` and `b` both publish host port 8080/tcp")
        .says("service `c` asks for 99999 replicas")
        .says("service `d` asks for 99999 replicas");
    assert_eq!(machine.engine(), None, "an invalid file starts no engine");
}
