//! Mistakes of the user, and files of other users.

use std::io::Write;
use std::process::Stdio;

use crate::support::Machine;

const STACK: &str = "services: {web: {image: orc/demo, command: [demo, sleep], volumes: ['data:/data']}}\nvolumes: {data: {}}\n";

/// The socket of the engine belongs to another user, is a link, or remains from a dead engine:
/// `orc` refuses a foreign socket and sends nothing to it, and replaces a dead one. Only the owner
/// can open the real socket.
#[test]
fn f48_only_the_socket_of_the_owner_is_used() {
    let machine = Machine::new("sockets");
    machine.compose(STACK);
    machine.orc(&["up", "-d"]).ok();
    let socket = machine
        .shell("find \"$ORC_DATA_DIR\" /run -name engine.sock | head -1")
        .ok()
        .to_owned();
    assert_eq!(machine.shell(&format!("stat -c %a '{socket}'")).ok(), "600");
    assert_eq!(
        machine
            .shell(&format!("stat -c %a \"$(dirname '{socket}')\""))
            .ok(),
        "700"
    );
    machine
        .shell(&format!(
            "setpriv --reuid 12345 --clear-groups cat '{socket}'"
        ))
        .exits(1)
        .says("Permission denied");

    machine.shell(&format!("chown 12345 '{socket}'")).ok();
    let ps = machine.orc(&["ps"]);
    assert_ne!(ps.code, 0, "{ps}");
    ps.says("12345");
    machine.shell(&format!("chown 0 '{socket}'")).ok();

    machine.kill_engine();
    machine.shell(&format!("test -S '{socket}'")).ok();
    assert_eq!(machine.ps().len(), 1, "a dead engine's socket is replaced");

    machine.orc(&["engine", "stop"]).ok();
    machine
        .shell(&format!("ln -s /nowhere/at/all '{socket}'"))
        .ok();
    assert_eq!(
        machine.ps().len(),
        1,
        "a link that leads nowhere is replaced as well"
    );
    machine.leaves_nothing();
}

/// `down` runs for the wrong stack, and twice for the same one: it removes only what belongs to the
/// stack, and volumes only with `-v`.
#[test]
fn f52_mistakes_do_not_cost_data() {
    let machine = Machine::new("mistakes");
    machine.compose(STACK);
    machine.orc(&["up", "-d"]).ok();
    machine
        .orc(&["exec", "-T", "web", "demo", "write", "/data/kept", "yes"])
        .ok();
    machine.orc(&["-p", "no-such-stack", "down", "-v"]).exits(0);
    assert_eq!(
        machine.pids_of("demo sleep").len(),
        1,
        "`down` of another stack changes nothing here"
    );
    for _ in 0..2 {
        machine.orc(&["down", "-t", "1"]).ok();
    }
    machine.orc(&["up", "-d"]).ok();
    assert_eq!(
        machine
            .orc(&["exec", "-T", "web", "demo", "cat", "/data/kept"])
            .ok(),
        "yes"
    );
    machine.leaves_nothing();
}

/// A Compose file from somebody else mounts the whole host, or uses links to leave the container:
/// the first works with a warning, and the links lead only into the container.
#[test]
fn f45_foreign_compose_files_reach_only_the_files_they_name() {
    let machine = Machine::new("foreign-file");
    let file = "
services:
  box:
    image: orc/demo
    command: [demo, sleep]
    env_file: ../outside.env
    volumes: ['/:/host', './link:/linked']
    configs: [{source: note, target: ../../../../planted-by-f45}]
configs: {note: {content: planted}}
";
    machine.compose(file);
    machine
        .shell("echo GREETING=hello > ../outside.env && mkdir inside && ln -s inside link")
        .ok();
    machine.orc(&["up", "-d"]).exits(1).says("it contains `..`");
    machine.shell("test ! -e /planted-by-f45").ok();

    machine.compose(&file.replace("../../../../planted-by-f45", "planted-by-f45"));
    let up = machine.orc(&["up", "-d"]);
    up.exits(0)
        .says("compose.yaml:7:15")
        .says("gives the container root access to the host");
    let demo = |args: &[&str]| machine.orc(&[&["exec", "-T", "box", "demo"], args].concat());
    assert_eq!(demo(&["cat", "/planted-by-f45"]).ok(), "planted");
    assert_eq!(
        demo(&["env", "GREETING"]).ok(),
        "hello",
        "a file next to the project may be read, as in Compose"
    );
    // Links are resolved once, when the container is created.
    machine.shell("rm link && ln -s /etc link").ok();
    assert_ne!(demo(&["cat", "/linked/passwd"]).code, 0);
    machine.leaves_nothing();
}

/// A Compose file from somebody else names pipes and devices, which would block the reader, and
/// files of the host, whose lines an error message could show: only regular files are read, and
/// messages quote only files of the project.
#[test]
#[ignore = "slow"]
fn f45_foreign_compose_files_neither_block_nor_show_file_contents() {
    let machine = Machine::new("foreign-paths");
    machine.shell("mkfifo pipe && ln -s pipe link").ok();
    let service = "services: {web: {image: orc/demo, command: [demo, sleep]";
    for file in [
        format!("{service}, env_file: ./pipe}}}}\n"),
        format!("{service}, env_file: ./link}}}}\n"),
        format!("{service}, env_file: /dev/zero}}}}\n"),
        format!("{service}, label_file: ./pipe}}}}\n"),
        format!("{service}, secrets: [s]}}}}\nsecrets: {{s: {{file: ./pipe}}}}\n"),
        format!("{service}, configs: [s]}}}}\nconfigs: {{s: {{file: /dev/zero}}}}\n"),
        format!("include: [./pipe]\n{service}}}}}\n"),
        format!("include: [{{path: ./other.yaml, env_file: ./pipe}}]\n{service}}}}}\n"),
        "services: {web: {extends: {file: ./pipe, service: web}}}\n".to_owned(),
    ] {
        machine
            .file("other.yaml", "services: {other: {image: orc/demo}}\n")
            .compose(&file);
        machine
            .orc(&["up", "-d"])
            .exits(1)
            .says("it is not a regular file");
    }

    machine
        .shell("ln -s ../outside outside.txt && mkdir ../directory && ln -s ../directory directory")
        .ok();
    for content in [
        "root:canary:19000:0:99999:7:::\ndaemon:canary:19000\n",
        "-----BEGIN PRIVATE KEY-----\ncanary\n-----END PRIVATE KEY-----\n",
        "[default]\nsecret = canary\n",
        "machine example.org login me password canary\n",
        "password: canary\n  wrong: [canary\n",
        "password: canary\n",
        "PASSWORD='canary\n",
    ] {
        machine
            .file("../outside", content)
            .file("../directory/file", content);
        for path in ["../outside", "./outside.txt", "./directory/file"] {
            for file in [
                format!("include: [{path}]\n{service}}}}}\n"),
                format!("include: [{{path: other.yaml, env_file: {path}}}]\n{service}}}}}\n"),
                format!("services: {{web: {{extends: {{file: {path}, service: web}}}}}}\n"),
                format!("{service}, env_file: {path}}}}}\n"),
            ] {
                machine.compose(&file);
                let config = machine.orc(&["config", "-q"]);
                assert!(!config.stderr.contains("canary"), "{file}{config}");
            }
        }
    }

    machine.compose(&format!("{service}}}}}\n"));
    machine.leaves_nothing();
}

/// The caller passes the Compose file through a pipe: it is read.
#[test]
fn f45_a_pipe_on_the_command_line_is_read() {
    let machine = Machine::new("piped-file");
    let stack = "services: {web: {image: orc/demo, command: [demo, sleep]}}\n";
    for file in ["-", "/dev/stdin"] {
        let mut config = machine.orc_command(&["-f", file, "config", "--services"]);
        let mut config = config
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("it starts");
        config
            .stdin
            .take()
            .expect("a pipe")
            .write_all(stack.as_bytes())
            .expect("it is read");
        let output = config.wait_with_output().expect("it exits");
        assert_eq!(String::from_utf8_lossy(&output.stdout), "web\n", "{file}");
    }
    machine.compose(stack);
    machine.leaves_nothing();
}
