//! `orc volume move`, also with failures.

use std::process::Stdio;

use super::{demo, files, node_of, power_on, stack};
use crate::support::{Cluster, eventually};

#[test]
#[ignore = "downloads Debian packages for images"]
fn postgresql_moves_with_every_committed_row() {
    let cluster = Cluster::with_managers("move-postgres", 2, 0);
    cluster.serve_images();
    let n2 = cluster.on(2);
    let db = "image: 'postgres:17', command: postgres, environment: [POSTGRES_PASSWORD=x], volumes: ['data:/var/lib/postgresql/data'], \
              healthcheck: {test: pg_isready -h 127.0.0.1, interval: 1s, start_period: 1m}";
    n2.compose(&stack(&[("db", db)])).run("up -d --wait").ok();
    let sql = |text| n2.orc(&["exec", "-T", "db", "psql", "-U", "postgres", "-tAc", text]);
    sql("create table rows as select generate_series(1, 100000) n").ok();
    let (other, mut committed) = (
        if node_of(n2, "db") == "n1" {
            "n2"
        } else {
            "n1"
        },
        100_000,
    );
    std::thread::scope(|scope| {
        let moving = scope.spawn(|| n2.run(&format!("volume move shop_data {other}")));
        while !moving.is_finished() {
            committed += usize::from(sql("insert into rows values (0)").code == 0);
        }
        moving
            .join()
            .expect("no panic")
            .exits(0)
            .says(&format!("moved to {other}"));
    });
    n2.run("up -d --wait").ok();
    let count: usize = sql("select count(*) from rows")
        .ok()
        .parse()
        .expect("a number");
    assert!(
        count >= committed && committed > 100_000,
        "{count} of {committed}"
    );
    assert_eq!(
        [
            &node_of(n2, "db"),
            n2.run("volume ls --format {{.Node}}").ok()
        ],
        [other; 2]
    );
    n2.run("down -v").ok();
    cluster.dissolves();
}

#[test]
#[ignore = "slow"]
fn services_that_need_the_same_node_move_together() {
    let cluster = Cluster::new("move-group", 1);
    let n1 = cluster.on(1);
    let mut services = vec![
        (
            "job",
            "volumes: ['data:/d'], command: [demo, write, /d/job, x], restart: 'no'",
        ),
        (
            "app",
            "volumes: ['data:/d', 'more:/m', /a], depends_on: {job: {condition: service_completed_successfully}}",
        ),
        ("side", "network_mode: 'service:app'"),
    ];
    n1.run("node cordon n2").ok();
    n1.compose(&stack(&services)).run("up -d").ok();
    n1.run("volume move shop_more n2")
        .exits(1)
        .says("n2 is not ready and active");
    n1.run("node activate n2").ok();
    demo(n1, "app", "write /a/f x").ok();
    n1.run("volume move shop_more n2")
        .exits(0)
        .says("shop_data");
    assert_eq!(
        [
            files(n1, "app", "/a"),
            files(n1, "side", "/tmp"),
            node_of(n1, "side")
        ],
        ["f", "", "n2"]
    );
    services.push((
        "fixed",
        "volumes: ['data:/d'], deploy: {placement: {constraints: [node.hostname == n2]}}",
    ));
    n1.compose(&stack(&services)).run("up -d").ok();
    n1.run("volume move shop_more n1")
        .exits(1)
        .says("node n1 cannot run");
    cluster.leaves_nothing();
}

#[test]
#[ignore = "slow"]
fn a_volume_that_is_named_after_its_node_stays_there() {
    let cluster = Cluster::new("move-named", 1);
    let n1 = cluster.on(1);
    n1.run("node cordon n2").ok();
    let file = "name: shop
services:
  app: {image: orc/demo, command: demo sleep, volumes: ['data:/d', 'own:/own']}
volumes: {data: , own: {name: 'own-{{.Node.Hostname}}'}}";
    n1.compose(file).run("up -d").ok();
    demo(n1, "app", "write /d/f x").ok();
    demo(n1, "app", "write /own/f x").ok();
    n1.run("node activate n2").ok();
    n1.run("volume move own-n1 n2")
        .exits(1)
        .says("is named after its node");
    n1.run("node drain n1 --with-volumes").ok();
    assert_eq!([node_of(n1, "app"), files(n1, "app", "/d")], ["n2", "f"]);
    n1.run("node activate n1").ok();
    n1.run("volume move shop_data n1").ok();
    assert_eq!(files(n1, "app", "/own"), "f");
    cluster.leaves_nothing();
}

#[test]
#[ignore = "slow"]
fn the_old_copy_stays_in_use_if_a_node_or_the_command_dies() {
    let mut cluster = Cluster::new("move-failures", 2);
    let n1 = cluster.on(1);
    n1.run("node cordon n1").ok();
    n1.run("node cordon n3").ok();
    // The slow stop keeps the move in its last part.
    let app = "volumes: ['data:/d'], command: [demo, stubborn], stop_grace_period: 5s";
    n1.compose(&stack(&[("app", app)])).run("up -d").ok();
    n1.run("node activate n3").ok();
    demo(n1, "app", "write /d/f x").ok();
    for victim in [1, 2, 3] {
        let n1 = cluster.on(1);
        let mut moving = n1
            .orc_command(&["volume", "move", "shop_data", "n3"])
            .stderr(Stdio::null())
            .spawn()
            .expect("orc runs");
        eventually("the service stops", || {
            n1.run("ps").stdout.contains("stopping")
        });
        if victim == 1 {
            n1.kill(n1.pids_of("volume move")[0], "KILL");
        } else {
            cluster.power_off(victim);
            power_on(&cluster, victim);
        }
        assert!(!moving.wait().expect("orc exits").success());
        let n1 = cluster.on(1);
        eventually("the service runs again", || {
            n1.run("ps").stdout.contains("running for")
        });
        assert_eq!([files(n1, "app", "/d"), node_of(n1, "app")], ["f", "n2"]);
        cluster.becomes_healthy(1, 1);
        assert_eq!(
            cluster.on(3).shell("ls -A \"$ORC_DATA_DIR/volumes\"").ok(),
            ""
        );
    }
    cluster.on(1).run("volume move shop_data n3").ok();
    assert_eq!(files(cluster.on(1), "app", "/d"), "f");
}

#[test]
fn a_drained_node_runs_its_service_again_if_the_new_container_fails() {
    let cluster = Cluster::new("move-returns", 1);
    let n1 = cluster.on(1);
    n1.run("node cordon n2").ok();
    n1.compose(&stack(&[("app", "volumes: ['data:/d']")]))
        .run("up -d")
        .ok();
    demo(n1, "app", "write /d/f x").ok();
    n1.run("node activate n2").ok();
    // No container can be created there.
    let full = "mkdir -p \"$ORC_DATA_DIR/containers\" && mount -t tmpfs -o ro none \"$ORC_DATA_DIR/containers\"";
    cluster.on(2).shell(full).ok();
    n1.run("node drain n1 --with-volumes")
        .exits(1)
        .says("stays in use");
    assert_eq!([files(n1, "app", "/d"), node_of(n1, "app")], ["f", "n1"]);
}

#[test]
fn a_move_ends_when_its_service_is_ready_again() {
    let cluster = Cluster::new("move-ready", 1);
    let n1 = cluster.on(1);
    n1.run("node cordon n2").ok();
    n1.compose(
        "name: shop
services:
  db:
    image: orc/demo
    command: demo serve
    volumes: ['data:/data']
    healthcheck: {test: [CMD, demo, sleep, '2'], start_period: 1m, start_interval: 10ms, interval: 1h}
volumes: {data: }",
    );
    n1.run("up -d --wait").ok();
    n1.run("node activate n2").ok();
    n1.run("volume move shop_data n2").ok();
    let container = n1.container("db");
    assert_eq!(
        (&container["Node"], &container["Health"]),
        (&"n2".into(), &"healthy".into())
    );
    cluster.leaves_nothing();
}
