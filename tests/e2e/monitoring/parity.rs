//! The dashboard and the command line show the same states, plans, warnings and refusals.

use serde_json::Value;

use crate::data::demo;
use crate::jobs::add_directory;
use crate::support::{Cluster, Dashboard, GitServer, Machine, eventually};

const SHOP: &str = "name: shop
x-all: &all {image: orc/demo, command: demo sleep, stop_grace_period: 0s}
volumes: {data: , more: }
services:
  db:
    <<: *all
    volumes: ['data:/data']
    x-backup: {to: vault, schedule: '0 0 29 2 *'}
    x-jobs: {report: {command: demo echo done}}
  web: {<<: *all, depends_on: {db: {condition: service_started, restart: true}}, x-routes: [shop.localhost:80]}
  once: {<<: *all, command: demo exit 0}
  broken: {<<: *all, command: demo exit 2, profiles: [broken]}
";

/// Commands that lead to a state, the service that has it, its word in the dashboard, and what `orc why` says.
const STATES: [(&str, &str, &str, &str); 6] = [
    ("", "web", "running", "web-1 is running"),
    ("", "once", "completed", "once-1 has completed"),
    ("pause web", "web", "paused", "web-1 is paused"),
    (
        "unpause web; stop web",
        "web",
        "stopped",
        "web is not requested to run",
    ),
    (
        "up -d --no-deps broken",
        "broken",
        "failing",
        "broken-1 has exited",
    ),
    (
        "start web; scale web=2",
        "web",
        "running",
        "web-2 is running",
    ),
];

/// Commands that lead to a state, a command with the form of the same action, and a text that both must show.
const ACTIONS: [(&str, &str, &str, &str); 21] = [
    ("", "stop web", "stop&name=web", "stop  web-1"),
    ("", "stop", "stop-stack", "stop  db-1"),
    ("", "restart db", "restart&name=db", "restart  web-1"),
    ("", "start db", "start&name=db", "nothing to do"),
    ("", "stop absent", "stop&name=absent", "no such service"),
    ("", "maintenance off", "maintenance-off", "nothing to do"),
    (
        "",
        "maintenance on --allow x",
        "maintenance-on&allow=x",
        "not an IP address",
    ),
    (
        "",
        "maintenance on -m soon --allow 10.0.0.0/8",
        "maintenance-on&message=soon&allow=10.0.0.0/8",
        "close  http://shop.localhost",
    ),
    (
        "maintenance on",
        "maintenance off",
        "maintenance-off",
        "open  http://shop.localhost",
    ),
    ("pause web", "start web", "start&name=web", "paused"),
    ("", "unpause web", "unpause&name=web", "unpause  web-1"),
    (
        "unpause web; stop",
        "start web",
        "start&name=web",
        "start  db-1",
    ),
    (
        "",
        "scale web=3",
        "scale&name=web&replicas=3",
        "scaling starts it",
    ),
    (
        "start",
        "job run db/report",
        "run&name=shop/db/report",
        "run  db/report",
    ),
    (
        "",
        "job run db/backup",
        "run&name=shop/db/backup",
        "saves `shop_data`",
    ),
    ("", "rollback r1", "rollback&name=r1", "nothing to do"),
    ("", "rollback r9", "rollback&name=r9", "r9"),
    (
        "backup run db",
        "backup restore db BACKUP",
        "restore&name=db/BACKUP",
        "files in `shop_data`",
    ),
    (
        "-f second.yaml up -d --remove-orphans",
        "rollback r1",
        "rollback&name=r1",
        "without what it has written to `shop_more`",
    ),
    (
        "volume rm shop_data",
        "trash restore ENTRY",
        "undelete&name=ENTRY",
        "as shop_data",
    ),
    ("down", "start", "start-stack", "has no containers"),
];

fn words(text: &str) -> String {
    Vec::from_iter(text.split_whitespace()).join(" ")
}

fn run_all(machine: &Machine, commands: &str) {
    for command in commands.split_terminator("; ") {
        let outcome = machine.run(command);
        assert!(
            outcome.code == 0 || command.ends_with("broken"),
            "{outcome}"
        );
    }
}

/// Checks that the dry run of a command prints exactly the plan or the refusal of an action, which includes a text.
#[track_caller]
fn assert_same_plan(
    machine: &Machine,
    dashboard: &Dashboard<'_>,
    command: &str,
    form: &str,
    text: &str,
) {
    // Only its name selects the stack, because the dashboard has no Compose file either.
    let command_line = format!("cd / && {} -p shop --dry-run {command}", machine.orc_path());
    let printed = machine.shell(&command_line);
    let shown = match dashboard.post("plan", &format!("stack=shop&action={form}")) {
        Ok(plan) => {
            let texts = |name: &str| {
                let texts = plan[name].as_array().expect("a list").iter();
                Vec::from_iter(texts.filter_map(Value::as_str).map(str::to_owned))
            };
            assert_eq!(printed.ok(), texts("steps").join("\n"), "{command}");
            let messages = [texts("notes"), texts("warnings")].concat();
            assert_eq!(
                printed.stderr.lines().count(),
                messages.len(),
                "{plan} {printed}"
            );
            for message in &messages {
                printed.says(message);
            }
            [texts("steps"), messages].concat().join("\n")
        }
        Err(refusal) => {
            let message = match printed.exits(1).stderr.trim_end().split_once("\nhint: ") {
                Some((error, hint)) => format!("{error} ({hint})"),
                None => printed.stderr.clone(),
            };
            assert_eq!(words(&message), format!("error: {refusal}"), "{command}");
            refusal
        }
    };
    assert!(shown.contains(text), "`{command}` shows: {shown}");
}

fn shop(name: &str) -> Machine {
    let machine = Machine::new(name);
    add_directory(&machine, "vault");
    machine
        .run("route set --http-port 8080 --https-port 8443")
        .ok();
    machine.file("second.yaml", &SHOP.replace("data:/data", "more:/data"));
    machine.compose(SHOP).run("up -d").ok();
    machine
}

#[test]
#[ignore = "slow"]
fn each_state_and_each_action_is_the_same_as_on_the_command_line() {
    let machine = shop("parity");
    demo(&machine, "db", "write /data/row x").ok();
    let dashboard = Dashboard::start(&machine, &["ui"]);
    for (commands, service, word, explanation) in STATES {
        run_all(&machine, commands);
        eventually(&format!("`{service}` is {word}"), || {
            let page = dashboard.page(&format!("stacks/shop?service={service}"));
            let row = page
                .split_once("<tr class=\"service\">")
                .map_or("", |(_, row)| row);
            let badge = row.split_once("</span>").map_or("", |(badge, _)| badge);
            badge.ends_with(&format!(">{word}"))
                && machine
                    .run(&format!("why {service}"))
                    .stdout
                    .contains(explanation)
        });
    }
    run_all(&machine, "down --remove-orphans -v broken; down; up -d");

    for (commands, command, form, text) in ACTIONS {
        run_all(&machine, commands);
        let [mut command, mut form] = [command, form].map(str::to_owned);
        for (word, listing) in [("BACKUP", "backup ls db"), ("ENTRY", "trash ls")] {
            if command.contains(word) {
                let found = machine.run(&format!("{listing} --format json")).json();
                let id = found[0]["ID"].as_str().expect("an ID");
                (command, form) = (command.replace(word, id), form.replace(word, id));
            }
        }
        assert_same_plan(&machine, &dashboard, &command, &form, text);
    }
}

#[test]
#[ignore = "slow"]
fn drains_and_the_rules_of_a_source_are_the_same_as_on_the_command_line() {
    let cluster = Cluster::new("parity-cluster", 1);
    let n1 = cluster.on(1);
    let server = GitServer::local(n1);
    let web = "deploy: {placement: {constraints: [node.hostname == n2]}}";
    server.push(&crate::data::stack(&[("web", web)]), "Start");
    n1.run(&format!("git add {}", server.url)).ok();
    let dashboard = Dashboard::start(n1, &["ui"]);
    for (command, form, text) in [
        ("node drain n2", "drain&name=n2", "evict  shop/web-1"),
        ("node drain n7", "drain&name=n7", "n7"),
        ("node activate n2", "activate&name=n2", "nothing to do"),
    ] {
        assert_same_plan(n1, &dashboard, command, form, text);
    }
    let refusal = dashboard
        .act("action=stop&stack=shop&name=web")
        .unwrap_err();
    let (reason, _) = refusal.split_once(" (").unwrap_or((&refusal, ""));
    n1.run("-p shop stop web").exits(1).says(reason);
}

#[test]
#[ignore = "slow"]
fn an_action_runs_only_with_the_plan_that_the_user_has_seen() {
    let machine = shop("parity-changed");
    let dashboard = Dashboard::start(&machine, &["ui"]);
    let confirm = |plan: &Value| {
        let digest = plan["digest"].as_str().expect("a digest");
        dashboard.post(
            "actions",
            &format!("action=stop&stack=shop&name=web&plan={digest}"),
        )
    };
    let plan = || {
        dashboard
            .post("plan", "action=stop&stack=shop&name=web")
            .unwrap()
    };
    let outdated = plan();
    machine.run("scale web=2").ok();
    assert!(
        confirm(&outdated)
            .unwrap_err()
            .contains("the plan has changed")
    );
    assert_eq!(super::running(&machine), 3);
    assert_eq!(confirm(&plan()).unwrap()["text"], "web has stopped.");
    assert_eq!(super::running(&machine), 1);
}
