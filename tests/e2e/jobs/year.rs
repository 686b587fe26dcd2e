//! The random events of `tests/sim/backups`, with the real restic and PostgreSQL.
//!
//! `ORC_YEAR_SEED`, `ORC_YEAR_SEEDS` and `ORC_YEAR_STEPS` choose the sequences.

#![allow(clippy::print_stdout, reason = "the test runner captures the output")]

use std::collections::BTreeMap;

use super::{NEVER, add_directory};
use crate::support::{Machine, Random, eventually, eventually_some, number_from};

const EVENTS: [&str; 14] = [
    "down -v",
    "rename",
    "move mount",
    "restore",
    "target fails",
    "drill",
    "copy",
    "switch kind",
    "release",
    "disk is missing",
    "dump fails",
    "rm -rf",
    "rsync",
    "empty spool",
];

/// The last successful backup of a volume.
#[derive(Clone, Debug)]
struct Promise {
    id: String,
    rows: String,
    parent: &'static str,
    is_dump: bool,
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
    /// The same number for the storage that is not mounted: the directory or the named volume.
    other_volume: usize,
    is_bind_mount: bool,
    /// Whether backups are dumps.
    dumps: bool,
    /// Each release adds a column, and writes to it.
    release: usize,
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
            service,
            parent,
            release,
            ..
        } = self;
        let source = if self.is_bind_mount {
            "/srv/disk/db"
        } else {
            "data"
        };
        let consistency = match self.dumps {
            true => {
                "{dump: [sh, -c, 'pg_dump -U postgres $$(cat /tmp/typo) | gzip'], load: [sh, -c, 'gunzip | psql -U postgres']}"
            }
            false => "freeze",
        };
        self.machine.compose(&format!(
            "name: shop
volumes: {{data: }}
services:
  {service}:
    image: postgres:17
    environment: [POSTGRES_PASSWORD=x, PGDATA={parent}/data]
    volumes: ['{source}:{parent}/data']
    restart: always
    tmpfs: [{}/data]
    healthcheck: {{test: pg_isready -h 127.0.0.1, start_period: 1m, start_interval: 200ms}}
    x-backup: {{to: vault, schedule: {NEVER}, keep: {{last: 1}}, consistency: {consistency}}}
  migrate:
    image: postgres:17
    tmpfs: [/var/lib/postgresql/data]
    depends_on: {{{service}: {{condition: service_healthy}}}}
    command: [psql, 'postgresql://postgres:x@{service}', -c,
      'create table if not exists rows (n int); alter table rows add if not exists c{release} int']
  web:
    image: orc/demo
    command: demo sleep
    restart: always
    volumes: ['/srv/spool:/spool']
    depends_on: {{migrate: {{condition: service_completed_successfully}}}}",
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
            &format!("insert into rows (n, c{}) values ({row}, 0)", self.release),
        );
        machine.run("backup run").ok();
        let ids = machine.run("backup ls --format {{.ID}}");
        let promise = Promise {
            id: ids.ok().lines().next().expect("a backup").to_owned(),
            rows: rows(machine, service),
            parent: self.parent,
            is_dump: self.dumps,
        };
        self.promised.insert((service, self.volume), promise);
    }

    fn restore(&mut self, index: usize) {
        let promised = self.promised.clone().into_iter().nth(index);
        let ((source, volume), promise) = promised.expect("a backup");
        // Only a backup of the mounted volume finds its way to another path.
        if (volume != self.volume || self.is_bind_mount) && promise.parent != self.parent
            || promise.is_dump && !self.dumps
        {
            (self.parent, self.dumps) = (promise.parent, promise.is_dump);
            self.up();
        }
        let line = format!(
            "backup restore {} {} --from shop/{source}",
            self.service, promise.id
        );
        self.machine.run(&line).ok();
        assert_eq!(rows(&self.machine, self.service), promise.rows);
        sql(
            &self.machine,
            self.service,
            &format!("update rows set c{} = 1", self.release),
        );
        self.volume = volume;
    }

    /// Restores the site on a spare machine. Unless that is a drill, it makes a backup of other rows.
    fn restore_elsewhere(&self, is_drill: bool) {
        let spare = Machine::with_images("year-spare");
        spare.install_restic();
        spare.shell("mount --bind . /srv").ok();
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

    fn switch_kind(&mut self) {
        self.is_bind_mount ^= true;
        std::mem::swap(&mut self.volume, &mut self.other_volume);
        self.up();
    }

    fn break_dumps(&mut self) {
        self.dumps = true;
        self.up();
        self.write_and_back_up();
        let exec = |script| {
            self.machine
                .orc(&["exec", "-T", self.service, "sh", "-c", script])
        };
        exec("echo typo >/tmp/typo").ok();
        self.machine.run("backup run").says("has shrunk");
        self.check_promises("a failing dump");
        exec("rm /tmp/typo").ok();
    }

    fn change_directory(&mut self, event: &str, number: usize) {
        if !self.is_bind_mount {
            self.switch_kind();
        }
        let machine = &self.machine;
        let mut expected = rows(machine, self.service);
        machine.shell("touch /srv/spool/mail").ok();
        machine
            .run(if event == "rm -rf" {
                "down"
            } else {
                "engine shutdown"
            })
            .ok();
        match event {
            "rm -rf" => {
                machine.shell("rm -rf /srv/disk/db").ok();
                self.up();
                expected.clear();
            }
            "rsync" => {
                machine
                    .shell("cd /srv/disk; cp -a db copy; rm -r db; mv copy db")
                    .ok();
            }
            "empty spool" => {
                machine.shell("rm /srv/spool/mail").ok();
            }
            _ => {
                machine
                    .shell("mkdir -p /srv/away; mount --move /srv/disk /srv/away")
                    .ok();
                eventually("the database waits", || {
                    machine.run("status").stdout.contains("no disk is mounted")
                });
                machine.run("backup run").exits(1);
                machine.shell("mount --move /srv/away /srv/disk").ok();
            }
        }
        assert_eq!(rows(machine, self.service), expected);
        eventually("`web` runs", || {
            machine.run("exec -T web demo ls /spool").code == 0
        });
        if matches!(event, "rm -rf" | "rsync") {
            self.volume = number;
        }
    }

    fn step(&mut self, event: &str, number: usize) {
        match event {
            "down -v" => {
                self.machine.run("down -v").ok();
                *if self.is_bind_mount {
                    &mut self.other_volume
                } else {
                    &mut self.volume
                } = number;
                self.up();
            }
            "switch kind" => {
                self.switch_kind();
            }
            "release" => {
                self.release += 1;
                self.up();
                // The newest backup is from before the migration.
                let newest = self
                    .promised
                    .keys()
                    .position(|key| *key == (self.service, self.volume));
                self.restore(newest.expect("a backup"));
            }
            "dump fails" => self.break_dumps(),
            "disk is missing" | "rm -rf" | "rsync" | "empty spool" => {
                self.change_directory(event, number)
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
        self.check_promises(event);
    }

    fn check_promises(&self, event: &str) {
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
        machine
            .shell("mkdir -p srv/disk; mount --bind srv /srv; mount -t tmpfs none /srv/disk")
            .ok();
        let mut year = Year {
            key: add_directory(&machine, "vault"),
            machine,
            random: Random::new(seed),
            service: "db",
            parent: "/var/lib/postgresql",
            volume: 0,
            other_volume: usize::MAX,
            is_bind_mount: seed % 2 == 1,
            dumps: false,
            release: 0,
            promised: BTreeMap::new(),
        };
        year.up();
        year.write_and_back_up();
        // Each event happens once before any is repeated.
        let mut remaining = Vec::new();
        for number in 1..=number_from("ORC_YEAR_STEPS").unwrap_or(EVENTS.len() as u64) as usize {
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
