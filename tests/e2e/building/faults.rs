//! Builds that are interrupted, run out of space, or read files that change.

use std::process::Stdio;

use super::message;
use crate::support::{Machine, Outcome, eventually, eventually_some};
use crate::survive::disk;

const PROJECT: &str = "services: {web: {build: .}}";

/// Calls `interrupt` during a step. Checks that only the finished step remains.
fn interrupted(name: &str, interrupt: impl FnOnce(&Machine)) -> Outcome {
    let machine = Machine::new(name);
    machine.compose(PROJECT).file(
        "Dockerfile",
        "FROM orc/demo\nWORKDIR /x\nRUN [\"demo\", \"sleep\"]\n",
    );
    // The machine finds only processes whose parents have exited, or belong to it.
    machine.orc(&["ps"]).ok();
    let mut build = machine.command("sh".as_ref());
    build.args([
        "-c",
        "echo $$ > pid; exec \"$0\" build -q",
        &machine.orc_path(),
    ]);
    let build = build
        .stderr(Stdio::piped())
        .spawn()
        .expect("nsenter is installed");
    eventually("the step runs", || {
        !machine.pids_of("demo sleep").is_empty()
    });
    interrupt(&machine);
    let output = build.wait_with_output().expect("it was started");
    machine
        .orc(&["build", "--dry-run"])
        .says("1/2 WORKDIR /x   unchanged")
        .ok();
    wait_until_clean(&machine);
    machine.leaves_nothing();
    Outcome::new("orc build".to_owned(), &output)
}

fn wait_until_clean(machine: &Machine) {
    let leftovers = "find ../data/snapshots ../data/build/running -mindepth 1; grep -E '^ *o[0-9a-f]{8}[bv]' /proc/net/dev";
    eventually("the running engine has removed the step", || {
        machine.pids_of("demo sleep").is_empty() && machine.shell(leftovers).stdout.is_empty()
    });
}

#[test]
fn a_step_ends_when_a_killed_engine_starts_again() {
    interrupted("build-killed", Machine::kill_engine).exits(1);
}

#[test]
fn ctrl_c_ends_the_step() {
    interrupted("build-ctrl-c", |machine| {
        _ = machine.shell("kill -INT $(cat pid)").ok()
    })
    .exits(130);
}

#[test]
fn a_killed_step_reports_its_signal() {
    let build = interrupted("build-signal", |machine| {
        machine.kill(machine.pids_of("demo sleep")[0], "KILL")
    });
    assert_eq!(
        message(build.exits(1)),
        r#"error: cannot build `web`: `demo sleep` was killed by signal 9
  --> Dockerfile:3:1
   |
 3 | RUN ["demo", "sleep"]
   | ^^^^^^^^^^^^^^^^^^^^^
hint: `orc build --shell web` opens a shell in the state before this step; `orc logs --build web` prints all output
"#
    );
}

#[test]
#[ignore = "downloads Debian packages for images"]
fn a_full_disk_fails_the_step_and_keeps_earlier_ones() {
    let machine = Machine::with_images("build-full");
    disk::mount_disk(&machine, 300, "");
    machine.compose(PROJECT).file(
        "Dockerfile",
        "FROM redis:7\nRUN head -c 2M /dev/zero > a\nRUN cat /dev/zero > b\n",
    );
    let message = message(machine.orc(&["build"]).exits(1));
    let size = message
        .split_once("more than")
        .and_then(|(_, rest)| rest.split_once("MiB"))
        .expect(&message)
        .0;
    assert_eq!(
        message.replace(size, " N "),
        "error: cannot build `web`: the disk is full: the step needed more than N MiB
  --> Dockerfile:3:1
   |
 3 | RUN cat /dev/zero > b
   | ^^^^^^^^^^^^^^^^^^^^^
last output:
   cat: write error: No space left on device
hint: `orc image prune --cache` frees 2.0 MiB
"
    );
    wait_until_clean(&machine);
    machine.shell("sed -i 's/cat/echo/' Dockerfile").ok();
    machine.orc(&["build"]).says("2 steps, 1 unchanged").ok();
    disk::finish(machine);
}

#[test]
fn a_file_that_changes_while_it_is_copied_is_named() {
    let machine = Machine::new("build-changing");
    machine
        .compose(PROJECT)
        .file("Dockerfile", "FROM scratch\nCOPY . .\n");
    let mut writer = machine.command("sh".as_ref());
    let mut writer = writer
        .args(["-c", "until test -e done; do echo; done > app.log"])
        .spawn()
        .expect("nsenter is installed");
    let build = eventually_some("a build meets the writer", || {
        Some(machine.orc(&["build", "--no-cache"])).filter(|build| build.code != 0)
    });
    machine.file("done", "");
    writer.wait().expect("it was started");
    assert_eq!(
        message(build.exits(1)),
        "error: cannot copy `app.log`: it changed while it was read
  --> Dockerfile:2:1
   |
 2 | COPY . .
   | ^^^^^^^^
hint: add it to `.dockerignore`
"
    );
    machine.leaves_nothing();
}
