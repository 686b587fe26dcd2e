//! Updates that cannot be applied. They must not affect the running containers.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use crate::support::{Machine, Registry, eventually};

const WEB: &str = "
services:
  web:
    image: orc/demo
    command: [demo, serve]
    environment: {REVISION: '1'}
    ports: ['8080:80']
    restart: always
";
const ADDRESS: &str = "127.0.0.1:8080";

/// The clients, and the time between two requests of each: 200 requests a second in total.
const CLIENTS: u32 = 4;
const PACE: Duration = Duration::from_millis(20);
/// The clients send at least this many requests, even if the work is short.
const REQUESTS: usize = 100;

/// Stops the clients, even if the work panics.
struct Done<'a>(&'a AtomicBool);

impl Drop for Done<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::SeqCst);
    }
}

/// Does the work while clients send requests, and checks that no request fails.
fn without_failed_requests(machine: &Machine, work: impl FnOnce()) {
    let (done, answered) = (AtomicBool::new(false), AtomicUsize::new(0));
    let client = || {
        let mut next = Instant::now();
        while !done.load(Ordering::SeqCst) {
            let answer = machine.get(ADDRESS, "/");
            assert!(
                answer.as_ref().is_ok_and(|answer| answer.status == 200),
                "{answer:?}"
            );
            answered.fetch_add(1, Ordering::SeqCst);
            next += PACE;
            std::thread::sleep(next.saturating_duration_since(Instant::now()));
        }
    };
    std::thread::scope(|scope| {
        let clients: Vec<_> = (0..CLIENTS).map(|_| scope.spawn(client)).collect();
        {
            let _done = Done(&done);
            work();
            let enough = || {
                answered.load(Ordering::SeqCst) >= REQUESTS
                    || clients.iter().any(|c| c.is_finished())
            };
            eventually("enough requests are answered", enough);
        }
        clients
            .into_iter()
            .for_each(|client| client.join().expect("no request fails"));
    });
}

/// Returns the ID of the container of `web` and the PID of its main process.
fn running(machine: &Machine) -> (String, serde_json::Value) {
    let web = machine.container("web");
    (
        web["ID"].as_str().expect("an id").to_owned(),
        web["Pid"].clone(),
    )
}

#[test]
#[ignore = "slow"]
fn a_change_that_cannot_be_applied_fails_no_request() {
    let machine = Machine::new("failed-change");
    let registry = Registry::new(&machine, "127.0.0.1:5079");
    let wrong_tag = registry.image.replace(":1", ":missing");
    let _taken = machine.listen("127.0.0.1:8081");
    machine.compose(WEB);
    machine.orc(&["up", "-d"]).ok();
    machine.answers(ADDRESS);
    let before = running(&machine);
    let image = |image: &str| WEB.replace("image: orc/demo", &format!("image: '{image}'"));
    let secret = "    secrets: [key]\nsecrets: {key: {file: ./absent.txt}}\n";
    let bind = "{type: bind, source: /absent, target: /data, bind: {create_host_path: false}}";
    let network = "networks: {default: {labels: {revision: '2'}}}\n";
    for (file, why) in [
        (image(&wrong_tag), "service `web`"),
        (image(&wrong_tag), "hello:missing"),
        (image("127.0.0.1:1/box:1"), "Connection refused"),
        (format!("{WEB}{secret}"), "absent.txt"),
        (
            WEB.replace("8080:80", "8081:80"),
            "cannot publish port 8081/tcp",
        ),
        (
            format!("{WEB}    volumes: [{bind}]\n"),
            "cannot use `/absent`",
        ),
        (format!("{WEB}    devices: [/dev/absent]\n"), "/dev/absent"),
        (
            WEB.replace("[demo,", "[dmeo,"),
            "command `dmeo` is not in the image",
        ),
        (
            format!("{WEB}    user: absent\n"),
            "user `absent` is not in",
        ),
        (
            format!("{WEB}    volumes: ['./compose.yaml:/tmp']\n"),
            "on `/tmp`: it is a file, but the container has a directory there",
        ),
        (
            format!("{WEB}    volumes: ['.:/app:ro', /app/absent]\n"),
            "on `/app/absent`: it is missing in a read-only mount",
        ),
        // This change requires a new network.
        (
            format!("{}{network}", image("127.0.0.1:1/box:1")),
            "Connection refused",
        ),
    ] {
        without_failed_requests(&machine, || {
            machine.compose(&file);
            let up = machine.orc(&["up", "-d"]);
            assert_ne!(up.code, 0, "{up}");
            up.says(why);
            assert_eq!(running(&machine), before, "{why}");
            machine.compose(WEB);
            machine.orc(&["up", "-d"]).ok();
        });
        assert_eq!(running(&machine), before, "{why}");
    }
    machine.leaves_nothing();
}

#[test]
#[ignore = "slow"]
fn a_container_works_as_before_after_a_failed_update() {
    let machine = Machine::new("after-failed-update");
    machine.compose(WEB);
    machine.orc(&["up", "-d"]).ok();
    machine.answers(ADDRESS);
    let (id, pid) = running(&machine);
    // The new version would use another port, but it never starts.
    let bad = WEB
        .replace("image: orc/demo", "image: '127.0.0.1:1/box:1'")
        .replace("8080:80", "8090:80");
    machine.compose(&bad);
    machine
        .orc(&["up", "-d"])
        .exits(1)
        .says("the old container keeps running");
    machine
        .orc(&["ps"])
        .exits(0)
        .says("being replaced")
        .says("127.0.0.1:1/box:1")
        .says("0.0.0.0:8080->80/tcp");
    machine.answers(ADDRESS);

    machine.kill_engine();
    machine.orc(&["scale", "web=2"]).exits(1);
    assert_eq!(
        running(&machine),
        (id.clone(), pid.clone()),
        "after a new engine and with more replicas"
    );
    machine
        .orc(&["up", "-d", "--force-recreate", "--scale", "web=1"])
        .exits(1);
    assert_eq!(
        running(&machine),
        (id.clone(), pid.clone()),
        "after another failed update"
    );

    machine.orc(&["restart", "-t", "1", "web"]).ok();
    machine.answers(ADDRESS);
    let (same, restarted) = running(&machine);
    assert!(same == id && restarted != pid, "it is restarted in place");
    machine.orc(&["stop", "-t", "1", "web"]).ok();
    machine.orc(&["start", "web"]).ok();
    machine.answers(ADDRESS);
    assert_eq!(running(&machine).0, id);

    machine.compose(&WEB.replace("'1'", "'2'"));
    machine.orc(&["up", "-d", "-t", "1"]).ok();
    machine.answers(ADDRESS);
    machine
        .orc(&["exec", "web", "demo", "env", "REVISION"])
        .exits(0)
        .says("2");
    assert_eq!(machine.ps().len(), 1);
    machine.leaves_nothing();
}

#[test]
fn a_restart_that_cannot_succeed_stops_nothing() {
    let machine = Machine::new("failed-restart");
    let bind = "{type: bind, source: ./kept, target: /data, bind: {create_host_path: false}}";
    machine.shell("mkdir kept").ok();
    machine.compose(&format!("{WEB}    volumes: [{bind}]\n"));
    machine.orc(&["up", "-d"]).ok();
    let before = running(&machine);
    machine.shell("rmdir kept").ok();
    machine.orc(&["restart", "web"]).exits(1).says("/kept");
    assert_eq!(running(&machine), before);
    machine.answers(ADDRESS);
    machine.shell("mkdir kept").ok();
    machine.orc(&["restart", "-t", "1", "web"]).ok();
    assert_ne!(running(&machine), before);
    machine.leaves_nothing();
}

#[test]
fn dependents_of_a_failed_update_keep_running() {
    let machine = Machine::new("failed-dependency");
    let file = |image: &str, revision: u32| {
        format!(
            "
services:
  db:
    image: {image}
    command: [demo, sleep]
    healthcheck: {{test: [CMD, demo, exit, '0'], interval: 200ms}}
  web:
    image: orc/demo
    command: [demo, sleep]
    environment: {{REVISION: '{revision}'}}
    depends_on: {{db: {{condition: service_healthy, restart: true}}}}
"
        )
    };
    machine.compose(&file("orc/demo", 1));
    machine.orc(&["up", "-d"]).ok();
    let before = (running(&machine), machine.container("db")["Pid"].clone());
    machine.compose(&file("127.0.0.1:1/box:1", 2));
    machine
        .orc(&["up", "-d"])
        .exits(1)
        .says("127.0.0.1:1/box:1");
    let network = "networks: {default: {labels: {revision: '2'}}}\n";
    machine.compose(&format!("{}{network}", file("127.0.0.1:1/box:1", 2)));
    machine
        .orc(&["up", "-d"])
        .exits(1)
        .says("127.0.0.1:1/box:1");
    machine.compose(&file("orc/demo", 1));
    machine.orc(&["up", "-d"]).ok();
    assert_eq!(
        (running(&machine), machine.container("db")["Pid"].clone()),
        before
    );
    machine.leaves_nothing();
}

#[test]
fn a_service_whose_port_is_taken_can_move_to_another() {
    let machine = Machine::new("failed-port");
    let _taken = machine.listen("127.0.0.1:8081");
    machine.compose(&WEB.replace("8080:80", "8081:80"));
    machine.run("up -d").exits(1).says("port 8081/tcp");
    machine.compose(WEB);
    machine.run("up -d").ok();
    machine.answers(ADDRESS);
}
