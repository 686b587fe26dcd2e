//! Popular programs under the default confinement. Their entrypoints change owners and drop
//! privileges. Some need file capabilities, shared memory or a special stop signal.

use crate::support::{Machine, Outcome, eventually};

fn inside(machine: &Machine, service: &str, command: &[&str]) -> Outcome {
    machine.orc(&[&["exec", "-T", service], command].concat())
}

/// Returns the kernel's status of the main process.
fn status(machine: &Machine, service: &str) -> String {
    inside(machine, service, &["cat", "/proc/1/status"])
        .ok()
        .replace('\t', " ")
}

/// Checks that the container exited after its stop signal. SIGKILL would cause exit code 137.
fn check_graceful_exit(machine: &Machine, service: &str) {
    machine.orc(&["stop", service]).ok();
    assert_eq!(
        machine.container(service)["ExitCode"],
        0,
        "{}",
        machine.container(service)
    );
}

#[test]
#[ignore = "downloads Debian packages for images"]
fn postgresql_runs_and_its_data_survive_it() {
    let machine = Machine::with_images("postgresql");
    machine.compose(
        "
services:
  db:
    image: postgres:17
    environment: {POSTGRES_PASSWORD: 'pass word'}
    volumes: ['data:/var/lib/postgresql/data']
    shm_size: 64m
    healthcheck:
      test: [CMD, pg_isready, -q, -h, 127.0.0.1, -U, postgres]
      start_period: 1m
      start_interval: 200ms
  client:
    image: postgres:17
    command: [psql, -h, db, -U, postgres, -c, 'SELECT pg_sleep(1000)']
    environment: {PGPASSWORD: 'pass word'}
    depends_on: {db: {condition: service_healthy}}
volumes: {data: {}}
",
    );
    machine.orc(&["up", "-d", "--wait"]).ok();
    let sql = |query: &str| {
        inside(
            &machine,
            "db",
            &["psql", "-U", "postgres", "-At", "-c", query],
        )
    };
    sql("CREATE TABLE t AS SELECT generate_series(1, 100000) AS n").ok();
    assert_eq!(sql("SHOW dynamic_shared_memory_type").ok(), "posix");
    let parallel = "SET max_parallel_workers_per_gather = 2; SET parallel_setup_cost = 0;
                    SET parallel_tuple_cost = 0; SET min_parallel_table_scan_size = 0; SELECT sum(n) FROM t";
    assert_eq!(
        sql(parallel).ok().lines().last(),
        Some("5000050000"),
        "workers share memory in /dev/shm"
    );

    let status = status(&machine, "db");
    for line in ["Uid: 999 999", "CapEff: 0000000000000000", "Seccomp: 2"] {
        assert!(status.contains(line), "no `{line}` in\n{status}");
    }
    // The entrypoint must have changed the owner of the data directory from root to `postgres`.
    let mode = inside(
        &machine,
        "db",
        &["stat", "-c", "%u %a", "/var/lib/postgresql/data"],
    );
    assert_eq!(mode.ok(), "999 700");
    let user = "SELECT count(*) FROM pg_stat_activity WHERE query LIKE '%1000)'";
    eventually(
        "a client is connected over the network, with a password",
        || sql(user).ok() == "1",
    );
    // The image sets SIGINT as its stop signal. With SIGTERM the server would wait for its clients.
    check_graceful_exit(&machine, "db");
    machine
        .orc(&["logs", "db"])
        .exits(0)
        .says("received fast shutdown request");

    machine.orc(&["down"]).ok();
    machine.orc(&["up", "-d", "--wait"]).ok();
    assert_eq!(sql("SELECT count(*) FROM t").ok(), "100000");
    machine.leaves_nothing();
}

#[test]
#[ignore = "downloads Debian packages for images"]
fn redis_answers_by_name_and_keeps_its_data() {
    let machine = Machine::with_images("redis");
    machine.compose(
        "
services:
  cache: {image: 'redis:7', command: [--appendonly, 'yes'], volumes: ['data:/data']}
  client: {image: 'redis:7', command: [sleep, infinity], init: true}
volumes: {data: {}}
",
    );
    machine.orc(&["up", "-d"]).ok();
    let ask = |words: &[&str]| {
        inside(
            &machine,
            "client",
            &[&["redis-cli", "-h", "cache"], words].concat(),
        )
    };
    eventually("it answers", || ask(&["ping"]).code == 0);
    ask(&["set", "kept", "yes"]).exits(0).says("OK");
    let status = status(&machine, "cache");
    for line in [
        "Uid: 999 999",
        "Gid: 999 999",
        "CapEff: 0000000000000000",
        "Seccomp: 2",
    ] {
        assert!(status.contains(line), "no `{line}` in\n{status}");
    }
    check_graceful_exit(&machine, "cache");
    machine.orc(&["down"]).ok();
    machine.orc(&["up", "-d"]).ok();
    eventually("it still has the value", || {
        ask(&["get", "kept"]).stdout.trim() == "yes"
    });
    machine.leaves_nothing();
}

#[test]
#[ignore = "downloads Debian packages for images"]
fn nginx_serves_with_unprivileged_workers() {
    let machine = Machine::with_images("nginx");
    machine.file("pages/index.html", "a page");
    machine.compose(
        "
services:
  web: {image: 'nginx:1', ports: ['8080:80'], volumes: ['./pages:/usr/share/nginx/html:ro']}
  # What it needs of the default capabilities, and no more.
  least:
    image: nginx:1
    ports: ['8081:80']
    volumes: ['./pages:/usr/share/nginx/html:ro']
    read_only: true
    tmpfs: [/run, /var/lib/nginx]
    cap_drop: [ALL]
    cap_add: [CHOWN, SETUID, SETGID, NET_BIND_SERVICE]
",
    );
    machine.orc(&["up", "-d"]).ok();
    for (service, address) in [("web", "127.0.0.1:8080"), ("least", "127.0.0.1:8081")] {
        machine.answers(address);
        assert_eq!(
            machine.get(address, "/").expect("it answers").body,
            "a page"
        );
        let processes = machine.orc(&["top", service]).ok().to_owned();
        let users = |what: &str| {
            let lines = processes.lines().filter(|line| line.contains(what));
            lines
                .filter_map(|line| line.split_whitespace().nth(2))
                .collect::<Vec<_>>()
        };
        assert_eq!(users("nginx: master"), ["root"], "{processes}");
        assert_eq!(users("nginx: worker"), ["33", "33"], "{processes}");
        // Its log files are links to /dev/stdout and /dev/stderr.
        eventually("requests are in the log", || {
            machine.orc(&["logs", service]).stdout.contains("GET /")
        });
        check_graceful_exit(&machine, service);
    }
    machine.leaves_nothing();
}

#[test]
#[ignore = "downloads Debian packages for images"]
fn caddy_uses_its_file_capability_as_any_user() {
    let machine = Machine::with_images("caddy");
    machine.compose(
        "
services:
  web:
    image: caddy:2
    command: [caddy, respond, --listen, ':80', 'good day']
    user: '1000:1000'
    read_only: true
    cap_drop: [ALL]
    cap_add: [NET_BIND_SERVICE]
    ports: ['8080:80']
  plain:
    image: caddy:2
    command: [caddy, respond, --listen, ':80', 'good day']
    user: '1000:1000'
    ports: ['8081:80']
",
    );
    machine.orc(&["up", "-d"]).ok();
    for (service, address) in [("web", "127.0.0.1:8080"), ("plain", "127.0.0.1:8081")] {
        machine.answers(address);
        assert_eq!(
            machine.get(address, "/").expect("it answers").body,
            "good day"
        );
        let status = status(&machine, service);
        for line in [
            "Uid: 1000 1000",
            "CapEff: 0000000000000400",
            "CapPrm: 0000000000000400",
            "Seccomp: 2",
        ] {
            assert!(status.contains(line), "no `{line}` in {service}:\n{status}");
        }
    }
    // Without the capability, the kernel refuses to run the file with EPERM. The message must name
    // the reason.
    machine.file(
        "none.yaml",
        "services: {web: {image: 'caddy:2', command: [caddy, version], cap_drop: [ALL]}}\n",
    );
    machine
        .orc(&["-f", "none.yaml", "-p", "none", "up"])
        .says("NET_BIND_SERVICE");
    machine.orc(&["-p", "none", "down"]).ok();
    machine.leaves_nothing();
}

#[test]
#[ignore = "downloads Debian packages for images"]
fn pull_and_up_replace_containers_of_an_older_image() {
    let machine = Machine::with_images("newer");
    // The name `mine:1` is given to two images in turn.
    machine.compose("services: {web: {image: 'mine:1', command: [sleep, infinity], init: true}}\n");
    machine.file(
        "redis.yaml",
        "services: {web: {image: 'redis:7', command: [sleep, infinity], init: true}}\n",
    );
    machine
        .orc(&["-f", "redis.yaml", "-p", "from", "up", "-d"])
        .ok();
    let name = |note: &str| {
        machine
            .orc(&["-p", "from", "exec", "-T", "web", "touch", note])
            .ok();
        machine.orc(&["-p", "from", "commit", "web", "mine:1"]).ok();
    };
    name("/first");
    machine.orc(&["up", "-d"]).ok();
    let before = machine.container("web");
    machine.orc(&["up", "-d"]).ok();
    assert_eq!(
        machine.container("web")["ID"],
        before["ID"],
        "the same image is not a reason to replace it"
    );
    name("/second");
    machine.orc(&["plan"]).exits(2).says("image updated");
    machine.orc(&["up", "-d", "--no-recreate"]).ok();
    assert_eq!(machine.container("web")["ID"], before["ID"]);
    machine.orc(&["up", "-d"]).ok();
    inside(&machine, "web", &["ls", "/second"]).ok();
    machine.orc(&["-p", "from", "down", "-v", "-t", "1"]).ok();
    machine.leaves_nothing();
}
