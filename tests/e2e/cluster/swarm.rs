//! Files that were written for Swarm, and commands while a node is down.

use crate::support::{Cluster, Machine, eventually};

const SLEEPS: &str = "image: orc/demo, command: [demo, sleep], stop_grace_period: 0s";

fn nodes_of(machine: &Machine, service: &str) -> Vec<String> {
    let running = machine
        .ps()
        .into_iter()
        .filter(|row| row["Service"] == service && row["State"] == "running");
    running
        .map(|row| row["Node"].as_str().unwrap_or_default().to_owned())
        .collect()
}

#[test]
#[ignore = "slow"]
fn templates_give_each_replica_its_name_and_its_volume() {
    let cluster = Cluster::new("templates", 1);
    let n1 = cluster.on(1);
    let file = |version: u32| {
        format!(
            "name: shop
services:
  kv: {{{SLEEPS}, hostname: 'kv-{{{{.Task.Slot}}}}', volumes: ['data:/data'], deploy: {{replicas: 2}},
       environment: {{V: {version}, AT: '{{{{.Service.Name}}}}@{{{{ .Node.Hostname }}}}', OWN: '{{{{.Level}}}}'}}}}
  logs: {{{SLEEPS}, volumes: ['./logs/{{{{.Task.Slot}}}}:/logs'], deploy: {{replicas: 2}}}}
volumes: {{data: {{name: 'data-{{{{.Task.Slot}}}}'}}}}"
        )
    };
    let demo = |slot: u32, line: &str| n1.run(&format!("exec -T --index {slot} kv demo {line}"));
    n1.compose(&file(1)).run("up -d").ok();
    let nodes = nodes_of(n1, "kv");
    assert_ne!(nodes[0], nodes[1]);
    for slot in [1, 2] {
        demo(slot, &format!("write /data/own {slot}")).ok();
        let node = &nodes[slot as usize - 1];
        demo(slot, "cat /proc/1/environ")
            .says(&format!("AT=shop_kv@{node}"))
            .says("OWN={{.Level}}");
        assert_eq!(demo(slot, "cat /etc/hostname").ok(), format!("kv-{slot}"));
    }
    assert_eq!(n1.shell("ls logs").ok(), "1\n2");
    for (name, count) in [("kv-2", 1), ("shop_kv", 2), ("tasks.shop_kv", 2)] {
        eventually(name, || {
            demo(1, &format!("resolve {name}")).stdout.lines().count() == count
        });
    }
    n1.compose(&file(2)).run("plan").says("environment changed");
    n1.run("volume rm data-1").exits(1).says("kv");
    n1.run("down").ok();
    n1.compose(&file(2)).run("up -d").ok();
    n1.run(&format!("volume move data-1 {}", nodes[1])).ok();
    assert_eq!(nodes_of(n1, "kv"), [&*nodes[1], &*nodes[1]]);
    for slot in [1, 2] {
        assert_eq!(demo(slot, "cat /data/own").ok(), slot.to_string());
    }
    n1.run("down -v").ok();
    assert_eq!(n1.run("volume ls -q").ok(), "");
    cluster.dissolves();
}

#[test]
fn a_task_without_data_leaves_a_node_that_no_longer_matches() {
    let cluster = Cluster::new("constraints", 1);
    let n1 = cluster.on(1);
    let arch = std::env::consts::ARCH;
    let rules = format!(
        "deploy: {{placement: {{constraints: [Node.Labels.zone == A, node.platform.arch=={arch}, node.ip != 192.0.2.0/24]}}}}"
    );
    n1.run("node set n1 --label zone=a").ok();
    n1.compose(&format!("services: {{web: {{{SLEEPS}, {rules}}}, db: {{{SLEEPS}, volumes: ['data:/d'], {rules}}}}}\nvolumes: {{data: }}"));
    n1.run("up -d").ok();
    n1.run("node set n1 --label zone-").ok();
    n1.run("node set n2 --label zone=a").ok();
    eventually("the task has moved", || nodes_of(n1, "web") == ["n2"]);
    assert_eq!(nodes_of(n1, "db"), ["n1"]);
    n1.run("why db").says("cannot leave node `n1`");
    cluster.leaves_nothing();
}

#[test]
#[ignore = "slow"]
fn start_first_without_room_fails_and_keeps_the_old_version() {
    let cluster = Cluster::new("no-room", 0);
    let machine = cluster.on(1);
    let deploy =
        "deploy: {placement: {max_replicas_per_node: 1}, update_config: {order: start-first}}";
    let up = |version| {
        machine
            .compose(&format!(
                "services: {{web: {{{SLEEPS}, {deploy}, environment: [V={version}]}}}}"
            ))
            .run("up -d")
    };
    up(1).ok();
    up(2).exits(1).says("`order: start-first` needs room");
    machine
        .run("exec -T web demo cat /proc/1/environ")
        .says("V=1");
    cluster.leaves_nothing();
}

#[test]
#[ignore = "slow"]
fn commands_end_while_a_node_is_down_and_its_services_return_with_it() {
    let mut cluster = Cluster::new("node-off", 1);
    let on_n2 = "placement: {constraints: [node.hostname==n2]}";
    let file = format!(
        "services:
  db: {{{SLEEPS}, volumes: ['data:/d'], deploy: {{{on_n2}}}}}
  never: {{{SLEEPS}, deploy: {{{on_n2}, restart_policy: {{condition: none}}}}}}
volumes: {{data: }}"
    );
    cluster.on(1).compose(&file).run("-p a up -d").ok();
    for stack in ["b", "c", "d"] {
        cluster.on(1).run(&format!("-p {stack} up -d db")).ok();
    }
    cluster.power_off(2);
    let n1 = cluster.on(1);
    // The node is not known to be down yet.
    n1.run("-p b stop")
        .exits(1)
        .says("it stops when the node returns");
    n1.run("-p b ps").says("unknown").never_says("running");
    eventually("the node is down", || {
        n1.run("node ls").stdout.contains("down")
    });
    n1.run("cluster status").says("a/db runs 0 of 1 replicas");
    std::thread::scope(|scope| {
        for line in [
            "-p a up -d db",
            "-p a run db",
            "-p c restart",
            "-p d down -v",
        ] {
            scope.spawn(move || _ = n1.run(line).exits(1).says("is down").never_says("1/1"));
        }
    });
    cluster.plug_in(2);
    cluster.on(2).run("ls").ok();
    let runs = |line: &str| n1.run(&format!("-p {line} demo cat /etc/hostname")).code == 0;
    eventually("the services return", || {
        runs("a exec -T db") && runs("c exec -T db")
    });
    assert!(!runs("a exec -T never") && !runs("b exec -T db"));
    n1.run("cluster status")
        .says("a/never runs 0 of 1")
        .never_says("/db runs");
    for stack in ["a", "b", "c", "d"] {
        n1.run(&format!("-p {stack} down -v")).ok();
    }
    cluster.dissolves();
}

#[test]
#[ignore = "slow"]
fn a_node_that_was_removed_while_cut_off_stops_its_tasks() {
    let cluster = Cluster::new("removed-node", 1);
    let (n1, n2) = (cluster.on(1), cluster.on(2));
    n1.compose(&format!(
        "services: {{web: {{{SLEEPS}, deploy: {{mode: global}}}}}}"
    ))
    .run("up -d")
    .ok();
    cluster.cut(2);
    eventually("the node is removed", || {
        n1.run("node rm --force n2").code == 0
    });
    assert_eq!(n2.pids_of("demo sleep").len(), 1);
    cluster.heal(2);
    eventually("its task has stopped", || {
        n2.pids_of("demo sleep").is_empty()
    });
    n2.run("leave --force").ok();
    cluster.leaves_nothing();
}

#[test]
fn a_followed_stack_returns_after_a_reboot_without_a_restart_policy() {
    let mut machine = Machine::new("followed-reboot");
    machine.file(
        "infra/compose.yaml",
        &format!("services: {{web: {{{SLEEPS}}}}}"),
    );
    machine.run("git add ./infra").ok();
    machine.reboot();
    eventually("the service returns", || {
        machine
            .run("-p infra exec -T web demo cat /etc/hostname")
            .code
            == 0
    });
    machine.run("git rm infra --down").ok();
}

#[test]
#[ignore = "slow"]
fn a_stack_whose_tasks_repeat_a_large_spec_can_be_listed_and_removed() {
    let machine = Machine::new("large-stack");
    let labels = (0..10)
        .map(|n| format!("l{n}: {}", "x".repeat(100_000)))
        .collect::<Vec<_>>()
        .join(", ");
    machine.compose(&format!(
        "services: {{web: {{{SLEEPS}, scale: 36, deploy: {{labels: {{{labels}}}}}}}}}"
    ));
    machine.run("up -d").ok();
    assert_eq!(machine.run("ps -q").ok().lines().count(), 36);
    machine.run("ls").says("36");
    machine.run("scale web=1").ok();
    machine.leaves_nothing();
}

#[test]
fn stacks_with_the_same_template_keep_their_volumes_apart() {
    let machine = Machine::new("same-template");
    let file = |tier: &str| {
        format!(
            "services: {{db: {{{SLEEPS}, volumes: ['data:/d'], hostname: '{{{{.Service.Labels.tier}}}}', deploy: {{labels: [tier={tier}]}}}}}}
volumes: {{data: {{name: '{{{{.Service.Name}}}}-{{{{.Task.Slot}}}}'}}}}"
        )
    };
    for line in ["-p a up -d", "-p a down", "-p b up -d"] {
        machine.compose(&file("one")).run(line).ok();
    }
    machine.compose(&file("two")).run("-p b up -d").ok();
    assert_eq!(
        machine.run("-p b exec -T db demo cat /etc/hostname").ok(),
        "two"
    );
    machine.run("-p b down -v").ok();
    assert_eq!(machine.run("volume ls -q").ok(), "a_db-1");
    machine.run("-p a down -v").ok();
    machine
        .file("old-{{.Task.Slot}}/rows", "")
        .compose(&format!(
            "services: {{db: {{{SLEEPS}, volumes: ['./old-{{{{.Task.Slot}}}}:/d']}}}}"
        ));
    machine
        .run("up -d")
        .exits(1)
        .says("would start without the files");
    machine.leaves_nothing();
}

#[test]
#[ignore = "slow"]
fn a_volume_does_not_move_while_its_service_has_a_failed_update() {
    let cluster = Cluster::new("move-failed-update", 1);
    let file = |more: &str| {
        format!(
            "services: {{db: {{{SLEEPS}, volumes: ['data:/d'], {more}}}}}\nvolumes: {{data: {{name: rows}}}}"
        )
    };
    let n1 = cluster.on(1);
    n1.compose(&file("")).run("up -d").ok();
    let other = if nodes_of(n1, "db") == ["n1"] {
        "n2"
    } else {
        "n1"
    };
    n1.compose(&file("entrypoint: [missing]"))
        .run("up -d")
        .exits(1);
    n1.run(&format!("volume move rows {other}"))
        .exits(1)
        .says("has not finished");
    assert_eq!(nodes_of(n1, "db").len(), 1);
    cluster.leaves_nothing();
}
