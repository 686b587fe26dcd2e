//! A stack with routes, certificates, a job and backups, for releases from 0.3 on.
//!
//! `/run/site` holds what lives outside of the data directory: the backup target, its key, and the certificate
//! authorities that clients trust.

use super::CREATE_IMAGE;
use crate::jobs::key_in;
use crate::routes::{Pebble, certify_for_days, set_hosts};
use crate::support::{Machine, eventually};

/// Samples never change, so their certificates must not expire or become due for renewal.
const CERTIFICATE_DAYS: u32 = 25 * 365;

const SITE: &str = "
name: site
services:
  store:
    image: localhost/box
    command: [/tools/demo, store]
    restart: always
    volumes: ['/run/tools:/tools:ro', 'data:/data']
    x-probe: {http: 80/healthz}
    healthcheck: {interval: 1s, start_period: 1m, start_interval: 100ms}
    x-routes:
      - issued.test
      - {host: own.test, certificate: own}
      - {host: own.test, path: /closed, allow: []}
    x-jobs:
      report: {schedule: '0 0 29 2 *', command: [/tools/demo, echo, reported]}
    x-backup: {to: vault, schedule: '0 0 29 2 *', keep: {last: 9}}
volumes: {data: {}}
secrets: {own: {file: own.pem}}
";

/// Starts the stack, and runs its job. The backups get the values `first` and `second`, and the volume ends with `third`.
pub(super) fn fill(machine: &Machine) {
    machine.install_restic();
    set_hosts(machine, "127.0.0.1 issued.test");
    let pebble = Pebble::start(
        machine,
        "127.0.0.1",
        ("127.0.0.1", 80),
        CERTIFICATE_DAYS * 86_400,
    );
    certify_for_days(machine, "own", "DNS:own.test", CERTIFICATE_DAYS);
    machine
        .shell("mkdir -p /run/site/vault && cat root.crt own.crt >/run/site/roots.crt")
        .ok();
    let key = key_in(machine.run("backup target add vault /run/site/vault").ok());
    machine.shell(&format!("echo {key} >/run/site/key")).ok();
    machine
        .run(&format!("route set {}", pebble.flags("127.0.0.1")))
        .ok();
    machine.shell(CREATE_IMAGE).ok();
    machine.run("image load -i box.tar").ok();
    machine.compose(SITE).run("up -d --wait").ok();
    machine.run("job run report").ok();
    for value in ["first", "second"] {
        put(machine, value);
        machine.run("backup run").ok();
    }
    put(machine, "third");
    serves(machine, "third");
    machine.shell("rm compose.yaml").ok();
}

pub(super) fn key(machine: &Machine) -> String {
    machine.shell("cat /run/site/key").ok().to_owned()
}

fn put(machine: &Machine, value: &str) {
    machine
        .run(&format!(
            "exec -T store /tools/demo put http://store/kv/a {value}"
        ))
        .ok();
}

fn get(machine: &Machine, host: &str, path: &str) -> String {
    let command = format!(
        "curl -s -m 5 --cacert /run/site/roots.crt --resolve {host}:443:127.0.0.1 https://{host}{path}"
    );
    machine.shell(&command).stdout.trim().to_owned()
}

/// Waits until both routes serve a value with their original certificates.
fn serves(machine: &Machine, value: &str) {
    for host in ["issued.test", "own.test"] {
        eventually(&format!("{host} serves `{value}`"), || {
            get(machine, host, "/kv/a") == value
        });
    }
}

pub(super) fn check_routes_and_jobs(machine: &Machine, value: &str) {
    machine.run("route ls").exits(0).says("issued.test");
    serves(machine, value);
    assert_eq!(
        get(machine, "own.test", "/closed"),
        "this address is not allowed"
    );
    machine
        .run("-p site job history report --format {{.Run}}:{{.Result}}")
        .says("1:succeeded");
    machine
        .run("-p site job run report")
        .exits(0)
        .says("reported");
}

/// Checks that a new backup keeps the old ones, and that each of them restores its own value.
pub(super) fn check_backups(machine: &Machine) {
    let listing = machine.run("-p site backup ls store --format json");
    let mut backups = listing.json();
    backups.sort_by_key(|backup| backup["At"].to_string());
    assert!(backups.len() >= 2, "{listing}");
    eventually("a new backup succeeds", || {
        machine.run("-p site job run store/backup").code == 0
    });
    for (backup, value) in backups.iter().zip(["first", "second"]) {
        let id = backup["ID"].as_str().expect("a backup has an id");
        machine
            .run(&format!("-p site backup restore store {id}"))
            .ok();
        serves(machine, value);
    }
}
