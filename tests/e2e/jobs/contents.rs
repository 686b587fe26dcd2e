//! A seeded year of a stack with PostgreSQL, MariaDB, a mixed volume, a nested mount and read-only project files.
//!
//! After each event, all rows and files are compared with what the test has written. `ORC_YEAR_SEED`, `ORC_YEAR_SEEDS` and
//! `ORC_YEAR_STEPS` choose the sequences.

#![allow(clippy::print_stdout, reason = "the test runner captures the output")]

use std::collections::{BTreeMap, BTreeSet};

use super::{NEVER, add_directory};
use crate::support::{Machine, Random, eventually_some, number_from};

#[derive(Clone, Copy, Debug)]
enum Event {
    Restore,
    RestoreThenLoseAll,
    LoseAll,
    SwitchConsistency,
    BadReleaseAfterDown,
    OpenBackup,
}

const EVENTS: [Event; 7] = [
    Event::Restore,
    Event::Restore,
    Event::RestoreThenLoseAll,
    Event::LoseAll,
    Event::SwitchConsistency,
    Event::BadReleaseAfterDown,
    Event::OpenBackup,
];

/// A service with backups, and the commands that change and print its data. `$1` is a number.
struct Store {
    service: &'static str,
    write: &'static str,
    /// Prints each number once for each of `places`.
    read: &'static str,
    places: usize,
}

const STORES: [Store; 4] = [
    Store {
        service: "postgres",
        write: "for d in shop crm; do psql -U postgres -d $d -qc \"insert into orders values ($1)\"; done; echo $1 >/uploads/$1",
        read: "psql -U reader -d shop -Atc 'table orders'; psql -U postgres -d crm -Atc 'table orders'; cat /uploads/*",
        places: 3,
    },
    Store {
        service: "mariadb",
        write: "mariadb -px -e \"insert into shop.orders values ($1); insert into crm.orders values ($1)\"",
        read: "mariadb -ureader -pr -h127.0.0.1 -Ne 'select * from shop.orders'; mariadb -px -Ne 'select * from crm.orders'",
        places: 2,
    },
    Store {
        service: "wiki",
        write: "echo $1 >>/data/wiki.db; mkdir -p /data/files; echo $1 >/data/files/$1",
        read: "cat /data/wiki.db /data/files/*",
        places: 2,
    },
    Store {
        service: "spool",
        write: "echo $1 >/spool/$1",
        read: "cat /spool/*",
        places: 1,
    },
];

/// The init scripts are slow, and their sample row must not outlast the first write.
const PROJECT: [(&str, &str); 4] = [
    ("conf/site.conf", "tuned"),
    ("password", "x"),
    (
        "postgres/init.sql",
        "select pg_sleep(2); create database crm; create role reader login;
        \\c crm\ncreate table orders as select 0 as n;\n\\c shop\ncreate table orders as select 0 as n; grant select on orders to reader;",
    ),
    (
        "mariadb/init.sql",
        "do sleep(2); create database crm; create table crm.orders as select 0 as n; create table shop.orders as select 0 as n;
        create user reader identified by 'r'; grant select on shop.* to reader;",
    ),
];

type Numbers = BTreeSet<usize>;

struct Year {
    /// The last one runs the stack. The first one has the target.
    machines: Vec<Machine>,
    key: String,
    random: Random,
    dumps: bool,
    release: usize,
    last_number: usize,
    truth: BTreeMap<&'static str, Numbers>,
    backups: BTreeMap<&'static str, Vec<(String, Numbers)>>,
}

/// Returns a machine whose project directory has the same path as on all others.
fn new_machine() -> Machine {
    let machine = Machine::with_images("contents");
    machine.install_restic();
    machine.with_box().shell("mount --bind . /srv").ok();
    machine
}

impl Year {
    fn machine(&self) -> &Machine {
        self.machines.last().expect("a machine")
    }

    fn up(&self) {
        let backup = |dump: &str| {
            let consistency = if self.dumps { dump } else { "freeze" };
            format!(
                "{{to: vault, schedule: {NEVER}, keep: {{last: 1}}, before_update: true, consistency: {consistency}}}"
            )
        };
        let shell =
            "image: localhost/box, command: sleep 1000, stop_signal: SIGKILL, restart: always";
        self.machine().compose(&format!(
            "name: shop
volumes: {{postgres: , uploads: , mariadb: }}
services:
  postgres:
    image: postgres:17
    environment: [POSTGRES_PASSWORD_FILE=/password, POSTGRES_DB=shop]
    volumes: ['postgres:/var/lib/postgresql/data', 'uploads:/uploads', './postgres:/docker-entrypoint-initdb.d:ro', './password:/password:ro']
    healthcheck: {{test: pg_isready, start_period: 1m, start_interval: 100ms}}
    x-backup: {}
  mariadb:
    image: mariadb:10
    environment: [MARIADB_ROOT_PASSWORD_FILE=/password, MARIADB_DATABASE=shop]
    volumes: ['mariadb:/var/lib/mysql', './mariadb:/docker-entrypoint-initdb.d:ro', './password:/password:ro']
    x-backup: {}
  wiki: {{{shell}, build: box, volumes: ['./data:/data'], x-backup: {}}}
  spool: {{{shell}, volumes: ['./data/spool:/spool'], x-backup: {}}}
  web: {{{shell}, volumes: ['./conf:/conf:ro'], environment: [RELEASE={}]}}",
            backup("postgres"),
            backup("mysql"),
            backup("{dump: [cat, /data/wiki.db], load: [sh, -c, 'cat >/data/wiki.db']}"),
            backup("live"),
            self.release
        ));
        self.machine().run("-f /srv/compose.yaml up -d --wait").ok();
    }

    /// Runs a script with `orc exec` or `orc backup exec`, as soon as the service answers.
    fn output(&self, exec: &[&str], service: &str, script: &str) -> String {
        let args = [&["-p", "shop"], exec, &["-T", service, "sh", "-ec", script]].concat();
        let succeeds = || Some(self.machine().orc(&args)).filter(|result| result.code == 0);
        eventually_some(&format!("`{service}` runs `{script}`"), succeeds)
            .ok()
            .to_owned()
    }

    #[track_caller]
    fn assert_has(&self, exec: &[&str], store: &Store, expected: &Numbers) {
        let text = self.output(exec, store.service, store.read);
        let mut found = Vec::from_iter(
            text.lines()
                .map(|line| line.parse::<usize>().expect("a number")),
        );
        found.sort_unstable();
        let expected = expected
            .iter()
            .flat_map(|number| vec![*number; store.places]);
        assert_eq!(found, Vec::from_iter(expected), "{}", store.service);
    }

    fn check_all(&self) {
        for store in &STORES {
            self.assert_has(&["exec"], store, &self.truth[store.service]);
        }
        assert_eq!(
            self.output(&["exec"], "web", "cat /conf/site.conf"),
            "tuned"
        );
    }

    fn write(&mut self) {
        for store in &STORES {
            self.last_number += 1;
            self.output(
                &["exec"],
                store.service,
                &format!("set {}; {}", self.last_number, store.write),
            );
            self.truth
                .entry(store.service)
                .or_default()
                .insert(self.last_number);
        }
    }

    fn back_up(&mut self) {
        self.machine().run("-p shop backup run").ok();
        for Store { service, .. } in STORES {
            let ids = self
                .machine()
                .run(&format!("-p shop backup ls {service} --format {{{{.ID}}}}"));
            let id = ids.ok().lines().next().expect("a backup").to_owned();
            self.backups
                .entry(service)
                .or_default()
                .push((id, self.truth[service].clone()));
        }
    }

    /// Returns any backup of a store. All but the newest have expired.
    fn any_backup(&mut self, store: &Store) -> (String, Numbers) {
        let all = &self.backups[store.service];
        all[self.random.below(all.len())].clone()
    }

    fn restore_all(&mut self) {
        for store in &STORES {
            let (id, numbers) = self.any_backup(store);
            self.machine()
                .run(&format!("-p shop backup restore {} {id}", store.service))
                .ok();
            self.truth.insert(store.service, numbers);
            self.check_all();
        }
    }

    fn lose_all(&mut self) {
        self.machine().run("engine shutdown").ok();
        self.machines.push(new_machine());
        let vault = self.machines[0].work().join("vault");
        let restore = format!(
            "cluster restore --no-install --key {} --from {}",
            self.key,
            vault.display()
        );
        self.machine().run(&restore).ok();
    }

    fn step(&mut self, event: Event) {
        match event {
            Event::Restore => {
                self.write();
                self.restore_all();
            }
            Event::RestoreThenLoseAll => {
                self.restore_all();
                self.lose_all();
            }
            Event::LoseAll => self.lose_all(),
            Event::SwitchConsistency => {
                self.dumps ^= true;
                self.up();
            }
            Event::BadReleaseAfterDown => {
                self.write();
                let before = self.truth.clone();
                self.machine().run("-p shop down").ok();
                self.release += 1;
                self.up();
                self.write();
                self.machine().run("-p shop rollback --with-data -y").ok();
                self.truth = before;
            }
            Event::OpenBackup => {
                let store = &STORES[self.random.below(STORES.len())];
                let (id, numbers) = self.any_backup(store);
                self.machine()
                    .run(&format!("-p shop backup open {} {id}", store.service))
                    .ok();
                self.assert_has(&["backup", "exec"], store, &numbers);
                self.output(
                    &["backup", "exec"],
                    store.service,
                    &format!("set 0; {}", store.write),
                );
                self.machine().run("-p shop backup close").ok();
            }
        }
        self.check_all();
        self.write();
        self.back_up();
    }
}

#[test]
#[ignore = "downloads Debian packages for images"]
fn each_restore_brings_back_exactly_the_rows_and_files_of_its_backup() {
    crate::support::skip_own_setup();
    let first = number_from("ORC_YEAR_SEED").unwrap_or(1);
    for seed in first..first + number_from("ORC_YEAR_SEEDS").unwrap_or(1) {
        let machine = new_machine();
        for (name, text) in PROJECT {
            machine.file(name, text);
        }
        let mut year = Year {
            key: add_directory(&machine, "vault"),
            machines: vec![machine],
            random: Random::new(seed),
            dumps: seed % 3 != 0,
            release: 0,
            last_number: 0,
            truth: BTreeMap::new(),
            backups: BTreeMap::new(),
        };
        year.up();
        let postgres = "for d in shop crm; do PGPASSWORD=x psql -h 127.0.0.1 -U postgres -d $d -c 'delete from orders'; done";
        year.output(&["exec"], "postgres", postgres);
        let mariadb = "mariadb -px -h127.0.0.1 -e 'do 1'; mariadb -px -e 'delete from shop.orders; delete from crm.orders'";
        year.output(&["exec"], "mariadb", mariadb);
        year.write();
        year.back_up();
        // Each event happens once before any is repeated.
        let mut remaining = Vec::new();
        for _ in 0..number_from("ORC_YEAR_STEPS").unwrap_or(EVENTS.len() as u64) {
            if remaining.is_empty() {
                remaining = EVENTS.to_vec();
            }
            let event = remaining.swap_remove(year.random.below(remaining.len()));
            println!("seed {seed}: {event:?}");
            year.step(event);
        }
    }
}
