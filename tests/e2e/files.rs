//! Compose files with invalid values, or with requirements that this host lacks. `up` must refuse
//! them before it starts anything.

use crate::support::{Machine, eventually};

/// Attributes that prevent a start on this host, and the message for each.
const UNSTARTABLE: [(&str, &str); 21] = [
    ("stop_signal: SIGTREM", "did you mean `SIGTERM`?"),
    ("cap_add: [NET_ADMN]", "it is not a capability"),
    ("cap_drop: [banana]", "it is not a capability"),
    ("ulimits: {nofiles: 10}", "did you mean `nofile`?"),
    ("ulimits: {nofile: 99999999999}", "this host allows at most"),
    ("working_dir: app", "must begin with `/`"),
    ("expose: [banana]", "it is not a port"),
    ("logging: {options: {max-size: banana}}", "expected a size"),
    (
        "logging: {options: {max-sise: 1m}}",
        "no log driver has such an option",
    ),
    (
        "sysctls: {vm.max_map_count: 1}",
        "it is a host-wide setting",
    ),
    (
        "sysctls: {net.ipv4.ip_forward: 1}, network_mode: host",
        "shares the host's network",
    ),
    ("restart: sometimes", "is not a valid restart policy"),
    (
        "healthcheck: {test: x, interval: 1us}",
        "it is shorter than 1ms",
    ),
    ("shm_size: -5", "it is negative"),
    ("cpuset: '0-9999'", "this host has no CPU"),
    (
        "devices: [/dev/no-such]",
        "this host has no device `/dev/no-such`",
    ),
    ("extra_hosts: ['a:b']", "`b` is not an IP address"),
    ("platform: linux/mips", "but this host is `linux/"),
    ("runtime: youki", "this host has no runtime `youki`"),
    ("gpus: all", "this host describes none in `/etc/cdi`"),
    ("volumes: ['./a:data']", "must begin with `/`"),
];

/// Removes the line breaks that wrap a message.
fn join_lines(text: &str) -> String {
    text.replace("\n       ", " ").replace("\n      ", " ")
}

#[test]
fn a_value_that_prevents_a_start_is_refused_with_its_location() {
    let machine = Machine::new("unstartable");
    for (attributes, words) in UNSTARTABLE {
        machine.compose(&format!(
            "services:\n  web: {{image: orc/demo, {attributes}}}\n"
        ));
        let up = machine.orc(&["up", "-d"]);
        let join_lines = join_lines(&up.stderr);
        assert!(
            up.code == 1 && join_lines.contains(words) && join_lines.contains("compose.yaml:2:"),
            "{attributes}: {up}"
        );
    }
    machine.orc(&["config", "-q"]).ok();
    assert_eq!(machine.engine(), None, "no engine was started");
}

#[test]
fn a_value_that_only_the_engine_can_check_is_refused_before_any_change() {
    let machine = Machine::new("foreign-address");
    let compose = |attributes: &str| {
        machine.compose(&format!(
            "services: {{web: {{image: orc/demo, command: [demo, serve, '80'], {attributes}}}}}\n"
        ));
        machine.orc(&["up", "-d"])
    };
    compose("ports: ['127.0.0.1:8080:80']").ok();
    let before = machine.ps().remove(0)["ID"].clone();
    compose("ports: ['203.0.113.9:8080:80']")
        .exits(1)
        .says("203.0.113.9")
        .says("does not have the address");
    compose("ports: ['203.0.113.9::80']")
        .exits(1)
        .says("203.0.113.9");
    assert_eq!(
        machine.ps().remove(0)["ID"],
        before,
        "the old container runs"
    );
    machine.answers("127.0.0.1:8080");
    let linked = compose("ports: ['127.0.0.1:8080:80'], external_links: ['nobody:db']");
    linked
        .exits(0)
        .says("names container `nobody`, which does not exist");
    machine.leaves_nothing();
}

#[test]
fn a_missing_socket_is_an_error_and_no_directory_replaces_it() {
    let machine = Machine::new("missing-socket");
    let up = |source: &str| {
        machine.compose(&format!(
            "services: {{box: {{image: orc/demo, command: [demo, sleep], volumes: ['{source}:/s:ro']}}}}\n"
        ));
        machine.orc(&["up", "-d"])
    };
    machine.shell("ln -s nowhere link.sock").ok();
    for source in ["./docker.sock", "/no/such/docker.sock", "./link.sock"] {
        let refused = up(source);
        let expect = format!(
            "{}`, which does not exist on this host",
            source.trim_start_matches('.')
        );
        assert!(
            refused.code == 1 && join_lines(&refused.stderr).contains(&expect),
            "{refused}"
        );
    }
    assert_eq!(machine.engine(), None, "no engine was started");
    machine.shell("test ! -e docker.sock && test ! -e /no").ok();

    // For other missing files a directory is created, as in Docker, with a warning.
    up("./nginx.conf")
        .exits(0)
        .says("nginx.conf")
        .says("orc creates a directory there");
    machine.shell("test -d nginx.conf").ok();

    // A program may create its socket after the engine has started, for example after a reboot.
    machine.file("docker.sock", "");
    up("./docker.sock").ok();
    machine.orc(&["stop"]).ok();
    machine.shell("rm docker.sock").ok();
    machine.orc(&["start"]).exits(1).says("docker.sock");
    machine.shell("test ! -e docker.sock").ok();
    machine.file("docker.sock", "");
    eventually("the container starts with the socket", || {
        machine.pids_of("demo sleep").len() == 1
    });
    machine.leaves_nothing();
}

#[test]
fn a_file_without_services_is_refused() {
    let machine = Machine::new("no-services");
    for file in ["name: a\nnetworks: {front: }\n", "services: {}\n"] {
        machine.compose(file);
        machine
            .orc(&["up", "-d"])
            .exits(1)
            .says("define no services");
    }
    machine.compose("services: {web: {image: orc/demo, profiles: [dev]}}\n");
    machine
        .orc(&["up", "-d"])
        .exits(1)
        .says("none is enabled")
        .says("dev");
    assert_eq!(machine.engine(), None, "no engine was started");
}

#[test]
fn a_printed_file_loads_again_with_the_same_result() {
    let machine = Machine::new("printed");
    machine.compose(
        "services:\n  web:\n    image: orc/demo\n    ulimits: {core: 0, nofile: {soft: 0, hard: 1024}}\n    \
         mem_limit: -1\n    environment: {HERE: '${PWD}'}\n    configs: [empty]\nconfigs: {empty: {content: ''}}\n",
    );
    let json = machine.orc(&["config", "--format", "json"]).ok().to_owned();
    let here = machine
        .work()
        .canonicalize()
        .expect("the work directory")
        .display()
        .to_string();
    assert!(json.contains(&format!("\"HERE\": \"{here}\"")), "{json}");
    let printed = machine.orc(&["config"]).ok().to_owned();
    machine.file("printed.yaml", &printed);
    assert_eq!(
        machine
            .orc(&["-f", "printed.yaml", "config", "--format", "json"])
            .ok(),
        json
    );
}

#[test]
fn a_script_that_cannot_start_names_its_interpreter() {
    let machine = Machine::new("interpreters");
    machine.compose(
        "services: {app: {image: orc/demo, command: /start, init: '${INIT:-false}', volumes: ['./start:/start']}}",
    );
    for (script, expect) in [
        ("#!/bin/demo\r\n", "Windows line endings (CR LF)"),
        (
            "#!/bin/bash -e\n",
            "`/start` needs `/bin/bash`, which is not in the image",
        ),
    ] {
        machine.file("start", script).shell("chmod +x start").ok();
        machine.run("up -d").exits(1).says(expect);
        machine.run("run --rm -T app").exits(127).says(expect);
        machine.file("init.env", "INIT=true");
        let with_init = machine.run("--env-file init.env run --rm -T app");
        with_init.exits(127).says(expect);
        machine.run("down").ok();
    }
    machine.leaves_nothing();
}
