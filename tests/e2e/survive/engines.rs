//! Several engines: different builds in sequence, and two at once.

use std::fs;
use std::path::{Path, PathBuf};

use super::kills::STACK;
use crate::support::{Machine, eventually, write_program};

/// The bytes before the build ID in the ELF notes: the lengths of name and ID, `NT_GNU_BUILD_ID`,
/// and `GNU`.
const BUILD_ID_NOTE: [u8; 16] = *b"\x04\0\0\0\x14\0\0\0\x03\0\0\0GNU\0";

/// Creates a copy of this program with another version ID.
fn other_build(dir: &Path) -> PathBuf {
    let mut bytes = fs::read(crate::support::program()).expect("the program");
    let notes = bytes
        .windows(BUILD_ID_NOTE.len())
        .position(|window| window == BUILD_ID_NOTE);
    match notes {
        Some(at) => bytes[at + BUILD_ID_NOTE.len()] ^= 0xff,
        // Programs without a build ID are identified by their size.
        None => bytes.push(0),
    }
    let path = dir.join("orc-next");
    write_program(&path, &bytes);
    path
}

/// The program is replaced by a newer build and then by the older one, while containers run: the
/// engine is replaced, the containers keep running, and the port answers all the time.
#[test]
fn f05_a_newer_build_adopts_the_containers_of_an_older_one() {
    let machine = Machine::new("newer-build");
    machine.compose(STACK);
    let next = other_build(&machine.work());
    machine.orc(&["up", "-d", "--wait", "web"]).ok();
    let web = machine.pids_of("demo serve");
    let first = machine.engine();
    for program in [next.as_path(), Path::new(crate::support::program())] {
        let before = machine.engine();
        machine
            .program(program, &["up", "-d", "--wait", "web"])
            .exits(0)
            .says("another version");
        assert_ne!(
            machine.engine(),
            before,
            "the engine has the same build as the command"
        );
        assert_eq!(machine.pids_of("demo serve"), web);
        for _ in 0..10 {
            assert_eq!(
                machine
                    .get("127.0.0.1:8080", "/")
                    .expect("the port answers")
                    .status,
                200
            );
        }
        let exec = machine.program(program, &["exec", "-T", "web", "demo", "echo", "hello"]);
        assert_eq!(
            exec.ok(),
            "hello",
            "the new engine reaches the containers of the old one"
        );
    }
    assert_ne!(machine.engine(), first);
    machine.orc(&["kill", "-s", "KILL", "web"]).ok();
    machine.leaves_nothing();
}

/// Two commands find the old engine at the same moment. The second one must not stop the engine of the first.
#[test]
fn f05_commands_of_a_newer_build_share_one_restart() {
    let machine = Machine::new("newer-build-twice");
    machine.compose(STACK).run("up -d --wait web").ok();
    let next = other_build(&machine.work()).display().to_string();
    let holds = |script: &str| eventually(script, || machine.shell(script).code == 0);
    let lock =
        "mkfifo go; flock $ORC_DATA_DIR/start.lock sh -c ': >held; cat go' >/dev/null 2>&1 &";
    machine.shell(lock).ok();
    holds("test -e held");
    for name in ["a", "b"] {
        let up = format!("exec >{name}.out 2>&1; ({next} up -d web; echo $? >{name}.code) &");
        machine.shell(&up).ok();
    }
    let waiters = "grep -c -e \"-> FLOCK .*:$(stat -c %i $ORC_DATA_DIR/start.lock) \" /proc/locks";
    holds(&format!("test $({waiters}) = 2 || ls ?.code"));
    machine.shell("! ls ?.code || ! cat ?.out").ok();
    machine.shell(": >go").ok();
    holds("test -s a.code && test -s b.code");
    assert_eq!(machine.shell("cat a.code b.code").ok(), "0\n0");
    let starts = machine.shell("grep -c 'is ready' $ORC_DATA_DIR/engine.log");
    assert_eq!(starts.ok(), "2");
    machine.run("kill -s KILL web").ok();
    machine.leaves_nothing();
}

/// A second engine starts with the same data directory: it is refused with the PID of the first
/// one, which keeps running.
#[test]
fn f24_a_second_engine_is_refused_on_the_same_directory() {
    let machine = Machine::new("two-engines");
    machine.compose("services: {web: {image: orc/demo, command: [demo, sleep]}}\n");
    machine.orc(&["up", "-d"]).ok();
    let engine = machine.engine().expect("an engine runs");
    machine
        .orc(&["engine", "run"])
        .exits(1)
        .says("another engine")
        .says(&format!("pid {engine}"));
    assert_eq!(machine.engine(), Some(engine));
    assert_eq!(machine.ps().len(), 1);
    machine.leaves_nothing();
}

/// An engine starts with a copy of a data directory, for example from a cloned disk or a backup: it
/// is refused while the original engine runs, because it would take over its networks and
/// containers.
#[test]
fn f24_an_engine_on_a_copied_directory_is_refused() {
    let machine = Machine::new("copied-directory");
    machine.compose("services: {web: {image: orc/demo, command: [demo, sleep]}}\n");
    machine.orc(&["up", "-d"]).ok();
    let engine = machine.engine().expect("an engine runs");
    machine
        .shell("mkdir copy && cp \"$ORC_DATA_DIR\"/engine.id copy/")
        .ok();
    let mut second = machine.orc_command(&["ps"]);
    let second = second
        .env("ORC_DATA_DIR", machine.work().join("copy"))
        .output()
        .expect("orc starts");
    let message = String::from_utf8_lossy(&second.stderr);
    assert!(
        !second.status.success() && message.contains("copy of"),
        "{message}"
    );
    assert_eq!(machine.engine(), Some(engine));
    assert_eq!(machine.pids_of("demo sleep").len(), 1);
    machine.leaves_nothing();
}

/// Two engines run with separate data directories: each uses its own subnets and task IDs, the
/// services of both answer, and either engine can stop first.
#[test]
fn f24_engines_on_two_directories_do_not_disturb_each_other() {
    let machine = Machine::new("side-by-side");
    let stack = |port: u16| {
        format!(
            "services:\n  web: {{image: orc/demo, command: [demo, serve], ports: ['{port}:80']}}\n"
        )
    };
    machine.compose(&stack(8080));
    machine.file("second/compose.yaml", &stack(8081));
    let second = |args: &[&str]| {
        let args = [&["-p", "work", "-f", "second/compose.yaml"], args].concat();
        let mut command = machine.orc_command(&args);
        let output = command
            .env("ORC_DATA_DIR", machine.work().join("data"))
            .output()
            .expect("orc starts");
        assert!(
            output.status.success(),
            "{args:?}: {}",
            String::from_utf8_lossy(&output.stderr)
        );
        String::from_utf8_lossy(&output.stdout).into_owned()
    };
    // Both engines run before the first network is created.
    machine.orc(&["ps"]).ok();
    second(&["ps"]);
    machine.orc(&["up", "-d"]).ok();
    second(&["up", "-d"]);
    machine.answers("127.0.0.1:8080");
    machine.answers("127.0.0.1:8081");
    let first = machine.orc(&["exec", "-T", "web", "demo", "cat", "/etc/hosts"]);
    let hosts = second(&["exec", "-T", "web", "demo", "cat", "/etc/hosts"]);
    assert_ne!(
        first.ok().lines().last(),
        hosts.lines().last(),
        "they have the same address"
    );
    machine.orc(&["down", "-t", "1"]).ok();
    machine.answers("127.0.0.1:8081");
    machine.orc(&["up", "-d"]).ok();
    second(&["down", "-t", "1"]);
    second(&["engine", "stop"]);
    machine.answers("127.0.0.1:8080");
    machine.leaves_nothing();
}
