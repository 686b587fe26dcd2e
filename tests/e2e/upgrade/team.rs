//! Users, the audit log, a preview, volume ids, a watched revision and a dump, for releases from 0.4 on.
//!
//! `/run/team` holds what lives outside of the data directory: the backup target, the Git repository, and the listings
//! that the release has printed.

use crate::support::{GitServer, Machine, eventually, eventually_some};

const BOOKS: &str = "
name: books
services:
  db:
    image: orc/demo
    command: demo sleep
    restart: always
    volumes: ['data:/data']
    x-backup:
      to: vault
      schedule: '0 0 29 2 *'
      consistency: {covers: /data, dump: [demo, cat, /data/rows], load: [demo, write, /data/loaded]}
volumes: {data: {}}
";

const MANIFEST: &str = "stacks: {shop: {path: ., previews: {branches: 'preview/*'}}}";
const LISTINGS: [&str; 2] = ["ls", "log"];

fn stack(release: &str) -> String {
    format!(
        "services:
  web: {{image: orc/demo, command: demo sleep, restart: always, environment: [RELEASE={release}], volumes: ['data:/data']}}
volumes: {{data: {{}}}}"
    )
}

/// Waits for the stack of the preview, and returns its name.
fn preview(machine: &Machine) -> String {
    eventually_some("the preview has a stack", || {
        let stacks = machine.run("ls -q");
        let found = stacks.ok().lines().find(|name| name.starts_with("shop-"));
        found.map(str::to_owned)
    })
}

/// Waits until a command of the demo program prints a text.
#[track_caller]
pub(super) fn prints(machine: &Machine, stack: &str, service: &str, command: &str, text: &str) {
    eventually(&format!("`{command}` prints `{text}` in {stack}"), || {
        let outcome = machine.run(&format!("-p {stack} exec -T {service} demo {command}"));
        outcome.code == 0 && outcome.stdout.trim() == text
    });
}

/// Creates all objects. It ends during the watch of the second revision of `blog`.
pub(super) fn fill(machine: &Machine) {
    machine.install_restic();
    machine.shell("mkdir -p /run/team/vault").ok();
    for command in [
        "access grant ci deploy blog",
        "access grant ci domain:blog.test",
        "access grant oncall read *",
        "backup target add vault /run/team/vault",
    ] {
        machine.run(command).ok();
    }

    machine.compose(BOOKS).run("up -d --wait").ok();
    machine.run("exec -T db demo write /data/rows saved").ok();
    machine.run("backup run").ok();
    machine.run("exec -T db demo write /data/rows later").ok();

    let server = GitServer::local(machine);
    machine.file("source/orc.yaml", MANIFEST);
    server.push(&stack("1"), "Start");
    machine
        .shell("git -C served/infra.git branch preview/login && mv served/infra.git /run/team")
        .ok();
    machine.run("git add /run/team/infra.git").ok();
    prints(
        machine,
        &preview(machine),
        "web",
        "write /data/file preview",
        "",
    );

    machine.run_as("ci", "-p books down").exits(1);
    for release in ["1", "2"] {
        machine.compose(&stack(release));
        machine.run_as("ci", "-p blog up -d --wait --rollback").ok();
    }
    machine.shell("rm compose.yaml").ok();
    for listing in LISTINGS {
        let orc = machine.orc_path();
        machine
            .shell(&format!(
                "{orc} access {listing} --format jsonl >/run/team/{listing}"
            ))
            .ok();
    }
    machine.run("-p blog history").says("still watching");
}

/// Checks everything that [`fill`] has created, and that it is still in effect.
pub(super) fn check(machine: &Machine) {
    check_listings(machine);
    check_watch_and_roles(machine);
    check_preview(machine);
    check_volume_id_and_dump(machine);
}

/// Later releases may add fields, and the audit log grows.
fn check_listings(machine: &Machine) {
    for listing in LISTINGS {
        let recorded = machine.shell(&format!("cat /run/team/{listing}")).json();
        let listed = machine
            .run(&format!("access {listing} --format jsonl"))
            .json();
        assert!(
            recorded.len() >= 2 && listed.len() >= recorded.len(),
            "{listed:?}"
        );
        for (old, new) in recorded.iter().zip(&listed) {
            for (field, value) in old.as_object().expect("an object") {
                assert_eq!(&new[field], value, "{field} of {old}");
            }
        }
    }
}

fn check_watch_and_roles(machine: &Machine) {
    eventually("the watch ends", || {
        !machine
            .run("-p blog history")
            .ok()
            .contains("still watching")
    });
    machine
        .run("-p blog history")
        .says("r2")
        .never_says("r3")
        .never_says("failed");
    prints(machine, "blog", "web", "env RELEASE", "2");
    for user in ["ci", "oncall"] {
        machine
            .run_as(user, "-p books down")
            .exits(1)
            .says(&format!("orc access grant {user}"));
    }
    machine.run_as("oncall", "-p books ps").exits(0).says("db");
    machine.run_as("ci", "-p blog rollback").ok();
    prints(machine, "blog", "web", "env RELEASE", "1");
}

fn check_preview(machine: &Machine) {
    prints(
        machine,
        &preview(machine),
        "web",
        "cat /data/file",
        "preview",
    );
    machine.run("git ls").says("preview/login");
    machine
        .shell("git -C /run/team/infra.git branch -D preview/login")
        .ok();
    machine.run("git sync").ok();
    eventually("the preview ends with its branch", || {
        !machine.run("ls -q").ok().contains("shop-")
    });
}

fn check_volume_id_and_dump(machine: &Machine) {
    prints(machine, "books", "db", "cat /data/rows", "later");
    machine.run("-p books stop").ok();
    let in_volumes = |script: &str| {
        _ = machine
            .shell(&format!("cd /run/data/volumes && {script}"))
            .ok()
    };
    in_volumes(
        "mv books_data .. && cp -a blog_data books_data && sed -i s/blog/books/g books_data/volume.json",
    );
    machine.run("-p books start").exits(1).says("books_data");
    in_volumes("rm -r books_data && mv ../books_data .");
    prints(machine, "books", "db", "cat /data/rows", "later");

    machine.run("-p books backup restore db").ok();
    prints(machine, "books", "db", "cat /data/loaded", "saved");
}
