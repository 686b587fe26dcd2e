//! Upgrades from earlier releases, see `tests/upgrade/README.md`. This file has the stack that they all use.

mod cluster;
mod record;
mod record_kills;
mod releases;
mod rights;
mod samples;
mod site;
mod team;

use std::path::{Path, PathBuf};

use crate::support::{Load, Machine, eventually};

/// The releases with data format 1 and 2.
const FORMAT_1: &str = "256e6b9";
const FORMAT_2: &str = "b5db2ec";
/// The release with cluster version 0.2.
const VERSION_0_2: &str = "e4f198d2";
/// The release with cluster version 0.3, which added routes, jobs and backups.
const VERSION_0_3: &str = "36a7d4e3";
/// The release with cluster version 0.4, which added users, previews, volume ids and the watch of a revision.
const VERSION_0_4: &str = "37182a89";
/// The release with cluster version 0.5, which added stack rights, health facts and data checks.
const VERSION_0_5: &str = "be4bcbc1";
/// The cluster version of the program under test.
const CURRENT: &str = concat!(
    env!("CARGO_PKG_VERSION_MAJOR"),
    ".",
    env!("CARGO_PKG_VERSION_MINOR")
);

/// The image has no program, so that samples stay small.
const SHOP: &str = "
name: shop
x-box: &box {image: localhost/box, entrypoint: [/tools/demo], restart: always, volumes: ['/run/tools:/tools:ro']}
services:
  store:
    <<: *box
    command: [store]
    volumes: ['/run/tools:/tools:ro', 'data:/data', /anonymous]
    secrets: [password]
    configs: [greeting]
    tmpfs: /scratch
    environment: {ROUND: '${ROUND:-2}'}
    deploy: {placement: {constraints: [node.role == manager]}}
  web:
    <<: *box
    command: [serve]
    environment: {STORE: 'http://store'}
    ports: ['8080:80']
    depends_on: [store]
    x-probe: {http: 80/healthz}
    healthcheck: {interval: 200ms}
    deploy: {replicas: 2, update_config: {order: start-first}}
  beside: {<<: *box, command: [sleep], network_mode: 'service:store', volumes_from: [store], logging: {driver: none}}
  stopped: {<<: *box, command: [count]}
volumes: {data: {}}
secrets: {password: {file: password}}
configs: {greeting: {content: hello}}
";

const CREATE_IMAGE: &str = r#"
mkdir image && cd image && echo image > from-image && tar -cf layer.tar from-image &&
arch=$(uname -m | sed 's/x86_64/amd64/; s/aarch64/arm64/') && sum=$(sha256sum layer.tar | cut -c-64) &&
echo '{"architecture":"'$arch'","os":"linux","config":{},"rootfs":{"type":"layers","diff_ids":["sha256:'$sum'"]}}' > config.json &&
echo '[{"Config":"config.json","RepoTags":["localhost/box:latest"],"Layers":["layer.tar"]}]' > manifest.json &&
tar -cf ../box.tar manifest.json config.json layer.tar
"#;

fn program_of(release: &str) -> PathBuf {
    let releases = std::env::var("ORC_RELEASES").expect("tests/upgrade/run.sh runs this scenario");
    Path::new(&releases).join(release).join("orc")
}

fn sample(release: &str, name: &str) -> String {
    format!(
        "{}/../tests/upgrade/samples/{release}/{name}",
        env!("CARGO_MANIFEST_DIR")
    )
}

/// Provides the program of the containers. The data directory also appears at `/run/data`, the path that samples contain.
fn prepare(machine: &Machine) {
    let orc = crate::support::program();
    machine
        .shell(&format!("mkdir /run/tools && cp {orc} /run/tools/demo"))
        .ok();
    machine
        .shell("mkdir -m 700 $ORC_DATA_DIR && ln -s $ORC_DATA_DIR /run/data")
        .ok();
}

/// Starts and updates the stack, writes to all kinds of storage, and removes the Compose file.
fn fill(machine: &Machine) {
    machine.shell(CREATE_IMAGE).ok();
    machine.run("image load -i box.tar").ok();
    machine
        .compose(SHOP)
        .file("password", "secret\n")
        .file("first.env", "ROUND=1");
    machine.run("--env-file first.env up -d --wait").ok();
    machine.run("up -d --wait --renew-anon-volumes").ok();
    // Since 0.5, the next `up` replaces `beside`, which may still mount the previous anonymous volume.
    machine.run("up -d --wait").ok();
    machine.run("restart web").ok();
    machine.run("stop stopped").ok();
    machine
        .run("run --rm -T --no-deps stopped echo once")
        .says("once");
    // The log keeps refused requests, too.
    machine.file("other.yaml", "name: other\nservices: {a: {image: localhost/box, volumes: ['lost:/data']}}\nvolumes: {lost: {external: true}}");
    machine.run("-f other.yaml up -d").exits(1).says("external");
    for words in [
        "put http://store/kv/colour green",
        "write /anonymous/file anonymous",
        "write /file layer",
    ] {
        machine
            .run(&format!("exec -T store /tools/demo {words}"))
            .ok();
    }
    machine.shell("rm compose.yaml password").ok();
}

/// Checks everything that [`fill`] has created.
fn check(machine: &Machine) {
    machine.run("ls -a").says("shop").never_says("other");
    eventually("the port leads to the named volume", || {
        machine
            .get("127.0.0.1:8080", "/kv/colour")
            .is_ok_and(|answer| answer.body.trim() == "green")
    });
    let files = machine.run("-p shop exec -T store /tools/demo cat /from-image /file /anonymous/file /run/secrets/password /greeting");
    assert_eq!(
        files.ok().replace('\n', ""),
        "imagelayeranonymoussecrethello"
    );
    eventually("each container has its former state", || {
        let states = machine.run("-p shop ps -a --format {{.Service}}:{{.State}}:{{.Health}}");
        states.ok().split('\n').eq([
            "beside:running:",
            "stopped:exited:",
            "store:running:",
            "web:running:healthy",
            "web:running:healthy",
        ])
    });
    machine
        .run("-p shop exec -T beside /tools/demo cat /anonymous/file")
        .says("anonymous");
    machine.run("-p shop logs stopped").says("| 1");
    machine.run("-p shop history").says("r1").says("succeeded");
}

/// Checks that the stack can be used as before: the same file replaces nothing, and a changed one keeps the volumes.
fn go_through_daily_work(machine: &Machine) {
    machine.run("-p shop restart store web").ok();
    check(machine);
    machine
        .compose(SHOP)
        .file("password", "secret\n")
        .file("third.env", "ROUND=3");
    let before = machine.run("ps -aq");
    machine.run("up -d --wait").ok();
    assert_eq!(
        machine.run("ps -aq").ok(),
        before.ok(),
        "a hash has changed, see tests/upgrade/README.md"
    );
    machine.run("--env-file third.env up -d --wait").ok();
    machine
        .run("exec -T store /tools/demo cat /anonymous/file")
        .says("anonymous");
}

#[test]
#[ignore = "slow: runs alone, because it limits a time"]
fn name_lookups_wait_while_the_engine_restarts() {
    let machine = Machine::new("restart-lookups");
    prepare(&machine);
    fill(&machine);
    let (engine, load) = (
        machine.engine(),
        Load::of_path(&machine, "127.0.0.1:8080", "/kv/colour"),
    );
    for _ in 0..3 {
        machine.run("engine restart").ok();
        check(&machine);
    }
    let failures = load.failures();
    assert!(failures.is_empty(), "{failures:?}");
    assert_ne!(machine.engine(), engine);
    machine.compose(SHOP).file("password", "");
    machine.leaves_nothing();
}
