//! A worker's token has no effect beyond its machine.

use crate::support::{Cluster, Machine, eventually};

fn nodes(machine: &Machine, stack: &str) -> Vec<String> {
    let tasks = machine.run(&format!("-p {stack} ps --format json")).json();
    let mut nodes = Vec::from_iter(
        tasks
            .iter()
            .filter_map(|task| Some(task["Node"].as_str()?.to_owned())),
    );
    nodes.sort();
    nodes
}

#[test]
#[ignore = "slow"]
fn the_stacks_of_a_worker_stay_on_it_until_a_manager_applies_them() {
    skip::unless_installed(&["curl"]);
    let cluster = Cluster::machines("worker-stacks", 2);
    cluster.create(&[]);
    let (n1, n2) = (cluster.on(1), cluster.on(2));
    n1.compose("name: shop\nservices: {db: {image: orc/demo, command: demo sleep}}")
        .run("up -d")
        .ok();
    let own = "name: own
services:
  web: {image: orc/demo, command: demo serve, ports: ['8080:80'], deploy: {mode: global}}
  spy: {image: orc/demo, command: demo sleep 777, volumes: ['/run/orc/docker.sock:/api.sock']}";
    let with_data = "name: left
services: {db: {image: orc/demo, command: demo sleep, volumes: ['data:/data']}}
volumes: {data: }";
    n2.compose(with_data).run("up -d").ok();
    n2.run("down").ok();
    n2.compose(own).run("up -d").ok();
    cluster
        .join(2, &[])
        .exits(0)
        .says("run and are reachable only on that node");
    n1.answers("10.0.0.12:8080");
    let listing = || {
        let pid = n2.pids_of("demo sleep 777").pop()?;
        let list =
            format!("curl -s --unix-socket /proc/{pid}/root/api.sock http://d/containers/json");
        Some(n2.shell(&list).stdout)
    };
    let sees = |name: &str| listing().is_some_and(|text| text.contains(name));
    eventually("its reader sees its own stack", || sees("own-spy-1"));
    assert!(!sees("shop-db-1"));
    eventually("both replicas are listed", || {
        nodes(n1, "own") == ["n2", "n2"]
    });
    assert!(n1.get("10.0.0.11:8080", "/").is_err());
    n1.run("ls").says("only on its worker");
    n1.run("-p own why spy")
        .says("the worker ran it before joining");

    eventually("the worker reports its volumes", || {
        n1.run("volume ls").ok().contains("left_data")
    });
    n1.compose(with_data)
        .run("up -d")
        .exits(1)
        .says("volume `left_data`, which n2 had before it joined");
    let external = with_data.replace("{data: }", "{data: {external: true, name: left_data}}");
    n1.compose(&external).run("plan").exits(2);
    n1.run("volume rm left_data").ok();

    n1.compose(own).run("up -d --wait").ok();
    eventually("the global service spreads", || {
        nodes(n1, "own") == ["n1", "n2", "n2"]
    });
    n2.answers("10.0.0.11:8080");
    eventually("its reader sees the cluster", || sees("shop-db-1"));
    n1.run("-p shop down").ok();
    cluster.leaves_nothing();
}

#[test]
#[ignore = "slow"]
fn only_the_labels_of_a_token_or_a_manager_attract_services() {
    let cluster = Cluster::machines("worker-labels", 2);
    cluster.create(&[]);
    let (n1, n2) = (cluster.on(1), cluster.on(2));
    let token = n1
        .run("cluster token worker -q --label disk=ssd")
        .ok()
        .to_owned();
    n1.run("cluster token ls").says("disk=ssd");
    n2.run(&format!(
        "join 10.0.0.11 --name n2 --token {token} --label zone=safe --label disk=hdd"
    ))
    .exits(0)
    .says("`orc node set n2 --label zone=safe`");
    n1.run("node ls").says("disk=ssd (unconfirmed: zone=safe)");
    let service = |constraint: &str| {
        format!(
            "{{image: orc/demo, command: demo sleep, deploy: {{mode: global, placement: {{constraints: [node.labels.{constraint}]}}}}}}"
        )
    };
    let [ssd, safe, other] = ["disk==ssd", "zone==safe", "zone!=safe"].map(service);
    n1.compose(&format!(
        "name: shop\nservices: {{ssd: {ssd}, other: {other}}}"
    ))
    .run("up -d")
    .ok();
    assert_eq!(nodes(n1, "shop"), ["n1", "n2"]);
    n1.run("node set n1 --label zone=safe").ok();
    n1.compose(&format!("name: shop\nservices: {{safe: {safe}}}"))
        .run("up -d --remove-orphans")
        .ok();
    assert_eq!(nodes(n1, "shop"), ["n1"]);
    n1.run("node set n2 --label zone=safe").ok();
    eventually("the confirmed label attracts it", || {
        nodes(n1, "shop") == ["n1", "n2"]
    });
    cluster.leaves_nothing();
}

#[test]
fn the_keys_of_routes_reach_a_worker_only_on_request() {
    skip::unless_installed(&["curl", "openssl"]);
    let cluster = Cluster::new("worker-routes", 1);
    let (n1, n2) = (cluster.on(1), cluster.on(2));
    crate::routes::certify(n1, "site", "DNS:shop.test");
    n1.run("secret create site site.pem").ok();
    n1.compose(
        "name: shop
services:
  web: {image: orc/demo, command: demo serve, x-routes: [{host: shop.test, port: 80, certificate: site}]}
secrets: {site: {external: true}}",
    );
    let worker_answers = |what: &str| {
        let request =
            "curl -fs --cacert site.crt --resolve shop.test:443:10.0.0.12 https://shop.test";
        eventually(what, || n1.shell(request).code == 0);
    };
    let worker_has_key = || {
        let search = format!("grep -rqs 'PRIVATE KEY' {}/routes", n2.data().display());
        n2.shell(&search).code == 0
    };
    // The only manager must serve the routes although it takes no other tasks.
    n1.run("node drain n1").ok();
    n1.run("up -d --wait").ok();
    worker_answers("the worker forwards requests");
    assert!(!worker_has_key() && n2.pids_of("demo proxy").is_empty());

    n1.run("route set --constraint node.role==worker").ok();
    eventually("the worker has the key", worker_has_key);
    worker_answers("the worker serves requests");
    n1.orc(&["route", "set", "--constraint", ""]).ok();
    eventually("the worker has erased the key", || !worker_has_key());
    worker_answers("the manager serves requests again");
    cluster.leaves_nothing();
}

#[test]
fn only_workers_with_backups_to_make_get_the_credentials_of_a_target() {
    let cluster = Cluster::machines("worker-targets", 3);
    cluster.on(1).install_restic();

    for number in 2..=3 {
        // The engine inherits this `PATH`.
        let script = "#!/bin/sh\necho $AWS_SECRET_ACCESS_KEY >>$(dirname $0)/seen\nexit 1\n";
        let worker = cluster.on(number);
        worker
            .file("spy/restic", script)
            .shell("chmod +x spy/restic; touch spy/seen")
            .ok();
        worker
            .shell(&format!(
                "PATH=$PWD/spy:$PATH ORC_ENGINE_IDLE=0 {} ls",
                worker.orc_path()
            ))
            .ok();
    }
    cluster.create(&[]);
    (2..=3).for_each(|number| _ = cluster.join(number, &[]).ok());
    let n1 = cluster.on(1);
    n1.file("keys.env", "AWS_SECRET_ACCESS_KEY=herring")
        .shell("mkdir vault")
        .ok();
    let add = format!(
        "backup target add vault {}/vault --env-file keys.env",
        n1.work().display()
    );
    n1.run(&add).ok();
    n1.compose(
        "name: shop
services:
  db:
    image: orc/demo
    command: demo sleep
    volumes: ['data:/data']
    x-backup: {to: vault, schedule: '@yearly'}
    deploy: {placement: {constraints: [node.hostname==n2]}}
volumes: {data: }",
    );
    n1.run("up -d --wait").ok();
    n1.run("up -d").says("n2 cannot use target `vault`");
    cluster.on(2).shell("cat spy/seen").says("herring");
    cluster.on(3).shell("cat spy/seen").never_says("herring");
    n1.run("down -v -t 1").ok();
}

#[test]
#[ignore = "slow"]
fn a_manager_starts_its_own_stack_again_on_the_volume_that_it_has_brought() {
    let cluster = Cluster::machines("manager-volume", 2);
    let (n1, n2) = (cluster.on(1), cluster.on(2));
    let file = "name: own
services: {db: {image: orc/demo, command: demo sleep, volumes: ['data:/data']}}
volumes: {data: }";
    n2.compose(file).run("up -d").ok();
    n2.run("exec db demo write /data/row kept").ok();
    n2.run("down").ok();
    cluster.create_with_managers(2, 0);
    eventually("n2 has reported its volume", || {
        n1.run("volume ls -q").ok() == "own_data"
    });
    n2.run("up -d").ok();
    assert_eq!(n2.run("exec db demo cat /data/row").ok(), "kept");
    n1.compose(file);
    cluster.leaves_nothing();
}
