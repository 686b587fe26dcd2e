//! Pulls use the name servers and certificates of the host, and the credential helpers of the caller.

use std::net::UdpSocket;

use crate::support::{Machine, Receiver, Registry};

/// Answers queries for `registry.corp.test` with 127.0.0.1 if `knows` is set, and denies all other names.
fn name_server(socket: UdpSocket, knows: bool) {
    let mut bytes = [0; 512];
    while let Ok((length, from)) = socket.recv_from(&mut bytes) {
        let end = 12
            + bytes[12..length]
                .iter()
                .take_while(|byte| **byte != 0)
                .count()
            + 5;
        let mut answer = bytes[..end].to_vec();
        let exists = knows && answer[12..].starts_with(b"\x08registry\x04corp\x04test\0");
        let has_address = exists && answer[end - 3] == 1;
        answer[2..4].copy_from_slice(&[0x81, if exists { 0x80 } else { 0x83 }]);
        answer[6..12].copy_from_slice(&[0, has_address.into(), 0, 0, 0, 0]);
        if has_address {
            answer.extend([0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 60, 0, 4, 127, 0, 0, 1]);
        }
        let _ = socket.send_to(&answer, from);
    }
}

#[test]
fn containers_and_pulls_resolve_what_the_host_resolves() {
    let machine = Machine::new("host-names");
    let settings =
        "nameserver 127.0.0.2\\nnameserver 127.0.0.3\\nsearch corp.test\\noptions timeout:3\\n";
    machine.own_etc(&format!(
        "rm -f etc/resolv.conf && printf '{settings}' >etc/resolv.conf"
    ));
    for (address, knows) in [("127.0.0.2:53", true), ("127.0.0.3:53", false)] {
        let socket = machine.datagrams(address);
        std::thread::spawn(move || name_server(socket, knows));
    }
    machine
        .compose("services: {app: {image: orc/demo, command: [demo, sleep]}}")
        .run("up -d")
        .ok();
    machine
        .run("exec -T app demo resolve registry")
        .says("127.0.0.1");
    let file = machine.run("exec -T app demo cat /etc/resolv.conf");
    assert_eq!(
        file.ok(),
        "search corp.test\noptions timeout:3\nnameserver 127.0.0.11\noptions ndots:0"
    );
    machine
        .run("image pull registry:5000/app")
        .exits(1)
        .says("Connection refused");
    machine
        .run("image pull other:5000/app")
        .exits(1)
        .says("cannot resolve `other`");
    machine.leaves_nothing();
}

#[test]
fn under_sudo_a_credential_helper_runs_as_the_user() {
    let machine = Machine::new("helper");
    let _registry = Registry::new(&machine, "127.0.0.1:5000");
    machine.run("image ls").ok();
    machine.file("config.json", r#"{"credsStore": "own"}"#);
    machine.file(
        "helper",
        "#!/bin/sh\necho $1 $(cat) $(id -u) $HOME $PROFILE >$HOME/call\necho locked; exit 1",
    );
    let home = "install -D config.json /run/user/.docker/config.json && \
                install -D helper /run/user/bin/docker-credential-own && chown -R 1234 /run/user";
    machine.shell(home).ok();
    let pull = |name: &str| {
        let sudo = "SUDO_UID=1234 SUDO_GID=1234 SUDO_HOME=/run/user PROFILE=work";
        machine.shell(&format!("{sudo} {} image pull {name}", machine.orc_path()))
    };
    pull("127.0.0.1:5000/app:1").ok();
    assert_eq!(
        machine.shell("cat /run/user/call").ok(),
        "get 127.0.0.1:5000 1234 /run/user work"
    );
    pull("127.0.0.1:5001/app:1")
        .exits(1)
        .says("`docker-credential-own get` failed: locked");
    machine.run("engine stop").ok();
}

#[test]
fn a_restart_brings_the_hosts_new_name_server_and_keeps_the_containers_own_lines() {
    let machine = Machine::new("moved-host");
    machine.own_etc("rm -f etc/resolv.conf && echo nameserver 127.0.1.1 >etc/resolv.conf");
    machine.compose("services: {app: {image: orc/demo, command: demo sleep, network_mode: host}}");
    machine.run("up -d").ok();
    let edited = "nameserver 127.0.1.1\nsearch own.test\n";
    let write = [
        "exec",
        "-T",
        "app",
        "demo",
        "write",
        "/etc/resolv.conf",
        edited,
    ];
    machine.orc(&write).ok();
    machine
        .shell("echo nameserver 127.0.2.2 >etc/resolv.conf")
        .ok();
    machine.run("restart").ok();
    let file = machine.run("exec -T app demo cat /etc/resolv.conf");
    assert_eq!(file.ok(), "nameserver 127.0.2.2\nsearch own.test");
    machine.leaves_nothing();
}

#[test]
fn plain_http_needs_no_trusted_certificates() {
    let machine = Machine::new("no-authorities");
    let _registry = Registry::new(&machine, "127.0.0.1:5000");
    let _receiver = Receiver::new(machine.listen("127.0.0.1:7000"), 0);
    let start = format!("SSL_CERT_FILE=/dev/null {} image ls", machine.orc_path());
    machine.shell(&start).ok();
    machine.run("image pull 127.0.0.1:5000/app:1").ok();
    machine.run("notify add http://127.0.0.1:7000/").ok();
    machine
        .run("notify add https://127.0.0.1:7000/")
        .says("did not answer with TLS");
    machine.run("engine stop").ok();
}
