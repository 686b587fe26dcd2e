//! Good and bad releases of real programs. The simulator's catalog has many more combinations.

use crate::deployments::results;
use crate::support::{Machine, eventually};

/// `web` adds a row to a queue in PostgreSQL. The worker has no restart policy, and exits if it loses its connection.
const SHOP: &str = r#"
name: shop
x-app: &app
  image: python:3
  init: true
  environment: {PGHOST: db, PGUSER: postgres, PGPASSWORD: example}
  depends_on: {db: {condition: service_healthy}}
services:
  db:
    image: postgres:17
    command: [postgres, -c, "max_connections=${CONNECTIONS:-50}"]
    environment: {POSTGRES_PASSWORD: example}
    volumes: [data:/var/lib/postgresql/data]
    configs: [{source: schema, target: /docker-entrypoint-initdb.d/schema.sql}]
    x-probe: {tcp: 5432}
    healthcheck: {start_period: 2m}
  web:
    <<: *app
    command: python3 -m gunicorn --pythonpath=/ ${OPTIONS:---bind=0.0.0.0:80} app
    configs: [{source: app, target: /app.py}]
    ports: ["8080:80"]
    deploy: {update_config: {order: start-first}}
  worker:
    <<: *app
    command: [python3, -c, "import app; app.work()"]
    configs: [{source: app, target: /app.py}]
volumes: {data: {}}
configs:
  schema: {content: "CREATE TABLE queue (is_done boolean);"}
  app:
    content: |
      import time, psycopg2
      def connect():
          connection = psycopg2.connect("")
          connection.autocommit = True
          return connection.cursor()
      def application(request, respond):
          connect().execute("INSERT INTO queue VALUES (false)")
          respond("200 OK", [("Content-Length", "0")])
          return []
      def work():
          cursor = connect()
          while True:
              cursor.execute("UPDATE queue SET is_done = true WHERE NOT is_done")
              time.sleep(0.2)
"#;

/// Sends a request, and waits until the worker has processed this many in total.
fn check_queue(machine: &Machine, count: usize) {
    machine.answers("127.0.0.1:8080");
    eventually("the worker empties the queue", || {
        let query = format!("SELECT bool_and(is_done) AND count(*) >= {count} FROM queue");
        machine
            .orc(&["exec", "-T", "db", "psql", "-U", "postgres", "-Atc", &query])
            .ok()
            .trim()
            == "t"
    });
    machine
        .run("status")
        .exits(0)
        .says("3/3")
        .says("No problems");
    machine
        .run("why")
        .says("everything is running as configured");
}

#[test]
#[ignore = "downloads Debian packages for images"]
fn only_the_bad_releases_of_a_queue_application_are_rolled_back() {
    let machine = Machine::with_images("queue");
    machine
        .compose(SHOP)
        .run("up -d --wait --rollback")
        .exits(0);
    check_queue(&machine, 1);

    let worker = machine.container("worker")["Pid"].clone();
    machine
        .file(".env", "CONNECTIONS=60")
        .run("up -d --wait --rollback")
        .exits(0);
    check_queue(&machine, 2);
    assert_ne!(machine.container("worker")["Pid"], worker);

    let web = machine.container("web")["ID"].clone();
    for (count, options, reason) in [
        (3, "--daemon", "a server must keep running"),
        (4, "--bind=127.0.0.1:80", "not listening on its port"),
    ] {
        machine.file(".env", &format!("CONNECTIONS=60\nOPTIONS={options}"));
        machine
            .run("up -d --wait --rollback --wait-timeout 30")
            .exits(1)
            .says(reason);
        check_queue(&machine, count);
        assert_eq!(machine.container("web")["ID"], web);
    }

    // Reading the history does not wake the scheduler, so only its timer can end the watch.
    let expected = "succeeded, succeeded, rolled back, succeeded, rolled back, succeeded";
    eventually("the watch ends", || results(&machine, "shop") == expected);
    machine
        .orc(&[
            "exec",
            "-T",
            "db",
            "psql",
            "-U",
            "postgres",
            "-c",
            "DROP TABLE queue",
        ])
        .ok();
    eventually("the worker's crash is reported", || {
        machine.run("why").ok().contains("worker-1 has exited")
    });
    machine.run("status").exits(1).says("2/3");
    assert_eq!(results(&machine, "shop"), expected);
    machine.leaves_nothing();
}

#[test]
fn a_server_that_exits_with_code_0_fails_unless_it_is_declared_a_command() {
    let machine = Machine::new("workload");
    let file = "services:\n  web:\n    image: orc/demo\n    command: [demo, exit, '0']\n    x-probe: {tcp: 80}\n";
    machine.compose(file).run("up -d --wait").exits(1);
    machine.run("status").exits(1).says("0/1");
    machine
        .run("why")
        .says("(a server)")
        .says("x-workload: once");
    machine.compose(&format!("{file}    x-workload: job\n"));
    machine
        .run("up -d")
        .exits(1)
        .says("compose.yaml:6")
        .says("`periodic`");
    machine.compose(&format!("{file}    x-workload: once\n"));
    machine.run("up -d --wait").exits(0).says("1/1 completed");
    machine.run("status").exits(0).says("1/1");
    machine.leaves_nothing();
}

#[test]
#[ignore = "slow"]
fn scaling_repeats_no_migration_and_is_not_a_release() {
    let machine = Machine::new("scale-migration");
    machine.compose(
        "services:
  migrate: {image: orc/demo, command: 'demo ${MIGRATION:-echo migrated}'}
  web:
    image: orc/demo
    command: [demo, sleep]
    labels: {release: '${RELEASE:-one}'}
    depends_on: {migrate: {condition: service_completed_successfully}}
",
    );
    machine.run("up -d --wait").ok();
    machine.run("scale web=2").ok();
    machine.run("scale --no-deps web=3").ok();
    assert_eq!(
        machine.run("logs migrate").ok().matches("migrated").count(),
        1
    );
    machine.run("history").never_says("r2");

    machine.file(".env", "RELEASE=two").run("up -d --wait").ok();
    machine.run("up -d --wait --no-deps web").ok();
    machine.run("rollback").ok();
    machine.run("history").says("same as r1");

    machine.file(".env", "MIGRATION=exit 1 3");
    machine.run("up -d --wait").exits(1).says("exited (1)");
    machine.leaves_nothing();
}

#[test]
#[ignore = "slow"]
fn run_uses_the_restored_release_until_the_file_or_the_image_changes() {
    let machine = Machine::new("run-restored");
    run_after_a_rollback(&machine, "", "{}");
    machine.leaves_nothing();
}

/// `options` are the global options of each command, and `deploy` is that attribute of the services that `run` uses.
pub(crate) fn run_after_a_rollback(machine: &Machine, options: &str, deploy: &str) {
    let orc = |line: &str| machine.run(&format!("{options}{line}"));
    let file = |release: &str, dependencies: &str| {
        let other = match dependencies.contains("migrate") {
            true => "migrate: {image: orc/demo, command: [demo, exit, '0'], x-workload: once}",
            false => "",
        };
        machine.compose(&format!(
            "name: shop
services:
  db: {{image: orc/demo, command: [demo, sleep]}}
  {other}
  tool: {{image: app, profiles: [tools], deploy: {deploy}}}
  web:
    build: .
    image: app
    deploy: {deploy}
    command: [demo, sleep]
    environment: {{RELEASE: {release}}}
    depends_on: [{dependencies}]
"
        ));
    };
    let run = |arguments: &str| orc(&format!("run --rm -T {arguments}"));
    machine.file("Dockerfile", "FROM orc/demo\nCOPY code /code");
    file("good", "db");
    machine.file("code", "good");
    orc("up -d --wait").ok();
    file("bad", "db, migrate");
    machine.file("code", "bad");
    orc("up -d --wait --build").ok();
    orc("rollback").ok();

    orc("stop -t 1 db").ok();
    let restored = run("web demo env RELEASE");
    assert_eq!(restored.says("r3 rolled back to").ok(), "good");
    orc("ps").says("db");
    orc("ps -a").never_says("migrate");
    orc("history").never_says("r4");
    let tool = run("tool demo cat /code");
    assert_eq!(tool.says("image of `web` that r3").ok(), "good");
    assert_eq!(run("--build tool demo cat /code").ok(), "bad");

    // The image name still leads to the rejected build.
    file("good", "db");
    assert_eq!(run("web demo cat /code").ok(), "good");
    file("edited", "db");
    assert_eq!(run("web demo env RELEASE").ok(), "edited");
    file("bad", "db");
    assert_eq!(run("--build web demo env RELEASE").ok(), "bad");
    machine.file("code", "fixed");
    orc("build").ok();
    assert_eq!(run("web demo cat /code").ok(), "fixed");
    assert_eq!(run("tool demo cat /code").ok(), "fixed");
}

#[test]
fn a_published_port_that_leads_nowhere_is_a_warning() {
    let machine = Machine::new("closed-port");
    let file = |ports: &str| {
        format!(
            "services:\n  web: {{image: orc/demo, x-probe: {{tcp: 80}}, command: [demo, serve], ports: [{ports}]}}\n"
        )
    };
    machine.compose(&file("'8080:81'")).run("up -d --wait").ok();
    machine.run("status").exits(0).says("port_closed");
    machine
        .run("why")
        .says("does not listen on port 81, but on 80");
    machine
        .compose(&file("'8080:81', '8081:80'"))
        .run("up -d --wait")
        .ok();
    machine.run("status").says("No problems");
    machine.leaves_nothing();
}

#[test]
fn a_command_that_a_shutdown_interrupts_has_not_completed() {
    let machine = Machine::new("interrupted");
    machine.compose("services: {import: {image: orc/demo, command: [demo, sleep]}}");
    machine.run("up -d --wait").ok();
    machine.run("engine shutdown").ok();
    eventually("the exit is known", || {
        machine.run("ps -a").ok().contains("exited (0)")
    });
    machine
        .run("status")
        .exits(1)
        .says("a shutdown or a signal stopped it");
    machine.leaves_nothing();
}
