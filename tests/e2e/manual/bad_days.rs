//! Runs the recipes of docs/guides/disaster-recovery.md, one after the other, on one cluster.

use super::blocks::{Section, Shell, lines};
use crate::bad_days::with_demo;
use crate::support::{Cluster, GitServer, Machine, eventually};

const PAGE: &str = include_str!("../../../docs/guides/disaster-recovery.md");

/// The headings whose commands this scenario does not run, because they need a backup target or a lost quorum.
const SKIPPED: [&str; 2] = [
    "Restore a whole server or cluster",
    "Recover from a lost quorum",
];

/// The cluster, and the headings whose commands have run.
struct Site(Cluster, Vec<&'static str>);

impl Site {
    fn follow(&mut self, heading: &'static str, steps: impl FnOnce(&mut Shell<'_>)) {
        let mut section = Section::default();
        section.append(PAGE, heading);
        let names = ["n1", "n2", "n3", "n4", "n5"];
        let is_used = |name: &&str| {
            lines(PAGE)
                .iter()
                .any(|line| line.heading == heading && line.prompt == *name)
        };
        let machines = names.into_iter().zip(1..).filter(|(name, _)| is_used(name));
        let mut shell = section.on_all(
            machines
                .map(|(name, number)| (name, self.0.on(number)))
                .collect(),
        );
        steps(&mut shell);
        shell.finish();
        self.1.push(heading);
    }

    fn lose(&mut self, node: usize) {
        self.0.power_off(node);
        eventually("the node is down", || {
            self.0
                .on(1)
                .run(&format!("node inspect n{node}"))
                .stdout
                .contains("\"down\"")
        });
    }
}

/// Writes a project with a built service.
fn write_project(machine: &Machine, directory: &str, name: &str, more: &str) {
    let file = format!(
        "name: {name}\nservices:\n  web: {{build: ., {}}}\n{more}",
        with_demo("sleep")
    );
    machine.file(&format!("{directory}/compose.yaml"), &file);
    machine.file(
        &format!("{directory}/Dockerfile"),
        &format!("FROM scratch\nCOPY compose.yaml /{name}\n"),
    );
}

/// Waits until all services run, and the database has the row from the backup.
fn all_is_back(machine: &Machine) {
    for command in [
        "shop exec -T web /bin/demo cat /shop",
        "site exec -T web /bin/demo cat /site",
        "shop exec -T db demo ls /",
    ] {
        eventually(command, || machine.run(&format!("-p {command}")).code == 0);
    }
    assert_eq!(
        crate::data::demo(machine, "db", "cat /data/row").ok(),
        "saved"
    );
}

#[test]
#[ignore = "slow"]
fn each_recipe_brings_the_services_and_their_data_back() {
    let mut cluster = Cluster::machines("recipes", 6);
    let outside = cluster.take_last();
    cluster.create_with_managers(3, 1);
    let server = GitServer::new(&outside, "10.0.0.16:3000");
    write_project(&outside, "source", "site", "");
    server.commit("Begin");
    let db = |more: &str| {
        format!(
            "  db: {{image: orc/demo, command: demo sleep, volumes: ['data:/data'], {more}}}\nvolumes: {{data: }}"
        )
    };
    let n1 = cluster.on(1);
    write_project(
        n1,
        "shop",
        "shop",
        &db("deploy: {placement: {constraints: [node.hostname == n4]}}"),
    );
    n1.run("-f shop/compose.yaml up -d --wait").ok();
    [1, 5]
        .into_iter()
        .for_each(|node| write_project(cluster.on(node), "shop", "shop", &db("")));
    n1.run("-f shop/compose.yaml up -d --wait").ok();
    n1.run(&format!("git add --insecure {}", server.url)).ok();
    crate::data::demo(n1, "db", "write /data/row saved").ok();

    let (mut site, mut key) = (Site(cluster, Vec::new()), String::new());
    site.follow("Prepare for failures", |shell| {
        shell
            .through("cluster status")
            .says("if n4 fails: `shop/db` waits for its volume")
            .says("no backup covers `shop_");
        let backup = shell.through("cluster backup");
        let mut words = backup
            .ok()
            .split_whitespace()
            .chain(backup.stderr.split_whitespace());
        key.extend(words.find(|word| word.starts_with("orck-")));
    });
    site.follow("A disk is full", |shell| {
        _ = shell.through("orc df").exits(0).says("n4")
    });
    site.lose(4);
    site.follow("A database node is lost", |shell| {
        shell
            .through("why")
            .says("`orc volume import shop_data BACKUP.tar --node n")
            .says("`orc volume forget shop_data`");
    });
    all_is_back(site.0.on(1));
    site.lose(3);
    site.follow("Replace a dead node", |shell| {
        _ = shell.through("cluster token").says("orc join")
    });
    all_is_back(site.0.on(1));
    let (old, new) = (site.0.on(1).work(), site.0.on(5));
    new.shell(&format!("cp {0}/cluster.orc {0}/data.tar .", old.display()))
        .ok();
    (1..=2).for_each(|node| site.0.power_off(node));
    site.follow("All nodes are lost", |shell| {
        shell.fill_in("orck-...", &key)
    });
    all_is_back(site.0.on(5));

    let mut headings = Vec::from_iter(lines(PAGE).into_iter().map(|line| line.heading));
    headings.retain(|heading| !SKIPPED.contains(heading));
    headings.sort_unstable();
    headings.dedup();
    site.1.sort_unstable();
    assert_eq!(headings, site.1);
}
