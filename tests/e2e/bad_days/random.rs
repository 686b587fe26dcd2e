//! Runs PostgreSQL, a built, a pulled and a global service on three managers and a worker, without a registry. Each release
//! is a commit with an Alembic migration. Random commands meet random faults, on one machine at a time.
//!
//! `ORC_BAD_STEPS=300 ORC_BAD_SEED=7` takes more steps, and other ones. Only such a run has the processors to itself, so only
//! it checks how soon the services return.

#![allow(clippy::print_stdout, reason = "the test runner captures the output")]

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use super::releases::{Release as Kind, Repository};
use super::writer::Writer;
use super::{nodes_of, problems};
use crate::support::{Cluster, Machine, Outcome, Random, alone, eventually, number_from};

const NODES: usize = 4;
const BACK_WITHIN: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Debug, PartialEq)]
enum Step {
    Release,
    BadRelease,
    Rollback,
    Scale,
    Drain,
    Move,
    Prune,
    Backup,
    PowerCut,
    Partition,
    FullDisk,
}

use Step::{
    Backup, BadRelease, Drain, FullDisk, Move, Partition, PowerCut, Prune, Release, Rollback, Scale,
};

struct Scenario<'a> {
    cluster: Cluster,
    outside: &'a Machine,
    repository: Repository<'a>,
    writer: Writer,
    random: Random,
    /// The machine that is out of order, and its fault.
    broken: Option<(usize, Step)>,
    /// The page of the release that should run.
    page: String,
    /// Whether that is not the release of the newest commit.
    is_rolled_back: bool,
    /// The replicas of `built`.
    replicas: usize,
}

/// Leaves so many MiB on the disk of the data directory.
pub(super) fn fill_disk(machine: &Machine, free_mib: u64) {
    let script = format!(
        "cd \"$ORC_DATA_DIR\" && sync -f . && fallocate -l $(($(stat -f -c '%a * %S' .) - ({free_mib} << 20))) ballast"
    );
    machine.shell(&script).ok();
}

pub(super) fn free_disk(machine: &Machine) {
    machine.shell("rm \"$ORC_DATA_DIR/ballast\"").ok();
}

impl Scenario<'_> {
    /// Returns one of the first machines that is in order.
    fn working(&mut self, among: usize) -> usize {
        let nodes = Vec::from_iter(
            (1..=among).filter(|node| self.broken.is_none_or(|(own, _)| own != *node)),
        );
        self.random.pick(&nodes)
    }

    /// Runs `orc` on any manager that is in order.
    fn run(&mut self, line: &str) -> Outcome {
        let node = self.working(3);
        println!("  n{node}$ orc {line}");
        self.cluster.on(node).run(line)
    }

    /// Returns the name of the machine that the others cannot reach.
    fn lost(&self) -> Option<String> {
        let lost = self.broken.filter(|(_, fault)| *fault != FullDisk);
        lost.map(|(node, _)| format!("n{node}"))
    }

    fn is_database_broken(&mut self) -> bool {
        let manager = self.working(3);
        let home = self
            .cluster
            .on(manager)
            .run("volume ls -f name=shop_data --format {{.Node}}");
        self.broken
            .is_some_and(|(node, _)| home.ok() == format!("n{node}"))
    }

    /// Pushes a commit, and waits for its result. Returns its page.
    fn release(&mut self, kind: Kind) -> String {
        let page = self.random.below(1 << 30).to_string();
        self.repository.push(&page, kind);
        // The migration needs the database, and the leader needs room to build. The rollout must then resume automatically.
        let is_blocked =
            self.is_database_broken() || self.broken.is_some_and(|(_, fault)| fault == FullDisk);
        let sync = self.run("git sync");
        if is_blocked {
            self.repair();
        } else if kind == Kind::Good {
            sync.ok();
        }
        let (manager, expected) = (
            self.working(3),
            if kind == Kind::Good {
                "healthy"
            } else {
                "rolled back"
            },
        );
        eventually(&format!("the commit is {expected}"), || {
            let row = self
                .cluster
                .on(manager)
                .run("git ls infra --format {{.State}},{{.Deadline}}");
            row.stdout.starts_with(&format!("{expected},")) && !row.stdout.contains("UTC")
        });
        let schema = sql(self.cluster.on(manager), "table alembic_version");
        assert_eq!(schema.ok(), self.repository.migrations.to_string());
        self.is_rolled_back = kind != Kind::Good;
        page
    }

    fn take(&mut self, step: Step) {
        let node = self.working(NODES);
        match step {
            Release => self.page = self.release(Kind::Good),
            BadRelease => _ = self.release(Kind::Crashing),
            Rollback => {
                self.release(Kind::Good);
                self.run("-p shop rollback")
                    .exits(0)
                    .says("`migrate` does not run again");
                self.is_rolled_back = true;
            }
            Scale => {
                self.replicas = self.random.below(4) + 1;
                self.run(&format!("-p shop scale built={}", self.replicas))
                    .ok();
            }
            Drain => {
                self.run(&format!("node drain n{node}")).ok();
                self.run(&format!("node activate n{node}")).ok();
            }
            Move if self.is_database_broken() => self.repair(),
            Move => _ = self.run(&format!("volume move shop_data n{node}")).ok(),
            Prune => {
                _ = self
                    .run(&format!("image prune --all --cache --node n{node}"))
                    .ok()
            }
            _ if self.broken.is_some() => self.repair(),
            Backup => _ = self.run("-p shop backup run").ok(),
            _ => self.break_machine(node, step),
        }
    }

    fn break_machine(&mut self, node: usize, fault: Step) {
        println!("  {fault:?} of n{node}");
        match fault {
            PowerCut => {
                // The kernel may keep the network of the machine alive for a while, and answer probes.
                self.cluster.cut(node);
                self.cluster.power_off(node);
            }
            Partition => self.cluster.cut(node),
            _ => fill_disk(self.cluster.on(node), 1),
        }
        self.broken = Some((node, fault));
    }

    fn repair(&mut self) {
        println!("  the end of {:?}", self.broken);
        match self.broken.take() {
            Some((node, PowerCut)) => {
                self.cluster.plug_in(node);
                self.cluster.on(node).install_restic();
                self.cluster
                    .on(node)
                    .shell("mount -o loop disk.img \"$ORC_DATA_DIR\"")
                    .ok();
                self.cluster.on(node).run("ls");
            }
            Some((node, Partition)) => self.cluster.heal(node),
            Some((node, _)) => free_disk(self.cluster.on(node)),
            None => {}
        }
    }

    fn check(&mut self, is_timed: bool) {
        let began = Instant::now();
        self.services_answer();
        println!("  the services answer after {:.1?}", began.elapsed());
        assert!(!is_timed || began.elapsed() < BACK_WITHIN);
        self.status_is_true();
        self.no_row_is_lost();
        self.logs_and_ports_are_reached();
    }

    /// Waits until each service without data has its replicas, and answers with the right page.
    fn services_answer(&mut self) {
        let (manager, node, lost) = (self.working(3), self.working(NODES), self.lost());
        for (service, port, replicas) in [
            ("built", 8081, self.replicas),
            ("pulled", 8082, 1),
            ("global", 8083, NODES - 1),
        ] {
            eventually(
                &format!("`{service}` has {replicas} replicas that answer"),
                || {
                    let nodes = nodes_of(&self.cluster, manager, service);
                    let answers = |_| {
                        let page = self.outside.get(&format!("10.0.0.1{node}:{port}"), "/");
                        page.is_ok_and(|page| service != "built" || page.body == self.page)
                    };
                    nodes.len() >= replicas
                        && lost.iter().all(|lost| !nodes.contains(lost))
                        && (0..5).all(answers)
                },
            );
        }
        // One attempt is enough: the proxy waits, and tries another replica.
        let ask = format!("curl -fsS -H 'Host: shop.localhost' 10.0.0.1{node}");
        assert_eq!(self.outside.shell(&ask).ok(), self.page);
    }

    fn status_is_true(&mut self) {
        let (manager, broken) = (
            self.working(3),
            self.broken.map(|(node, _)| format!("n{node}")),
        );
        let (mut last, mut stranded) = (Vec::new(), Vec::new());
        stranded.extend(self.is_database_broken().then_some("shop/db runs"));
        eventually(
            "the status names the broken machine, and nothing else",
            || {
                let mut found = problems(&self.cluster, manager);
                let rollbacks = found
                    .extract_if(.., |problem| problem.contains("was rolled back"))
                    .count();
                let is_true = match &broken {
                    Some(node) => {
                        let mut others = found.iter().filter(|problem| !problem.contains(node));
                        found.iter().any(|problem| problem.contains(node))
                            && others.all(|problem| {
                                stranded.iter().any(|text| problem.starts_with(text))
                            })
                    }
                    None => found.is_empty(),
                };
                if std::mem::replace(&mut last, found) != last {
                    println!("  n{manager} says {last:?}");
                }
                is_true && (rollbacks > 0) == self.is_rolled_back
            },
        );
        // The next fault may come only when the cluster has recovered from this one.
        eventually("the loss of no node would cost an image", || {
            !self.cluster.status(manager)["Losses"]
                .to_string()
                .contains("image")
        });
    }

    /// Reads a page through `forward`. Without a fault, the logs of the database are there, wherever it has run.
    fn logs_and_ports_are_reached(&mut self) {
        let manager = self.working(3);
        let manager = self.cluster.on(manager);
        let _forward = manager.start("-p shop forward built 9000:80");
        eventually("`forward` leads to the last release", || {
            manager
                .get("127.0.0.1:9000", "/")
                .is_ok_and(|page| page.body == self.page)
        });
        eventually("a search has all nodes, or names the lost one", || {
            let found = manager.run("-p shop logs --all db --grep accept.connections");
            match self.lost() {
                Some(node) => found.code == 1 && found.stderr.contains(&node),
                // The name has no revision once the history has dropped it.
                None => found.code == 0 && found.stdout.contains("db-1 "),
            }
        });
    }

    fn no_row_is_lost(&mut self) {
        if self.is_database_broken() {
            return;
        }
        let before = self.writer.acknowledged().len();
        eventually("the database takes rows", || {
            self.writer.acknowledged().len() > before
        });
        let (acknowledged, manager) = (self.writer.acknowledged(), self.working(3));
        let stored = sql(self.cluster.on(manager), "select n from rows");
        let stored = BTreeSet::from_iter(stored.ok().lines().flat_map(str::parse::<u64>));
        let lost = Vec::from_iter(acknowledged.iter().filter(|row| !stored.contains(row)));
        assert!(lost.is_empty(), "lost rows: {lost:?}");
    }
}

impl Drop for Scenario<'_> {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            return;
        }
        for line in [
            "cluster status",
            "-p shop ps -a",
            "-p shop why",
            "-p shop history",
            "git ls infra",
        ] {
            let shown = self.run(line);
            println!("{}{}", shown.stdout, shown.stderr);
        }
        println!("the expected page: {}", self.page);
        for node in 1..=NODES {
            let ask = |()| self.outside.get(&format!("10.0.0.1{node}:8081"), "/");
            let pages = [(); 4].map(ask).map(|page| page.map(|page| page.body));
            println!("n{node} answers {pages:?}");
        }
    }
}

fn sql(machine: &Machine, text: &str) -> Outcome {
    let psql = || {
        machine.orc(&[
            "-p",
            "shop",
            "exec",
            "-T",
            "db",
            "psql",
            "postgresql://postgres:x@127.0.0.1",
            "-tAc",
            text,
        ])
    };
    crate::support::eventually_some(text, || Some(psql()).filter(|answer| answer.code == 0))
}

fn start(cluster: Cluster, outside: &Machine) -> Scenario<'_> {
    for machine in (1..=NODES).map(|node| cluster.on(node)) {
        crate::survive::disk::mount_disk(machine, 4_000, "");
        machine.install_restic();
    }
    cluster.on(1).serve_images();
    cluster.create_with_managers(3, 1);
    crate::jobs::add_directory(cluster.on(1), "vault");
    cluster
        .on(1)
        .run("image pull postgres:17 nginx:1 python:3")
        .ok();
    let mut repository = Repository::new(outside, &format!("10.0.0.1{}:3000", NODES + 1));
    repository.push("first", Kind::Good);
    cluster
        .on(1)
        .run(&format!(
            "git add {} --insecure --interval 1h",
            repository.url()
        ))
        .ok();
    let trust = "copy (select 'host all all all trust') to '/var/lib/postgresql/data/pg_hba.conf'; select pg_reload_conf()";
    sql(
        cluster.on(1),
        &format!("create table rows (n bigint); {trust}"),
    );
    let mut scenario = Scenario {
        writer: Writer::start(outside, NODES as u8),
        cluster,
        outside,
        repository,
        random: Random::new(number_from("ORC_BAD_SEED").unwrap_or(1)),
        broken: None,
        page: "first".to_owned(),
        is_rolled_back: false,
        replicas: 2,
    };
    scenario.check(false);
    scenario
}

#[test]
#[ignore = "downloads Debian packages for images"]
fn services_and_rows_survive_random_bad_days() {
    const STEPS: [Step; 11] = [
        Release, BadRelease, Rollback, Scale, Drain, Move, Prune, Backup, PowerCut, Partition,
        FullDisk,
    ];
    let steps = number_from("ORC_BAD_STEPS");
    let alone = steps.map(|_| alone());
    let mut cluster = Cluster::machines("bad-steps", NODES + 1);
    let outside = cluster.take_last();
    let mut scenario = start(cluster, &outside);
    let mut open = Vec::new();
    // This ends the registry, too.
    scenario.break_machine(1, PowerCut);
    for number in 1..=steps.unwrap_or(STEPS.len() as u64) {
        // Each step happens once before any is repeated.
        if open.is_empty() {
            open.extend(STEPS);
        }
        scenario.check(alone.is_some());
        let step = open.swap_remove(scenario.random.below(open.len()));
        println!("step {number}: {step:?}");
        scenario.take(step);
    }
    scenario.check(alone.is_some());
    scenario.repair();
    scenario.check(alone.is_some());
}
