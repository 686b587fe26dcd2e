//! An address with several hosts names one cluster, whatever has become of some of them.

use crate::support::{Cluster, Machine, Outcome, eventually};

/// Runs the remote command with the data directory that the host's link names. A host without a link is off.
const SSH: &str = r#"#!/bin/sh
while [ "$1" != -- ]; do shift; done; link=hosts/$2; shift 2
[ -e "$link" ] || { echo "No route to host" >&2; exit 255; }
ORC_DATA_DIR=$(readlink "$link") exec "$@"
"#;

/// A machine from which `ssh://n1,n2,n3` leads to the engines of the first three.
struct Laptop<'a>(&'a Machine);

impl<'a> Laptop<'a> {
    fn new(cluster: &'a Cluster) -> Self {
        let machine = cluster.on(3);
        let orc = machine.file("ssh", SSH).orc_path();
        let install = format!("install -D ssh bin/ssh; ln -s {orc} bin/orc; mkdir hosts");
        machine.shell(&install).ok();
        for number in 1..=3 {
            let data = cluster.on(number).data();
            machine
                .shell(&format!("ln -s {} hosts/n{number}", data.display()))
                .ok();
        }
        Self(machine)
    }

    /// Runs a command for a user who has their own cache.
    fn run(&self, user: &str, line: &str) -> Outcome {
        self.0.shell(&format!(
            "PATH=$PWD/bin:$PATH XDG_CACHE_HOME=$PWD/{user} orc -H ssh://n1,n2,n3 {line}"
        ))
    }

    fn reaches_only_n1(&self) {
        self.0.shell("rm hosts/n2 hosts/n3").ok();
    }
}

#[test]
#[ignore = "slow"]
fn a_host_that_has_left_does_not_answer_for_the_cluster() {
    let cluster = Cluster::with_managers("retired-left", 3, 0);
    cluster.on(2).run("network create production").ok();
    let laptop = Laptop::new(&cluster);
    laptop.run("regular", "network ls").exits(0);
    laptop
        .run("regular", "leave")
        .exits(1)
        .says("-H ssh://n1 leave");
    cluster.on(1).run("leave").ok();

    for user in ["regular", "second"] {
        eventually("the cluster answers", || {
            laptop.run(user, "network ls").stdout.contains("production")
        });
    }
    cluster.on(1).run("cluster init --no-install").ok();
    laptop
        .run("regular", "network ls")
        .exits(0)
        .says("production");
    laptop
        .run("third", "network ls")
        .exits(1)
        .says("cannot tell which cluster");

    laptop.reaches_only_n1();
    for user in ["regular", "third"] {
        laptop
            .run(user, "network ls")
            .exits(1)
            .says("n1 belongs to cluster");
    }
    cluster.on(1).run("leave --force").ok();
    for user in ["regular", "third"] {
        laptop
            .run(user, "status")
            .exits(1)
            .says("n1 belongs to no cluster");
    }
}

#[test]
#[ignore = "slow"]
fn a_manager_that_was_removed_while_it_was_off_does_not_answer_for_the_cluster() {
    let mut cluster = Cluster::with_managers("retired-removed", 3, 0);
    cluster.power_off(1);
    eventually("n1 is removed", || {
        cluster.on(2).run("node rm n1 --yes").code == 0
    });
    cluster.on(2).run("network create production").ok();
    cluster.plug_in(1);
    cluster.on(1).run("ls");
    let laptop = Laptop::new(&cluster);
    laptop
        .run("regular", "network ls")
        .exits(0)
        .says("production");
    laptop.reaches_only_n1();
    eventually("n1 is refused", || {
        let status = laptop.run("regular", "status");
        assert_ne!(status.code, 0, "{}", status.stdout);
        status.stderr.contains("n1 was removed from its cluster")
    });
}

#[test]
#[ignore = "slow"]
fn a_lone_host_answers_for_silent_ones_only_if_its_cluster_misses_them() {
    let mut cluster = Cluster::with_managers("retired-alone", 3, 0);
    let first_command = |cluster: &Cluster, hosts: &str| {
        cluster.on(3).shell(&format!(
            "PATH=$PWD/bin:$PATH XDG_CACHE_HOME=$PWD/{hosts} orc -H ssh://{hosts} network ls"
        ))
    };
    Laptop::new(&cluster).0.shell("rm hosts/n2").ok();
    // The address is outdated: n1 has moved here from the cluster of the other two.
    first_command(&cluster, "n1,old2,old3")
        .exits(1)
        .says("cannot tell which cluster");
    first_command(&cluster, "n1,n2,n3").ok();
    cluster.power_off(2);
    eventually("n1 answers alone", || {
        first_command(&cluster, "n2,n1").code == 0
    });
}
