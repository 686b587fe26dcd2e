//! Most or all managers are lost: `orc cluster recover`, `backup` and `restore`.

use crate::support::{Cluster, Machine, eventually};

/// Two of three managers are lost: after `orc cluster recover`, ports, names, volumes and PIDs are as before. The former
/// managers are refused until they join again.
#[test]
#[ignore = "slow"]
fn f19_the_last_manager_recovers_the_cluster() {
    let cluster = Cluster::with_managers("recover", 3, 1);
    cluster.start_shop(4);
    let (n1, before) = (cluster.on(1), cluster.pids([1, 4]));
    cluster.cut(2);
    cluster.cut(3);
    n1.orc(&["cluster", "recover"]).exits(1).says("`--yes`");
    n1.orc(&["cluster", "recover", "--force"])
        .exits(0)
        .says("n1 becomes the only manager")
        .says("n2 and n3 must join again")
        .says("n1 is the leader");
    n1.orc(&["node", "set", "n4", "--label", "a=b"]).ok();
    cluster.shop_answers(1, "10.0.0.11");
    cluster.shop_answers(1, "10.0.0.14");

    // Together, the former managers would be a quorum.
    cluster.heal(2);
    cluster.heal(3);
    for former in [cluster.on(2), cluster.on(3)] {
        eventually("the former manager knows", || {
            former
                .orc(&["ls"])
                .stderr
                .contains("recovered without this manager")
        });
        former
            .orc(&["scale", "web=1"])
            .exits(1)
            .says("run `orc join 10.0.0.11");
        former.orc(&["join", "10.0.0.11"]).ok();
    }
    cluster.becomes_healthy(1, 1);
    for (now, before) in cluster.pids([1, 4]).iter().zip(before) {
        assert!(
            before.iter().all(|pid| now.contains(pid)),
            "{before:?} {now:?}"
        );
    }
    n1.orc(&["node", "promote", "n2"])
        .exits(0)
        .says("a standby");
    cluster.leaves_nothing();
}

#[test]
#[ignore = "slow"]
fn a_recovered_manager_gives_way_to_a_later_restore_of_an_older_backup() {
    let mut cluster = Cluster::machines("epochs", 5);
    cluster.create_with_managers(3, 1);
    let path = cluster.on(5).work().join("backup");
    let backup = cluster
        .on(1)
        .run(&format!("cluster backup {}", path.display()));
    let key = backup.ok().rsplit(' ').next().expect("a key");
    cluster.power_off(2);
    cluster.power_off(3);
    cluster.on(1).run("cluster recover --force").ok();
    let epoch = |on: &Machine| on.run("cluster status --format json").json()[0]["Epoch"].as_u64();
    let recovered = epoch(cluster.on(1));
    cluster.cut(1);

    let n5 = cluster.on(5);
    n5.run(&format!("cluster restore backup --key {key} --name n5"))
        .ok();
    assert!(epoch(n5) > recovered && recovered > Some(1));
    cluster.on(4).run("join 10.0.0.15").ok();
    cluster.heal(1);
    eventually("the recovered manager refuses changes", || {
        cluster.on(1).run("volume create late").code != 0
    });
    cluster
        .on(1)
        .run("volume create later")
        .says("run `orc join 10.0.0.15");
    cluster.on(1).run("join 10.0.0.15").ok();
}

#[test]
#[ignore = "slow"]
fn a_machine_with_a_standalone_container_is_not_empty() {
    skip::unless_installed(&["curl"]);
    let machine = Machine::new("restore-standalone");
    machine.compose("name: old\nservices: {a: {image: orc/demo}}");
    machine.run("pull").ok();
    machine.run("docker env").ok();
    let curl = "curl -fsS --unix-socket $ORC_DATA_DIR/run/docker.sock";
    let create = format!(
        r#"{curl} -H Content-Type:application/json -d '{{"Image": "orc/demo", "Cmd": ["demo", "sleep"]}}' 'http://docker/containers/create?name=solo'"#
    );
    machine.shell(&create).ok();
    // The machine is checked before the backup.
    machine.file("backup", "damaged");
    let restore = || machine.run("cluster restore backup --key orck-00 --no-install");
    restore().exits(1).says("this machine has container `solo`");

    let remove = format!("{curl} -X DELETE http://docker/containers/solo");
    machine.shell(&remove).ok();
    eventually("the machine is empty", || {
        restore().stderr.contains("cannot read backup")
    });
    machine.leaves_nothing();
}

const SITE: &str = "
name: site
services:
  web: {image: orc/demo, command: [demo, serve], secrets: [token], scale: 3}
secrets: {token: {external: true}}
";

/// Returns the lists of stacks and secrets.
fn listings(manager: &Machine) -> [String; 2] {
    [&["ls"][..], &["secret", "ls", "--format", "json"]].map(|ls| manager.orc(ls).ok().to_owned())
}

/// All nodes are lost, and a backup is restored at another address: stacks and secrets are as before, a worker
/// returns with its containers, and no disk or backup shows the text of a secret.
#[test]
fn f19_a_backup_restores_the_cluster_on_another_machine() {
    let mut cluster = Cluster::machines("restore", 4);
    cluster.create_with_managers(2, 1);
    let (n1, standby) = (cluster.on(1), cluster.on(2));
    n1.compose(SITE).file("token", "CANARY-7f3a");
    n1.orc(&["secret", "create", "token", "token"]).ok();
    n1.orc(&["up", "-d"]).ok();
    let (before, worker) = (listings(standby), cluster.pids([3]).concat());
    let path = cluster
        .on(4)
        .work()
        .join("monday.orc")
        .display()
        .to_string();
    let backup = standby.orc(&["cluster", "backup", &path]);
    let key = backup.ok().rsplit(' ').next().expect("a key");
    standby
        .orc(&["cluster", "backup", &path])
        .exits(1)
        .says("File exists");
    for number in 1..=3 {
        // The directory `run` is in memory.
        let search =
            format!("grep -rl -D skip --exclude-dir=run CANARY-7f3a \"$ORC_DATA_DIR\" {path}");
        assert_eq!(cluster.on(number).shell(&search).stdout, "");
    }
    let restore = |on: &Machine, key: &str| {
        on.orc(&["cluster", "restore", &path, "--key", key, "--name", "n4"])
    };
    restore(n1, key)
        .exits(1)
        .says("this host is already node n1 of cluster");
    cluster.power_off(1);
    cluster.power_off(2);
    cluster.cut(3);

    let n4 = cluster.on(4);
    restore(n4, "orck-00")
        .exits(1)
        .says("monday.orc: wrong key");
    n4.compose("name: old\nservices: {a: {image: orc/demo, command: [demo, sleep]}}");
    n4.orc(&["up", "-d"]).ok();
    restore(n4, key)
        .exits(1)
        .says("this machine has stack `old`");
    n4.orc(&["down", "-v"]).ok();
    restore(n4, key)
        .exits(0)
        .says("n4 leads")
        .says("orc join 10.0.0.14");
    assert_eq!(listings(n4)[1], before[1]);
    n4.run("-p site ps")
        .exits(0)
        .says("unknown")
        .never_says("running");
    cluster.heal(3);
    cluster.on(3).orc(&["join", "10.0.0.14"]).ok();
    for lost in ["n1", "n2"] {
        eventually("the lost node is removed", || {
            n4.orc(&["node", "rm", lost]).code == 0
        });
    }
    eventually("the lost replicas run again", || {
        cluster.pids([3, 4]).concat().len() == 3
    });
    eventually("the listings are as before", || listings(n4) == before);
    assert!(cluster.pids([3]).concat().contains(&worker[0]));

    n4.orc(&["-p", "site", "down", "-v", "-t", "1"]).ok();
    for machine in [cluster.on(3), n4] {
        machine.orc(&["leave"]).ok();
        machine.orc(&["engine", "stop"]).ok();
        machine.shows_nothing_left();
    }
}
