//! `orc audit`. Each rule has its test in `client/src/audit`.

use crate::support::Machine;

#[test]
#[ignore = "downloads Debian packages for images"]
fn the_hardened_example_has_no_finding_and_runs() {
    let machine = Machine::with_example("hardened");
    machine
        .run("audit")
        .exits(0)
        .says("no findings")
        .says("not checked");
    machine.run("up -d --wait").ok();
    assert_eq!(
        machine
            .get("127.0.0.1:8080", "/kv")
            .expect("it answers")
            .status,
        200
    );
    machine.run("audit --running").exits(0).says("no findings");
    machine.leaves_nothing();
}

#[test]
fn a_file_and_its_stack_have_the_same_findings_and_show_no_password() {
    let machine = Machine::new("audit");
    let file = "name: shop\nservices:\n  app:\n    image: orc/demo\n    command: demo sleep\n    environment: {DB_PASSWORD: swordfish}\n";
    machine.compose(file);
    machine
        .run("audit")
        .exits(2)
        .says("compose.yaml:6: app.environment.DB_PASSWORD")
        .says("medium default-capabilities  app\n")
        .says("1 of high risk")
        .never_says("cap_drop")
        .never_says("swordfish");
    let all = machine.run("audit --all");
    all.exits(2)
        .says("fix: cap_drop: [ALL]")
        .never_says("swordfish");
    machine.run("audit --running").exits(1).says("not running");
    machine.run("up -d").ok();
    let rules = |line: &str| {
        let report = machine
            .run(line)
            .exits(2)
            .never_says("swordfish")
            .json()
            .remove(0);
        Vec::from_iter(
            report["Findings"]
                .as_array()
                .expect("a list")
                .iter()
                .map(|finding| finding["Rule"].clone()),
        )
    };
    assert_eq!(
        rules("audit --format json"),
        rules("-p shop audit --format json")
    );
    assert!(rules("audit --format json").contains(&"open-network".into()));
    machine.compose(&format!(
        "{file}    deploy: {{labels: {{orc.accept.password-in-variable: only for tests}}}}"
    ));
    machine
        .run("audit --fail-on high")
        .exits(0)
        .says("only for tests");
    machine.run("audit --fail-on high --running").exits(2);
    machine.run("up -d").ok();
    machine.run("audit --fail-on high --running").ok();
    machine.run("audit --fail-on medium").exits(2);
    machine.leaves_nothing();
}
