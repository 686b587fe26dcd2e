//! Which containers are database servers, and what happens to one whose files are in use.

use runtime::FoundState;
use serde_json::{Value, json};

use super::adoption::found;
use super::bench::{Bench, plain};
use super::translate::{image_config, task, translate};
use crate::core::{FailureKind, Input, translate::database};

const HOME: &str = "/var/lib/postgresql";

fn image(name: &str) -> images::ImageConfig {
    let official = |command: &str, more: Value| {
        let mut config = json!({"entrypoint": ["docker-entrypoint.sh"], "cmd": [command]});
        config
            .as_object_mut()
            .unwrap()
            .extend(more.as_object().unwrap().clone());
        image_config(&config)
    };
    let variables = json!([format!("PGDATA={HOME}/18/docker")]);
    match name {
        "postgres" => official("postgres", json!({"env": variables, "volumes": [HOME]})),
        "wrapped" => image_config(&json!({"cmd": ["/start.sh"], "env": variables})),
        "mysql" => official("mysqld", json!({"volumes": ["/var/lib/mysql"]})),
        "redis" => images::ImageConfig {
            working_dir: Some("/data".to_owned()),
            ..official("redis-server", json!({}))
        },
        "custom" => image_config(&json!({"cmd": ["redis-server", "--dir", "/db"]})),
        _ => official("serve", json!({})),
    }
}

/// Returns the directory that a container serves, and the program whose lock it takes.
fn served(name: &str, target: &str, mut more: Value) -> String {
    let mount =
        |source: &str, target: &str| json!({"type": "bind", "source": source, "target": target});
    more["volumes"] = json!([
        mount("/srv/dumps", &format!("{HOME}/backups")),
        mount("/srv/db", target)
    ]);
    let config = translate(&task(more), &image(name)).unwrap();
    let origin = crate::core::Origin::from_labels(&config.labels).unwrap();
    let directory = origin
        .database
        .map(|db| format!("{}:{}", db.mount, db.inner));
    let lock = config
        .directory_lock
        .map(|lock| format!(" {}", lock.program));
    directory.into_iter().chain(lock).collect()
}

#[test]
fn a_server_is_known_by_its_command_and_its_directory_by_its_settings() {
    let (usual, none) = ("/var/lib/postgresql:18/docker postgres", json!({}));
    let command = |words: &[&str]| json!({"command": words});
    let script = |text: &str| json!({"entrypoint": ["/bin/sh", "-ec"], "command": [text]});
    let shared_variable = json!({"environment": {"PGDATA": "/data/postgres"}});
    for (image, target, more, expected) in [
        ("postgres", HOME, none.clone(), usual),
        ("postgres", "/unrelated", none.clone(), usual),
        ("postgres", HOME, command(&["-c", "fsync=off"]), usual),
        (
            "postgres",
            HOME,
            command(&["/usr/bin/postgres", "--single"]),
            usual,
        ),
        (
            "postgres",
            HOME,
            script("chown postgres /x && exec gosu postgres postgres"),
            usual,
        ),
        (
            "postgres",
            HOME,
            command(&["postgres", "-D", "/etc/postgresql"]),
            usual,
        ),
        (
            "postgres",
            "/pg",
            command(&["postgres", "-D", "/pg/a"]),
            "/pg:a postgres",
        ),
        (
            "postgres",
            "/data",
            shared_variable.clone(),
            "/data:postgres postgres",
        ),
        ("postgres", HOME, command(&["--version"]), ""),
        ("postgres", "/x", command(&["postgres", "--version"]), ""),
        ("postgres", "/x", command(&["psql", "-U", "postgres"]), ""),
        (
            "postgres",
            "/x",
            script("gosu postgres pg_dump postgres | gzip"),
            "",
        ),
        (
            "postgres",
            "/x",
            json!({"entrypoint": ["gosu"], "command": ["postgres", "psql"]}),
            "",
        ),
        ("postgres", HOME, script("pg_ctl -w start; sleep 5"), usual),
        (
            "postgres",
            HOME,
            command(&["timeout", "3", "docker-entrypoint.sh", "postgres"]),
            usual,
        ),
        ("postgres", "/x", command(&["pg_ctl", "status"]), ""),
        ("redis", "/data", command(&["--dir", "/tmp"]), ""),
        (
            "postgres",
            HOME,
            script("if true; then exec postgres; fi"),
            usual,
        ),
        (
            "postgres",
            HOME,
            json!({"entrypoint": ["/init.sh"], "command": ["postgres"]}),
            usual,
        ),
        (
            "postgres",
            HOME,
            json!({"entrypoint": ["/own"]}),
            "/var/lib/postgresql:18/docker /own",
        ),
        ("postgres", "/x", json!({"tmpfs": [HOME]}), ""),
        (
            "postgres",
            HOME,
            json!({"labels": {"orc.many-writers": "true"}}),
            "/var/lib/postgresql:18/docker",
        ),
        (
            "wrapped",
            HOME,
            none.clone(),
            "/var/lib/postgresql:18/docker /start.sh",
        ),
        (
            "redis",
            "/data",
            command(&["--appendonly", "yes"]),
            "/data: redis-server",
        ),
        (
            "redis",
            "/kv",
            command(&["valkey-server", "--dir", "/kv"]),
            "/kv: redis-server",
        ),
        (
            "redis",
            "/data",
            command(&["/start.sh"]),
            "/data: docker-entrypoint.sh /start.sh",
        ),
        ("custom", "/db", command(&["/start"]), "/db: /start"),
        ("redis", "/data", command(&["redis-cli"]), ""),
        ("redis", "/data", command(&["/usr/local/bin/redis-cli"]), ""),
        ("redis", "/data", command(&["/bin/sleep", "infinity"]), ""),
        (
            "redis",
            "/app",
            json!({"command": ["/work.sh"], "working_dir": "/app"}),
            "",
        ),
        (
            "postgres",
            "/pg",
            command(&["-D", "/etc", "-c", "data_directory=/pg/a"]),
            "/pg:a postgres",
        ),
        ("mysql", "/sql", command(&["--datadir=/sql"]), "/sql:"),
        ("app", HOME, none.clone(), ""),
        ("app", "/data", shared_variable, ""),
    ] {
        assert_eq!(
            served(image, target, more.clone()),
            expected,
            "{image} {more}"
        );
    }
}

#[test]
fn the_server_in_a_container_of_an_earlier_release_is_recognized() {
    for (command, is_server) in [("postgres", true), ("psql", false)] {
        let mut config =
            translate(&task(json!({"command": [command]})), &image("postgres")).unwrap();
        config.directory_lock = None;
        assert_eq!(database::of_container(&config).is_some(), is_server);
    }
}

#[test]
fn a_refused_server_starts_only_on_request_even_after_a_restart_of_the_agent() {
    let mut service = plain();
    service["volumes"] = json!([{"type": "bind", "source": "/srv/db", "target": HOME}]);
    let mut first = Bench::new();
    first.task("web", 1, service.clone());
    first.complete();
    first.work_until("start 1");
    first.fail("start 1", "in use", FailureKind::InUse);
    first.clear();
    first.pass(600_000);
    assert!(!first.has_seen("start 1"));

    let (mut bench, inventory) = found(service, FoundState::Created);
    bench.assigned.tasks = first.assigned.tasks.clone();
    bench.give(Input::Found(Box::new(inventory)));
    bench.up();
    bench.pass(600_000);
    assert!(!bench.has_seen("start 1"));
    bench.change(1, |task| task.generation += 1);
    bench.work();
    assert!(bench.has_seen("start 1"));
}

#[test]
fn a_server_whose_files_another_node_serves_waits_for_the_next_request() {
    let mut service = plain();
    service["command"] = json!(["postgres", "-D", HOME]);
    service["volumes"] = json!([{"type": "bind", "source": "/srv/db", "target": HOME}]);
    let mut bench = Bench::new();
    bench.task("web", 1, service);
    bench.change(1, |task| task.refused_generation = Some(task.generation));
    bench.complete();
    bench.work();
    bench.pass(600_000);
    assert!(!bench.has_seen("start 1"));
    bench.change(1, |task| task.generation += 1);
    bench.work();
    assert!(bench.has_seen("start 1"));
}
