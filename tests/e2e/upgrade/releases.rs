//! Upgrades from running programs of earlier releases. A single machine may skip releases.

use super::{
    CURRENT, FORMAT_1, FORMAT_2, VERSION_0_2, VERSION_0_3, VERSION_0_4, VERSION_0_5, check, fill,
    go_through_daily_work, prepare, program_of, rights, site, team,
};
use crate::support::{GitServer, Machine, eventually};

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
    machine.run("-p shop down --override").ok();
    machine.run("git resume infra").exits(1).says("rolled back");
    check("git sync", "cda2 confstate");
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
    servers
        .run("upgrade prod")
        .exits(0)
        .says("rejoin after their upgrade");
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
