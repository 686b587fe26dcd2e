//! The sections that need only orc on one machine.

use std::collections::BTreeSet;

use super::blocks::{Section, Shell};
use crate::support::{Machine, Receiver, eventually, eventually_some};

/// Waits until so many containers of a service run.
fn runs(shell: &Shell, stack: &str, service: &str, replicas: usize) {
    let list = format!("orc -p {stack} ps -q --status running {service}");
    eventually(&format!("{service} has {replicas} replicas"), || {
        shell.ask(&list).ok().lines().count() == replicas
    });
}

/// Deletes the data and the history of stacks, and checks that nothing is left.
pub(super) fn leaves_nothing(machine: &Machine, stacks: &[&str]) {
    assert_eq!(machine.run("ls -q").ok(), "", "the block leaves a stack");
    for stack in stacks {
        machine.orc(&["-p", stack, "down", "-v"]).ok();
    }
    machine.run("engine stop").ok();
    machine.shows_nothing_left();
}

pub(super) fn the_example_of_the_readme_prints_what_it_shows(section: &mut Section) {
    let machine = Machine::new("readme-example");
    section.on(&machine).finish();
    leaves_nothing(&machine, &["demo"]);
}

pub(super) fn the_first_stack_answers_from_three_replicas(section: &mut Section) {
    let machine = Machine::new("readme-hello");
    let mut shell = section.on(&machine);
    shell.through("orc up").ok();
    shell.ask("orc up -d --wait").ok();

    // A healthy container must receive requests at once: not one may fail.
    let get = |path| {
        machine
            .get("127.0.0.1:8080", path)
            .expect("a replica answers")
    };
    let answers = Vec::from_iter((0..30).map(|_| get("/")));
    assert!(
        answers.iter().all(|answer| answer.status == 200),
        "{answers:?}"
    );
    let replicas: BTreeSet<_> = answers.iter().map(|answer| &answer.body).collect();
    assert_eq!(replicas.len(), 3, "{replicas:?}");
    assert_eq!(get("/kv/greeting").body.trim_end(), "good to see you");
    shell
        .ask("orc exec web demo get http://store/kv/colour")
        .exits(0)
        .says("green");
    let seed = shell.ask("orc ps -a --format '{{.State}} {{.ExitCode}}' seed");
    assert_eq!(seed.ok(), "exited 0");

    shell.through("orc ps").exits(0).says("healthy");
    shell.interrupt("orc logs", |output| {
        eventually("the logs appear", || output().contains("stored greeting"));
    });
    shell.through("orc why").exits(0).says("running");
    shell.finish();
    leaves_nothing(&machine, &["hello"]);
}

pub(super) fn a_change_is_planned_rolled_back_and_watched(section: &mut Section) {
    let machine = Machine::new("readme-change");
    let mut shell = section.on(&machine);
    shell.through("orc plan").exits(2).says("web");
    runs(&shell, "notes", "web", 1);
    shell.through("orc up").ok();
    runs(&shell, "notes", "web", 3);
    shell.through("orc rollback").exits(0).says("restores r1");
    runs(&shell, "notes", "web", 1);
    shell.interrupt("orc watch", |output| {
        eventually("it watches", || output().contains("Watch enabled"));
        machine.file("examples/stacks/notes/pages/new.txt", "saved");
        eventually("the saved file is served", || {
            machine
                .get("127.0.0.1:8090", "/new.txt")
                .is_ok_and(|page| page.body == "saved")
        });
    });
    shell.through("curl").exits(0).says("This is a notebook");
    shell.finish();
    leaves_nothing(&machine, &["notes"]);
}

pub(super) fn a_deleted_volume_is_restored(section: &mut Section) {
    let machine = Machine::new("readme-data");
    let mut shell = section.on(&machine);
    shell.through("orc volume ls").exits(0).says("notes_data");
    shell.through("orc down -v").ok();
    assert_eq!(shell.ask("orc volume ls -q").ok(), "");
    assert_eq!(shell.through("curl").ok(), "milk");
    shell.finish();
    leaves_nothing(&machine, &[]);
}

pub(super) fn the_printed_url_of_a_route_answers(section: &mut Section) {
    let machine = Machine::new("readme-routes");
    let mut shell = section.on(&machine);
    shell
        .through("orc up")
        .exits(0)
        .says("http://shop.localhost");
    let routes = shell.through("orc route ls");
    let mut words = routes.ok().split_whitespace();
    let url = words
        .find(|word| word.starts_with("http://shop."))
        .expect("a URL");
    shell.ask(&format!("curl {url}")).says("hello from");
    shell.finish();
    leaves_nothing(&machine, &["routes"]);
}

pub(super) fn a_commit_changes_a_followed_stack(section: &mut Section) {
    let machine = Machine::new("readme-git");
    let mut shell = section.on(&machine);
    shell.through("git commit").ok();
    shell
        .ask("orc git add --dry-run .")
        .exits(0)
        .says("3 of 3 stacks would change");
    shell.through("orc git add").exits(0).says("healthy 2/2");
    shell.through("curl").exits(0).says("hello from");
    shell
        .ask("orc -p shop exec -T web demo get http://store/healthz")
        .ok();
    shell.through("git commit").ok();
    runs(&shell, "shop", "web", 3);
    let commit = shell.ask("git rev-parse --short=7 HEAD");
    shell.through("orc git ls").exits(0).says(commit.ok());
    shell.finish();
    assert_eq!(machine.run("ls -aq").ok(), "");
    leaves_nothing(&machine, &["blog", "db", "shop"]);
}

pub(super) fn metrics_notifications_and_the_dashboard_work(section: &mut Section) {
    let machine = Machine::new("readme-see");
    let receiver = Receiver::new(machine.listen("127.0.0.1:7000"), 0);
    let mut shell = section.on(&machine);
    shell.fill_in("https://chat.example.org/…", "http://127.0.0.1:7000/");
    shell.through("orc engine metrics").ok();
    eventually("the metrics name the stack", || {
        let page = machine.get("127.0.0.1:9323", "/metrics");
        page.is_ok_and(|page| page.body.contains("stack=\"autoscale\""))
    });

    // A commit is the quickest cause of a message.
    shell.through("orc notify").ok();
    shell
        .ask(
            "cp -r ~/examples/gitops/blog ~ && cd ~/blog && git init -q && git add . && \
              git -c user.name=dev -c user.email=dev@example.org commit -qm Start && orc git add .",
        )
        .ok();
    receiver.gets(&["commit_applied blog"]);
    shell.ask("orc git rm blog --down").ok();

    shell.interrupt("orc ui", |output| {
        let link = eventually_some("it prints a link", || {
            let output = output();
            let mut lines = output.split_inclusive('\n');
            lines
                .find(|line| line.starts_with("http://") && line.ends_with('\n'))
                .map(str::to_owned)
        });
        eventually("the page shows the stack", || {
            machine
                .shell(&format!("curl -sf {link}"))
                .stdout
                .contains("autoscale")
        });
    });
    shell.finish();
    assert_eq!(machine.run("ls -q").ok(), "");
}

pub(super) fn an_audited_stack_runs_from_its_bundle(section: &mut Section) {
    let machine = Machine::new("readme-bundle");
    let mut shell = section.on(&machine);
    shell
        .through("orc audit")
        .exits(0)
        .says("root-user")
        .says("compose.yaml:");
    shell.through("orc bundle -o").ok();
    machine.shell("rm -r examples").ok();
    shell.through("orc up").ok();
    machine.answers("127.0.0.1:8090");
    shell.finish();
    leaves_nothing(&machine, &[]);
}
