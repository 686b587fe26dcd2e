//! An admin and several users take turns on one stack.

use super::entries;
use crate::support::Machine;

const SHOP: &str = "services:
  web:
    build: app
    image: app:${TAG:-1}
    command: demo sleep
    stop_grace_period: 0s
    volumes: [./conf:/conf:ro, /etc/localtime:/etc/localtime:ro]";

fn machine(name: &str) -> Machine {
    let machine = Machine::new(name);
    machine.compose(SHOP).file("conf/a", "setting");
    release(&machine, "1");
    machine
}

fn release(machine: &Machine, text: &str) {
    machine.file(
        "app/Dockerfile",
        &format!("FROM orc/demo\nRUN [\"demo\", \"write\", \"/release\", \"{text}\"]"),
    );
}

fn read(machine: &Machine, stack: &str, path: &str) -> String {
    machine
        .run(&format!("-p {stack} exec -T web demo cat {path}"))
        .ok()
        .to_owned()
}

#[test]
#[ignore = "slow"]
fn a_stack_stays_confined_whoever_deploys_it_until_an_admin_lifts_that() {
    let machine = machine("handover");
    let is_confined = || !read(&machine, "shop", "/proc/self/uid_map").contains("4294967295");
    machine.run("-p shop up -d --wait").ok();
    let permit = format!("path:{}:ro", machine.work().join("conf").display());
    machine
        .run("access grant ci deploy shop")
        .exits(0)
        .says(&permit);
    machine
        .run_as("ci", "-p shop up -d --build")
        .exits(1)
        .says(&permit)
        .never_says("grant ci admin");
    machine
        .run(&format!("access grant --stack shop {permit}"))
        .says("confined; keeps");
    assert!(!is_confined());
    release(&machine, "unreleased");
    machine.run_as("ci", "-p shop up -d --wait").ok();
    assert_eq!(read(&machine, "shop", "/release"), "1");

    machine.run("access grant dev deploy shop").ok();
    for text in ["2", "3"] {
        release(&machine, text);
        machine.run_as("ci", "-p shop up -d --build --wait").ok();
    }
    let container = machine.run("-p shop ps -q").ok().to_owned();
    machine.run("-p shop plan").exits(0);
    machine.run("-p shop up -d --wait").ok();
    assert_eq!(machine.run("-p shop ps -q").ok(), container);
    machine.run_as("dev", "-p shop rollback").ok();
    assert_eq!(
        ["/release", "/conf/a"].map(|path| read(&machine, "shop", path)),
        ["2", "setting"]
    );
    machine.run("-p shop up -d --wait --force-recreate").ok();
    assert!(is_confined());

    machine.run("access unconfine shop").ok();
    machine
        .run("-p shop plan")
        .exits(2)
        .says("confinement lifted");
    machine.run("-p shop up -d --wait").ok();
    assert!(!is_confined());
    let log = entries(&machine.run("access log --format json"));
    for entry in [
        "orc confine shop accepted",
        "dev rollback shop accepted",
        "root access unconfine shop accepted",
    ] {
        assert!(log.iter().any(|found| found == entry), "{entry}: {log:#?}");
    }
    machine.run("access log --user dev").says("to r3");
}

#[test]
#[ignore = "slow"]
fn staging_and_production_build_the_same_file_into_separate_images() {
    let machine = machine("two-pipelines");
    for stack in ["shop", "staging"] {
        machine
            .run(&format!("access grant {stack} deploy {stack}"))
            .ok();
        release(&machine, stack);
        machine
            .run_as(stack, &format!("-p {stack} up -d --build --wait"))
            .ok();
    }
    machine.run("-p shop up -d --wait --force-recreate").ok();
    assert_eq!(
        ["shop", "staging"].map(|stack| read(&machine, stack, "/release")),
        ["shop", "staging"]
    );
    machine
        .run_as("shop", "-p shop logs --build")
        .exits(0)
        .says("/release");
    machine
        .run_as("staging", "image build -t shop.app:1 app")
        .exits(1)
        .says("cannot deploy");
}
