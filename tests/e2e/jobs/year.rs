//! The random events of `tests/sim/backups`, with the real restic and PostgreSQL.
//!
//! `ORC_YEAR_SEED`, `ORC_YEAR_SEEDS` and `ORC_YEAR_STEPS` choose the sequences.

#![allow(clippy::print_stdout, reason = "the test runner captures the output")]

use std::collections::BTreeMap;

use super::{NEVER, add_directory};
use crate::support::{Machine, Random, eventually_some, number_from};

const EVENTS: [&str; 7] = [
    "down -v",
    "rename",
    "move mount",
    "restore",
    "target fails",
    "drill",
    "copy",
];

/// The last successful backup of a volume.
#[derive(Clone, Debug)]
struct Promise {
    id: String,
    rows: String,
    parent: &'static str,
}

struct Year {
    machine: Machine,
    key: String,
    random: Random,
    service: &'static str,
    /// The directory in which the volume is mounted.
    parent: &'static str,
    /// Counts the volumes. A restore brings back the number of its backup.
    volume: usize,
    promised: BTreeMap<(&'static str, usize), Promise>,
}

fn sql(machine: &Machine, service: &str, statement: &str) -> String {
    let args = [
        "-p",
        "shop",
        "exec",
        "-T",
        service,
        "psql",
        "postgresql://postgres:x@127.0.0.1",
        "-qtAc",
        statement,
    ];
    let result = eventually_some("the database answers", || {
        Some(machine.orc(&args)).filter(|result| result.code == 0)
    });
    result.ok().to_owned()
}

fn rows(machine: &Machine, service: &str) -> String {
    sql(
        machine,
        service,
        "select string_agg(n::text, ',' order by n) from rows",
    )
}

impl Year {
    fn up(&self) {
        let Self {
            service, parent, ..
        } = self;
        self.machine.compose(&format!(
            "name: shop
volumes: {{data: }}
services:
  {service}:
    image: postgres:17
    environment: [POSTGRES_PASSWORD=x, PGDATA={parent}/data]
    volumes: ['data:{parent}/data']
    tmpfs: [{}/data]
    healthcheck: {{test: pg_isready -h 127.0.0.1, start_period: 1m, start_interval: 200ms}}
    x-backup: {{to: vault, schedule: {NEVER}, keep: {{last: 1}}}}",
            if *parent == "/pg" {
                "/var/lib/postgresql"
            } else {
                "/pg"
            }
        ));
        self.machine.run("up -d --wait").ok();
    }

    fn write_and_back_up(&mut self) {
        let (machine, service) = (&self.machine, self.service);
        let row = self.random.below(1_000_000);
        sql(
            machine,
            service,
            &format!("create table if not exists rows (n int); insert into rows values ({row})"),
        );
        machine.run("backup run").ok();
        let ids = machine.run("backup ls --format {{.ID}}");
        let promise = Promise {
            id: ids.ok().lines().next().expect("a backup").to_owned(),
            rows: rows(machine, service),
            parent: self.parent,
        };
        self.promised.insert((service, self.volume), promise);
    }

    fn restore(&mut self, index: usize) {
        let promised = self.promised.clone().into_iter().nth(index);
        let ((source, volume), promise) = promised.expect("a backup");
        // Only a backup of the mounted volume finds its way to another path.
        if volume != self.volume && promise.parent != self.parent {
            self.parent = promise.parent;
            self.up();
        }
        let line = format!(
            "backup restore {} {} --from shop/{source}",
            self.service, promise.id
        );
        self.machine.run(&line).ok();
        assert_eq!(rows(&self.machine, self.service), promise.rows);
        self.volume = volume;
    }

    /// Restores the site on a spare machine. Unless that is a drill, it makes a backup of other rows.
    fn restore_elsewhere(&self, is_drill: bool) {
        let spare = Machine::with_images("year-spare");
        spare.install_restic();
        let vault = self.machine.work().join("vault");
        let flag = if is_drill { "--drill" } else { "--no-install" };
        spare
            .run(&format!(
                "cluster restore {flag} --from {} --key {}",
                vault.display(),
                self.key
            ))
            .ok();
        sql(&spare, self.service, "delete from rows");
        spare
            .run(&format!("-p shop job run {}/backup", self.service))
            .exits(i32::from(is_drill));
    }

    fn step(&mut self, event: &str, number: usize) {
        match event {
            "down -v" => {
                self.machine.run("down -v").ok();
                self.volume = number;
                self.up();
            }
            "rename" => {
                self.machine.run("down").ok();
                self.service = if self.service == "db" {
                    "postgres"
                } else {
                    "db"
                };
                self.up();
            }
            "move mount" => {
                self.parent = if self.parent == "/pg" {
                    "/var/lib/postgresql"
                } else {
                    "/pg"
                };
                self.up();
            }
            "restore" => {
                let index = self.random.below(self.promised.len());
                self.restore(index);
            }
            "target fails" => {
                self.machine.shell("mv vault away; mkdir vault").ok();
                self.machine.run("backup run").exits(1);
                self.machine.shell("rmdir vault; mv away vault").ok();
            }
            _ => self.restore_elsewhere(event == "drill"),
        }
        self.write_and_back_up();
        let listed = self.machine.run("backup ls --all --format {{.ID}}");
        for promise in self.promised.values() {
            assert!(
                listed.ok().contains(&promise.id),
                "{promise:?} is gone after {event}"
            );
        }
    }
}

#[test]
#[ignore = "downloads Debian packages for images"]
fn the_last_backup_of_each_volume_has_its_rows_after_random_events() {
    crate::support::skip_own_setup();
    let first = number_from("ORC_YEAR_SEED").unwrap_or(1);
    for seed in first..first + number_from("ORC_YEAR_SEEDS").unwrap_or(1) {
        let machine = Machine::with_images("year");
        let mut year = Year {
            key: add_directory(&machine, "vault"),
            machine,
            random: Random::new(seed),
            service: "db",
            parent: "/var/lib/postgresql",
            volume: 0,
            promised: BTreeMap::new(),
        };
        year.up();
        year.write_and_back_up();
        // Each event happens once before any is repeated.
        let mut remaining = Vec::new();
        for number in 1..=number_from("ORC_YEAR_STEPS").unwrap_or(7) as usize {
            if remaining.is_empty() {
                remaining = EVENTS.to_vec();
            }
            let event = remaining.swap_remove(year.random.below(remaining.len()));
            println!("seed {seed}: {event}");
            year.step(event, number);
        }
        for index in 0..year.promised.len() {
            year.restore(index);
        }
    }
}
