//! Takes one machine through random edits, commands, commits, missing disks and reboots. After each step, the services
//! have every row whose write was acknowledged.
//!
//! `ORC_DATA_WALKS=300` takes more walks, and `ORC_DATA_WALK=7` only that one.

#![allow(clippy::print_stdout, reason = "the test runner captures the output")]

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};

use super::places::{commands_after, shell};
use super::servers::{HOME, IMAGES, build_images};
use super::{demo, files, new_disk};
use crate::jobs::problem_kinds;
use crate::support::{GitServer, Machine, Outcome, Random, eventually, number_from};

const STEPS_PER_WALK: usize = 10;
const PARALLEL_WALKS: usize = 4;
const MOUNT: &str = "mount -o loop disk.img disk";
const UPLOADS: &str = "/www/uploads";
/// Named volumes, directories of the host, and one on a disk of its own. The empty one is no mount.
const SOURCES: [&str; 6] = ["", "one", "two", "DIR/a", "DIR/b", "DIR/disk/c"];

/// The parts of the Compose file that decide where the services write.
#[derive(Clone, Copy, Debug)]
struct Layout {
    /// An index of [`IMAGES`].
    image: usize,
    source: &'static str,
    target: &'static str,
    variable: Option<&'static str>,
    /// The volume at the parent of [`UPLOADS`], and the one at that path itself.
    site: &'static str,
    uploads: Option<&'static str>,
}

impl Layout {
    fn directory(&self) -> &'static str {
        self.variable.unwrap_or(IMAGES[self.image].directory)
    }

    /// Returns the real directories of the database and the uploads, as Docker would mount them.
    fn places(&self) -> [Option<String>; 2] {
        let declared = (!self.source.is_empty()).then_some((self.target, self.source.to_owned()));
        let volume = IMAGES[self.image].volume;
        let mounts = [(volume, format!("anonymous{volume}"))]
            .into_iter()
            .chain(declared);
        let above = mounts.filter_map(|(target, source)| {
            Some((
                Path::new(self.directory()).strip_prefix(target).ok()?,
                source,
            ))
        });
        // Of two mounts at one path, the declared one comes last.
        let nearest = above
            .rev()
            .min_by_key(|(inner, _)| inner.components().count());
        let database = nearest.map(|(inner, source)| format!("{source}/{}", inner.display()));
        let uploads = self
            .uploads
            .map_or(format!("{}/uploads", self.site), str::to_owned);
        [database, Some(uploads)]
    }
}

type Step = fn(&mut Walk);

/// None of these may be refused, or cause a warning about data.
const HABITS: [(&str, Step); 8] = [
    ("new release", |walk| {
        walk.release += 1;
        walk.deploy_quietly();
    }),
    (
        "add or remove a backup tool and an unrelated service",
        |walk| {
            walk.has_others ^= true;
            walk.deploy_quietly();
        },
    ),
    ("restart", |walk| _ = walk.orc("restart").ok()),
    ("run a tool", |walk| {
        if !walk.uses_git {
            walk.orc("run --rm db demo exit 0").ok();
        }
    }),
    ("down and up", |walk| {
        walk.orc(walk.choose("down", "down --override")).ok();
        walk.start_again();
    }),
    ("kill the engine", |walk| walk.machine.kill_engine()),
    ("reboot", Walk::reboot),
    ("delete the logs and reboot", |walk| {
        demo(&walk.machine, "web", "write /logs/today x").ok();
        walk.machine.shell("rm -r logs").ok();
        walk.reboot();
    }),
];

const RISKS: [(&str, Step); 4] = [
    ("edit", Walk::edit),
    ("boot without the disk", Walk::lose_disk),
    ("delete and undo", |walk| {
        if !walk.uses_git {
            let deleted = walk.orc("down -v");
            deleted.ok();
            walk.follow(&deleted, "to undo,");
            walk.start_again();
        }
    }),
    ("second server", |walk| {
        if !walk.uses_git
            && !walk.layout.source.is_empty()
            && walk.layout.places()[0]
                .as_ref()
                .is_some_and(|place| !place.starts_with("anonymous"))
        {
            walk.orc("scale db=2").exits(1).says("would corrupt");
        }
    }),
];

struct Walk {
    machine: Machine,
    random: Random,
    uses_git: bool,
    layout: Layout,
    release: u32,
    has_others: bool,
    rows: BTreeSet<String>,
}

impl Walk {
    fn new(seed: u64) -> Self {
        let machine = Machine::new(&format!("data-walk-{seed}"));
        build_images(&machine);
        machine
            .shell(&format!(
                "mkdir disk; touch disk/NOT-MOUNTED; {}; {MOUNT}",
                new_disk("disk")
            ))
            .ok();
        let mut random = Random::new(seed);
        let layout = Layout {
            image: random.below(IMAGES.len()),
            source: random.pick(&SOURCES),
            target: random.pick(&[HOME, IMAGES[0].volume]),
            variable: None,
            site: "site",
            uploads: None,
        };
        let walk = Self {
            machine,
            random,
            uses_git: seed.is_multiple_of(2),
            layout,
            release: 0,
            has_others: false,
            rows: BTreeSet::new(),
        };
        match walk.uses_git {
            true => {
                let server = GitServer::local(&walk.machine);
                server.push(&walk.file(layout), "Start");
                walk.machine.run(&format!("git add {}", server.url)).ok();
            }
            false => walk.deploy_quietly(),
        }
        walk
    }

    fn choose<'a>(&self, typed: &'a str, with_git: &'a str) -> &'a str {
        if self.uses_git { with_git } else { typed }
    }

    fn orc(&self, line: &str) -> Outcome {
        self.machine
            .run(&format!("{}{line}", self.choose("", "-p shop ")))
    }

    fn file(&self, layout: Layout) -> String {
        let Layout {
            source,
            target,
            site,
            ..
        } = layout;
        let mount = if source.is_empty() {
            String::new()
        } else {
            format!("'{source}:{target}'")
        };
        let variable = layout
            .variable
            .map_or(String::new(), |path| format!("PGDATA={path}"));
        let uploads = layout
            .uploads
            .map_or(String::new(), |name| format!(", '{name}:{UPLOADS}'"));
        let (image, release) = (IMAGES[layout.image].name, self.release);
        let mut file = format!(
            "name: shop
x-all: &all {{image: orc/demo, command: [demo, sleep], restart: always, deploy: {{update_config: {{monitor: 1ms}}}}}}
volumes: {{one: , two: , site: , site2: , uploads: , cache: }}
services:
  db: {{image: '{image}', restart: always, volumes: [{mount}], environment: [{variable}], labels: [v={release}], deploy: {{update_config: {{order: start-first, monitor: 1ms}}}}}}
  web: {{<<: *all, volumes: ['{site}:/www', 'DIR/logs:/logs'{uploads}], labels: [v={release}]}}
"
        );
        if self.has_others {
            file += &format!(
                "  tool: {{<<: *all, volumes: [{mount}]}}\n  other: {{<<: *all, volumes: ['cache:/www']}}\n"
            );
        }
        file.replace("DIR", &self.machine.work().display().to_string())
    }

    fn deploy(&self, layout: Layout) -> Outcome {
        if !self.uses_git {
            return self
                .machine
                .compose(&self.file(layout))
                .run("up -d --remove-orphans");
        }
        let file = format!("{}# {:?}\n", self.file(layout), std::time::Instant::now());
        GitServer::local(&self.machine).push(&file, "Change");
        self.machine.run("git sync")
    }

    fn deploy_quietly(&self) {
        self.deploy(self.layout).exits(0).never_says("has its data");
    }

    fn start_again(&self) {
        let started = self.machine.run(self.choose("up -d", "git resume infra"));
        started.exits(0).never_says("has its data");
        self.follow(&started, "the earlier data,");
    }

    /// Runs the commands that a message names after these words.
    fn follow(&self, outcome: &Outcome, words: &str) {
        let text = outcome.stdout.clone() + &outcome.stderr;
        for command in text
            .contains(words)
            .then(|| commands_after(outcome, words))
            .into_iter()
            .flatten()
        {
            shell(&self.machine, &command).ok();
        }
    }

    fn reboot(&mut self) {
        self.machine.reboot();
        self.machine.shell(MOUNT).ok();
    }

    fn lose_disk(&mut self) {
        if !self.layout.places()[0]
            .as_ref()
            .is_some_and(|place| place.contains("/disk/"))
        {
            return;
        }
        self.machine.reboot();
        // The disk may have been mounted over an earlier copy.
        self.machine
            .shell(
                self.random
                    .pick(&["true", "mkdir -p disk/c; echo old >disk/c/row00"]),
            )
            .ok();
        eventually("the database waits", || {
            self.orc("why db").stdout.contains("no disk is mounted")
        });
        demo(&self.machine, "db", "exit 0").exits(1);
        self.machine.shell(MOUNT).ok();
    }

    /// Changes one line of the file. If that leaves data behind, orc says so, and its advice brings the data back.
    fn edit(&mut self) {
        let (old, mut new) = (self.layout, self.layout);
        match self.random.below(6) {
            0 => new.image = self.random.below(IMAGES.len()),
            1 => new.source = self.random.pick(&SOURCES),
            2 => new.target = self.random.pick(&[HOME, IMAGES[0].volume, "/typo"]),
            3 => {
                new.variable = self.random.pick(&[
                    None,
                    Some(IMAGES[0].directory),
                    Some("/var/lib/postgresql/own"),
                ])
            }
            4 => new.site = self.random.pick(&["site", "site2"]),
            _ => new.uploads = self.random.pick(&[None, Some("uploads")]),
        }
        println!("{old:?}\n{new:?}");
        let outcome = self.deploy(new);
        if new.places() == old.places() {
            outcome.exits(0).never_says("has its data");
            self.layout = new;
            return;
        }
        outcome.exits(self.uses_git.into());
        let text = outcome.stdout.clone() + &outcome.stderr;
        assert!(
            text.contains("has its data in") || text.contains("returns to"),
            "{outcome}"
        );
        if !self.uses_git {
            assert!(
                problem_kinds(&self.machine).contains("data_left"),
                "{outcome}"
            );
        }
        let moves_volume = text.contains("| orc volume import") && self.random.below(2) == 0;
        if moves_volume {
            self.follow(&outcome, "move the data with");
            self.layout = new;
            self.follow(&self.machine.run("status"), "do not need it,");
        } else if !self.uses_git && self.random.below(2) == 0 {
            let revisions = self.orc("history -q");
            let numbers = revisions
                .ok()
                .lines()
                .map(|name| name[1..].parse::<u32>().expect("a number"));
            let rollback = format!("rollback r{}", numbers.max().expect("a revision") - 1);
            let first = self.orc(&rollback);
            // The new place had files of its own, which may be a copy.
            if first.code != 0 {
                self.follow(first.says("to roll back anyway"), "to roll back anyway,");
                self.orc(&rollback).ok();
            }
            self.deploy(old).ok();
            self.follow(&self.machine.run("status"), "do not need it,");
        } else {
            self.deploy(old).ok();
        }
        assert!(!problem_kinds(&self.machine).contains("data_left"));
    }

    /// Checks that both services have all rows, and writes another.
    fn pass_rows(&mut self) {
        let row = format!("row{:02}", self.rows.len());
        let expected = Vec::from_iter(self.rows.iter().cloned()).join(" ");
        for (service, directory) in [("db", self.layout.directory()), ("web", UPLOADS)] {
            if !self.rows.is_empty() {
                eventually(&format!("`{service}` runs"), || {
                    demo(&self.machine, service, "exit 0").code == 0
                });
                demo(&self.machine, service, &format!("ls {directory}")).ok();
                let listed = files(&self.machine, service, directory);
                let rows = Vec::from_iter(listed.split(' ').filter(|name| name.starts_with("row")));
                assert_eq!(rows.join(" "), expected, "the rows of `{service}`");
            }
            demo(
                &self.machine,
                service,
                &format!("write {directory}/{row} x"),
            )
            .ok();
        }
        self.rows.insert(row);
    }
}

fn walk(seed: u64) {
    let mut walk = Walk::new(seed);
    walk.pass_rows();
    for number in 1..=STEPS_PER_WALK {
        let (name, step) = match walk.random.below(5) {
            0 | 1 => walk.random.pick(&HABITS),
            2 => walk.random.pick(&RISKS),
            _ => RISKS[0],
        };
        println!("seed {seed}, step {number}: {name}");
        step(&mut walk);
        walk.pass_rows();
    }
}

#[test]
#[ignore = "slow"]
fn every_acknowledged_write_is_served_or_comes_back() {
    let only = number_from("ORC_DATA_WALK");
    let last = only.or(number_from("ORC_DATA_WALKS")).unwrap_or(4);
    let next = AtomicU64::new(only.unwrap_or(1));
    let failed_seeds = || {
        let seeds = std::iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed));
        let seeds = seeds.take_while(|seed| *seed <= last);
        Vec::from_iter(seeds.filter(|seed| std::panic::catch_unwind(|| walk(*seed)).is_err()))
    };
    let failed = std::thread::scope(|scope| {
        let threads = [(); PARALLEL_WALKS].map(|()| scope.spawn(failed_seeds));
        Vec::from_iter(
            threads
                .into_iter()
                .flat_map(|thread| thread.join().expect("its seeds")),
        )
    });
    assert_eq!(failed, [0; 0], "these seeds have failed");
}
