//! A user learns which role is missing, and never that a hidden object does not exist.

use super::entries;
use crate::support::{GitServer, Machine};

const SERVICE: &str = "image: orc/demo, command: demo sleep, stop_grace_period: 0s";

#[test]
#[ignore = "downloads restic"]
fn a_refused_backup_command_names_the_role_that_it_needs() {
    let machine = Machine::new("backup-reasons");
    crate::jobs::add_directory(&machine, "vault");
    machine.compose(&format!(
        "services: {{db: {{{SERVICE}, volumes: ['data:/data'], x-backup: {{to: vault, schedule: '@yearly'}}}}}}
volumes: {{data: }}"
    ));
    machine.run("-p blog up -d --wait").ok();
    for command in [
        "up -d --wait",
        "exec -T db demo write /data/row a",
        "backup run",
    ] {
        machine.run(&format!("-p shop {command}")).ok();
    }
    machine.run("access grant dev deploy blog").ok();
    let dev = |words: &str| machine.run_as("dev", words);
    let copy = "-p blog backup restore db --from shop/db";
    let plan = format!("{copy} --dry-run");
    let needs = |commands: &[&str], role: &str| {
        for command in commands {
            dev(command)
                .exits(1)
                .says(&format!("`orc access grant dev {role}`"));
        }
    };
    let of_deployers = [
        "-p shop backup files db",
        "-p shop backup extract db /data/row",
        "-p shop backup restore db",
        "backup files shop/db",
        copy,
        &plan,
    ];
    let of_operators = [
        "-p shop backup ls",
        "-p shop backup ls db",
        "backup ls shop/db",
        "-p shop backup run",
    ];
    dev("-p shop job ls").exits(1).says("has no role on stack");
    for grant in ["deploy wiki", "read shop"] {
        machine.run(&format!("access grant dev {grant}")).ok();
        needs(&of_operators, "operate shop");
        needs(&of_deployers, "deploy shop");
    }
    machine.run("access grant dev operate shop").ok();
    needs(&of_deployers, "deploy shop");
    let log = entries(&machine.run("access log --format json"));
    assert!(log.contains(&"dev backup extract shop refused".to_owned()));

    machine.run("access grant dev deploy shop").ok();
    dev(&plan).ok();
    dev("-p shop backup restore db --dry-run").ok();
    dev("-p shop backup files web")
        .exits(1)
        .says("no service `web` with `x-backup`");
    dev("-p wiki backup ls")
        .exits(1)
        .says("no service with `x-backup`");
}

#[test]
#[ignore = "slow"]
fn an_operator_gets_no_result_that_hidden_values_would_make_wrong() {
    let machine = Machine::new("hidden-values");
    machine.compose(&format!(
        "name: shop
services: {{web: {{{SERVICE}, cap_add: [SYS_ADMIN], pre_stop: [{{command: demo exit 3}}]}}}}"
    ));
    machine.run("up -d --wait").ok();
    machine.run("access grant oncall operate shop").ok();
    let oncall = |words: &str| machine.run_as("oncall", words);
    for command in ["registry ls", "registry rm registry.test", "trust ls"] {
        oncall(command).exits(1).says("needs the role `admin`");
    }
    machine.run("audit --running").exits(2).says("web.cap_add");
    oncall("audit --running")
        .exits(1)
        .says("needs the role `deploy`");
    oncall("stop").exits(1).says("pre_stop");
}

#[test]
#[ignore = "slow"]
fn a_removed_source_mentions_its_stacks_only_if_it_has_any() {
    let machine = Machine::new("empty-source");
    let git = GitServer::local(&machine);
    let add = format!("git add {}", git.url);
    git.push("name: shop\nservices: {web: {imag: orc/demo}}", "Mistype");
    machine.run(&add).exits(1);
    machine.run("git rm infra").exits(0).never_says("stacks");
    git.push(
        &format!("name: shop\nservices: {{web: {{{SERVICE}}}}}"),
        "Correct",
    );
    machine.run(&add).ok();
    machine.run("git rm infra").says("its stacks keep running");
}

#[test]
fn a_restart_by_an_operator_neither_hides_an_old_secret_nor_confirms_a_guess() {
    let machine = Machine::new("operator-secret");
    machine.file("app/key", "right").file(
        "app/compose.yaml",
        &format!(
            "name: shop
services: {{db: {{{SERVICE}}}, web: {{{SERVICE}, secrets: [key]}}}}
secrets: {{key: {{file: key}}}}"
        ),
    );
    machine.run("-f app/compose.yaml up -d").ok();
    machine.run("access grant oncall operate shop").ok();
    let oncall = |words: &str| machine.run_as("oncall", words);
    oncall("-f app/compose.yaml restart web").ok();
    for guess in ["right", "wrong"] {
        machine.file("app/key", guess);
        oncall("-f app/compose.yaml restart web")
            .exits(1)
            .says("written after the deployment")
            .says("app/key");
    }
    oncall("-f app/compose.yaml restart db").ok();
    oncall("-p shop restart web").ok();
    // A checkout of the project usually lacks its secrets.
    machine.shell("rm app/key").ok();
    oncall("-f app/compose.yaml restart web").ok();
}

#[test]
#[ignore = "slow"]
fn a_restart_by_an_operator_fails_after_a_rollback_to_an_old_secret() {
    let machine = Machine::new("operator-rollback");
    let deploy = |key: &str, command: &str| {
        let web = format!("image: orc/demo, command: {command}, secrets: [key]");
        machine.file("key", key).compose(&format!(
            "name: shop\nservices: {{web: {{{web}}}}}\nsecrets: {{key: {{file: key}}}}"
        ));
        machine.run("up -d --wait --rollback")
    };
    deploy("old", "demo sleep").ok();
    machine.run("access grant oncall operate shop").ok();
    machine.run_as("oncall", "restart web").ok();
    deploy("new", "demo exit 1").exits(1).says("rolled back");
    machine
        .run_as("oncall", "restart web")
        .exits(1)
        .says("written after the deployment");
}
