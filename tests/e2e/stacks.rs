//! The stacks of `examples/stacks`, with images from a local registry. The first one, `hello`, has
//! its own file.

use crate::support::{Machine, eventually};

/// Waits until the answer contains the text.
fn wait_for_text(machine: &Machine, address: &str, path: &str, text: &str) {
    eventually(&format!("{address}{path} says `{text}`"), || {
        machine
            .get(address, path)
            .is_ok_and(|answer| answer.status == 200 && answer.body.contains(text))
    });
}

/// Sends this many requests, which must all succeed, and returns the bodies.
fn collect_answers(machine: &Machine, address: &str, count: usize) -> Vec<String> {
    let answers = (0..count).map(|_| machine.get(address, "/").expect("a replica answers"));
    let answers: Vec<_> = answers.collect();
    assert!(
        answers.iter().all(|answer| answer.status == 200),
        "{answers:?}"
    );
    answers.into_iter().map(|answer| answer.body).collect()
}

#[test]
#[ignore = "downloads Debian packages for images"]
fn web_with_database_and_cache_remembers_its_data() {
    let machine = Machine::with_example("web-db-cache");
    machine.orc(&["up", "-d", "--wait"]).ok();
    let page = machine
        .get("127.0.0.1:8080", "/")
        .expect("it answers when it is healthy");
    assert!(page.body.contains("the first: hello"), "{page:?}");
    machine
        .post("127.0.0.1:8080", "name=Ada&text=good+evening")
        .expect("it takes an entry");
    machine
        .orc(&["exec", "-T", "cache", "redis-cli", "get", "reads"])
        .exits(0)
        .says("2");
    let table = [
        "exec",
        "-T",
        "db",
        "psql",
        "-U",
        "guestbook",
        "-c",
        "table entry",
    ];
    machine.orc(&table).exits(0).says("good evening");
    // The database has no published port and cannot reach the outside.
    machine.orc(&["port", "db", "5432"]).exits(1);

    machine.orc(&["down"]).ok();
    machine.orc(&["up", "-d", "--wait"]).ok();
    let page = machine
        .get("127.0.0.1:8080", "/")
        .expect("it answers again");
    assert!(page.body.contains("Ada: good evening"), "{page:?}");
    machine.leaves_nothing();
}

#[test]
#[ignore = "downloads Debian packages for images"]
fn votes_pass_through_queue_and_worker_into_the_result() {
    let machine = Machine::with_example("voting");
    machine.orc(&["up", "-d", "--wait"]).ok();
    assert_eq!(
        machine.get("127.0.0.1:8081", "/").expect("it answers").body,
        "no votes yet\n"
    );
    for vote in [
        "vote=cats&voter=1",
        "vote=dogs&voter=2",
        "vote=dogs&voter=3",
        "vote=cats&voter=3",
    ] {
        assert_eq!(
            machine
                .post("127.0.0.1:8080", vote)
                .expect("it takes votes")
                .status,
            200
        );
    }
    assert_eq!(
        machine
            .post("127.0.0.1:8080", "vote=fish")
            .expect("it answers")
            .status,
        400
    );
    wait_for_text(&machine, "127.0.0.1:8081", "/", "cats: 2\ndogs: 1");
    // While the worker is stopped, votes wait in the queue.
    machine.orc(&["stop", "worker"]).ok();
    machine
        .post("127.0.0.1:8080", "vote=dogs&voter=4")
        .expect("it takes votes");
    machine
        .orc(&["exec", "-T", "redis", "redis-cli", "llen", "votes"])
        .exits(0)
        .says("1");
    machine.orc(&["start", "worker"]).ok();
    wait_for_text(&machine, "127.0.0.1:8081", "/", "dogs: 2");
    machine.leaves_nothing();
}

#[test]
#[ignore = "downloads Debian packages for images"]
fn workers_start_after_the_migrations_and_do_every_job_once() {
    let machine = Machine::with_example("queue");
    machine.orc(&["up", "-d", "--wait"]).ok();
    machine
        .orc(&["logs", "migrate"])
        .exits(0)
        .says("applied 001-jobs.sql")
        .says("applied 002-who.sql");
    for number in 1..=5 {
        machine
            .orc(&[
                "run",
                "--rm",
                "-T",
                "enqueue",
                "resize",
                &format!("{number}.png"),
            ])
            .ok();
    }
    let sql = |query: &str| {
        let args = ["exec", "-T", "db", "psql", "-U", "jobs", "-At", "-c", query];
        machine.orc(&args).ok().to_owned()
    };
    eventually("all jobs are done", || {
        sql("SELECT count(*) FROM job WHERE done IS NULL") == "0"
    });
    let done = machine
        .orc(&["logs", "--no-log-prefix", "worker"])
        .ok()
        .to_owned();
    let mut done: Vec<&str> = done
        .lines()
        .filter(|line| line.starts_with("did"))
        .collect();
    done.sort_unstable();
    assert_eq!(
        done,
        (1..=5)
            .map(|number| format!("did resize {number}.png"))
            .collect::<Vec<_>>()
    );

    // The next release adds a migration. Only the new one may be applied.
    machine.file(
        "migrations/003-note.sql",
        "ALTER TABLE job ADD COLUMN note text;\n",
    );
    machine.orc(&["up", "-d"]).ok();
    eventually("the new column is there", || {
        sql("SELECT count(*) FROM information_schema.columns WHERE column_name = 'note'") == "1"
    });
    assert_eq!(sql("SELECT count(*) FROM migration"), "3");
    machine.leaves_nothing();
}

#[test]
#[ignore = "downloads Debian packages for images"]
fn a_proxy_follows_replicas_that_come_and_go() {
    let machine = Machine::with_example("proxy-replicas");
    let replicas = || {
        let mut names = collect_answers(&machine, "127.0.0.1:8080", 20);
        names.sort();
        names.dedup();
        names.len()
    };
    machine.orc(&["up", "-d", "--wait"]).ok();
    eventually("nginx asks all three", || replicas() == 3);
    machine.run("up -d --wait --scale app=5").ok();
    eventually("nginx finds the new ones", || replicas() == 5);
    // A stopped replica must not appear in the answers.
    machine.orc(&["scale", "app=1"]).ok();
    eventually("nginx asks the one that is left", || replicas() == 1);
    machine.file(".env", "VERSION=2\n");
    machine.orc(&["up", "-d", "--wait"]).ok();
    eventually("all answers are of the new version", || {
        collect_answers(&machine, "127.0.0.1:8080", 20)
            .iter()
            .all(|body| body.starts_with("version 2"))
    });
    machine.leaves_nothing();
}

#[test]
#[ignore = "downloads Debian packages for images"]
fn monitoring_finds_the_host_and_every_replica() {
    let machine = Machine::with_example("monitoring");
    machine.run("engine metrics 0.0.0.0:9323").ok();
    machine.orc(&["up", "-d", "--wait"]).ok();
    let count = |what: &str, number: usize| {
        let path = format!("/api/v1/query?query=count({what})");
        wait_for_text(&machine, "127.0.0.1:9090", &path, &format!("\"{number}\"]"));
    };
    count("up==1", 5);
    count("orc_container_memory_bytes>0", 4);
    wait_for_text(
        &machine,
        "127.0.0.1:9090",
        "/api/v1/rules",
        "ReplicasMissing",
    );
    machine.shell(&format!("curl -fsS 127.0.0.1:9323/metrics | {} exec -T prometheus promtool check metrics 2>&1 | cat > findings", machine.orc_path())).ok();
    assert_eq!(machine.shell("cat findings").ok(), "");
    machine.orc(&["scale", "app=4"]).ok();
    count("up{job=%22app%22}==1", 4);
    count(
        "node_cpu_seconds_total{mode=%22idle%22}>0",
        std::thread::available_parallelism().unwrap().get(),
    );
    machine.run("engine metrics off").ok();
    machine.leaves_nothing();
}

#[test]
#[ignore = "downloads Debian packages for images"]
fn a_site_has_tls_from_its_own_root_certificate() {
    let machine = Machine::with_example("site-tls");
    machine.orc(&["up", "-d", "--wait"]).ok();
    let root = || {
        machine
            .orc(&["cp", "site:/data/caddy/pki/authorities/local/root.crt", "."])
            .code
            == 0
    };
    eventually("there is an authority", root);
    machine.file(
        "ask.py",
        "import ssl, urllib.request as r
context = ssl.create_default_context(cafile='root.crt')
print(r.urlopen('https://localhost', context=context).read().decode())
",
    );
    eventually("the site answers", || {
        machine.shell("python3 ask.py").code == 0
    });
    machine
        .shell("python3 ask.py")
        .exits(0)
        .says("Served over TLS.");
    let plain = machine.get("127.0.0.1:80", "/").expect("it answers");
    assert_eq!(plain.status, 308, "requests without TLS are redirected");
    // The root certificate must survive `down`, because clients trust it.
    let before = machine.shell("cat root.crt").ok().to_owned();
    machine.orc(&["down"]).ok();
    machine.orc(&["up", "-d", "--wait"]).ok();
    eventually("there is an authority again", root);
    assert_eq!(machine.shell("cat root.crt").ok(), before);
    machine.leaves_nothing();
}

#[test]
#[ignore = "downloads Debian packages for images"]
fn a_backup_restores_deleted_data() {
    let machine = Machine::with_example("backup");
    crate::jobs::add_directory(&machine, "local");
    let init = "CREATE TABLE author (id int PRIMARY KEY); CREATE TABLE book (author int REFERENCES author);";
    machine.file("init.sql", init).file(
        "compose.override.yaml",
        "services: {db: {volumes: ['./init.sql:/docker-entrypoint-initdb.d/init.sql:ro']}}",
    );
    machine.orc(&["up", "-d", "--wait"]).ok();
    let sql =
        |query: &str| machine.orc(&["exec", "-T", "db", "psql", "-U", "postgres", "-Atc", query]);
    sql("CREATE TABLE note (text text); INSERT INTO note VALUES ('keep me')").ok();
    sql("ALTER TABLE book RENAME TO novel").ok();
    machine.run("backup run").ok();
    machine.run("backup dump db").exits(0).says("keep me");
    sql("DROP TABLE note").ok();
    machine.run("backup verify").exits(0).says("became healthy");
    machine
        .run("backup restore db")
        .exits(0)
        .says("backup_data-before-");
    assert_eq!(sql("TABLE note").ok(), "keep me");
    // The load needs a database of this name.
    machine.file(
        "init.sql",
        "CREATE DATABASE orc_load ALLOW_CONNECTIONS false;",
    );
    machine
        .run("backup restore db")
        .exits(1)
        .says("the previous data is back in place");
    eventually("the database runs on its previous data", || {
        sql("TABLE note").stdout == "keep me\n"
    });
    machine.run("up -d --wait").ok();
    machine.run("job run analyze").exits(0).says("ANALYZE");
    crate::jobs::leaves_nothing(machine, "local");
}

#[test]
#[ignore = "downloads Debian packages for images"]
fn a_broker_keeps_messages_for_disconnected_clients() {
    let machine = Machine::with_example("broker");
    machine.orc(&["up", "-d", "--wait"]).ok();
    let recorded = |text: &str| machine.orc(&["logs", "recorder"]).ok().contains(text);
    eventually("sensors are heard", || recorded("sensors/"));
    machine.orc(&["stop", "recorder"]).ok();
    let say = |password: &str| {
        let sent = [
            "mosquitto_pub",
            "-u",
            "sensor",
            "-P",
            password,
            "-q",
            "1",
            "-t",
            "sensors/test",
            "-m",
            "missed",
        ];
        machine.orc(&[&["exec", "-T", "broker"], &sent[..]].concat())
    };
    say("change-me").ok();
    assert_ne!(say("guessed").code, 0, "the broker requires a password");
    assert!(!recorded("missed"));
    // The broker stores messages on disk, so they survive its restart.
    machine.orc(&["restart", "broker"]).ok();
    machine.orc(&["start", "recorder"]).ok();
    eventually("missed messages are delivered", || {
        recorded("sensors/test missed")
    });
    machine.leaves_nothing();
}
