//! Name resolution inside containers, and the isolation of stacks.

use std::collections::BTreeSet;
use std::net::UdpSocket;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use crate::support::{Machine, eventually, eventually_some};

const STACK: &str = "
services:
  client: {image: orc/demo, command: [demo, sleep]}
  web:
    image: orc/demo
    command: [demo, serve]
    restart: always
    deploy: {replicas: 3}
    networks: {default: {aliases: [www]}}
    healthcheck: {test: [CMD, demo, stat, /ready], interval: 200ms, start_period: 60s, start_interval: 100ms}
  vip:
    image: orc/demo
    command: [demo, serve]
    deploy: {replicas: 2, endpoint_mode: vip}
";

/// Returns the addresses that `client` resolves for the name, or an empty set for an unknown name.
fn resolve(machine: &Machine, name: &str) -> BTreeSet<String> {
    let outcome = machine.orc(&["exec", "-T", "client", "demo", "resolve", name]);
    outcome
        .stdout
        .lines()
        .map(str::to_owned)
        .filter(|_| outcome.code == 0)
        .collect()
}

fn set_ready(machine: &Machine, replica: &str) {
    machine
        .orc(&[
            "exec", "-T", "--index", replica, "web", "demo", "write", "/ready", "yes",
        ])
        .ok();
}

#[test]
#[ignore = "slow"]
fn a_service_name_resolves_to_the_ready_replicas() {
    let machine = Machine::new("names");
    machine.compose(STACK);
    machine.orc(&["up", "-d"]).ok();
    eventually("all running ones while none is ready", || {
        resolve(&machine, "web").len() == 3
    });
    set_ready(&machine, "1");
    eventually("one is ready", || resolve(&machine, "web").len() == 1);
    let first = resolve(&machine, "web");
    assert_eq!(resolve(&machine, "tasks.web").len(), 3);
    assert_eq!(resolve(&machine, "www"), first);
    set_ready(&machine, "2");
    set_ready(&machine, "3");
    eventually("three are ready", || resolve(&machine, "web").len() == 3);

    let unknown = machine.orc(&["exec", "-T", "client", "demo", "resolve", "nobody"]);
    assert_ne!(unknown.code, 0, "{unknown}");
    let before = resolve(&machine, "web");
    machine.orc(&["restart", "-t", "1", "web"]).ok();
    eventually("a restarted replica keeps its address", || {
        resolve(&machine, "tasks.web") == before
    });
    machine
        .orc(&[
            "up",
            "-d",
            "--force-recreate",
            "-t",
            "1",
            "--no-deps",
            "web",
        ])
        .ok();
    eventually("a replaced replica keeps its address", || {
        resolve(&machine, "tasks.web") == before
    });
    machine.leaves_nothing();
}

/// Answers every query for an IPv4 address with the same address, and counts the queries.
fn name_server(socket: &UdpSocket, questions: &AtomicUsize) {
    let mut bytes = [0; 512];
    while let Ok((length, from)) = socket.recv_from(&mut bytes) {
        questions.fetch_add(1, Ordering::Relaxed);
        let mut answer = bytes[..length].to_vec();
        // The header of a response with recursion available, one answer and no additional records.
        // The question is copied.
        answer[2..4].copy_from_slice(&[0x81, 0x80]);
        answer[6..12].copy_from_slice(&[0, 1, 0, 0, 0, 0]);
        let end = 12
            + answer[12..]
                .iter()
                .position(|byte| *byte == 0)
                .expect("a name has an end")
            + 5;
        answer.truncate(end);
        answer.extend([0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 60, 0, 4, 192, 0, 2, 7]);
        if socket.send_to(&answer, from).is_err() {
            return;
        }
    }
}

#[test]
fn external_names_are_forwarded_and_unknown_ones_refused_at_once() {
    let machine = Machine::new("outside-names");
    machine.own_etc("rm -f etc/resolv.conf && echo nameserver 127.0.0.1 > etc/resolv.conf");
    let socket = machine.datagrams("127.0.0.1:53");
    let questions = Arc::new(AtomicUsize::new(0));
    let (server, counter) = (
        socket.try_clone().expect("another handle"),
        questions.clone(),
    );
    // The thread stops with the test process.
    std::thread::spawn(move || name_server(&server, &counter));
    machine.compose(STACK);
    machine.orc(&["up", "-d", "client"]).ok();
    let found = resolve(&machine, "somewhere.example.org");
    assert!(
        found.iter().any(|line| line.ends_with("192.0.2.7")),
        "{found:?}"
    );
    let queries = questions.load(Ordering::Relaxed);
    assert!(queries > 0, "the machine's name server was queried");
    for unknown in ["nobody", "tasks.nobody"] {
        assert_ne!(
            machine
                .orc(&["exec", "-T", "client", "demo", "resolve", unknown])
                .code,
            0
        );
    }
    assert_eq!(
        questions.load(Ordering::Relaxed),
        queries,
        "external servers receive no queries for internal names"
    );
    machine.leaves_nothing();
}

#[test]
fn external_names_are_sent_to_the_servers_of_the_service() {
    let machine = Machine::new("own-servers");
    // The cable gives the machine an address other than loopback.
    let _outside = machine.outside();
    let socket = machine.datagrams("198.51.100.1:53");
    let questions = Arc::new(AtomicUsize::new(0));
    let counter = questions.clone();
    // The thread stops with the test process.
    std::thread::spawn(move || name_server(&socket, &counter));
    machine.compose(
        "services: {client: {image: orc/demo, command: [demo, sleep], dns: [198.51.100.1]}}\n",
    );
    machine.orc(&["up", "-d"]).ok();
    let found = resolve(&machine, "somewhere.example.org");
    assert!(
        found.iter().any(|line| line.ends_with("192.0.2.7")),
        "{found:?}"
    );
    assert!(questions.load(Ordering::Relaxed) > 0);
    machine.leaves_nothing();
}

#[test]
#[ignore = "slow"]
fn a_virtual_address_spreads_connections() {
    let machine = Machine::new("vip");
    machine.compose(STACK);
    machine.orc(&["up", "-d", "client", "vip"]).ok();
    let addresses = eventually_some("one address", || {
        Some(resolve(&machine, "vip")).filter(|found| found.len() == 1)
    });
    assert!(
        !resolve(&machine, "tasks.vip").is_superset(&addresses),
        "the address does not belong to a task"
    );
    let mut answers: Vec<String> = Vec::new();
    for _ in 0..20 {
        answers.push(
            machine
                .orc(&["exec", "-T", "client", "demo", "get", "http://vip/"])
                .ok()
                .to_owned(),
        );
    }
    let replicas: BTreeSet<&String> = answers.iter().collect();
    assert_eq!(replicas.len(), 2, "{answers:?}");
    machine.leaves_nothing();
}

#[test]
fn a_stack_neither_resolves_nor_reaches_another() {
    let machine = Machine::new("two-stacks");
    machine.file(
        "other/compose.yaml",
        "services: {intruder: {image: orc/demo, command: [demo, sleep]}}\n",
    );
    machine.compose("services: {web: {image: orc/demo, command: [demo, serve]}, client: {image: orc/demo, command: [demo, sleep]}}\n");
    machine.orc(&["up", "-d"]).ok();
    let other = |args: &[&str]| machine.orc(&[&["-f", "other/compose.yaml"], args].concat());
    other(&["up", "-d"]).ok();
    let address = resolve(&machine, "web")
        .into_iter()
        .next()
        .expect("web has an address");
    let address = address
        .split_whitespace()
        .last()
        .expect("a word")
        .to_owned();
    machine
        .orc(&[
            "exec",
            "-T",
            "client",
            "demo",
            "get",
            &format!("http://{address}/"),
        ])
        .ok();
    assert_ne!(
        other(&["exec", "-T", "intruder", "demo", "resolve", "web"]).code,
        0
    );
    assert_ne!(
        other(&[
            "exec",
            "-T",
            "intruder",
            "demo",
            "get",
            &format!("http://{address}/")
        ])
        .code,
        0
    );
    other(&["down", "-t", "1"]).ok();
    machine.leaves_nothing();
}

#[test]
#[ignore = "slow"]
fn a_dns_server_can_run_in_a_container() {
    let machine = Machine::new("dns-server");
    machine.compose(
        "
services:
  udp: {image: orc/demo, command: [demo, udp-echo, '53'], ports: ['127.0.0.1:5353:53/udp']}
  tcp: {image: orc/demo, command: [demo, tcp-echo, '53'], ports: ['127.0.0.1:5353:53/tcp']}
  client: {image: orc/demo, command: [demo, sleep]}
",
    );
    machine.orc(&["up", "-d"]).ok();
    let works = |when: &str| {
        let socket = machine.datagrams("127.0.0.1:0");
        socket.connect("127.0.0.1:5353").expect("a route");
        socket
            .set_read_timeout(Some(Duration::from_secs(1)))
            .expect("a timeout");
        eventually(&format!("port 53 answers by UDP {when}"), || {
            let mut answer = [0; 64];
            socket.send(b"question").is_ok()
                && socket
                    .recv(&mut answer)
                    .is_ok_and(|length| answer[..length].ends_with(b" question"))
        });
        for service in ["udp", "tcp"] {
            eventually(&format!("`{service}` finds others {when}"), || {
                let found = machine.orc(&["exec", "-T", service, "demo", "resolve", "client"]);
                found.code == 0 && found.stdout.starts_with("10.")
            });
        }
        machine
            .orc(&["exec", "-T", "client", "demo", "udp-send", "udp:53", "hi"])
            .exits(0)
            .says(" hi");
    };
    works("at first");
    let serving = machine.pids_of("-echo 53");
    machine.kill_engine();
    machine.orc(&["ps"]).ok();
    works("after another engine adopted the containers");
    for pid in &serving {
        machine.flush_packet_filter_of(*pid);
    }
    works("after the containers flushed their packet filters");
    assert_eq!(machine.pids_of("-echo 53"), serving);
    machine.leaves_nothing();
}

#[test]
fn mounted_files_replace_the_generated_ones() {
    let machine = Machine::new("own-name-files");
    machine
        .file("hosts", "127.0.0.1 localhost own\n")
        .file("resolv.conf", "nameserver 192.0.2.53\n");
    machine
        .file("hostname", "host\n")
        .file("passwd", "alice:x:4321:4322::/home/alice:/bin/sh\n");
    machine.compose(
        "
services:
  box:
    image: orc/demo
    command: [demo, cat, /etc/hosts, /etc/resolv.conf, /etc/hostname, /etc/passwd]
    volumes: ['./hosts:/etc/hosts:ro', './resolv.conf:/etc/resolv.conf', './passwd:/etc/passwd:ro']
    configs: [{source: name, target: /etc/hostname}]
  alice: {image: orc/demo, user: alice, command: [demo, id], volumes: ['./passwd:/etc/passwd:ro']}
  guest: {image: orc/demo, network_mode: 'service:owner', command: [demo, sleep]}
  owner: {image: orc/demo, command: [demo, sleep], volumes: ['./hosts:/etc/hosts']}
configs: {name: {file: ./hostname}}
",
    );
    let expect = "127.0.0.1 localhost own\nnameserver 192.0.2.53\nhost\nalice:x:4321:4322::/home/alice:/bin/sh";
    assert_eq!(machine.orc(&["run", "-T", "--rm", "box"]).ok(), expect);
    machine
        .orc(&["run", "-T", "--rm", "alice"])
        .exits(0)
        .says("4321")
        .says("4322");
    machine.orc(&["up", "-d", "guest", "owner"]).ok();
    let hosts = machine.orc(&["exec", "-T", "guest", "demo", "cat", "/etc/hosts"]);
    assert_eq!(hosts.ok(), "127.0.0.1 localhost own");
    machine.leaves_nothing();
}

#[test]
fn a_container_is_known_by_its_host_names_and_by_name_and_network() {
    let machine = Machine::new("host-names");
    machine.compose(
        "
services:
  client: {image: orc/demo, command: [demo, sleep], networks: [default, front]}
  web: {image: orc/demo, command: [demo, serve], hostname: shop.example.org, networks: [default, front]}
  machine: {image: orc/demo, network_mode: host, command: [demo, sleep]}
  guest: {image: orc/demo, network_mode: 'service:machine', command: [demo, sleep]}
networks: {front: {name: Front}}
",
    );
    machine.orc(&["up", "-d"]).ok();
    for name in ["web", "shop", "shop.example.org"] {
        assert_eq!(resolve(&machine, name).len(), 2, "{name}");
    }
    let of_network = |name: &str| {
        let found = resolve(&machine, name);
        assert_eq!(found.len(), 1, "{name}: {found:?}");
        found
    };
    assert!(of_network("web.Front").is_disjoint(&of_network("web.work_default")));
    assert_eq!(of_network("work-web-1.front"), of_network("web.Front"));
    let own = machine.orc(&["exec", "-T", "web", "demo", "resolve", "shop"]);
    assert_eq!(own.ok().lines().count(), 2, "{own}");

    let name = machine.shell("uname -n").ok().to_owned();
    for service in ["machine", "guest"] {
        let files = ["/proc/sys/kernel/hostname", "/etc/hostname"];
        let found = machine.orc(&["exec", "-T", service, "demo", "cat", files[0], files[1]]);
        assert_eq!(found.ok(), format!("{name}\n{name}"), "{service}");
        assert_eq!(
            machine
                .orc(&["exec", "-T", service, "demo", "env", "HOSTNAME"])
                .ok(),
            name,
            "{service}"
        );
    }
    machine.leaves_nothing();
}

#[test]
#[ignore = "slow"]
fn a_shared_network_prefers_services_of_the_same_stack() {
    let machine = Machine::new("namesakes");
    for network in ["a-shared", "z-shared"] {
        machine.file(
            "other.yaml",
            &format!(
                "
name: other
services: {{db: {{image: orc/demo, command: [demo, serve], networks: {{shared: {{aliases: [store]}}}}}}}}
networks: {{shared: {{name: {network}}}}}
"
            ),
        );
        machine.compose(&format!(
            "
services:
  client: {{image: orc/demo, command: [demo, sleep], networks: [default, shared]}}
  db: {{image: orc/demo, command: [demo, serve]}}
networks: {{shared: {{name: {network}, external: true}}}}
"
        ));
        machine.orc(&["-f", "other.yaml", "up", "-d"]).ok();
        machine.orc(&["up", "-d"]).ok();
        let own = resolve(&machine, "db");
        assert_eq!(own, resolve(&machine, "work-db-1"));
        let other = resolve(&machine, "store");
        assert_eq!(
            other,
            resolve(&machine, "other-db-1"),
            "names that the own stack lacks lead to the other stack"
        );
        machine.orc(&["stop", "-t", "1", "db"]).ok();
        eventually(
            "the name of a stopped service does not lead to another stack",
            || resolve(&machine, "db").is_empty(),
        );
        machine.orc(&["down", "-t", "1"]).ok();
        machine.orc(&["-f", "other.yaml", "down", "-t", "1"]).ok();
    }
    machine.orc(&["engine", "stop"]).ok();
    machine.shows_nothing_left();
}
