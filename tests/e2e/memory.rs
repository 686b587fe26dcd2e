//! Out-of-memory kills, and the memory ceilings of a node.

use crate::support::{Machine, eventually};

const STACK: &str =
    "services: {box: {image: orc/demo, command: demo sleep, stop_grace_period: 0s, LIMIT}}";

fn reports(machine: &Machine, text: &str) {
    eventually(&format!("`status` says `{text}`"), || {
        machine.run("status").stdout.contains(text)
    });
}

#[test]
fn the_kill_of_a_child_process_is_a_problem_until_its_container_is_replaced() {
    let machine = Machine::new("child-oom");
    machine.compose(&STACK.replace("LIMIT", "mem_limit: 32m"));
    machine.run("-p shop up -d").ok();
    machine.run("-p shop exec -T box demo exit 137").exits(137);
    machine.run("status").says("No problems");
    machine.run("-p shop exec -T box demo alloc 200").exits(137);
    reports(
        &machine,
        "killed a process of shop/box, because its container reached its memory limit",
    );
    machine.run("-p shop why").says("reached its memory limit");
    machine.compose(&STACK.replace("LIMIT", "mem_limit: 512m"));
    machine.run("-p shop up -d").ok();
    reports(&machine, "No problems");
    machine.run("-p shop down").ok();
    machine.leaves_nothing();
}

#[test]
fn the_ceiling_of_confined_stacks_spares_other_stacks_and_survives_the_engine() {
    let machine = Machine::new("ceiling");
    machine.run("access grant ci deploy guest").ok();
    machine.compose(&STACK.replace("LIMIT", "oom_score_adj: 50"));
    for stack in ["guest", "shop"] {
        machine.run(&format!("-p {stack} up -d")).ok();
    }
    let score = |stack| {
        machine
            .run(&format!(
                "-p {stack} exec -T box demo cat /proc/1/oom_score_adj"
            ))
            .ok()
            .to_owned()
    };
    assert_eq!(["guest", "shop"].map(score), ["100", "50"]);
    machine
        .run("node set --restricted-memory 1m")
        .exits(1)
        .says("need at least 32 MiB");
    machine.run("node set --restricted-memory 64m").ok();
    machine.run("engine restart").ok();
    machine.run("-p guest up -d --force-recreate").ok();

    machine.run("-p shop exec -T box demo alloc 200").ok();
    machine
        .run("-p guest exec -T box demo alloc 200")
        .exits(137);
    reports(
        &machine,
        "guest/box, because the confined stacks and previews on",
    );
    machine.run("status").never_says("shop/box");
    let status = machine.run("status --format json").json();
    assert_eq!(status[0]["Memory"][0]["RestrictedLimit"], 64 << 20);

    machine.run("node set --restricted-memory 0").ok();
    machine.run("status").never_says("MEMORY");
    for stack in ["guest", "shop"] {
        machine.run(&format!("-p {stack} down")).ok();
    }
    machine.leaves_nothing();
}
