//! Stack rights, health facts, data checks and other details that releases store from 0.5 on.
//!
//! `/run/rights` holds what lives outside of the data directory: the backup target, the files of a bind mount, and the stack rights that
//! the release has listed.

use super::team::prints;
use crate::support::{Machine, Receiver, eventually};

const RECEIVER: &str = "127.0.0.1:9100";

/// Deployed by a user, so it is confined.
const DESK: &str = "
name: desk
services:
  db:
    image: orc/demo
    command: demo sleep
    restart: always
    volumes: ['data:/data']
    x-backup: {to: vault, schedule: '0 0 29 2 *', verify_command: [demo, cat, /data/rows]}
volumes: {data: {}}
";

/// Deployed with `--compatibility`.
const TOOLS: &str = "
name: tools
services:
  setup: {image: orc/demo, command: demo echo done, x-workload: once}
  crashing: {image: orc/demo, command: demo exit 3, restart: 'on-failure:3'}
  files: {image: orc/demo, command: demo sleep, restart: always, volumes: ['/run/media/shared:/files']}
  moved: {image: orc/demo, command: demo sleep, restart: always, volumes: ['old:/data']}
volumes: {old: {}, new: {}}
";

/// Creates all objects. It ends while the service `files` waits for its directory.
pub(super) fn fill(machine: &Machine) {
    machine.install_restic();
    let _receiver = Receiver::new(machine.listen(RECEIVER), 0);
    machine
        .shell("mkdir -p /run/rights/vault /run/media/shared && echo kept >/run/media/shared/file")
        .ok();
    for command in [
        "backup target add vault /run/rights/vault",
        "access grant ci deploy desk",
        "access grant --stack desk target:vault domain:desk.test path:/srv/desk/uploads",
        &format!("notify add --format ntfy http://{RECEIVER}/orc"),
    ] {
        machine.run(command).ok();
    }

    machine.compose(DESK).run_as("ci", "up -d --wait").ok();
    machine.run("exec -T db demo write /data/rows saved").ok();
    machine.run("backup run").ok();
    machine.run("exec -T db demo write /data/rows later").ok();

    machine.compose(TOOLS).run("--compatibility up -d").ok();
    prints(machine, "tools", "moved", "write /data/file left", "");
    machine.compose(&TOOLS.replace("old:/data", "new:/data"));
    machine.run("--compatibility up -d moved").ok();
    machine.shell("rm compose.yaml").ok();
    check_health(machine);

    machine.run("-p tools stop files").ok();
    // A directory whose parent is still there would count as deleted by the user, and block nothing.
    machine
        .shell("mv /run/media/shared /run/rights/away && rmdir /run/media")
        .ok();
    machine.run("-p tools start files").exits(1);
    machine
        .shell(&format!(
            "{} access ls --stacks >/run/rights/stacks",
            machine.orc_path()
        ))
        .ok();
}

/// Checks everything that [`fill`] has created, and that it is still in effect.
pub(super) fn check(machine: &Machine) {
    check_health(machine);
    check_missing_data(machine);
    check_rights(machine);
    check_backup(machine);
    machine
        .run("-p tools ps -a --format {{.Name}}")
        .says("tools_moved_1");
    machine.run("notify ls").exits(0).says("127.0.0.1");
}

fn check_health(machine: &Machine) {
    eventually("the crashes are reported", || {
        machine.run("status").stdout.contains("crashing")
    });
    machine.run("status").never_says("setup");
    machine.run("-p tools why setup").says("one-time");
}

fn check_missing_data(machine: &Machine) {
    eventually("the missing directory is reported", || {
        machine.run("status").stdout.contains("/run/media/shared")
    });
    machine
        .shell("mkdir -p /run/media && mv /run/rights/away /run/media/shared")
        .ok();
    prints(machine, "tools", "files", "cat /files/file", "kept");
}

fn check_rights(machine: &Machine) {
    let recorded = machine.shell("cat /run/rights/stacks");
    recorded.says("domain:desk.test");
    assert_eq!(machine.run("access ls --stacks").ok(), recorded.ok());

    prints(machine, "desk", "db", "cat /data/rows", "later");
    let before = machine.run("-p desk ps -q");
    machine.compose(DESK).run_as("ci", "up -d --wait").ok();
    assert_eq!(machine.run("-p desk ps -q").ok(), before.ok());
    machine.compose(&DESK.replace("restart: always", "privileged: true"));
    machine.run("up -d").exits(1).says("unconfine");
    machine.shell("rm compose.yaml").ok();
}

fn check_backup(machine: &Machine) {
    machine.run("-p desk backup verify").ok();
    machine.run("-p desk backup restore db").ok();
    prints(machine, "desk", "db", "cat /data/rows", "saved");
}
