//! Takes random steps in a cluster, and reads a marker in every kind of mount after each.
//!
//! `ORC_DATA_STEPS=200 ORC_DATA_SEED=7` takes more steps, and other ones.

#![allow(clippy::print_stdout, reason = "the test runner captures the output")]

use super::{mount_srv, power_on, stack};
use crate::support::{
    Cluster, GitServer, Outcome, Random, eventually, eventually_some, number_from,
};

/// Each service of both stacks has one of these mounts at `/d`. `shop` comes from `up`, and `site` from a source.
const MOUNTS: [(&str, &str); 5] = [
    ("named", "data:/d"),
    ("anonymous", "/d"),
    ("relative", "./data/db:/d"),
    ("tracked", "./conf:/d"),
    ("absolute", "/srv/STACK:/d"),
];
const STACKS: [&str; 2] = ["shop", "site"];
const UP: &str = "-f /srv/compose.yaml up -d";

type Step = fn(&mut Scenario);

const STEPS: [(&str, Step); 18] = [
    ("up on any manager", |s| s.up()),
    ("commit", |s| _ = s.commit("").ok()),
    ("failed commit", |s| {
        _ = s
            .commit(", entrypoint: [demo, exit, '1'], command: [], restart: 'no'")
            .exits(1)
    }),
    ("mistyped command", |s| {
        s.write_files(", command: [nothing]");
        s.run(UP).exits(1);
        s.up();
    }),
    ("down", |s| {
        s.all(&["-p shop down"]);
        s.up_with_old_data();
    }),
    ("rollback", |s| {
        s.up();
        s.all(&["-p shop rollback"]);
    }),
    ("scale", |s| {
        s.all(&[
            "-p shop scale named=2 anonymous=2 relative=2",
            "rebalance",
            UP,
        ])
    }),
    ("drain", |s| s.drain("")),
    ("drain with volumes", |s| s.drain(" --with-volumes")),
    ("move", |s| {
        let volumes = s.run("volume ls -q -f name=s").ok().to_owned();
        let (volume, node) = (s.choose(volumes.lines().count()), s.choose(3) + 1);
        s.all(&[&format!(
            "volume move {} n{node}",
            volumes.lines().nth(volume).expect("a volume")
        )]);
    }),
    ("export and import", |s| {
        let file = s
            .cluster
            .on(1)
            .work()
            .join("data.tar")
            .display()
            .to_string();
        s.all(&[
            "-p shop down",
            &format!("volume export shop_data -o {file}"),
            "volume rm shop_data",
            &format!("volume import shop_data {file}"),
        ]);
        s.up_with_old_data();
    }),
    ("mistyped volume, and a rollback", |s| {
        s.up();
        let file = s.file("shop", "").replace("'data:/d'", "'more:/d'");
        s.write(&file);
        s.run(UP).exits(0).says("has its data in `shop_data`");
        s.run("-p shop rollback")
            .exits(0)
            .says("returns to `shop_data`");
        s.up();
    }),
    ("renamed volume, and a rollback", |s| {
        s.commit("").ok();
        let before = s.file("site", "");
        let old = s.site_volume();
        s.renames += 1;
        let new = s.site_volume();
        s.commit("").exits(1).says("which is empty");
        s.all(&["-p site stop named --override"]);
        s.copy_volume(&old, &new);
        s.all(&["git resume infra"]);
        // Only the new volume gets this file.
        s.all(&[
            "-p site exec -T named demo write /d/newer x",
            "-p site rollback",
        ]);
        s.all(&["-p site exec -T named demo rm /d/newer"]);
        s.server.push(&before, "Revert");
        s.run("git sync").exits(1).says("which it left");
        s.commit("").ok();
    }),
    ("commit long after a copy", |s| {
        s.commit("").ok();
        s.copy_volume("site_db", "site_copy");
        let file = s.file("site", "");
        let file = file.replace("{db: ,", "{db: {name: site_copy},");
        s.server.push(&file, "Use the copy");
        s.run("git sync").exits(1).says("its latest writes");
        s.commit("").ok();
    }),
    ("changed mount target", |s| {
        s.commit("").ok();
        let file = s.file("site", "");
        let file = file.replace("'db:/var/lib/mysql/d'", "'db:/var/lib/mysql'");
        s.server.push(&file, "Mount the parent directory");
        s.run("git sync")
            .exits(1)
            .says("`site_db/d`, which is empty");
        s.commit("").ok();
    }),
    ("remove and add the source", |s| {
        s.commit("").ok();
        s.all(&["git rm infra"]);
        s.run(&format!("-p site {UP}"))
            .exits(1)
            .says("would start without it");
        s.all(&[&format!("git add --adopt --insecure {}", s.server.url)]);
    }),
    ("reboot", |s| {
        // A node that is down for too long would lose its slots with anonymous volumes.
        s.all(&[
            "-p shop stop anonymous",
            "-p site stop anonymous --override",
        ]);
        let node = s.choose(3) + 1;
        s.cluster.power_off(node);
        power_on(&s.cluster, node);
        s.cluster.becomes_healthy(node, 3);
        // The newest commit can be one that fails.
        s.push("");
        s.all(&[
            "-p shop start anonymous",
            "-p site start anonymous",
            "git resume infra",
        ]);
    }),
    ("kill an engine", |s| {
        let node = s.choose(3) + 1;
        s.cluster.on(node).kill_engine();
        s.cluster.becomes_healthy(node, 3);
    }),
];

struct Scenario<'a> {
    cluster: Cluster,
    server: GitServer<'a>,
    /// The working copy of the repository.
    source: std::path::PathBuf,
    random: Random,
    /// How often a commit has renamed the volume `data`.
    renames: u32,
}

impl Scenario<'_> {
    fn choose(&mut self, count: usize) -> usize {
        self.random.below(count)
    }

    /// Runs `orc` on any manager.
    fn run(&mut self, line: &str) -> Outcome {
        let node = self.choose(3) + 1;
        self.cluster.on(node).run(line)
    }

    fn all(&mut self, lines: &[&str]) {
        lines.iter().for_each(|line| _ = self.run(line).ok());
    }

    /// Returns a new version of a stack. It may have a further mount.
    fn file(&mut self, name: &str, more: &str) -> String {
        let added = ["", ", '/etc/passwd:/users'", ", '/srv:/host:ro'"][self.choose(3)];
        let version = self.choose(1 << 30);
        let attributes = MOUNTS
            .map(|(_, mount)| format!("volumes: ['{mount}'{added}], labels: [v={version}]{more}"));
        let services: Vec<_> = MOUNTS
            .iter()
            .zip(&attributes)
            .map(|((service, _), text)| (*service, &**text))
            .collect();
        let file = stack(&services)
            .replace("shop", name)
            .replace("STACK", name);
        if name == "shop" {
            return file;
        }
        let database = "  db: {<<: *all, volumes: ['db:/var/lib/mysql/d']}\n";
        let volumes = format!("{{db: , data: {{name: {}}},", self.site_volume());
        file.replace("{data: ,", &volumes) + database
    }

    fn site_volume(&self) -> String {
        format!("site_data{}", self.renames)
    }

    fn copy_volume(&mut self, from: &str, to: &str) {
        let file = self.cluster.on(1).work().join("data.tar");
        self.all(&[
            &format!("volume export {from} -o {}", file.display()),
            &format!("volume import {to} {} --replace", file.display()),
        ]);
    }

    fn write(&self, file: &str) {
        (1..=3).for_each(|node| _ = self.cluster.on(node).compose(file));
    }

    fn write_files(&mut self, more: &str) {
        let file = self.file("shop", more);
        self.write(&file);
    }

    fn up(&mut self) {
        self.write_files("");
        self.all(&[UP]);
    }

    fn push(&mut self, more: &str) {
        let file = self.file("site", more);
        std::fs::write(self.source.join("conf/app.conf"), &file).expect("a directory");
        self.server.push(&file, "Change");
    }

    fn commit(&mut self, more: &str) -> Outcome {
        self.push(more);
        self.run("git sync")
    }

    fn drain(&mut self, flags: &str) {
        let node = self.choose(3) + 1;
        let drained = self.run(&format!("node drain n{node}{flags}"));
        if drained.code != 0 {
            drained.says("has its own copy of volume `git.infra`");
        }
        self.all(&[&format!("node activate n{node}")]);
    }

    /// Starts `shop` after `down`, and runs the command that brings back its anonymous volume.
    fn up_with_old_data(&mut self) {
        let restore = self.run(UP).suggestion();
        self.all(&[&restore]);
    }

    /// Checks the markers of the last step, and writes the next ones.
    fn pass_markers(&self, step: u64) {
        let usual = STACKS.map(|stack| MOUNTS.map(|(service, _)| (stack, service, "/d/marker")));
        let database = ("site", "db", "/var/lib/mysql/d/marker");
        for (stack, service, marker) in usual.into_iter().flatten().chain([database]) {
            let demo = |line: &str| {
                self.cluster
                    .on(1)
                    .run(&format!("-p {stack} exec -T {service} demo {line}"))
            };
            let has_run = |read: &Outcome| read.code == 0 || read.stderr.contains("/d/marker");
            let read = eventually_some(&format!("{stack}/{service} runs"), || {
                Some(demo(&format!("cat {marker}"))).filter(has_run)
            });
            assert_eq!(
                read.stdout.trim().parse().ok(),
                step.checked_sub(1),
                "the marker of {stack}/{service}"
            );
            eventually("the marker is written", || {
                demo(&format!("write {marker} {step}")).code == 0
            });
        }
    }
}

#[test]
#[ignore = "slow"]
fn markers_survive_random_steps() {
    let mut cluster = Cluster::machines("data-steps", 4);
    let outside = cluster.take_last();
    cluster.create_with_managers(3, 0);
    (1..=3).for_each(|node| mount_srv(&cluster, node));
    let server = GitServer::new(outside.file("source/conf/app.conf", ""), "10.0.0.14:3000");
    let mut scenario = Scenario {
        cluster,
        server,
        source: outside.work().join("source"),
        random: Random::new(number_from("ORC_DATA_SEED").unwrap_or(1)),
        renames: 0,
    };
    scenario.up();
    scenario.push("");
    scenario.all(&[&format!("git add --insecure {}", scenario.server.url)]);
    scenario.pass_markers(0);
    // Each step happens once before any is repeated.
    let mut open = Vec::new();
    for number in 1..=number_from("ORC_DATA_STEPS").unwrap_or(STEPS.len() as u64) {
        if open.is_empty() {
            open.extend(STEPS);
        }
        let (name, step) = open.swap_remove(scenario.choose(open.len()));
        println!("step {number}: {name}");
        step(&mut scenario);
        scenario.pass_markers(number);
    }
}
