//! Docker's API through `curl`, so that the default tests cover it without downloading Docker's clients.

use crate::support::Machine;

#[test]
fn a_container_is_created_run_and_removed() {
    let machine = Machine::new("docker-plain");
    machine.run("docker env").ok();
    let call = |method: &str, path: &str, body: &str| {
        machine.shell(&format!(
            "curl -fsS --unix-socket $ORC_DATA_DIR/run/docker.sock -X {method} -H 'Content-Type: application/json' \
             -d '{body}' 'http://docker/containers/{path}'"
        ))
    };
    machine.run("image pull orc/demo").ok();
    let container = r#"{"Image": "orc/demo", "Cmd": ["demo", "echo", "greetings"]}"#;
    call("POST", "create?name=once", container).ok();
    call("POST", "once/start", "").ok();
    assert_eq!(call("POST", "once/wait", "").json()[0]["StatusCode"], 0);
    call("GET", "once/logs?stdout=1", "").says("greetings");
    call("DELETE", "once", "").ok();
    assert_eq!(call("GET", "json?all=1", "").ok(), "[]");
}
