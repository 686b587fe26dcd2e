//! Previews: each matching branch runs as a copy of a stack, next to production.

mod cluster;
mod developers;
mod limits;

use serde_json::Value;

use crate::support::{Dashboard, GitServer, Machine, Receiver, eventually, eventually_some};

/// The rule's further keys replace `MORE`.
const MANIFEST: &str = "stacks:
  shop:
    path: .
    env: {DATABASE: production}
    previews: {branches: 'preview/*', env: {DOMAIN: '${ORC_PREVIEW}.localhost'}, MORE}";

/// Returns a stack whose route answers with a word.
fn file(word: &str, attributes: &str) -> String {
    format!(
        "services:
  web:
    image: orc/demo
    command: demo serve 80
    hostname: {word}
    stop_grace_period: 1s
    volumes: ['data:/data', './state:/state']
    x-routes: ['${{DOMAIN:-shop.localhost}}']
    {attributes}
volumes: {{data: {{name: shop_data}}}}
"
    )
}

/// Pushes production with a rule, and follows the repository.
fn follow(machine: &Machine, server: &GitServer<'_>, rule: &str, flags: &str) {
    machine.file("source/orc.yaml", &MANIFEST.replace("MORE", rule));
    server.push(&file("production", ""), "Start");
    let add = format!("git add {} {flags}", server.url);
    machine.run(add.trim()).ok();
}

/// Replaces a branch with one commit on top of `main`, which has the working copy and this Compose file.
fn push(machine: &Machine, branch: &str, compose: &str) -> String {
    machine.file("source/compose.yaml", compose);
    let script = format!(
        "cd source && git checkout -q --detach && git add -A \
         && git -c user.name=dev -c user.email=dev@example.org commit -q --allow-empty -m 'Try it' \
         && git push -qf ../served/infra.git 'HEAD:refs/heads/{branch}' && git rev-parse HEAD && git checkout -q main"
    );
    machine.shell(&script).ok().to_owned()
}

fn delete(machine: &Machine, branch: &str) {
    let script = format!("git -C served/infra.git update-ref -d 'refs/heads/{branch}'");
    machine.shell(&script).ok();
}

fn previews(machine: &Machine) -> Vec<Value> {
    let sources = machine.run("git ls --format json").exits(0).json();
    sources[0]["Previews"].as_array().expect("a list").clone()
}

/// Waits until the preview of a branch is as expected, and returns it.
#[track_caller]
fn preview(machine: &Machine, branch: &str, key: &str, text: &str) -> Value {
    eventually_some(&format!("`{branch}` has {key} `{text}`"), || {
        let mut all = previews(machine).into_iter();
        all.find(|it| {
            it["Branch"] == branch && it[key].as_str().is_some_and(|it| it.contains(text))
        })
    })
}

/// Waits until the preview of a branch serves a word, and returns its name.
#[track_caller]
fn serves(machine: &Machine, branch: &str, commit: &str, word: &str) -> String {
    let found = preview(machine, branch, "Commit", commit);
    answers(machine, found["Urls"][0].as_str().expect("a URL"), word);
    preview(machine, branch, "State", "healthy");
    found["Preview"].as_str().expect("a name").to_owned()
}

#[track_caller]
fn answers(machine: &Machine, url: &str, word: &str) {
    eventually(&format!("{url} answers with `{word}`"), || {
        machine
            .shell(&format!("curl -fsm 5 {url}"))
            .stdout
            .contains(word)
    });
}

fn exec(machine: &Machine, stack: &str, command: &str) -> String {
    let outcome = machine.run(&format!("-p {stack} exec -T web demo {command}"));
    outcome.stdout.trim().to_owned()
}

#[track_caller]
fn lacks(machine: &Machine, stack: &str, path: &str) {
    let outcome = machine.run(&format!("-p {stack} exec -T web demo cat {path}"));
    outcome.exits(1).says("No such file");
}

fn end(machine: &Machine) {
    machine.run("git rm infra --down").ok();
    eventually("all stacks are gone", || {
        machine.run("ls -aq").ok().is_empty()
            && machine.run("git ls --format json").json().is_empty()
    });
    for volume in machine.run("volume ls -q").ok().lines() {
        machine.run(&format!("volume rm -f {volume}")).ok();
    }
}

#[test]
fn a_branch_runs_next_to_production_until_it_is_deleted() {
    skip::unless_installed(&["curl"]);
    let machine = Machine::new("preview");
    let server = GitServer::new(&machine, "127.0.0.1:3000");
    machine
        .file("keys.env", "KEY=production")
        .file("test.env", "KEY=test");
    machine.file(
        "source/preview.yaml",
        "services: {web: {environment: {ALL: 'preview:${KEY:-}${PLAIN:-}${DATABASE:-}'}}}",
    );
    let flags = "--interval 1s --env-file keys.env --env PLAIN=production";
    follow(
        &machine,
        &server,
        "volumes: delete, override_file: preview.yaml",
        flags,
    );
    for path in ["/data/row", "/state/row"] {
        exec(&machine, "shop", &format!("write {path} paid"));
    }
    let container = machine.run("-p shop ps -q").ok().to_owned();
    let receiver = Receiver::new(machine.listen("127.0.0.1:7000"), 0);
    machine.run("notify add http://127.0.0.1:7000/hook").ok();

    // The branch's own rule has no effect.
    machine.file(
        "source/orc.yaml",
        "stacks: {shop: {path: ., env: {DATABASE: branch}}}",
    );
    let attributes = "ports: ['8080:80']
    container_name: shop-web-1
    environment: {ALL: branch, LABEL: $ORC_PREVIEW}
    x-jobs: {mail: {schedule: '* * * * *', command: [demo, echo]}}";
    let commit = push(&machine, "preview/Login_1", &file("first", attributes));
    let name = serves(&machine, "preview/Login_1", &commit, "first");
    let label = exec(&machine, &name, "env LABEL");
    assert!(label.starts_with("preview-login-1-") && name == format!("shop-{label}"));
    assert_eq!(exec(&machine, &name, "env ALL"), "preview:");
    for path in ["/data/row", "/state/row"] {
        lacks(&machine, &name, path);
    }
    let urls = preview(&machine, "preview/Login_1", "Commit", &commit)["Urls"].clone();
    let url = urls[0].as_str().expect("a URL").to_owned();
    assert!(url.starts_with(&format!("http://{label}.localhost")));
    (machine.run("git ls infra").exits(0).says(&url))
        .says("previews do not publish host port 8080")
        .says("previews do not run job `mail` on its schedule");
    eventually("the URL is announced", || receiver.all().contains(&url));
    let dashboard = Dashboard::start(&machine, &["ui", "--read-only"]);
    for page in ["", "stacks/shop"] {
        let url_of_page = format!("{}{page}", dashboard.link);
        eventually("the dashboard has the URL", || {
            dashboard.ask(&url_of_page, &[]).contains(&url)
        });
    }
    drop(dashboard);

    machine
        .run("git set infra --previews --env-file test.env")
        .ok();
    eventually("the preview has its key", || {
        exec(&machine, &name, "env ALL") == "preview:test"
    });

    machine.file("served/answer", "Status: 503 Unavailable\r\n\r\n");
    machine.run("git sync").exits(1);
    answers(&machine, &url, "first");
    delete(&machine, "preview/Login_1");
    machine.shell("rm served/answer").ok();
    machine.run("git sync").ok();
    eventually("the preview and its data are gone", || {
        previews(&machine).is_empty() && !machine.run("volume ls -q").ok().contains(&label)
    });
    eventually("the removal is announced", || {
        receiver.all().contains("preview_removed")
    });

    assert_eq!(machine.run("-p shop ps -q").ok(), container);
    let rows = ["cat /data/row", "cat /state/row"];
    assert_eq!(rows.map(|it| exec(&machine, "shop", it)), ["paid", "paid"]);
    end(&machine);
    machine.run("engine stop").ok();
    machine.shows_nothing_left();
}
