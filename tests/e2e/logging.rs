//! Log drivers that forward to a collector.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::net::UnixDatagram;
use std::time::Duration;

use crate::support::{Machine, eventually, eventually_some};

/// The longest time from a container to the log.
const PATIENCE: Duration = Duration::from_secs(40);

/// Receives a datagram and returns its text.
fn receive_text(receive: impl FnOnce(&mut [u8]) -> std::io::Result<usize>) -> String {
    let mut datagram = vec![0; 64 * 1024];
    let length = receive(&mut datagram).expect("a line comes");
    String::from_utf8_lossy(&datagram[..length]).into_owned()
}

fn service(logging: &str) -> String {
    format!(
        "services: {{box: {{image: orc/demo, command: [demo, echo, some words], logging: {logging}}}}}\n"
    )
}

#[test]
fn lines_reach_syslog_in_the_requested_format() {
    let machine = Machine::new("syslog");
    let path = machine.work().join("log");
    let log = UnixDatagram::bind(&path).expect("a socket in the work directory");
    log.set_read_timeout(Some(PATIENCE))
        .expect("it takes a timeout");
    let options = format!(
        "syslog-address: 'unixgram://{}', syslog-format: rfc5424, syslog-facility: local0, tag: '{{{{.Name}}}}'",
        path.display()
    );
    machine.compose(&service(&format!(
        "{{driver: syslog, options: {{{options}}}}}"
    )));
    machine.orc(&["up", "-d"]).ok();
    let line = receive_text(|datagram| log.recv(datagram));
    assert!(
        line.starts_with("<134>1 2") && line.ends_with(" work-box-1 - some words\n"),
        "{line}"
    );
    machine
        .orc(&["logs", "--no-log-prefix", "box"])
        .exits(0)
        .says("some words");

    let udp = machine.datagrams("127.0.0.1:5514");
    udp.set_read_timeout(Some(PATIENCE))
        .expect("it takes a timeout");
    machine.compose(&service(
        "{driver: syslog, options: {syslog-address: 'udp://127.0.0.1:5514', tag: shop}}",
    ));
    machine.orc(&["up", "-d"]).ok();
    let line = receive_text(|datagram| udp.recv(datagram));
    assert!(
        line.starts_with("<30>") && line.contains(" shop[") && line.ends_with("]: some words\n"),
        "{line}"
    );
    machine.leaves_nothing();
}

#[test]
fn lines_reach_the_journal_with_the_name_of_the_container() {
    let machine = Machine::new("journal");
    machine.compose(
        "services: {box: {image: orc/demo, command: [demo, echo, some words], environment: {STAGE: test}, \
         labels: {com.example.team: web}, \
         logging: {driver: journald, options: {labels: com.example.team, env: STAGE}}}}\n",
    );
    machine
        .orc(&["up", "-d"])
        .exits(1)
        .says("/run/systemd/journal/socket");
    let path = machine.work().join("journal");
    let journal = UnixDatagram::bind(&path).expect("a socket in the work directory");
    journal
        .set_read_timeout(Some(PATIENCE))
        .expect("it takes a timeout");
    machine
        .shell(
            "mkdir -p /run/systemd/journal && ln -s \"$PWD/journal\" /run/systemd/journal/socket",
        )
        .ok();
    machine.orc(&["up", "-d"]).ok();
    let message = receive_text(|datagram| journal.recv(datagram));
    for field in [
        "COM_EXAMPLE_TEAM=web\n",
        "STAGE=test\n",
        "PRIORITY=6\n",
        "CONTAINER_NAME=work-box-1\n",
        "IMAGE_NAME=orc/demo\n",
        "some words\n",
    ] {
        assert!(message.contains(field), "no {field:?} in {message:?}");
    }
    machine.leaves_nothing();
}

#[test]
fn all_options_of_the_docker_log_drivers_are_accepted() {
    let machine = Machine::new("json-file");
    let options = "max-size: 1m, max-file: '2', tag: '{{.Name}} of {{.ImageName}}', labels: a, labels-regex: ^a, \
                   env: B, env-regex: ^B, compress: 'true', mode: non-blocking, max-buffer-size: 4m";
    for driver in ["json-file", "local"] {
        machine.compose(&service(&format!(
            "{{driver: {driver}, options: {{{options}}}}}"
        )));
        machine
            .orc(&["up", "--force-recreate"])
            .exits(0)
            .says("some words");
        machine
            .orc(&["logs", "--no-log-prefix", "box"])
            .exits(0)
            .says("some words");
    }
    machine.leaves_nothing();
}

#[test]
fn options_without_a_meaning_for_the_log_driver_are_refused() {
    let machine = Machine::new("log-options");
    let up = |logging: &str| {
        machine.compose(&service(logging));
        machine.orc(&["up", "-d"])
    };
    up("{driver: awslogs}")
        .exits(1)
        .says("compose.yaml:1:")
        .says("log driver");
    up("{driver: syslog, options: {gelf-address: 'udp://x'}}")
        .exits(1)
        .says("compose.yaml:1:");
    up("{driver: journald, options: {syslog-format: rfc3164}}")
        .exits(1)
        .says("`logging.options.syslog-format` is not an option");
    up("{driver: syslog, options: {syslog-address: 'sctp://x:1'}}")
        .exits(1)
        .says("`udp://HOST:PORT`");
    machine.leaves_nothing();
}

/// Accepts a connection, and returns its lines.
fn accept(listener: &TcpListener) -> BufReader<TcpStream> {
    listener.set_nonblocking(true).expect("it is a socket");
    let (stream, _) = eventually_some("the engine connects", || listener.accept().ok());
    stream
        .set_read_timeout(Some(PATIENCE))
        .expect("it takes a timeout");
    BufReader::new(stream)
}

#[test]
#[ignore = "slow"]
fn a_late_collector_gets_every_line_despite_a_killed_engine_and_a_removed_container() {
    let machine = Machine::new("log-outage");
    machine.compose(
        "services: {box: {image: orc/demo, command: [demo, count, '20'], \
         logging: {driver: syslog, options: {syslog-address: 'tcp://127.0.0.1:1514'}}}}",
    );
    machine.run("up -d").ok();
    eventually("the outage is reported", || {
        let why = machine.run("why box").stdout;
        why.contains("cannot send to `127.0.0.1:1514`: Connection refused")
    });
    eventually("the outage is a problem", || {
        let status = machine.run("status --format json").stdout;
        status.contains("logs_not_forwarded")
    });
    machine.kill_engine();
    machine.run("stop").ok();
    eventually("the lines of a stopped container still wait", || {
        let why = machine.run("why box");
        (why.stdout + &why.stderr).contains("cannot forward all of its logs")
    });
    let written = machine.run("logs --no-log-prefix").ok().to_owned();
    machine.run("down").ok();
    machine.kill_engine();
    let listener = machine.listen("127.0.0.1:1514");
    machine.run("up --no-start").ok();
    let received = accept(&listener).lines().take(written.lines().count());
    let received = received.map(|line| {
        let line = line.expect("a line");
        format!("{}\n", line.rsplit(' ').next().unwrap_or_default())
    });
    assert_eq!(String::from_iter(received).trim_end(), written);
    machine.leaves_nothing();
}

#[test]
fn syslog_gets_a_long_line_in_parts_that_servers_accept() {
    let machine = Machine::new("log-long-line");
    let listener = machine.listen("127.0.0.1:1514");
    let long = "x".repeat(40_000);
    machine.compose(&format!(
        "services: {{box: {{image: orc/demo, command: [demo, echo, {long}], \
         logging: {{driver: syslog, options: {{syslog-address: 'tcp://127.0.0.1:1514'}}}}}}}}"
    ));
    machine.run("up -d").ok();
    let lines = accept(&listener).lines().take(3);
    let lengths = lines.map(|line| line.expect("a line").rsplit(' ').next().map(str::len));
    assert_eq!(Vec::from_iter(lengths.flatten()), [16_384, 16_384, 7_232]);
    machine.leaves_nothing();
}

#[test]
#[ignore = "waits until the collector's host counts as gone"]
fn a_collector_whose_host_is_gone_is_found_at_its_new_address() {
    let machine = Machine::new("log-moved");
    machine.own_etc("echo 127.0.0.2 logs.test > etc/hosts");
    let [old, new] = ["127.0.0.2:1514", "127.0.0.3:1514"].map(|address| machine.listen(address));
    machine.compose(
        "services: {box: {image: orc/demo, command: [demo, count, '20'], \
         logging: {driver: syslog, options: {syslog-address: 'tcp://logs.test:1514'}}}}",
    );
    machine.run("up -d").ok();
    let number = |line: std::io::Result<String>| -> u32 {
        let line = line.expect("a line");
        let number = line.rsplit(' ').next().and_then(|text| text.parse().ok());
        number.expect("a number")
    };
    let mut before = accept(&old);
    before.fill_buf().expect("a first line");
    machine.shell("echo 127.0.0.3 logs.test > etc/hosts").ok();
    machine.drop_packets("input", "ip daddr 127.0.0.2");
    let first = number(accept(&new).lines().next().expect("a line"));
    before
        .get_ref()
        .set_nonblocking(true)
        .expect("it is a socket");
    let last = before.lines().take_while(Result::is_ok).map(number).last();
    assert!(
        last.is_some_and(|last| first <= last + 1),
        "lines are missing between {last:?} and {first}"
    );
    machine.accept_packets();
    machine.leaves_nothing();
}

#[test]
fn loki_gets_a_long_line_whole_and_its_password_is_never_shown() {
    let machine = Machine::new("loki");
    let listener = machine.listen("127.0.0.1:3100");
    let long = "x".repeat(40_000);
    machine.compose(&format!(
        "services: {{box: {{image: orc/demo, command: [demo, echo, {long}], labels: {{com.example.team: web}}, \
         logging: {{driver: loki, options: {{loki-url: 'http://me:hunter2@127.0.0.1:3100/loki/api/v1/push', \
         labels-regex: example, loki-retries: '2', loki-min-backoff: 1h}}}}}}}}"
    ));
    machine
        .run("up -d")
        .says("`loki-retries` has no effect")
        .never_says("hunter2")
        .ok();
    let mut connection = accept(&listener);
    let head = (&mut connection)
        .lines()
        .map(|line| line.expect("a header"));
    let head = Vec::from_iter(head.take_while(|line| !line.is_empty()));
    let length = head
        .iter()
        .find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    let mut body = vec![0; length.expect("a length")];
    connection.read_exact(&mut body).expect("a body");
    let body = snap::raw::Decoder::new()
        .decompress_vec(&body)
        .expect("a Snappy block");
    assert!(body.ends_with(long.as_bytes()), "the line is not whole");
    let request = head.join("\n") + &String::from_utf8_lossy(&body);
    for part in [
        "POST /loki/api/v1/push ",
        "Basic bWU6aHVudGVyMg==",
        r#"{com_example_team="web", compose_project="work", compose_service="box", container_name="work-box-1", "#,
    ] {
        assert!(request.contains(part), "no {part} in {request:.600}");
    }
    let response = b"HTTP/1.1 401 Unauthorized\r\nContent-Length: 0\r\n\r\n";
    connection
        .get_mut()
        .write_all(response)
        .expect("the engine waits");
    eventually("the refusal is reported", || {
        let why = machine.run("why box");
        why.never_says("hunter2").stdout.contains("HTTP status 401")
    });
    let log = std::fs::read_to_string(machine.data().join("engine.log")).expect("a log");
    assert!(
        log.contains("HTTP status 401") && !log.contains("hunter2"),
        "{log}"
    );
    machine.leaves_nothing();
}

const RSYSLOG: &str = r#"
global(DefaultNetstreamDriverCAFile="cert.pem" DefaultNetstreamDriverCertFile="cert.pem" DefaultNetstreamDriverKeyFile="key.pem")
module(load="imudp")
module(load="imptcp")
module(load="imtcp" StreamDriver.Name="ossl" StreamDriver.Mode="1" StreamDriver.AuthMode="x509/certvalid")
input(type="imudp" address="127.0.0.1" port="1514")
input(type="imptcp" address="127.0.0.1" port="1514")
input(type="imtcp" address="127.0.0.1" port="6514")
template(name="parsed" type="string" string="%programname% %syslogfacility-text%.%syslogseverity-text% [%msg%]\n")
action(type="omfile" file="./received" template="parsed")
"#;

#[test]
#[ignore = "downloads rsyslog"]
fn rsyslog_parses_the_lines_that_arrive_over_udp_tcp_and_tls() {
    let rsyslogd = crate::support::syslog_servers().join("rsyslogd");
    let machine = Machine::new("rsyslog");
    let work = machine.work().display().to_string();
    machine
        .shell(
            "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=logs \
             -addext subjectAltName=IP:127.0.0.1 -keyout key.pem -out cert.pem",
        )
        .ok();
    let tls = "syslog-address: 'tcp+tls://127.0.0.1:6514', syslog-format: rfc5424micro";
    let identity = format!("syslog-tls-cert: {work}/cert.pem, syslog-tls-key: {work}/key.pem");
    let ca = format!("syslog-tls-ca-cert: {work}/cert.pem");
    let mut file = "services:\n".to_owned();
    for (name, options) in [
        (
            "udp",
            "syslog-address: 'udp://127.0.0.1:1514', syslog-format: rfc3164".to_owned(),
        ),
        (
            "tcp",
            "syslog-address: 'tcp://127.0.0.1:1514', syslog-facility: local3".to_owned(),
        ),
        ("tls", format!("{tls}, {ca}, {identity}")),
        ("distrusting", format!("{tls}, {identity}")),
    ] {
        file += &format!(
            "  {name}: {{image: orc/demo, command: [demo, echo, some words], \
             logging: {{driver: syslog, options: {{tag: {name}, {options}}}}}}}\n"
        );
    }
    machine.compose(&file).file("rsyslog.conf", RSYSLOG);
    machine.run("up -d").ok();
    let start = format!("{} -n -C -f rsyslog.conf -i NONE", rsyslogd.display());
    let pid = machine.shell(&format!("{start} >rsyslog.out 2>&1 & echo $!"));
    for line in [
        "udp daemon.info [ some words]",
        "tcp local3.info [ some words]",
        "tls daemon.info [some words]",
    ] {
        eventually(line, || machine.shell("cat received").stdout.contains(line));
    }
    eventually("the unknown certificate is reported", || {
        let why = machine.run("why distrusting").stdout;
        why.contains("unknown certificate authority")
    });
    machine.shell("cat received").never_says("distrusting");
    machine.kill(pid.ok().trim().parse().expect("a pid"), "KILL");
    machine.leaves_nothing();
}
