//! In a cluster, a service stays with its data.

use super::{demo, files, mount_srv, node_of, power_on, stack};
use crate::support::{Cluster, eventually};

#[test]
#[ignore = "slow"]
fn a_bind_mount_keeps_its_node_until_a_user_gives_it_up() {
    let cluster = Cluster::with_managers("home-bind", 2, 0);
    let (n1, n2) = (cluster.on(1), cluster.on(2));
    for node in [1, 2] {
        cluster
            .on(node)
            .compose(&stack(&[("app", "volumes: ['./data:/data']")]));
        mount_srv(&cluster, node);
    }
    n1.run("-f /srv/compose.yaml up -d").ok();
    demo(n1, "app", "write /data/f x").ok();
    n1.run("down").ok();
    n2.run("up -d")
        .exits(1)
        .says("has its data for `/data` in `/srv/data` on node n1");
    n2.run("-f /srv/compose.yaml up -d")
        .exits(0)
        .says("`app` stays with its data on node n1");
    assert_eq!(
        n2.run("-f /srv/compose.yaml run --rm -T app demo ls /data")
            .ok(),
        "f"
    );
    assert_eq!(
        n2.run("volume ls --paths --format {{.Node}}:{{.Path}}")
            .ok(),
        "n1:/srv/data"
    );
    n2.run("volume forget /srv/data").ok();
    n2.run("up -d").ok();
    assert_eq!(
        (&*node_of(n1, "app"), n1.shell("ls data").ok()),
        ("n2", "f")
    );
}

#[test]
#[ignore = "slow"]
fn a_drain_moves_only_the_services_without_data() {
    let cluster = Cluster::machines("home-drain", 2);
    cluster.create(&[]);
    let (n1, mark) = (cluster.on(1), |mount, label| {
        format!("volumes: ['{mount}'], deploy: {{labels: {{orc.{label}: /d}}}}")
    });
    (1..=2).for_each(|node| mount_srv(&cluster, node));
    let services = [
        ("anonymous", "volumes: [/d]"),
        ("bind", "volumes: ['/srv/bind:/d']"),
        ("host", "volumes: ['/etc/passwd:/users']"),
        ("shared", &mark("./shared:/d", "shared")),
        ("each", &mark("/srv/each:/d", "per-node")),
        ("cache", &mark("/d", "per-node")),
    ];
    n1.compose(&stack(&services)).run("up -d").ok();
    demo(n1, "anonymous", "write /d/f x").ok();
    cluster.join(2, &[]).ok();
    n1.run("node drain n1")
        .exits(0)
        .says("`--with-volumes` moves it");
    assert_eq!(
        services.map(|(name, _)| node_of(n1, name)).join(" "),
        "n1 n1 n2 n2 n2 n2"
    );
    n1.run("node drain n1 --with-volumes")
        .exits(0)
        .says("the data in `/srv/bind` is on node `n1`");
    assert_eq!(
        [node_of(n1, "anonymous"), files(n1, "anonymous", "/d")],
        ["n2", "f"]
    );
}

#[test]
#[ignore = "slow"]
fn only_a_service_that_has_written_nothing_leaves_a_lost_node() {
    let mut cluster = Cluster::new("home-lost", 1);
    let n1 = cluster.on(1);
    n1.run("node cordon n1").ok();
    n1.compose(&stack(&[
        ("cache", "volumes: [/d]"),
        ("client", "volumes: [/d]"),
        ("db", "volumes: ['data:/d']"),
    ]))
    .run("up -d")
    .ok();
    n1.run("node activate n1").ok();
    for service in ["cache", "db"] {
        demo(n1, service, "write /d/marker x").ok();
    }
    let old = n1.run("volume ls -q -f name=cache").ok().to_owned();
    eventually("the forecast knows of the write", || {
        n1.run("cluster status")
            .stdout
            .contains("`shop/cache` waits for its volume")
    });
    cluster.power_off(2);
    let n1 = cluster.on(1);
    assert_eq!(files(n1, "client", "/d"), "");
    n1.run("why cache")
        .says(&format!("`orc volume forget {old}`"));
    n1.run(&format!("volume forget {old}")).ok();
    assert_eq!(files(n1, "cache", "/d"), "");
    n1.run("why db")
        .says("to start empty: `orc volume forget shop_data`");
    n1.run("volume forget shop_data").ok();
    assert_eq!(files(n1, "db", "/d"), "");
    power_on(&cluster, 2);
    eventually("n2 has removed its containers", || {
        cluster.on(2).run("ls -aq").code == 0 && cluster.on(2).pids_of("demo sleep").is_empty()
    });
    n1.run("volume export shop_data")
        .exits(0)
        .says("`--node n2` exports another one")
        .never_says("./marker");
    for name in [&old, "shop_data"] {
        n1.run(&format!("volume export {name} --node n2"))
            .exits(0)
            .says("./marker");
    }
    n1.run("volume rm shop_data --node n1")
        .exits(1)
        .says("in use");
    n1.run("volume rm shop_data --node n2").ok();
    eventually("the copy is deleted", || {
        !cluster.on(2).data().join("volumes/shop_data").exists()
    });
    cluster.on(2).shell("umount /srv").ok();
    cluster.leaves_nothing();
}

#[test]
#[ignore = "slow"]
fn a_restored_cluster_finds_data_that_is_newer_than_its_backup() {
    let mut cluster = Cluster::machines("home-restore", 4);
    cluster.create_with_managers(1, 2);
    let (n1, backup) = (cluster.on(1), cluster.on(4).work().join("backup"));
    let services = [
        ("moved", "volumes: ['data:/d']"),
        ("named", "volumes: ['more:/d']"),
        ("anonymous", "volumes: [/d]"),
    ];
    n1.run("node cordon n1").ok();
    n1.compose(&stack(&services[..1])).run("up -d").ok();
    let key = n1
        .run(&format!("cluster backup {}", backup.display()))
        .ok()
        .rsplit(' ')
        .next()
        .expect("a key")
        .to_owned();
    let other = if node_of(n1, "moved") == "n2" {
        "n3"
    } else {
        "n2"
    };
    n1.run(&format!("volume move shop_data {other}")).ok();
    n1.compose(&stack(&services)).run("up -d").ok();
    for (service, _) in services {
        demo(n1, service, "write /d/f x").ok();
    }
    let list = "volume ls --format {{.Name}}:{{.Node}}";
    let before = n1.run(list).ok().to_owned();
    cluster.power_off(1);
    let n4 = cluster.on(4);
    n4.run(&format!("cluster restore backup --key {key} --name n4"))
        .ok();
    for worker in [2, 3] {
        cluster.on(worker).run("join 10.0.0.14").ok();
    }
    eventually("all volumes are listed", || n4.run(list).ok() == before);
    assert_eq!(files(n4, "moved", "/d"), "f");
    n4.compose(&stack(&services)).run("up -d").ok();
    assert_eq!(
        services.map(|(service, _)| files(n4, service, "/d")),
        ["f"; 3]
    );
}

#[test]
fn a_machine_that_joins_brings_its_empty_anonymous_volumes() {
    let cluster = Cluster::machines("home-join", 2);
    cluster.create(&[]);
    cluster
        .on(2)
        .compose(&stack(&[("app", "volumes: [/d]")]))
        .run("up -d")
        .ok();
    cluster.join(2, &[]).ok();
    let n1 = cluster.on(1);
    demo(n1, "app", "write /d/f x").ok();
    n1.run("node drain n2").ok();
    assert_eq!(files(n1, "app", "/d"), "f");
}

#[test]
fn a_rollback_does_not_create_the_old_path_of_moved_files() {
    let machine = crate::support::Machine::new("home-rollback");
    machine
        .compose(&stack(&[("app", "volumes: ['./old:/d']")]))
        .run("up -d")
        .ok();
    machine.shell("touch old/f && mv old new").ok();
    machine
        .compose(&stack(&[("app", "volumes: ['./new:/d']")]))
        .run("up -d")
        .ok();
    machine.run("rollback 1").exits(1).says("old`");
    assert_eq!(files(&machine, "app", "/d"), "f");
}
