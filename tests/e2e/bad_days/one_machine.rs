//! Ordinary commands and mistakes put no data at risk.

use super::with_demo;
use crate::data::{demo, stack};
use crate::support::{Machine, eventually};

#[test]
fn a_service_waits_for_its_vanished_directory_until_up_follows_it() {
    let mut machine = Machine::new("renamed-project");
    machine.file(
        "old/compose.yaml",
        &stack(&[("db", "volumes: ['./data:/data']")]),
    );
    machine.run("-f old/compose.yaml up -d").ok();
    demo(&machine, "db", "write /data/row kept").ok();
    machine.shell("mv old new").ok();
    machine.run("-p shop restart").exits(1).says("has vanished");
    assert_eq!(demo(&machine, "db", "cat /data/row").ok(), "kept");
    machine.reboot();
    eventually("the service says why it waits", || {
        machine
            .run("-p shop why")
            .stdout
            .contains("old/data`, which was mounted on `/data`, has vanished")
    });
    machine
        .run("-p shop cp db:/data/row .")
        .exits(1)
        .says("has vanished");
    assert!(!machine.work().join("old").exists());
    machine
        .run("-f new/compose.yaml up -d")
        .exits(0)
        .never_says("takes it over");
    assert_eq!(demo(&machine, "db", "cat /data/row").ok(), "kept");
    machine.compose(&stack(&[("db", "")]));
    machine.leaves_nothing();
}

#[test]
#[ignore = "slow"]
fn the_hints_follow_a_renamed_project_without_a_name() {
    let machine = Machine::new("renamed-nameless");
    let file = stack(&[("web", "volumes: ['./uploads:/uploads']")]);
    machine.file("shop/compose.yaml", &file.replace("name: shop", ""));
    machine.run("-f shop/compose.yaml up -d").ok();
    demo(&machine, "web", "write /uploads/photo kept").ok();
    machine.shell("mv shop store").ok();
    let hint = "run `orc -p shop up -d` in the project's new directory";
    machine.run("status").says(hint);
    machine.run("-p shop restart web").exits(1).says(hint);
    assert_eq!(demo(&machine, "web", "cat /uploads/photo").ok(), "kept");
    machine.run("-f store/compose.yaml -p shop up -d").ok();
    assert_eq!(demo(&machine, "web", "cat /uploads/photo").ok(), "kept");
    machine.run("status").never_says(hint);
}

#[test]
fn a_build_that_copies_live_data_says_so() {
    let machine = Machine::new("live-data");
    let app = format!("  app: {{build: ., {}}}", with_demo("sleep"));
    machine
        .file("Dockerfile", "FROM scratch\nCOPY . /src\n")
        .compose(&(stack(&[("db", "volumes: ['./pgdata:/var/lib/postgresql/data']")]) + &app));
    machine.run("up -d").exits(0).never_says("pgdata");
    demo(&machine, "db", "write /var/lib/postgresql/data/row x").ok();
    machine.run("up -d").exits(0).never_says("--build");
    for command in ["build", "up -d --build"] {
        machine
            .run(command)
            .exits(0)
            .says("add the line `pgdata` to `.dockerignore`");
    }
    machine
        .file(".dockerignore", "pgdata\n")
        .run("up -d --build")
        .exits(0)
        .never_says("pgdata");
    machine.leaves_nothing();
}
