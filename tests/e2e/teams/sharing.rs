//! An admin and several users take turns on one stack.

use super::entries;
use crate::support::{GitServer, Machine, eventually_some};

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

#[test]
#[ignore = "slow"]
fn a_confined_stack_builds_on_any_tag_of_its_own_images_but_not_on_those_of_others() {
    let machine = Machine::new("own-base");
    machine.compose(
        "services:
  base: {build: {context: app, tags: ['extra:dev']}, image: 'base:dev', scale: 0}
  web: {build: web, command: demo sleep, stop_grace_period: 0s}",
    );
    machine.file(
        "web/Dockerfile",
        "FROM base:dev\nCOPY --from=extra:dev /release /extra",
    );
    for stack in ["shop", "blog"] {
        machine
            .run(&format!("access grant {stack} deploy {stack}"))
            .ok();
        release(&machine, stack);
        machine
            .run_as(stack, &format!("-p {stack} up -d --build --wait"))
            .ok();
        for path in ["/release", "/extra"] {
            assert_eq!(read(&machine, stack, path), stack);
        }
    }
    for image in ["shop.base:dev", "shop.extra:dev"] {
        machine.file("web/Dockerfile", &format!("FROM {image}"));
        machine
            .run_as("blog", "-p blog build web")
            .exits(1)
            .says("was built by others");
    }
}

#[test]
#[ignore = "slow"]
fn a_user_can_stop_a_privileged_stack_but_not_remove_it() {
    let machine = Machine::new("privileged-removal");
    machine.compose(
        "name: shop
services: {web: {image: orc/demo, command: demo sleep, stop_grace_period: 0s, pid: host, volumes: ['data:/data']}}
volumes: {data: }",
    );
    machine.run("up -d --wait").ok();
    machine.run("access grant ci deploy shop").ok();
    for command in ["down", "down -v", "rm -sf web"] {
        machine
            .run_as("ci", command)
            .exits(1)
            .says("needs the role `admin`");
    }
    machine.run_as("ci", "restart").ok();
    machine.run_as("ci", "-p blog logs").exits(1);
    let log = entries(&machine.run("access log --format json"));
    for entry in ["ci down shop refused", "ci read stack blog refused"] {
        assert!(log.iter().any(|found| found == entry), "{entry}: {log:#?}");
    }
}

#[test]
#[ignore = "slow"]
fn a_user_finds_the_backups_and_the_replaced_data_of_a_removed_stack() {
    let machine = Machine::new("removed-data");
    crate::jobs::add_directory(&machine, "vault");
    machine.compose(
        "services: {db: {image: orc/demo, command: demo sleep, stop_grace_period: 0s, volumes: ['data:/data'], x-backup: {to: vault, schedule: '@yearly'}}}
volumes: {data: }",
    );
    for stack in ["shop", "blog"] {
        for command in [
            "up -d --wait",
            "exec -T db demo write /data/row a",
            "backup run",
        ] {
            machine.run(&format!("-p {stack} {command}")).ok();
        }
    }
    for (user, stack) in [("ci", "shop"), ("other", "wiki")] {
        machine
            .run(&format!("access grant {user} deploy {stack}"))
            .ok();
    }
    let ci = |command: &str| machine.run_as("ci", command);
    ci("-p shop backup restore db").ok();
    let replaced = eventually_some("the replaced data is in the trash", || {
        let names = ci("trash ls --format {{.Volume}}").ok().to_owned();
        let name = names.lines().find(|name| name.contains("-before-"));
        name.map(str::to_owned)
    });
    ci("-p shop down -v").ok();
    assert_eq!(ci("volume ls -q").ok(), "");
    ci("backup ls --all")
        .exits(0)
        .says("shop/db")
        .never_says("blog");
    machine
        .run_as("other", "backup ls --all")
        .exits(1)
        .says("no backup target");
    let removal = format!("trash purge {replaced}");
    machine.run_as("other", &removal).exits(1);
    ci(&removal).ok();
    machine
        .run("access grant --stack shop target:valut")
        .exits(0)
        .says("no backup target `valut`");
    machine
        .run("access grant --stack shop target:vault")
        .exits(0)
        .never_says("no backup target");
}

#[test]
#[ignore = "slow"]
fn a_refused_deployment_leaves_a_git_managed_stack_unconfined() {
    let machine = Machine::new("refused-build");
    let file =
        "name: shop\nservices: {web: {build: app, command: demo sleep, stop_grace_period: 0s}}";
    let git = GitServer::local(&machine);
    machine.file("source/app/Dockerfile", "FROM orc/demo");
    git.push(file, "Start");
    machine.run(&format!("git add {}", git.url)).ok();
    machine.run("access grant ci deploy shop").ok();
    release(machine.compose(file), "1");
    let is_confined = || {
        let stacks = machine.run("access ls --stacks --format json");
        stacks.exits(0).json()[0]["Confined"] == true
    };
    machine
        .run_as("ci", "up -d --build")
        .exits(1)
        .says("managed by source");
    assert!(!is_confined());
    machine.run_as("ci", "up -d --build --override").ok();
    assert!(is_confined());
}

#[test]
#[ignore = "slow"]
fn a_refusal_names_a_privileged_stack_that_shares_a_volume_only_to_its_users() {
    let machine = Machine::new("shared-volume");
    let service = "image: orc/demo, command: demo sleep, stop_grace_period: 0s";
    machine.compose(&format!(
        "services: {{web: {{{service}, volumes: ['uploads:/uploads']}}}}\nvolumes: {{uploads: }}"
    ));
    machine.run("access grant ci deploy shop").ok();
    let deploy = || machine.run_as("ci", "-p shop up -d --wait");
    deploy().ok();
    let archive = |more: &str| {
        let text = format!(
            "services: {{copy: {{{service}, volumes: ['uploads:/uploads:ro'{more}}}}}
volumes: {{uploads: {{external: true, name: shop_uploads}}}}"
        );
        machine.file("archive.yaml", &text);
        machine.run("-p archive -f archive.yaml up -d --wait").ok();
    };

    archive(", './copies:/copies']");
    deploy()
        .exits(1)
        .says("shares volume `shop_uploads` with a privileged service of another stack")
        .never_says("archive")
        .never_says("`copy`")
        .never_says("/copies");

    machine.run("access grant ci read archive").ok();
    archive("], privileged: true");
    deploy()
        .exits(1)
        .says("shares volume `shop_uploads` with stack `archive`, whose service `copy` has access")
        .says("deploy stack `archive` without that access");
    archive("]");
    deploy().ok();

    archive(", './copies:/copies']");
    let path = machine.work().join("copies");
    let grant = format!("access grant --stack archive path:{}", path.display());
    deploy().exits(1).says(&format!("`orc {grant}`"));
    machine.run(&grant).ok();
    deploy().ok();
}
