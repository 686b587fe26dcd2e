//! Upgrades from running programs of earlier releases. A single machine may skip releases, but a cluster may not.

use std::fs;

use super::{
    CURRENT, FORMAT_1, FORMAT_2, VERSION_0_2, VERSION_0_3, VERSION_0_4, VERSION_0_5, check, fill,
    go_through_daily_work, prepare, program_of, rights, site, team,
};
use crate::support::{Cluster, GitServer, Load, Machine, eventually};

#[test]
#[ignore = "run by tests/upgrade/run.sh, which builds the releases"]
fn containers_of_each_release_keep_running() {
    for release in [
        FORMAT_1,
        FORMAT_2,
        VERSION_0_2,
        VERSION_0_3,
        VERSION_0_4,
        VERSION_0_5,
    ] {
        let machine = Machine::new(release);
        prepare(&machine);
        machine.install(Some(&program_of(release)));
        fill(&machine);
        let before = machine.pids_of("/tools/demo");
        machine.install(None);
        // The first command meets the old engine.
        if ![FORMAT_1, VERSION_0_5].contains(&release) {
            machine.run("ls").exits(1).says("run `orc engine restart`");
            machine.run("engine restart").ok();
        }
        check(&machine);
        machine.run("engine stop").ok();
        check(&machine);
        machine.run("engine stop").ok();
        // The old program must do no harm either.
        machine
            .program(&program_of(release), &["ls"])
            .exits(1)
            .never_says("remove ");
        check(&machine);
        assert_eq!(machine.pids_of("/tools/demo"), before);
        go_through_daily_work(&machine);
        machine.leaves_nothing();
    }
}

#[test]
#[ignore = "run by tests/upgrade/run.sh, which builds the releases"]
fn a_cluster_is_upgraded_with_its_leader_first() {
    upgrade_cluster([1, 2, 3, 4]);
}

#[test]
#[ignore = "run by tests/upgrade/run.sh, which builds the releases"]
fn a_cluster_is_upgraded_with_its_leader_last() {
    upgrade_cluster([4, 3, 2, 1]);
}

#[test]
#[ignore = "run by tests/upgrade/run.sh, which builds the releases"]
fn users_previews_and_watches_of_a_running_0_4_engine_continue() {
    upgrade_machine(VERSION_0_4, team::fill, team::check);
}

#[test]
#[ignore = "run by tests/upgrade/run.sh, which builds the releases"]
fn users_previews_and_watches_of_a_running_0_5_engine_continue() {
    upgrade_machine(VERSION_0_5, team::fill, team::check);
}

#[test]
#[ignore = "run by tests/upgrade/run.sh, which builds the releases"]
fn stack_rights_and_data_checks_of_a_running_0_5_engine_continue() {
    upgrade_machine(VERSION_0_5, rights::fill, rights::check);
}

fn upgrade_machine(release: &str, fill: fn(&Machine), check: fn(&Machine)) {
    let machine = Machine::new(&format!("upgrade-machine-{release}"));
    prepare(&machine);
    machine.install(Some(&program_of(release)));
    fill(&machine);
    machine.install(None);
    machine.run("engine restart").ok();
    check(&machine);
}

#[test]
#[ignore = "run by tests/upgrade/run.sh, which builds the releases"]
fn routes_jobs_and_backups_of_a_running_0_3_engine_continue() {
    upgrade_site(VERSION_0_3);
}

#[test]
#[ignore = "run by tests/upgrade/run.sh, which builds the releases"]
fn routes_jobs_and_backups_of_a_running_0_4_engine_continue() {
    upgrade_site(VERSION_0_4);
}

#[test]
#[ignore = "run by tests/upgrade/run.sh, which builds the releases"]
fn routes_jobs_and_backups_of_a_running_0_5_engine_continue() {
    upgrade_site(VERSION_0_5);
}

fn upgrade_site(release: &str) {
    let machine = Machine::new(&format!("upgrade-site-{release}"));
    prepare(&machine);
    machine.install(Some(&program_of(release)));
    site::fill(&machine);
    let before = machine.pids_of("/tools/demo");
    machine.install(None);
    machine
        .run("doctor")
        .exits(0)
        .says("This host can run containers");
    machine.run("engine restart").ok();
    site::check_routes_and_jobs(&machine, "third");
    assert_eq!(machine.pids_of("/tools/demo"), before);
    site::check_backups(&machine);
}

const DATABASE: &str = "
name: books
services:
  db:
    image: postgres:17
    environment: {POSTGRES_PASSWORD: word}
    volumes: ['data:/var/lib/postgresql/data']
    healthcheck: {test: [CMD, pg_isready, -h, 127.0.0.1], interval: 1s, start_period: 1m}
  job: {image: orc/demo, command: [demo, count], environment: {STEP: 'NUMBER'}, volumes: [/scratch]}
volumes: {data: {}}
";

fn upgrade_cluster(order: [usize; 4]) {
    let cluster = Cluster::machines(&format!("upgrade-from-n{}", order[0]), 5);
    cluster.serve_images();
    (1..=4).for_each(|node| cluster.on(node).install(Some(&program_of(VERSION_0_5))));
    cluster.create_with_managers(3, 1);
    cluster.start_shop(4);
    let (n1, outside) = (cluster.on(1), cluster.on(5));
    let server = GitServer::new(outside, "10.0.0.15:3000");
    server.push(DATABASE, "Start");
    n1.run(&format!("git add --insecure {} --interval 1s", server.url))
        .ok();
    let sql = |text: &str| {
        n1.orc(&[
            "-p", "books", "exec", "-T", "db", "psql", "-U", "postgres", "-tAc", text,
        ])
        .ok()
        .to_owned()
    };
    sql("create table steps (node int)");
    let processes = || {
        (
            cluster.pids(1..=4),
            sql("select pg_postmaster_start_time()"),
        )
    };
    let before = processes();
    assert_eq!(cluster.leader(1), 1);
    for node in order {
        assert_eq!(cluster.status(1)["Version"], "0.5");
        search_logs(n1);
        // Each request looks up a name, and most cross the network between nodes.
        let load = Load::of_path(outside, &format!("10.0.0.1{node}:8080"), "/kv/colour");
        std::thread::scope(|scope| {
            let restart = scope.spawn(|| {
                cluster.on(node).install(None);
                cluster.on(node).run("engine restart")
            });
            while !restart.is_finished() {
                add_two_entries(cluster.on(node % 3 + 1));
            }
            restart.join().expect("no panic").ok();
        });

        cluster.becomes_healthy(1, 3);
        server.push(&DATABASE.replace("NUMBER", &node.to_string()), "Step");
        eventually("the commit runs", || {
            n1.run("-p books exec -T job demo env STEP").stdout.trim() == node.to_string()
        });

        assert_eq!(load.failures().len(), 0);
        sql(&format!("insert into steps values ({node})"));
        if node == order[1] {
            // Managers of both releases compare their checksums every 1,000 entries.
            (0..500).for_each(|_| add_two_entries(n1));
        }
    }
    search_logs(n1);
    n1.run("cluster ca rotate").ok();
    eventually("the version rises", || {
        cluster.status(1)["Version"] == CURRENT
    });
    assert_eq!(
        (processes(), sql("select count(*) from steps")),
        (before, "4".to_owned())
    );
    for node in 1..=3 {
        let log = fs::read_to_string(cluster.on(node).data().join("engine.log")).expect("a log");
        assert!(
            !log.contains("another state") && !log.contains("panicked"),
            "{log}"
        );
    }
}

/// Checks that the new client can search the logs on nodes of both releases.
fn search_logs(node: &Machine) {
    let words = ["-p", "books", "logs", "--all", "--grep", "ready to accept"];
    node.program(crate::support::program().as_ref(), &words)
        .exits(0)
        .says("accept connections")
        .never_says("listening");
}

fn add_two_entries(manager: &Machine) {
    manager.run("cluster token worker").ok();
    manager.run("cluster token revoke --all").ok();
}

#[test]
#[ignore = "run by tests/upgrade/run.sh, which builds the releases"]
fn a_followed_stack_keeps_its_volumes_and_writable_copies() {
    use crate::data::{demo, stack};
    let machine = Machine::new("upgrade-followed");
    machine.install(Some(&program_of(FORMAT_2)));
    let server = GitServer::local(&machine);
    machine.file("source/c/conf", "1").file("source/c/old", "");
    server.push(
        &stack(&[("app", "volumes: ['./c:/c', './data:/d', /a]")]),
        "Start",
    );
    machine.orc(&["git", "add", &server.url]).ok();
    for path in ["c", "d", "a"] {
        demo(&machine, "app", &format!("write /{path}/state {path}")).ok();
    }
    let before = machine.pids_of("demo sleep");
    machine.install(None);
    let check = |commands: &str, expect: &str| {
        for command in commands.split("; ") {
            machine.run(command).exits(0).never_says("replaced a file");
        }
        let found = ["cat /c/state /d/state /a/state /c/conf", "ls /c"]
            .map(|line| demo(&machine, "app", line).ok().replace('\n', ""));
        assert_eq!(found.join(" "), expect, "{commands}");
    };
    check("engine restart; git sync", "cda1 confoldstate");
    assert_eq!(machine.pids_of("demo sleep"), before);
    machine
        .file("source/c/conf", "2")
        .shell("rm source/c/old")
        .ok();
    server.commit("Change");
    check("git sync", "cda2 confstate");
    check("-p shop rollback", "cda1 confoldstate");
    check(
        "-p shop down --override; git resume infra; git sync",
        "cda2 confstate",
    );
    crate::git::remove_all(&machine, &["shop"]);
}

#[test]
#[ignore = "run by tests/upgrade/run.sh, which builds the releases"]
fn a_discovered_stack_keeps_the_name_of_its_directory() {
    let machine = Machine::new("upgrade-discovered");
    machine.install(Some(&program_of(FORMAT_2)));
    let server = GitServer::local(&machine);
    let file = crate::data::stack(&[("app", "volumes: ['data:/d']")]);
    machine
        .file("source/orc.yaml", "discover: '*'")
        .file("source/store/compose.yaml", &file);
    server.commit("Start");
    let add = format!("git add {}", server.url);
    machine.run(&add).ok();
    machine
        .run("-p store exec -T app demo write /d/f kept")
        .ok();
    machine.install(None);
    for command in ["engine restart", "git sync", "git rm infra --down", &add] {
        machine.run(command).ok();
    }
    assert_eq!(
        machine.run("-p store exec -T app demo cat /d/f").ok(),
        "kept"
    );
    assert_eq!(machine.run("ls -q").ok(), "store");
    crate::git::remove_all(&machine, &["store"]);
}

#[test]
#[ignore = "run by tests/upgrade/run.sh, which builds the releases"]
fn server_upgrade_takes_a_cluster_of_the_last_release_to_this_one_under_load() {
    let servers = crate::support::Servers::new("server-upgrade", 3);
    let rule = "deploy ALL=(root) NOPASSWD: /usr/local/bin/orc engine connect";
    let orc = |number, line: &str| {
        servers
            .cluster
            .on(number)
            .shell(&format!("env -u ORC_DATA_DIR /usr/local/bin/orc {line}"))
    };
    for number in 1..=3 {
        let program = program_of(VERSION_0_5);
        let install = format!(
            "install {} /usr/local/bin/orc && echo '{rule}' >/etc/sudoers.d/orc",
            program.display()
        );
        servers.cluster.on(number).shell(&install).ok();
    }
    orc(1, "cluster init --encrypted").ok();
    let token = orc(1, "cluster token manager --uses 2 -q").ok().to_owned();
    (2..=3).for_each(|number| _ = orc(number, &format!("join 10.0.0.11 --token {token}")).ok());
    servers
        .laptop
        .run("context add prod ssh://deploy@n1,n2,n3")
        .ok();
    let load = crate::servers::deploy_under_load(&servers);
    servers
        .run("upgrade prod --dry-run")
        .exits(0)
        .says("n3: upgrade orc 0.5");
    crate::servers::interrupt(&servers, "upgrade prod", "/usr/local/bin/.orc-previous");
    servers.run("upgrade prod").ok();
    eventually("the cluster version rises", || {
        let status = servers
            .laptop
            .run("--context prod cluster status --format json");
        status.json()[0]["Version"] == CURRENT
    });
    let failures = load.failures();
    assert!(failures.is_empty(), "{failures:?}");
    servers.laptop.run("--context prod down -v -t 1").ok();
}
