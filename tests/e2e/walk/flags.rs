//! Runs each command of Docker Compose with each flag of its help, before and after the name of a service.

use std::collections::BTreeSet;
use std::time::Instant;

use super::file::{IMAGE, SERVICES};
use super::side::{DELAY, Side, State};
use crate::support::{Machine, Outcome, eventually_some};

/// Commands that run until a signal ends them, and those that only convert or publish the file.
const UNTRIED_COMMANDS: [&str; 6] = ["attach", "bridge", "events", "publish", "wait", "watch"];
const UNTRIED_FLAGS: [&str; 5] = [
    // These keep a command from ending.
    "logs --follow",
    "up --watch",
    // Docker cannot give all capabilities on a host that lacks some.
    "exec --privileged",
    // This needs a registry.
    "pull --dry-run",
    // Compose fails, because its dry run does not find the containers.
    "start --dry-run",
];

/// A value for each flag that takes one. The first match counts.
const VALUES: [(&str, &str); 43] = [
    ("build --memory", "1g"),
    ("config --hash", "web"),
    ("ls --filter", "name=work"),
    ("--ansi", "never"),
    ("--attach", "web"),
    ("--author", "someone"),
    ("--build-arg", "A=1"),
    ("--builder", "default"),
    ("--cap-add", "NET_RAW"),
    ("--cap-drop", "NET_RAW"),
    ("--change", "USER=1"),
    ("--entrypoint", "/bin/flock"),
    ("--env", "STAGE=flag"),
    ("--env-file", "other.env"),
    ("--env-from-file", "other.env"),
    ("--exit-code-from", "web"),
    ("--file", "compose.yaml"),
    ("--filter", "status=running"),
    ("--format", "json"),
    ("--label", "a=b"),
    ("--message", "text"),
    ("--name", "named"),
    ("--no-attach", "db"),
    ("--output", "written"),
    ("--policy", "missing"),
    ("--profile", "extra"),
    ("--progress", "plain"),
    ("--project-directory", "."),
    ("--project-name", "work"),
    ("--protocol", "tcp"),
    ("--provenance", "false"),
    ("--publish", "8099:80"),
    ("--pull", "never"),
    ("--rmi", "local"),
    ("--scale", "web=2"),
    ("--signal", "SIGCONT"),
    ("--sbom", "false"),
    ("--ssh", "default"),
    ("--status", "running"),
    ("--user", "7"),
    ("--volume", "/extra"),
    ("--workdir", "/data"),
    ("--", "1"),
];

/// Prints the arguments, a variable, the working directory and the user.
const REPORT: &str =
    "while read name uid rest; do [ $name = Uid: ] && break; done </proc/self/status
echo received \"$*\" $STAGE $PWD $uid
";

fn file() -> String {
    format!(
        "x-all: &all {{image: {IMAGE}, stop_signal: SIGKILL, volumes: ['./report:/report']}}
services:
  db: &db {{<<: *all, command: [/bin/sleep, '9999'], network_mode: none}}
  web: {{<<: *db, depends_on: [db]}}
  tool: {{<<: *all, entrypoint: [/bin/sh, /report], environment: [STAGE], profiles: [extra]}}
"
    )
}

/// Returns the flags that let a command end, its first argument, and the others.
fn arguments(command: &str) -> (&'static str, &'static str, &'static str) {
    match command {
        "commit" => ("", "web", "localhost/committed"),
        "cp" => ("", "report", "web:/copied"),
        "exec" => ("-T", "web", "/bin/sh /report"),
        "export" => ("-o exported", "web", ""),
        "ls" | "version" => ("", "", ""),
        "port" => ("", "web", "80"),
        "rm" => ("-f", "web", ""),
        "run" => ("-T", "tool", "first"),
        "scale" => ("", "web=2", ""),
        "stats" => ("--no-stream", "web", ""),
        "up" => ("-d", "web", ""),
        _ => ("", "web", ""),
    }
}

/// Returns each spelling of each flag in a help text, with a value if it needs one.
fn flags(command: &str, help: &str) -> Vec<String> {
    let mut all = Vec::new();
    for line in help
        .lines()
        .filter(|line| line.starts_with("  -") || line.starts_with("      --"))
    {
        // Two spaces separate `-t, --timeout int` from its description.
        let definition = line.trim_start().split("  ").next().unwrap_or_default();
        let (short, rest) = definition.split_once(", ").unzip();
        let mut words = rest.unwrap_or(definition).split(' ');
        let long = words.next().unwrap_or_default();
        let full = format!("{command} {long}");
        let is_meant = |(name, _): &&(&str, &str)| [long, &full, "--"].contains(name);
        let value = words.next().and(VALUES.iter().find(is_meant));
        let value = value.map_or("", |(_, value)| value);
        if !UNTRIED_FLAGS.contains(&&*full) {
            all.extend(
                short
                    .into_iter()
                    .chain([long])
                    .map(|flag| format!("{flag} {value}")),
            );
        }
    }
    all
}

/// Returns the command lines to try.
fn lines(docker: &Side<'_>) -> Vec<String> {
    let help = docker.run("--help").stdout;
    let listed = help
        .lines()
        .filter_map(|line| line.strip_prefix("  ")?.split(' ').next());
    let commands = listed.filter(|word| word.starts_with(char::is_alphabetic));
    let mut lines = Vec::new();
    for command in commands.filter(|command| !UNTRIED_COMMANDS.contains(command)) {
        let (needed, service, rest) = arguments(command);
        for flag in flags(command, &docker.run(&format!("{command} --help")).stdout) {
            lines.push(format!("{command} {needed} {flag} {service} {rest}"));
            // `exec` would take it for the program.
            lines.push(match command {
                "exec" => format!("{command} {needed} {service} {rest} {flag}"),
                _ => format!("{command} {needed} {service} {flag} {rest}"),
            });
        }
    }
    for flag in flags("", &help) {
        lines.extend([
            format!("{flag} run -T --rm tool"),
            format!("{flag} stop web"),
        ]);
    }
    let normal = lines
        .iter()
        .map(|line| Vec::from_iter(line.split_whitespace()).join(" "));
    let mut unique = Vec::from_iter(BTreeSet::from_iter(normal));
    // Compose's `down --rmi` can fail on a committed image, which it removes twice.
    unique.sort_by_key(|line| line.starts_with("commit"));
    assert!(unique.len() > 300, "the help has another format");
    unique
}

/// Lists the containers, with what has happened to each since an earlier state. The names of one-offs are random.
fn describe(state: &State, before: &State) -> Vec<String> {
    let describe = |(name, container): (&String, &super::side::Container)| {
        let old = before
            .containers
            .get(name)
            .filter(|old| old.id == container.id);
        let is_kept = old.map(|old| old.pid == container.pid);
        let name = match container.is_one_off {
            true => SERVICES[container.service],
            false => name,
        };
        format!("{name} {} kept: {is_kept:?}", container.state)
    };
    let mut all = Vec::from_iter(state.containers.iter().map(describe));
    all.sort();
    all
}

/// Returns what the program in the container has printed.
fn received(outcome: &Outcome) -> Option<&str> {
    outcome
        .stdout
        .lines()
        .find(|line| line.starts_with("received"))
}

/// Returns a report for each command line that ends differently.
pub(super) fn differences(orc: &Machine, docker: &Machine) -> Vec<String> {
    let sides = [
        (Side::orc(orc), "compose "),
        (Side::compose(docker, "/run/docker.sock"), ""),
    ];
    let run = |line: &str| {
        std::thread::scope(|threads| {
            let both = sides
                .each_ref()
                .map(|(side, prefix)| threads.spawn(move || side.run(&format!("{prefix}{line}"))));
            both.map(|thread| thread.join().expect("it runs"))
        })
    };
    let states = || sides.each_ref().map(|(side, _)| side.state());
    let restore = || {
        for line in ["down -v --remove-orphans", "up -d"] {
            run(line).iter().for_each(|outcome| _ = outcome.ok());
        }
        states()
    };
    for (side, _) in &sides {
        (side.machine.compose(&file()).file("report", REPORT)).file("other.env", "STAGE=file\n");
        side.prepare("");
    }
    let (mut before, mut differences) = (restore(), Vec::new());
    for line in lines(&sides[1].0) {
        let (outcomes, start) = (run(&line), Instant::now());
        let results = eventually_some("both sides are compared", || {
            let now = states();
            let results = [0, 1].map(|side| {
                let outcome = &outcomes[side];
                (
                    outcome.code == 0,
                    received(outcome),
                    describe(&now[side], &before[side]),
                )
            });
            (results[0] == results[1] || start.elapsed() > DELAY).then_some(results)
        });
        if results[0] != results[1] {
            differences.push(format!(
                "{line}: {results:#?}\n{}\n{}",
                outcomes[0], outcomes[1]
            ));
        }
        if (0..2).any(|side| results[side].2 != describe(&before[side], &before[side])) {
            before = restore();
        }
    }
    run("down -v --remove-orphans");
    differences
}
