//! Runs PostgreSQL, a built, a pulled and a global service on three managers and a worker, without a registry. Random
//! commands meet random faults, on one machine at a time.
//!
//! `ORC_BAD_STEPS=300 ORC_BAD_SEED=7` takes more steps, and other ones. Only such a run has the processors to itself, so only
//! it checks how soon the services return.

#![allow(clippy::print_stdout, reason = "the test runner captures the output")]

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use super::writer::Writer;
use super::{nodes_of, problems};
use crate::support::{Cluster, Machine, Outcome, Random, alone, eventually, number_from};

const SHOP: &str = "name: shop
x-web: &web
  restart: always
  healthcheck: {test: 'exit 0', interval: 1m, start_period: 1m, start_interval: 100ms}
services:
  db:
    image: postgres:17
    userns_mode: auto:optional
    restart: always
    environment: [POSTGRES_PASSWORD=x]
    volumes: ['data:/var/lib/postgresql/data']
    ports: ['5432:5432']
    x-backup: {to: vault, schedule: '0 0 29 2 *'}
    healthcheck: {test: pg_isready -h 127.0.0.1, interval: 2s, start_period: 1m, start_interval: 200ms}
  built: {<<: *web, build: app, userns_mode: 'auto:optional', ports: ['8081:80'], x-routes: [{host: shop.localhost, allow: [10.0.0.0/24]}], deploy: {replicas: 2, update_config: {order: start-first, monitor: 1ms}}}
  pulled: {<<: *web, image: 'nginx:1', ports: ['8082:80']}
  global: {<<: *web, image: 'nginx:1', ports: ['8083:80'], deploy: {mode: global}}
volumes: {data: }
";
/// Other commands do not get the file. With it, `scale` would apply the release that a rollback has undone.
const FILE: &str = "-f shop/compose.yaml";
const NODES: usize = 4;
const BACK_WITHIN: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Debug, PartialEq)]
enum Step {
    Release,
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

use Step::{Backup, Drain, FullDisk, Move, Partition, PowerCut, Prune, Release, Rollback, Scale};

struct Scenario {
    cluster: Cluster,
    outside: Machine,
    writer: Writer,
    random: Random,
    /// The machine that is out of order, and its fault.
    broken: Option<(usize, Step)>,
    /// The pages of the last release, and of the one before it.
    pages: [String; 2],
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

impl Scenario {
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

    fn release(&mut self, services: &str) {
        let page = self.random.below(1 << 30).to_string();
        (1..=3).for_each(|node| _ = self.cluster.on(node).file("shop/app/index.html", &page));
        self.run(&format!("{FILE} up -d --build --wait {services}"))
            .ok();
        self.pages = [page, std::mem::take(&mut self.pages[0])];
        self.replicas = 2;
    }

    fn take(&mut self, step: Step) {
        let node = self.working(NODES);
        match step {
            Release => self.release("built"),
            Rollback => {
                self.release("built");
                self.run("-p shop rollback").ok();
                self.pages.swap(0, 1);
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
                        page.is_ok_and(|page| service != "built" || page.body == self.pages[0])
                    };
                    nodes.len() >= replicas
                        && lost.iter().all(|lost| !nodes.contains(lost))
                        && (0..5).all(answers)
                },
            );
        }
        // One attempt is enough: the proxy waits, and tries another replica.
        let ask = format!("curl -fsS -H 'Host: shop.localhost' 10.0.0.1{node}");
        assert_eq!(self.outside.shell(&ask).ok(), self.pages[0]);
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
                let found = problems(&self.cluster, manager);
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
                is_true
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
                .is_ok_and(|page| page.body == self.pages[0])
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

impl Drop for Scenario {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            return;
        }
        for line in [
            "cluster status",
            "-p shop ps -a",
            "-p shop why",
            "-p shop history",
        ] {
            let shown = self.run(line);
            println!("{}{}", shown.stdout, shown.stderr);
        }
        println!("the expected page, and the one before: {:?}", self.pages);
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

fn start() -> Scenario {
    let mut cluster = Cluster::machines("bad-steps", NODES + 1);
    let outside = cluster.take_last();
    for machine in (1..=NODES).map(|node| cluster.on(node)) {
        crate::survive::disk::mount_disk(machine, 4_000, "");
        machine.install_restic();
        machine.file("shop/compose.yaml", SHOP).file(
            "shop/app/Dockerfile",
            "FROM nginx:1\nCOPY index.html /usr/share/nginx/html/\n",
        );
    }
    cluster.on(1).serve_images();
    cluster.create_with_managers(3, 1);
    crate::jobs::add_directory(cluster.on(1), "vault");
    cluster
        .on(1)
        .run(&format!("{FILE} up -d --wait db pulled global"))
        .ok();
    let trust = "copy (select 'host all all all trust') to '/var/lib/postgresql/data/pg_hba.conf'; select pg_reload_conf()";
    sql(
        cluster.on(1),
        &format!("create table rows (n bigint); {trust}"),
    );
    // A name stays on the managers that have used it.
    cluster
        .on(2)
        .file("shop/app/index.html", "")
        .run(&format!("{FILE} build"))
        .ok();
    let mut scenario = Scenario {
        writer: Writer::start(&outside, NODES as u8),
        cluster,
        outside,
        random: Random::new(number_from("ORC_BAD_SEED").unwrap_or(1)),
        broken: None,
        pages: Default::default(),
        replicas: 2,
    };
    scenario.release("built");
    scenario
}

#[test]
#[ignore = "downloads Debian packages for images"]
fn services_and_rows_survive_random_bad_days() {
    const STEPS: [Step; 10] = [
        Release, Rollback, Scale, Drain, Move, Prune, Backup, PowerCut, Partition, FullDisk,
    ];
    let steps = number_from("ORC_BAD_STEPS");
    let (alone, mut scenario, mut open) = (steps.map(|_| alone()), start(), Vec::new());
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
