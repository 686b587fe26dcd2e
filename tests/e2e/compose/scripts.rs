//! What scripts read from Compose's output, and expect of its commands.

use super::{STACK, compose};
use crate::support::{Machine, Outcome, eventually};

#[test]
#[ignore = "slow"]
fn orc_called_as_docker_compose_behaves_like_it() {
    let machine = Machine::new("called-compose");
    machine.compose(STACK);
    let program = machine.work().join("docker-compose");
    std::os::unix::fs::symlink(crate::support::program(), &program).expect("create a link");
    let compose = |script: &str| machine.shell(&format!("./docker-compose {script}"));
    compose("up -d --quiet-pull --no-build --parallel 4").ok();
    compose("ps -a")
        .exits(0)
        .says("NAME")
        .says("shop-web-1")
        .says("\"demo serve\"");
    compose("--compatibility --verbose ps")
        .exits(0)
        .says("shop-web-1");
    compose("version").exits(0).says("Docker Compose version v");
    compose("--version")
        .exits(0)
        .says("Docker Compose version v");
    assert!(
        compose("version --short")
            .ok()
            .starts_with(|first: char| first.is_ascii_digit())
    );
    let version = compose("version -f json").json().remove(0);
    assert!(
        version["version"]
            .as_str()
            .is_some_and(|version| version.starts_with('v')),
        "{version}"
    );
    let silent = machine
        .orc_command(&["up", "-d"])
        .env("COMPOSE_STATUS_STDOUT", "1")
        .output();
    let silent = Outcome::new("up -d".to_owned(), &silent.expect("it runs"));
    assert!(
        silent.stdout.contains("shop_default") && silent.stderr.is_empty(),
        "{silent}"
    );
    compose("down -v").ok();
    machine.leaves_nothing();
}

/// Runs a command with `--progress json`, and returns the sorted events that announce a change.
fn changes(machine: &Machine, line: &str) -> Vec<String> {
    let outcome = compose(machine, &format!("--progress json {line}"));
    assert_eq!(outcome.ok(), "");
    let parse = |line: &str| line.parse::<serde_json::Value>().expect("only JSON lines");
    let events = outcome.stderr.lines().map(parse);
    let working = events.filter(|event| event["status"] == "Working");
    let text = |event: serde_json::Value| format!("{} {}", event["id"], event["text"]);
    let mut all = Vec::from_iter(working.map(|event| text(event).replace('"', "")));
    all.sort();
    all
}

#[test]
fn events_name_each_change_and_a_dry_run_predicts_them() {
    let machine = Machine::new("compose-events");
    machine.compose(STACK).run("pull").ok();
    let check = |line: &str, expected: &[&str]| {
        let container = |event: &&str| match event.contains(' ') {
            true => (*event).to_owned(),
            false => format!("Container shop-web-1 {event}"),
        };
        let expected = Vec::from_iter(expected.iter().map(container));
        let planned = changes(&machine, &format!("--dry-run {line}"));
        assert_eq!(planned, expected, "--dry-run {line}");
        assert_eq!(changes(&machine, line), expected, "{line}");
    };
    let (network, volume) = ("Network shop_default", "Volume shop_data");
    let created = [format!("{network} Creating"), format!("{volume} Creating")];
    check("up -d", &["Creating", "Starting", &created[0], &created[1]]);
    check("up -d", &[]);
    compose(&machine, "up -d").says(" Container shop-web-1 Running");
    machine.compose(&STACK.replace("init: true", "init: true, hostname: new"));
    check("up -d", &["Recreate", "Starting"]);
    check("restart", &["Restarting"]);
    check("stop", &["Stopping"]);
    check("start", &["Starting"]);
    check("kill", &["Killing"]);
    check("rm -fv", &["Removing"]);
    eventually("the anonymous volume is deleted", || {
        machine.run("volume ls -q").ok() == "shop_data"
    });
    let removed = [format!("{network} Removing"), format!("{volume} Removing")];
    check("down -v", &[&removed[0], &removed[1]]);
    check("down -v", &[]);

    machine.compose("services: {web: {imgae: a}}");
    let failed = compose(&machine, "--progress json up -d");
    let error: serde_json::Value = failed.exits(1).stderr.parse().expect("one JSON line");
    assert_eq!(error["error"], true);
    machine.compose(STACK);
    machine.leaves_nothing();
}

#[test]
fn ps_lists_containers_with_the_ids_of_the_docker_api() {
    let machine = Machine::new("compose-ids");
    machine.compose(STACK);
    compose(&machine, "create").ok();
    assert_eq!(compose(&machine, "ps -q web").ok(), "");
    let id = compose(&machine, "ps -aq web").ok().to_owned();
    compose(&machine, "start").ok();
    assert_eq!(compose(&machine, "ps -q web").ok(), id);
    machine.run(&format!("inspect {id}")).says("shop-web-1");
    assert_eq!(id.len(), 64);
    assert_eq!(compose(&machine, "ps --format {{.ID}}").ok(), &id[..12]);
    let table = compose(&machine, "ps").stdout;
    let row = table.lines().last().expect("a row");
    assert!(
        row.starts_with("shop-web-1   orc/demo   ") && row.ends_with("   "),
        "{row:?}"
    );
    assert_eq!(compose(&machine, "run -d web demo sleep").ok().len(), 64);
    compose(&machine, "down -v -t 0").ok();
    machine.leaves_nothing();
}

#[test]
#[ignore = "slow"]
fn anonymous_volumes_are_deleted_only_on_request() {
    let machine = Machine::new("compose-anonymous");
    machine.compose(STACK).file("marker", "");
    machine.run("docker env").ok();
    let api = |request: &str| {
        let curl = "curl -fsSG --unix-socket $ORC_DATA_DIR/run/docker.sock -X";
        machine.shell(&format!("{curl} {request}")).ok().to_owned()
    };
    let remove = |flags: &str| {
        _ = api(&format!(
            "DELETE 'http://docker/containers/shop-web-1?force=1{flags}'"
        ))
    };
    let prune = |objects: &str, filters: &str| {
        api(&format!(
            "POST http://docker/{objects}/prune --data-urlencode 'filters={{{filters}}}'"
        ));
    };
    let has_marker = |path: &str| {
        compose(&machine, "up -d").ok();
        compose(&machine, &format!("exec web demo cat {path}/marker")).code == 0
    };
    let keeps_cache = |action: &dyn Fn()| {
        compose(&machine, "up -d").ok();
        compose(&machine, "cp marker web:/cache").ok();
        action();
        has_marker("/cache")
    };
    compose(&machine, "up -d").ok();
    compose(&machine, "cp marker web:/data").ok();
    let down = || _ = compose(&machine, "down").ok();
    let count = || machine.run("volume ls -q").ok().lines().count();
    let in_use = count();
    assert!(keeps_cache(&|| prune("volumes", "")));
    assert!(!keeps_cache(&|| _ = compose(&machine, "up -d -V").ok()));
    assert!(!keeps_cache(&|| remove("&v=1")));
    eventually("the old volumes are deleted", || count() == in_use);
    assert!(!keeps_cache(&|| remove("")));
    assert_eq!(count(), in_use + 1);
    let all = r#""all":["true"]"#;
    assert!(!keeps_cache(&|| {
        down();
        prune("volumes", all);
    }));
    assert!(
        has_marker("/data"),
        "a named volume needs the project's label"
    );

    compose(&machine, "stop").ok();
    let label = r#""label":["com.docker.compose.project=shop"]"#;
    prune("containers", label);
    prune("networks", label);
    prune("volumes", &format!("{label},{all}"));
    assert_eq!(machine.run("volume ls -q").ok(), "");
    machine.run("network ls").never_says("shop_default");
}

#[test]
fn a_script_deploys_by_adding_a_replica_and_removing_the_first() {
    let machine = Machine::new("compose-rollout");
    machine.file("marker", "").run("docker env").ok();
    let add = |release: u32, command: &str| {
        machine.compose(&format!(
            "name: shop
services:
  web:
    {{image: orc/demo, command: {command}, init: true, environment: [RELEASE={release}], volumes: [/cache],
     healthcheck: {{test: [CMD, demo, echo], interval: 100ms}}}}"
        ));
        compose(&machine, "up -d --no-recreate --scale web=2").ok();
    };
    let api = |method: &str, path: &str| {
        let curl = "curl -fsS --unix-socket $ORC_DATA_DIR/run/docker.sock";
        machine.shell(&format!(
            "{curl} -X {method} http://docker/containers/{path}"
        ))
    };
    let ids = || Vec::from_iter(compose(&machine, "ps -aq").ok().lines().map(str::to_owned));
    for release in 1..=3 {
        add(release, "demo sleep");
        api("DELETE", &format!("{}?force=1", ids()[0])).ok();
        compose(&machine, "exec web demo env").says(&format!("RELEASE={release}"));
        compose(&machine, "exec web demo cat /cache/marker").exits(1);
        compose(&machine, "cp marker web:/cache").ok();
    }
    compose(&machine, "down").ok();
    compose(&machine, "up -d").ok();
    compose(&machine, "ps").says("shop-web-1");
    compose(&machine, "exec web demo cat /cache/marker").exits(1);
    add(4, "demo cat /missing");
    eventually("the crashed replica is unhealthy", || {
        let details = api("GET", &format!("{}/json", ids()[1])).json();
        details[0]["State"]["Health"]["Status"] == "unhealthy"
    });
    // The script rejects the release, so no further replica may get it.
    api("DELETE", &format!("{}?force=1", ids()[1])).ok();
    eventually("the release is withdrawn", || {
        machine
            .run("history")
            .ok()
            .contains("all new replicas of `web` were removed")
    });
    machine.run("-p shop scale web=2").ok();
    for id in ids() {
        api("GET", &format!("{id}/json")).says("RELEASE=3");
    }
    machine.leaves_nothing();
}

#[test]
fn a_failed_up_starts_nothing_afterward() {
    let machine = Machine::new("compose-failed");
    let file = "name: shop
services:
  db:
    image: orc/demo
    command: demo sleep
    init: true
    healthcheck: {test: [CMD, demo, cat, /ready], interval: 100ms, retries: 1}
  migrate:
    image: orc/demo
    command: demo echo migrated
    depends_on: {db: {condition: service_healthy}}";
    machine.compose(&format!(
        "{file}\n  typo: {{image: missing, pull_policy: never}}"
    ));
    compose(&machine, "up -d").exits(1).says("missing");
    assert_eq!(machine.run("ps -aq").ok(), "");

    machine.compose(file).file("ready", "");
    let recover = || {
        machine.run("cp ready db:/").ok();
        machine.run("up -d --wait db").code == 0
    };
    compose(&machine, "up -d")
        .exits(1)
        .says("`migrate` will not start");
    eventually("the database is healthy", recover);
    assert_eq!(machine.container("migrate")["State"], "created");

    compose(&machine, "up -d --force-recreate").exits(1);
    compose(&machine, "start").exits(1);
    eventually("the database is healthy", recover);
    machine.run("why migrate").never_says("should be running");
    assert_eq!(machine.container("migrate")["State"], "created");

    machine.run("down").ok();
    machine
        .run("up -d")
        .exits(1)
        .says("`migrate` will not start");
    eventually("the database is healthy", recover);
    assert_eq!(machine.container("migrate")["State"], "created");
    machine.run("up -d").ok();
    eventually("the migration has run", || {
        machine.run("logs migrate").ok().contains("migrated")
    });
    machine.run("down").ok();
    machine.leaves_nothing();
}

#[test]
#[ignore = "slow"]
fn a_container_that_a_failed_up_has_left_survives_stop_and_start() {
    let machine = Machine::new("compose-left");
    machine.run("docker env").ok();
    let deploy = |code: u32| {
        machine.compose(&format!(
            "name: shop
services:
  migrate: {{image: orc/demo, command: demo exit {code}}}
  web:
    {{image: orc/demo, command: demo sleep, init: true, environment: [CODE={code}],
     depends_on: {{migrate: {{condition: service_completed_successfully}}}}}}"
        ));
        compose(&machine, "up -d")
    };
    deploy(0).ok();
    eventually("the first revision has succeeded", || {
        machine.run("history").ok().contains("succeeded")
    });
    compose(&machine, "exec web demo write /file kept").ok();
    deploy(3)
        .exits(1)
        .says("`web` will keep the previous version");
    compose(&machine, "stop").ok();
    compose(&machine, "start").exits(1).says("`migrate`");
    let curl = "curl -fsS --unix-socket $ORC_DATA_DIR/run/docker.sock -X POST";
    machine
        .shell(&format!("{curl} http://docker/containers/shop-web-1/start"))
        .ok();
    compose(&machine, "restart web").ok();
    assert_eq!(compose(&machine, "exec web demo cat /file").ok(), "kept");
    machine.run("rollback").ok();
    assert_eq!(compose(&machine, "exec web demo cat /file").ok(), "kept");

    // Here the update removes the old container, because nobody has started it again.
    compose(&machine, "stop").ok();
    deploy(4).exits(1).never_says("previous version");
    compose(&machine, "start").exits(1);
    machine.leaves_nothing();
}

#[test]
fn the_docker_api_starts_a_container_before_its_dependency() {
    let machine = Machine::new("compose-start-order");
    machine.compose(
        "name: shop
services:
  db: {image: orc/demo, command: demo sleep, init: true}
  web: {image: orc/demo, command: demo sleep, init: true, depends_on: [db]}",
    );
    machine.run("docker env").ok();
    let post = |path: &str| {
        let curl = "curl -fsS -m 20 --unix-socket $ORC_DATA_DIR/run/docker.sock -X POST";
        let url = format!("http://docker/containers/shop-{path}");
        machine.shell(&format!("{curl} {url}")).ok();
    };
    let status = |line: &str| {
        machine
            .run(&format!("{line} --format {{{{.Status}}}}"))
            .ok()
            .to_owned()
    };
    compose(&machine, "up -d").ok();
    for path in ["web-1/stop", "db-1/stop", "web-1/start"] {
        post(path);
    }
    assert_eq!(machine.container("web")["State"], "running");
    assert_eq!(status("compose ls"), "running(1)");
    assert_eq!(status("compose ls -a"), "exited(1), running(1)");
    assert_eq!(status("ls"), "exited(1), running(1)");
    post("db-1/start");
    assert_eq!(status("ls"), "running(2)");
    machine.leaves_nothing();
}

#[test]
fn a_label_names_the_env_file_with_which_a_container_was_created() {
    let machine = Machine::new("compose-env-file");
    let file = "services: {web: {image: orc/demo, command: demo sleep, init: true, environment: ['X=${X:-default}']}}";
    machine
        .compose(file)
        .file("a.env", "X=1")
        .file("b.env", "X=1");
    let labels = || compose(&machine, "ps --format {{.Labels}}");
    let label = |name: &str| {
        let path = machine.work().join(name);
        format!(
            "com.docker.compose.project.environment_file={}",
            path.display()
        )
    };
    compose(&machine, "--env-file a.env up -d").ok();
    labels().says(&label("a.env"));
    machine.run("--env-file b.env plan").exits(0);
    compose(&machine, "--env-file b.env up -d")
        .exits(0)
        .says("Running");
    machine.run("history").exits(0).never_says("r2");
    machine.file("b.env", "X=2");
    compose(&machine, "--env-file b.env up -d").ok();
    labels().says(&label("b.env"));
    compose(&machine, "up -d").ok();
    labels().exits(0).never_says("environment_file");
    machine.leaves_nothing();
}

#[test]
fn cp_keeps_the_owner_of_a_file_that_it_copies_into_a_container() {
    let machine = Machine::new("compose-cp");
    machine
        .compose(STACK)
        .file("key", "secret")
        .run("up -d")
        .ok();
    machine
        .shell("tar -cf key.tar --owner 1000 --group 1000 key")
        .ok();
    let orc = machine.orc_path();
    machine
        .shell(&format!("{orc} cp - web:/data <key.tar"))
        .ok();
    machine
        .run("exec web demo stat /data/key")
        .says(" 1000:1000 ");
    machine.run("down -v").ok();
    machine.leaves_nothing();
}

#[test]
fn containers_get_the_proxies_of_docker() {
    let machine = Machine::new("compose-inputs");
    let file = "services:
  web: {image: orc/demo, command: demo sleep, init: true, environment: [NO_PROXY=db]}";
    machine.compose(file);
    let up = |flags: &str| {
        let orc = machine.orc_path();
        machine.shell(&format!("DOCKER_CONFIG=docker {orc} compose up -d {flags}"))
    };
    up("").ok();
    let proxies = r#"{"httpProxy": "http://proxy.invalid:3128", "noProxy": "localhost"}"#;
    machine.file(
        "docker/config.json",
        &format!(r#"{{"proxies": {{"default": {proxies}}}}}"#),
    );
    up("").exits(0).says("Running");
    up("--force-recreate").ok();
    let variables = machine.run("exec web demo env");
    variables
        .says("HTTP_PROXY=http://proxy.invalid:3128")
        .says("NO_PROXY=db");

    machine.run("down -v").ok();
    machine.leaves_nothing();
}
