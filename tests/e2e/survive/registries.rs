//! Registries that are unavailable, busy or hostile.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;

use crate::support::{Machine, Registry};

/// The registry of a running service is unavailable, and later busy: the service keeps running, and
/// `orc` explains why it could not check the image. Requests to a busy registry are retried, and
/// `up` without a pull does not need it.
#[test]
#[ignore = "slow"]
fn f32_a_failing_registry_stops_no_running_service() {
    let machine = Machine::new("registry-fails");
    machine.compose("services: {box: {image: orc/demo, command: [demo, sleep]}}\n");
    machine.orc(&["up", "-d"]).ok();
    machine.orc(&["commit", "box", "127.0.0.1:5079/app:1"]).ok();
    machine.compose("services: {box: {image: '127.0.0.1:5079/app:1', command: [demo, sleep]}}\n");
    machine.orc(&["up", "-d"]).ok();
    let running = machine.pids_of("demo sleep");
    let pulls = |why: &str| {
        let up = machine.orc(&["up", "-d", "--pull", "always"]);
        assert_ne!(up.code, 0, "{why}: {up}");
        up.says("127.0.0.1:5079").says(why);
        assert_eq!(
            machine.pids_of("demo sleep"),
            running,
            "{why}: the container keeps running"
        );
    };
    pulls("Connection refused");

    let registry = Registry::new(&machine, "127.0.0.1:5079");
    registry.fails(usize::MAX);
    pulls("503");
    machine.orc(&["up", "-d"]).ok();
    assert_eq!(machine.pids_of("demo sleep"), running);

    registry.fails(2);
    machine.orc(&["image", "pull", &registry.image]).ok();
    machine
        .orc(&["image", "ls"])
        .exits(0)
        .says("127.0.0.1:5079/hello");
    machine.leaves_nothing();
}

/// A registry sends a manifest, token, error or header without end: the pull fails and names the
/// limit, and the memory of the engine stays small.
#[test]
fn f42_endless_answers_of_a_registry_are_cut_off() {
    let machine = Machine::new("endless-registry");
    let listener = machine.listen("127.0.0.1:5079");
    // The thread stops with the test process.
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            std::thread::spawn(move || send_without_end(&stream));
        }
    });
    for (image, reason) in [
        ("manifest", "the manifest exceeds the limit of"),
        ("token", "the token exceeds the limit of"),
        ("error", "HTTP status 404"),
        ("headers", "127.0.0.1:5079"),
    ] {
        machine
            .orc(&["image", "pull", &format!("127.0.0.1:5079/{image}:1")])
            .exits(1)
            .says(reason);
    }
    let engine = machine.engine().expect("the engine runs");
    let status = machine.shell(&format!("awk '/VmHWM/ {{print $2}}' /proc/{engine}/status"));
    let peak_kib: u64 = status.ok().parse().expect("a number");
    assert!(peak_kib < 150 << 10, "the engine took {peak_kib} KiB");
    machine.compose("services: {box: {image: orc/demo}}\n");
    machine.leaves_nothing();
}

/// Answers one request without end. The name of the image selects the endless part. Returns when
/// the engine closes the connection.
fn send_without_end(mut stream: &TcpStream) -> Option<()> {
    let mut lines = BufReader::new(stream).lines().map_while(Result::ok);
    let request = lines.next()?;
    let is_authorized = lines
        .take_while(|line| !line.is_empty())
        .any(|line| line.starts_with("authorization"));
    let path = request.split(' ').nth(1)?;
    let challenge = "WWW-Authenticate: Bearer realm=\"http://127.0.0.1:5079/token\"\r\n";
    let (status, headers) = match path {
        "/v2/" => {
            return write!(
                stream,
                "HTTP/1.1 401 No\r\n{challenge}Content-Length: 0\r\n\r\n"
            )
            .ok();
        }
        path if path.starts_with("/token") && !path.contains("token%3Apull") => {
            let token = "{\"token\": \"t\"}";
            return write!(
                stream,
                "HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{token}",
                token.len()
            )
            .ok();
        }
        path if path.contains("/error/") => ("404 Unknown", "\r\n"),
        path if path.contains("/headers/") => ("200 OK", "X-Filler: "),
        _ if is_authorized || path.starts_with("/token") => ("200 OK", "\r\n"),
        _ => ("401 No", "\r\n"),
    };
    write!(
        stream,
        "HTTP/1.1 {status}\r\nConnection: close\r\n{headers}"
    )
    .ok()?;
    let filler = vec![b' '; 1 << 20];
    while stream.write_all(&filler).is_ok() {}
    None
}
