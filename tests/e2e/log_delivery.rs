//! Log collectors that fail, hide behind a load balancer, or refuse lines.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use crate::support::{Machine, eventually, syslog_servers};

/// Starts a server in the background, and returns its process ID.
fn start(machine: &Machine, command: &str) -> u64 {
    let pid = machine.shell(&format!("{command} >>servers.log 2>&1 & echo $!"));
    pid.ok().trim().parse().expect("a pid")
}

fn has_problem(machine: &Machine, text: &str) -> bool {
    let status = machine.run("status --format json").stdout;
    status.contains("logs_not_forwarded") && status.contains(text)
}

/// Waits until the file `received` has every number that the service `counter` has printed so far.
fn gets_all_numbers(machine: &Machine) {
    let printed = machine.run("logs --no-log-prefix counter").ok().to_owned();
    assert!(!printed.is_empty());
    eventually("all numbers arrive", || {
        let received = machine.shell("cat received").stdout;
        let received = BTreeSet::from_iter(received.lines());
        printed.lines().all(|number| received.contains(number))
    });
}

/// Returns the command that runs syslog-ng with its default limits. It writes the text of each message to `received`.
fn syslog_ng(machine: &Machine, source: &str) -> String {
    let program = syslog_servers().join("syslog-ng");
    let work = machine.work().display().to_string();
    let destination = format!(r#"file("{work}/received" template("$MSG\n"))"#);
    let config = format!(
        "@version: current\nlog {{ source {{ {source}; }}; destination {{ {destination}; }}; }};"
    );
    machine.file("syslog-ng.conf", &config);
    let files =
        format!("-f {work}/syslog-ng.conf -R {work}/persist -p {work}/pid -c {work}/control");
    format!("{} --foreground --no-caps {files}", program.display())
}

#[test]
#[ignore = "downloads syslog-ng"]
fn syslog_ng_gets_every_line_despite_an_outage_and_a_line_of_one_megabyte() {
    let machine = Machine::new("syslog-ng");
    crate::routes::certify(&machine, "logs", "IP:127.0.0.1");
    let work = machine.work().display().to_string();
    let tls = format!(
        "tls(key-file(\"{work}/logs.key\") cert-file(\"{work}/logs.crt\") peer-verify(optional-untrusted))"
    );
    let server = syslog_ng(
        &machine,
        &format!("syslog(ip(127.0.0.1) port(6514) transport(tls) {tls})"),
    );
    let pid = start(&machine, &server);
    let logging = format!(
        "{{driver: syslog, options: {{syslog-address: 'tcp+tls://127.0.0.1:6514', syslog-format: rfc5424, \
         syslog-tls-ca-cert: {work}/logs.crt}}}}"
    );
    machine.with_box().compose(&format!(
        "services:
  counter: {{image: orc/demo, command: [demo, count, '50'], logging: {logging}}}
  long: {{build: box, command: [sh, -c, 'head -c 1000000 /dev/zero | tr -c x x; echo; echo after'], logging: {logging}}}"
    ));
    machine.run("up -d").ok();
    eventually("the line after the long one arrives", || {
        machine.shell("grep -x after received").code == 0
    });
    assert_eq!(machine.shell("tr -cd x <received | wc -c").ok(), "1000000");

    machine.kill(pid, "TERM");
    eventually("the outage is reported", || {
        has_problem(&machine, "Connection refused")
    });
    let pid = start(&machine, &server);
    gets_all_numbers(&machine);
    eventually("the problem ends", || !has_problem(&machine, ""));
    machine.kill(pid, "KILL");
    machine.leaves_nothing();
}

#[test]
#[ignore = "downloads syslog-ng"]
fn an_outage_behind_a_load_balancer_is_reported_and_loses_no_line() {
    let machine = Machine::new("log-balancer");
    let server = syslog_ng(&machine, "network(ip(127.0.0.1) port(1515))");
    let timeouts = "timeout connect 5s\n timeout client 1m\n timeout server 1m";
    let config = format!(
        "listen logs\n mode tcp\n {timeouts}\n bind 127.0.0.1:1514\n server a 127.0.0.1:1515\n"
    );
    let balancer = start(
        machine.file("haproxy.cfg", &config),
        "haproxy -f haproxy.cfg",
    );
    machine.compose(
        "services: {counter: {image: orc/demo, command: [demo, count, '50'], \
         logging: {driver: syslog, options: {syslog-address: 'tcp://127.0.0.1:1514'}}}}",
    );
    machine.run("up -d").ok();
    for signal in ["TERM", "KILL"] {
        eventually("the outage is reported", || {
            has_problem(&machine, "cannot send")
        });
        let pid = start(&machine, &server);
        eventually("the outage ends", || !has_problem(&machine, "cannot send"));
        gets_all_numbers(&machine);
        machine.kill(pid, signal);
    }
    machine.shell("cat received").never_says("orc:");
    machine.kill(balancer, "KILL");
    machine.leaves_nothing();
}

/// Collects GELF messages, and closes the connection at each one that contains `poison`.
fn serve_picky(stream: TcpStream, received: &Mutex<String>) {
    let frames = BufReader::new(stream).split(0).map_while(Result::ok);
    let texts = frames.map(|frame| String::from_utf8_lossy(&frame).into_owned());
    for text in texts.take_while(|text| !text.contains(r#""short_message":"poison"#)) {
        received.lock().expect("no panic").push_str(&text);
    }
}

#[test]
#[ignore = "waits for several connections to be confirmed"]
fn a_line_that_the_collector_always_refuses_is_skipped_and_counted() {
    let machine = Machine::new("log-poison");
    let count = collector(machine.listen("127.0.0.1:12201"), serve_picky);
    machine.with_box().compose(
        "services: {box: {build: box, command: [sh, -c, 'echo before; echo poison; echo after; exec sleep 999'], \
         logging: {driver: gelf, options: {gelf-address: 'tcp://127.0.0.1:12201'}}}}",
    );
    machine.run("up -d").ok();
    for text in [
        "before",
        "orc: the collector has refused a message",
        "after",
    ] {
        let field = format!(r#""short_message":"{text}"#);
        eventually(text, || count(&field) > 0);
    }
    eventually("the loss is counted", || {
        has_problem(&machine, "1 line may have been lost")
    });
    machine.leaves_nothing();
}

/// Serves each connection on its own thread, and returns a function that counts a text in what `serve` has collected.
fn collector(
    listener: TcpListener,
    serve: impl Fn(TcpStream, &Mutex<String>) + Clone + Send + 'static,
) -> impl Fn(&str) -> usize {
    let received = Arc::<Mutex<String>>::default();
    let shared = received.clone();
    // The threads stop with the test process.
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let (serve, shared) = (serve.clone(), shared.clone());
            std::thread::spawn(move || serve(stream, &shared));
        }
    });
    move |text| received.lock().expect("no panic").matches(text).count()
}

/// Collects text until the connection has been idle for so long.
fn read_until_idle(stream: TcpStream, idle: Duration, received: &Mutex<String>) {
    stream.set_read_timeout(Some(idle)).expect("a socket");
    for line in BufReader::new(stream).lines().map_while(Result::ok) {
        received.lock().expect("no panic").push_str(&line);
    }
}

/// Starts a service that prints only what [`print`] tells it to.
fn start_quiet_service(machine: &Machine, logging: &str) {
    machine.with_box().compose(&format!(
        "services: {{box: {{build: box, command: [sleep, '999'], stop_signal: KILL, logging: {logging}}}}}"
    ));
    machine.run("up -d").ok();
}

fn print(machine: &Machine, text: &str) {
    let script = format!("printf '{text}\\n' >/proc/1/fd/1");
    machine
        .orc(&["exec", "-T", "box", "sh", "-c", &script])
        .ok();
}

const SYSLOG: &str = "{driver: syslog, options: {syslog-address: 'tcp://127.0.0.1:1514'}}";

#[test]
#[ignore = "slow"]
fn a_quiet_service_loses_no_line_while_a_load_balancer_waits_for_its_backend() {
    let machine = Machine::new("log-patient-balancer");
    let has_backend = Arc::new(AtomicBool::new(false));
    let backend = has_backend.clone();
    let count = collector(machine.listen("127.0.0.1:1514"), move |mut stream, text| {
        if backend.load(Ordering::Relaxed) {
            return read_until_idle(stream, Duration::from_secs(600), text);
        }
        let opened_at = Instant::now();
        let step = Duration::from_millis(50);
        stream.set_read_timeout(Some(step)).expect("a socket");
        while opened_at.elapsed().as_secs() < 9 && !matches!(stream.read(&mut [0; 256]), Ok(0)) {}
    });
    start_quiet_service(&machine, SYSLOG);
    print(&machine, "during");
    eventually("the outage is reported", || {
        has_problem(&machine, "cannot send")
    });
    has_backend.store(true, Ordering::Relaxed);
    eventually("the problem ends", || !has_problem(&machine, ""));
    assert_eq!((count("during"), count("orc:")), (1, 0));
    machine.leaves_nothing();
}

#[test]
#[ignore = "slow"]
fn a_short_idle_timeout_neither_blocks_lines_nor_keeps_repeating_them() {
    let machine = Machine::new("log-idle-timeout");
    let count = collector(machine.listen("127.0.0.1:1514"), |stream, text| {
        read_until_idle(stream, Duration::from_secs(3), text);
        text.lock().expect("no panic").push_str("<closed>");
    });
    start_quiet_service(&machine, SYSLOG);
    for word in ["first", "second", "third"] {
        print(&machine, word);
        eventually(word, || count(&format!("{word}<closed>")) > 0);
    }
    assert_eq!((count("second"), count("third"), count("orc:")), (1, 1, 0));
    assert!(!has_problem(&machine, ""));
    machine.leaves_nothing();
}

/// Imitates Loki. It always fails for `poison`, and three times for `unlucky`.
fn serve_loki(stream: TcpStream, received: &Mutex<String>) {
    let mut stream = BufReader::new(stream);
    loop {
        let head = (&mut stream).lines().map_while(Result::ok);
        let head = Vec::from_iter(head.take_while(|line| !line.is_empty()));
        let length = |line: &String| line.strip_prefix("content-length: ")?.parse().ok();
        let Some(length) = head.iter().find_map(length) else {
            return;
        };
        let mut body = vec![0; length];
        stream.read_exact(&mut body).expect("a body");
        let body = snap::raw::Decoder::new().decompress_vec(&body);
        let body = String::from_utf8_lossy(&body.expect("a Snappy block")).into_owned();
        let mut received = received.lock().expect("no panic");
        let is_unlucky = body.contains("unlucky") && received.matches("<failed>").count() < 3;
        let (status, text) = match is_unlucky || body.contains("poison") {
            true => (500, "<failed>"),
            false => (204, body.as_str()),
        };
        received.push_str(text);
        let response = format!("HTTP/1.1 {status} \r\ncontent-length: 0\r\n\r\n");
        let _ = stream.get_mut().write_all(response.as_bytes());
    }
}

#[test]
#[ignore = "slow"]
fn a_line_that_makes_loki_fail_is_skipped_and_its_loss_outlives_the_container() {
    let machine = Machine::new("log-loki-poison");
    let count = collector(machine.listen("127.0.0.1:3100"), serve_loki);
    start_quiet_service(
        &machine,
        "{driver: loki, options: {loki-url: 'http://127.0.0.1:3100/push', loki-max-backoff: 100ms}}",
    );
    print(&machine, "unlucky");
    eventually("a passing failure skips nothing", || count("unlucky") == 1);
    assert!(count("orc:") == 0 && !has_problem(&machine, ""));

    print(&machine, "before\\npoison\\nafter");
    eventually("the next line arrives", || count("after") == 1);
    assert_eq!((count("before"), count("orc: the collector")), (1, 1));
    let loss = "1 line may have been lost";
    eventually("the loss is counted", || has_problem(&machine, loss));
    for command in ["stop", "up -d --force-recreate", "engine restart"] {
        machine.run(command).ok();
        assert!(has_problem(&machine, loss), "{command}");
        let why = machine.run("why box");
        assert!((why.stdout + &why.stderr).contains(loss), "{command}");
    }
    machine.run("down").ok();
    assert!(has_problem(&machine, loss));
    machine.run("down -v").ok();
    eventually("the loss is forgotten", || !has_problem(&machine, ""));
    machine.leaves_nothing();
}

#[test]
fn a_collector_in_the_stack_gets_the_final_lines_of_a_quiet_service() {
    let machine = Machine::new("log-final-lines");
    machine.with_box().compose(
        "services:
  logs:
    build: box
    command: [nc, -ll, -p, '1514', -e, sh, -c, 'cat >>/out/received']
    init: true
    volumes: ['./out:/out']
    network_mode: host
  quiet:
    build: box
    command: [sh, -c, 'trap \"echo goodbye; exit\" TERM; touch /ready; sleep 999 & wait']
    healthcheck: {test: [CMD, test, -e, /ready], start_period: 1m, start_interval: 100ms}
    depends_on: [logs]
    logging: {driver: syslog, options: {syslog-address: 'tcp://127.0.0.1:1514'}}",
    );
    machine.run("up -d --wait").ok();
    machine.run("down").ok();
    machine.shell("cat out/received").says("goodbye");
    machine.leaves_nothing();
}

#[test]
fn a_blocking_log_keeps_its_lines_for_a_late_collector_and_another_one_marks_its_gap() {
    let machine = Machine::new("blocking-log");
    let service = |mode: &str| {
        format!(
            "{{build: box, stop_signal: KILL, command: [sh, -c, 'i=0; while [ $$i -lt 2000 ]; do i=$$((i+1)); echo {mode}:$$i.; done; sleep 999'], \
             logging: {{driver: syslog, options: {{syslog-address: 'tcp://127.0.0.1:1514', mode: {mode}, max-size: 4k, max-file: '2'}}}}}}"
        )
    };
    let (keeps, drops) = (service("blocking"), service("non-blocking"));
    machine
        .with_box()
        .compose(&format!("services: {{keeps: {keeps}, drops: {drops}}}"));
    machine.run("up -d").ok();
    eventually("both have printed everything", || {
        machine
            .run("logs --tail 1")
            .stdout
            .matches(":2000.")
            .count()
            == 2
    });
    machine
        .run("logs drops")
        .says("lines are missing here")
        .ok();
    machine.run("logs keeps").never_says("missing").ok();
    let count = collector(machine.listen("127.0.0.1:1514"), |stream, received| {
        read_until_idle(stream, Duration::from_secs(60), received);
    });
    eventually("all lines arrive", || count(" blocking:") >= 2000);
    machine.leaves_nothing();
}
