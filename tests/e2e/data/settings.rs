//! A followed stack keeps its name and its variables, and takes secrets from outside of its repository.

use super::{demo, files, stack};
use crate::git::row;
use crate::support::{Cluster, GitServer, Machine, eventually};

#[test]
#[ignore = "slow"]
fn a_stack_keeps_its_variables_between_up_and_a_source() {
    let machine = Machine::new("followed-variables");
    let (server, up) = (GitServer::local(&machine), "-f source/compose.yaml up -d");
    let app = "environment: ['A=${WORD}', 'MODE=${MODE:-test}', PASSED], user: '${OWNER:-0}', hostname: '${UNUSED:-app}', \
               env_file: [{path: local.env, required: false}]";
    machine.file("source/.gitignore", "*.env");
    server.push(&stack(&[("app", app)]), "Start");
    let variables = ["MODE=live", "OWNER=7", "PASSED=x", "WORD=CANARY", "LOCAL=x"];
    machine
        .file("source/.env", &variables.join("\n"))
        .file("source/local.env", "LOCAL=x");
    machine.run(up).ok();
    let before = machine.pids_of("demo sleep");

    let mut refusal = machine.orc(&["git", "add", "--adopt", &server.url]);
    for name in ["WORD", "MODE", "OWNER", "LOCAL", "PASSED"] {
        refusal
            .exits(1)
            .says(&format!("variable `{name}` is not set"));
        let line = variables.iter().find(|line| line.starts_with(name));
        machine.file("one.env", line.expect("a variable"));
        if name == "LOCAL" {
            server.push(
                &stack(&[("app", &app.replace("PASSED", "PASSED, LOCAL"))]),
                "Pass",
            );
        }
        refusal = machine.run("git set infra --env-file one.env");
    }
    refusal.ok();
    assert_eq!(machine.pids_of("demo sleep"), before);
    machine
        .run("git ls infra --format json")
        .never_says("CANARY");

    machine.run("git rm infra --down").ok();
    machine.shell("rm source/.env").ok();
    machine.run(up).exits(1).says("variable `WORD` is not set");
    machine.file("source/.env", &variables.join("\n").replace("CANARY", ""));
    machine.run(up).ok();
}

#[test]
#[ignore = "slow"]
fn files_of_a_manager_outlast_its_lead() {
    let mut cluster = Cluster::machines("followed-host", 4);
    let outside = cluster.take_last();
    cluster.create_with_managers(3, 0);
    (1..=3).for_each(|node| super::mount_srv(&cluster, node));
    let server = GitServer::new(&outside, "10.0.0.14:3000");
    let file = |round: u32| {
        let app = format!(
            "env_file: /srv/app.env, secrets: [key], environment: [ROUND={round}, 'FLAG=$FLAG']"
        );
        stack(&[("app", &app)]) + "secrets: {key: {file: /srv/key}}\n"
    };
    let values = |on: &Machine| {
        on.run("git sync").ok();
        let lines = ["env WORD", "env FLAG", "cat /run/secrets/key", "env ROUND"];
        lines
            .map(|line| demo(on, "app", line).ok().to_owned())
            .join(" ")
    };
    server.push(&file(1), "Start");
    let n2 = cluster.on(2);
    n2.file("app.env", "WORD=one")
        .file("key", "k")
        .file("flag.env", "FLAG=f");
    let add = format!("git add --insecure --env-file flag.env {}", server.url);
    n2.run(&format!("{add} --restricted --dry-run"))
        .says("the source is restricted");
    n2.run(&add).ok();
    assert_eq!(values(n2), "one f k 1");
    n2.file("app.env", "WORD=two");
    for other in [1, 3] {
        cluster.on(other).file("app.env", "WORD=other");
    }
    assert_eq!(values(n2), "two f k 1");

    cluster.power_off(1);
    super::power_on(&cluster, 1);
    cluster.becomes_healthy(1, 3);
    cluster.power_off(2);
    server.push(&file(2), "Change");
    let n3 = cluster.on(3);
    eventually("the commit is applied", || n3.run("git sync").code == 0);
    assert_eq!(values(n3), "two f k 2");
}

#[test]
#[ignore = "slow"]
fn a_renamed_directory_keeps_its_stack_or_holds_up_the_commit() {
    let machine = Machine::new("followed-names");
    let server = GitServer::local(&machine);
    let named = stack(&[("app", "volumes: ['data:/d']")]);
    let commit = |script: &str| {
        machine.shell(&format!("cd source/apps && {script}")).ok();
        server.commit("Change");
        machine.run("git sync")
    };
    machine
        .file(
            "source/orc.yaml",
            "discover: apps/*\nprune: true\nstacks: {blog: {depends_on: [store]}}",
        )
        .file("source/apps/store/compose.yaml", &named)
        .file(
            "source/apps/blog/compose.yaml",
            &named.replace("name: shop\n", ""),
        );
    server.commit("Start");
    machine.orc(&["git", "add", &server.url]).ok();
    demo(&machine, "app", "write /d/f x").ok();
    let before = machine.pids_of("demo sleep");
    commit("echo '[' >>store/compose.yaml").exits(1);
    assert_eq!(row(&machine, "shop")["State"], "rejected");
    commit("sed -i '$d' store/compose.yaml; mv store market; sed -i s/store/shop/ ../orc.yaml")
        .ok();
    commit("mv blog broken; sed -i s/blog/broken/ ../orc.yaml; echo '[' >>broken/compose.yaml")
        .exits(1);
    commit("mv broken blog; sed -i s/broken/blog/ ../orc.yaml; sed -i '$d' blog/compose.yaml").ok();
    for script in [
        "mv blog news; sed -i s/blog/news/ ../orc.yaml",
        "touch other",
    ] {
        commit(script)
            .exits(1)
            .says("stack `news` looks like `blog`")
            .says("`blog_data`");
    }
    commit("echo 'discover: apps/*' >../orc.yaml; echo 'name: blog' >>news/compose.yaml").ok();
    assert_eq!(
        (files(&machine, "app", "/d"), machine.pids_of("demo sleep")),
        ("f".to_owned(), before)
    );
}

#[test]
#[ignore = "slow"]
fn stacks_share_the_networks_and_volumes_of_their_manifest() {
    let machine = Machine::new("followed-shared");
    let server = GitServer::local(&machine);
    let file = "services: {app: {image: orc/demo, command: [demo, sleep], networks: [edge], volumes: ['media:/m']}}
networks: {edge: {external: true}}
volumes: {media: {external: true}}";
    let manifest = |edge: &str| {
        let text =
            format!("stacks: {{shop: , blog: }}\nnetworks: {{edge: {edge}}}\nvolumes: {{media: }}");
        machine.file("source/orc.yaml", &text);
        server.commit("Share");
    };
    machine
        .file("source/shop/compose.yaml", file)
        .file("source/blog/compose.yaml", file);
    manifest("{ipam: {config: [{subnet: 10.77.0.0/24}]}}");
    let add = format!("git add {}", server.url);
    machine
        .run(&format!("{add} --dry-run"))
        .says("2 of 2 stacks would change")
        .never_says("rejected");
    machine
        .run(&format!("{add} --restricted --dry-run"))
        .says("orc.yaml:3:11: volume `media` can give access");
    machine.run(&add).ok();
    machine.run("-p blog exec -T app demo write /m/f x").ok();
    assert_eq!(files(&machine, "app", "/m"), "f");
    machine.run("network inspect edge").says("10.77.0.0/24");
    for (edge, mistake) in [
        (
            "{internal: true}",
            "network `edge` exists with other options",
        ),
        ("{intrnal: true}", "orc.yaml:2:19"),
        ("{external: true}", "cannot have `external`"),
    ] {
        manifest(edge);
        machine.run("git sync").exits(1).says(mistake);
    }
    let status = machine.run("status --format json").exits(1).json();
    assert_eq!(status[0]["Stacks"][0]["Status"], "warning");
    machine.run("git rm infra --down").ok();
    machine.run("-p shop down -v").ok();
    assert_eq!(machine.run("volume ls -q").ok(), "media");
}
