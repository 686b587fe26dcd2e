//! The example `postgres-ha` loses a machine under writes, gets a new one, and is backed up and restored.

#![allow(clippy::print_stdout, reason = "the test runner captures the output")]

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Instant;

use crate::support::{Cluster, Machine, Outcome, eventually, eventually_some, image_layout};

/// An application that includes the example. Its image has the packages that the example's Dockerfile installs.
const APPLICATION: &str = "name: shop
include:
  - path: [postgres-ha/compose.yaml, postgres-ha/backup.yaml, test.yaml]
services:
  app:
    image: orc/demo
    command: demo sleep
    depends_on: {primary: {condition: service_healthy}}";
const OVERRIDES: &str = "services:
  etcd: {image: 'patroni:3', build: !reset null}
  db: {image: 'patroni:3', build: !reset null, environment: {RELEASE: '${RELEASE:-1}'}}
  primary: {image: 'patroni:3', build: !reset null, ports: ['5432:5432']}";

/// The machines that are in use, and the project's directory.
struct Site<'a> {
    manager: &'a Machine,
    address: String,
    client: &'a Machine,
}

impl Site<'_> {
    fn orc(&self, line: &str) -> Outcome {
        let directory = self.client.work().display().to_string();
        self.manager.shell(&format!(
            "cd {directory} && {} {line}",
            self.manager.orc_path()
        ))
    }

    fn sql(&self, statement: &str) -> Outcome {
        let psql = format!(
            "PGPASSWORD=word timeout 5 psql -h {} -U app -qAt",
            self.address
        );
        self.client.shell(&format!("{psql} -c \"{statement}\""))
    }

    fn has_healthy(&self, service: &str, count: usize) -> bool {
        let states = self
            .orc(&format!("ps {service} --format '{{{{.Health}}}}'"))
            .stdout;
        states.lines().filter(|state| *state == "healthy").count() == count
    }

    /// Inserts rows while `work` runs, and checks that all acknowledged ones are stored. `work` can wait for further rows.
    fn under_writes(&self, work: impl FnOnce(&dyn Fn())) {
        let (is_done, acknowledged) = (AtomicBool::new(false), AtomicU32::new(0));
        let wait_for_rows = || {
            let before = acknowledged.load(Ordering::SeqCst);
            eventually("rows are acknowledged", || {
                acknowledged.load(Ordering::SeqCst) > before + 5
            });
        };
        let ids = std::thread::scope(|scope| {
            let writer = scope.spawn(|| {
                let mut ids = Vec::new();
                while !is_done.load(Ordering::SeqCst) {
                    let insert = self.sql("INSERT INTO item DEFAULT VALUES RETURNING id");
                    if insert.code == 0 {
                        ids.push(insert.stdout.trim().to_owned());
                        acknowledged.fetch_add(1, Ordering::SeqCst);
                    }
                }
                ids
            });
            let result = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
                wait_for_rows();
                work(&wait_for_rows);
            }));
            is_done.store(true, Ordering::SeqCst);
            result.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
            writer.join().expect("no panic")
        });
        let stored = self.sql("SELECT id FROM item");
        let stored = std::collections::BTreeSet::from_iter(stored.ok().lines());
        assert!(
            ids.iter().all(|id| stored.contains(id.as_str())),
            "acknowledged rows are lost"
        );
    }
}

/// Returns a cluster of three managers that run the application, a spare machine, and the client's machine.
fn deploy() -> (Cluster, Machine) {
    skip::unless_installed(&["psql"]);
    let layout = image_layout("patroni");
    let mut cluster = Cluster::machines("postgres-ha", 5);
    let client = cluster.take_last();
    (1..=4).for_each(|number| cluster.on(number).install_restic());
    cluster.create_with_managers(3, 0);
    let n1 = cluster.on(1);
    n1.run(&format!("image load --input {}", layout.display()))
        .ok();
    crate::jobs::add_directory(n1, "vault");
    let example = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../examples/stacks/postgres-ha"
    );
    client.shell(&format!("cp -r {example} .")).ok();
    client
        .compose(APPLICATION)
        .file("test.yaml", OVERRIDES)
        .file(".env", "DB_PASSWORD=word\nDB_ADMIN_PASSWORD=admin\n");
    let site = site_at(&cluster, 1, &client);
    site.orc("up -d --wait").ok();
    // Only a synchronous standby may take over.
    eventually("Patroni has chosen a standby", || {
        let members = site.orc("exec -T db patronictl -c /patroni.yaml list");
        members.stdout.contains("Sync Standby")
    });
    site.sql("CREATE TABLE item (id serial)").ok();
    (cluster, client)
}

fn site_at<'a>(cluster: &'a Cluster, number: usize, client: &'a Machine) -> Site<'a> {
    Site {
        manager: cluster.on(number),
        address: format!("10.0.0.1{number}"),
        client,
    }
}

#[test]
#[ignore = "slow: downloads Patroni, and waits for its timeouts"]
fn postgres_survives_its_machine_and_is_restored_from_a_dump() {
    let (cluster, client) = deploy();
    let is_primary = |number: &usize| !cluster.on(*number).pids_of("walsender").is_empty();
    let lost = eventually_some("there is a primary", || (1..=3).find(is_primary));
    let site = site_at(&cluster, lost % 3 + 1, &client);
    site.orc("cluster status")
        .says("`shop/db` keeps 2 of 3 replicas");
    site.under_writes(|wait_for_rows| {
        let start = Instant::now();
        cluster.cut(lost);
        cluster.on(lost).shell("kill -KILL -1");
        wait_for_rows();
        println!("writes resumed after {:?}", start.elapsed());
    });

    eventually("a backup works without the node", || {
        site.orc("backup run db").code == 0
    });
    site.orc("cluster status")
        .says("no backup covers `shop_etcd-")
        .never_says("no backup covers `shop_db-");
    let saved = site.sql("SELECT count(*) FROM item").ok().to_owned();
    client.shell("echo RELEASE=2 >>.env").ok();
    site.under_writes(|wait_for_rows| {
        // One member of etcd is missing too.
        site.orc("up -d")
            .exits(1)
            .says("`db` will keep the previous version");
        site.orc("up -d --no-deps db");
        eventually("the update waits", || {
            site.orc("why db")
                .stdout
                .contains("waiting for another replica")
        });
        assert!(site.has_healthy("db", 2));
        let token = site.orc("cluster token manager -q").ok().to_owned();
        site.orc(&format!("node rm n{lost} --lose-volumes")).ok();
        cluster
            .on(4)
            .run(&format!("join {} --token {token}", site.address))
            .ok();
        eventually("the new members are ready", || {
            site.has_healthy("etcd", 3) && site.has_healthy("db", 3)
        });
        site.orc("up -d --wait").exits(0).never_says("new, empty");
        wait_for_rows();
    });
    for index in 1..=3 {
        assert_eq!(
            site.orc(&format!("exec -T --index {index} db printenv RELEASE"))
                .ok(),
            "2"
        );
    }

    site.orc("backup verify db").exits(0).says("became healthy");
    site.sql("CREATE TABLE later (id integer)").ok();
    let before = site.sql("SELECT count(*) FROM item").ok().to_owned();
    // This command damages the data, and fails, only the first time.
    let backup = client.work().join("postgres-ha/backup.yaml");
    let original = std::fs::read_to_string(&backup).expect("it was copied");
    let failing = original.replace(
        "-f -",
        "-f - && test -e /tmp/failed || { touch /tmp/failed; false; }",
    );
    client.file("postgres-ha/backup.yaml", &failing);
    site.orc("up -d --wait").ok();
    site.orc("backup restore db")
        .exits(1)
        .says("the previous data is back in place");
    eventually("the previous rows are back", || {
        site.sql("SELECT count(*) FROM item").stdout.trim() == before
    });

    site.orc("backup restore db")
        .exits(0)
        .says("a dump of the replaced data is in");
    eventually("the saved rows are back", || {
        site.sql("SELECT count(*) FROM item").stdout.trim() == saved
    });
    site.sql("SELECT * FROM later").says("does not exist");
    site.orc("up -d --wait").ok();
    site.orc("down -v -t 1").ok();
}

#[test]
#[ignore = "slow: downloads Patroni, and waits for its timeouts"]
fn a_new_admin_password_is_deployed_only_once_the_database_has_it() {
    let (cluster, client) = deploy();
    let site = site_at(&cluster, 1, &client);
    client.file(".env", "DB_PASSWORD=word\nDB_ADMIN_PASSWORD=other\n");
    site.under_writes(|wait_for_rows| {
        site.orc("up -d --wait --wait-timeout 20").exits(1);
        wait_for_rows();
        assert!(site.has_healthy("db", 2));
    });
    let alter = "ALTER ROLE postgres PASSWORD 'other'; ALTER ROLE replicator PASSWORD 'other'";
    let psql = format!("PGPASSWORD=admin psql -h {} -U postgres", site.address);
    client.shell(&format!("{psql} -c \"{alter}\"")).ok();
    site.under_writes(|wait_for_rows| {
        site.orc("up -d --wait").ok();
        wait_for_rows();
    });
    site.orc("down -v -t 1").ok();
}

#[test]
#[ignore = "slow: downloads Patroni, and waits for its timeouts"]
fn a_primary_that_returns_from_a_network_partition_becomes_a_standby() {
    let (cluster, client) = deploy();
    let standbys = |number: usize| cluster.on(number).pids_of("walsender").len();
    let lost = eventually_some("there is a primary", || {
        (1..=3).find(|number| standbys(*number) == 2)
    });
    let site = site_at(&cluster, lost % 3 + 1, &client);
    site.under_writes(|wait_for_rows| {
        cluster.cut(lost);
        wait_for_rows();
        cluster.heal(lost);
        eventually("the new primary has two standbys", || {
            (1..=3).any(|number| number != lost && standbys(number) == 2)
        });
        wait_for_rows();
    });
    site.orc("down -v -t 1").ok();
}
