//! Scheduled jobs, and backups with the real `restic`.

mod backups;
mod cluster;
mod commands;
mod completeness;
mod contents;
mod databases;
mod faults;
mod finding;
mod migrations;
mod mounts;
mod recipes;
mod restores;
mod risks;
mod safeguards;
mod schedules;
mod site_images;
mod targets;
mod updates;
mod volumes;
mod year;

use std::process::Child;

use serde_json::Value;

use crate::support::{Machine, conda, eventually};

/// A time that no test meets.
const NEVER: &str = "'0 0 29 2 *'";

/// A service that stores values in a volume, and has backups.
fn store(options: &str) -> String {
    format!(
        "name: shop
volumes: {{data: }}
services:
  store:
    image: orc/demo
    command: demo store
    restart: always
    volumes: ['data:/data']
    x-probe: {{http: 80/healthz}}
    healthcheck: {{interval: 1s, start_period: 1m, start_interval: 50ms}}
    ports: ['8080:80']
    x-backup: {{to: vault, schedule: {NEVER}, {options}}}
"
    )
}

/// Starts a service with a shell, a volume at `/data`, and backups. `mounts` and `options` begin with a comma.
fn start_box(machine: &Machine, mounts: &str, options: &str) -> String {
    let file = format!(
        "name: shop
volumes: {{data: , uploads: }}
services:
  box:
    build: box
    image: localhost/box
    command: [sh, -c, 'test ! -e /data/poison && exec sleep 1000']
    stop_signal: SIGKILL
    volumes: ['data:/data'{mounts}]
    x-backup: {{to: vault, schedule: {NEVER}{options}}}
"
    );
    machine.with_box().compose(&file).run("up -d").ok();
    file
}

/// Runs a script in that service.
fn in_box(machine: &Machine, script: &str) -> String {
    machine
        .orc(&["exec", "-T", "box", "sh", "-ec", script])
        .ok()
        .to_owned()
}

fn put(machine: &Machine, value: &str) {
    machine.shell(&format!("curl -fsS --retry 20 --retry-all-errors --retry-delay 1 -X PUT -d {value} 127.0.0.1:8080/kv/a")).ok();
}

#[track_caller]
fn has(machine: &Machine, value: &str) {
    eventually(&format!("the store has `{value}`"), || {
        machine
            .get("127.0.0.1:8080", "/kv/a")
            .is_ok_and(|page| page.body.trim() == value)
    });
}

/// Returns the kinds of problems, separated by spaces. It omits the one that every machine without a service manager gets.
pub(crate) fn problem_kinds(machine: &Machine) -> String {
    let status = machine.run("status --format json").stdout;
    let status: Value = serde_json::from_str(&status).expect("JSON");
    let problems = status["Problems"].as_array().expect("a list").iter();
    let kinds = problems.filter_map(|problem| problem["Kind"].as_str());
    Vec::from_iter(kinds.filter(|kind| *kind != "no_start_at_boot")).join(" ")
}

/// Returns a job from `orc job ls`.
fn job(machine: &Machine, name: &str) -> Value {
    let mut all = machine.run("job ls --all --format json").json().into_iter();
    all.find(|job| job["Job"] == name).unwrap_or_default()
}

/// Returns the key that `orc backup target add` has printed.
pub(crate) fn key_in(output: &str) -> String {
    let (_, rest) = output.split_once("once): ").expect("a key");
    rest.lines().next().unwrap_or_default().to_owned()
}

/// Installs `restic`, and adds the directory with this name as a target. Returns its key.
pub(crate) fn add_directory(machine: &Machine, name: &str) -> String {
    machine.install_restic();
    machine.shell(&format!("mkdir -m 777 {name}")).ok();
    key_in(
        machine
            .run(&format!(
                "backup target add {name} {}",
                machine.work().join(name).display()
            ))
            .ok(),
    )
}

/// Lets `ssh` log in to any host with the file `key`.
fn trust_any_host(machine: &Machine) {
    let settings = "StrictHostKeyChecking no\nUserKnownHostsFile /dev/null\nLogLevel error\nIdentityFile $PWD/key";
    machine
        .shell(&format!(
            "echo \"{settings}\" >ssh_config; mount --bind ssh_config /etc/ssh/ssh_config"
        ))
        .ok();
}

/// Also removes the data that restores have kept.
pub(crate) fn leaves_nothing(machine: Machine, target: &str) {
    machine.run("down -v --timeout 1").ok();
    machine.run("volume prune --all --force").ok();
    machine.run(&format!("backup target rm -y {target}")).ok();
    machine.leaves_nothing();
}

/// SeaweedFS as a server for S3. It ends with its machine.
pub(crate) struct S3 {
    pub(crate) location: String,
    _server: Child,
}

impl S3 {
    /// The content of a file for `--env-file`.
    pub(crate) const KEYS: &str =
        "AWS_ACCESS_KEY_ID=backups\nAWS_SECRET_ACCESS_KEY=of-the-server\n";

    #[allow(clippy::zombie_processes, reason = "it ends with its machine")]
    pub(crate) fn start(machine: &Machine, address: &str) -> Self {
        let user = r#"{"name": "orc", "credentials": [{"accessKey": "backups", "secretKey": "of-the-server"}], "actions": ["Admin"]}"#;
        // Its sockets have fixed names in `/tmp`. A descriptor keeps the program in reach if the clone is there too.
        let (weed, sizes) = (
            conda(&["seaweedfs"]).join("weed"),
            "-master.volumeSizeLimitMB 512 -volume.max 50",
        );
        let script = format!(
            r#"exec >s3.log 2>&1 3<{}; mount -t tmpfs none /tmp; cd /tmp; echo '{{"identities": [{user}]}}' >users
            ln -s /proc/self/fd/3 weed; exec ./weed server -ip {address} -dir . {sizes} -s3 -s3.config users"#,
            weed.display()
        );
        let mut command = machine.command("unshare".as_ref());
        command.args(["--mount", "sh", "-ec", &script]);
        let ask =
            format!("curl -s -m 2 --retry 40 --retry-delay 1 --retry-all-errors {address}:8333");
        // On a busy machine, its parts do not always find each other at the start.
        for _ in 0..3 {
            let mut server = command.spawn().expect("it is installed");
            if machine.shell(&ask).code == 0 {
                return Self {
                    location: format!("s3:http://{address}:8333/backups"),
                    _server: server,
                };
            }
            machine
                .pids_of("weed server")
                .into_iter()
                .for_each(|pid| machine.kill(pid, "KILL"));
            server.wait().expect("it was started");
        }
        panic!(
            "the server does not answer: {}",
            machine.shell("tail -n 40 s3.log").stdout
        );
    }
}
