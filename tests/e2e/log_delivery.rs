//! Log collectors that fail, hide behind a load balancer, or refuse lines.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader};
use std::net::TcpListener;
use std::sync::{Arc, Mutex};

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
fn picky_collector(listener: TcpListener) -> Arc<Mutex<String>> {
    let received = Arc::<Mutex<String>>::default();
    let shared = received.clone();
    // The thread stops with the test process.
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let frames = BufReader::new(stream).split(0).map_while(Result::ok);
            let texts = frames.map(|frame| String::from_utf8_lossy(&frame).into_owned());
            for text in texts.take_while(|text| !text.contains(r#""short_message":"poison"#)) {
                shared.lock().expect("no panic").push_str(&text);
            }
        }
    });
    received
}

#[test]
#[ignore = "waits for several connections to be confirmed"]
fn a_line_that_the_collector_always_refuses_is_skipped_and_counted() {
    let machine = Machine::new("log-poison");
    let received = picky_collector(machine.listen("127.0.0.1:12201"));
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
        eventually(text, || received.lock().expect("no panic").contains(&field));
    }
    eventually("the loss is counted", || {
        has_problem(&machine, "1 line may have been lost")
    });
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
