//! Containers that attack through DNS or the generated files in /etc.

use std::sync::{Arc, Mutex};

use crate::support::Machine;

/// A container with only `internal` networks sends data in queries for external names: no server
/// sees the queries, whatever `dns` says. Names of its own networks resolve (CVE-2024-29018).
#[test]
fn f51_an_internal_network_does_not_leak_through_dns() {
    let machine = Machine::new("internal-dns");
    let _outside = machine.outside();
    machine.own_etc("rm -f etc/resolv.conf && echo nameserver 198.51.100.1 > etc/resolv.conf");
    let (udp, tcp) = (
        machine.datagrams("198.51.100.1:53"),
        machine.listen("198.51.100.1:53"),
    );
    let seen: Arc<Mutex<Vec<u8>>> = Arc::default();
    let queries = seen.clone();
    // Both threads stop with the test process.
    std::thread::spawn(move || {
        let mut bytes = [0; 512];
        while let Ok((length, from)) = udp.recv_from(&mut bytes) {
            queries
                .lock()
                .expect("no thread panics")
                .extend(&bytes[..length]);
            // Returns the query as an answer: no such name.
            bytes[2..4].copy_from_slice(&[0x81, 0x83]);
            let _ = udp.send_to(&bytes[..length], from);
        }
    });
    let connections = seen.clone();
    std::thread::spawn(move || {
        while tcp.accept().is_ok() {
            connections
                .lock()
                .expect("no thread panics")
                .extend(b"connection");
        }
    });
    machine.compose(
        "
services:
  plain: {image: orc/demo, command: [demo, sleep], networks: [closed]}
  own: {image: orc/demo, command: [demo, sleep], networks: [closed, shut], dns: [198.51.100.1]}
  both: {image: orc/demo, command: [demo, sleep], networks: [closed, default]}
networks:
  closed: {internal: true}
  shut: {internal: true}
",
    );
    machine.orc(&["up", "-d"]).ok();
    let resolve =
        |service: &str, name: &str| machine.orc(&["exec", "-T", service, "demo", "resolve", name]);
    for service in ["plain", "own"] {
        assert_ne!(resolve(service, "secret.example.com").code, 0);
        assert_ne!(resolve(service, "198.51.100.77").code, 0);
        resolve(service, "both").ok();
    }
    assert_eq!(
        *seen.lock().expect("no thread panics"),
        b"",
        "nothing leaves an internal network"
    );
    assert_ne!(resolve("both", "public.example.com").code, 0);
    let seen = String::from_utf8_lossy(&seen.lock().expect("no thread panics")).into_owned();
    assert!(
        seen.contains("public"),
        "an ordinary network lets queries out: {seen}"
    );
    machine.leaves_nothing();
}

/// A container writes without end to `/etc/hosts`, `/etc/hostname` and `/etc/resolv.conf`: these
/// files are on disk, so the engine keeps its memory for other containers.
#[test]
fn f27_a_container_cannot_fill_the_memory_of_the_engine() {
    let machine = Machine::new("full-run");
    machine
        .shell("mkdir -p $ORC_DATA_DIR/run && mount -t tmpfs -o size=16m,mode=700 run $ORC_DATA_DIR/run")
        .ok();
    machine.compose("services: {box: {image: orc/demo, command: [demo, sleep]}}\n");
    machine.orc(&["up", "-d"]).ok();
    let orc = machine.orc_path();
    for file in ["hosts", "hostname", "resolv.conf"] {
        let fill = format!("head -c 32M /dev/zero | {orc} exec -T box demo write /etc/{file}");
        machine.shell(&fill).exits(0);
    }
    machine
        .orc(&["run", "--rm", "-T", "box", "demo", "echo", "there is room"])
        .exits(0)
        .says("there is room");
    // The next engine compares these files with their expected content.
    machine.kill_engine();
    machine.orc(&["restart", "-t", "1"]).exits(0);
    machine.orc(&["down", "-t", "1"]).ok();
    machine.orc(&["engine", "stop"]).ok();
    machine.shell("umount $ORC_DATA_DIR/run").ok();
    machine.leaves_nothing();
}
