//! Containers beside the real firewalld and ufw.

use crate::support::{Machine, eventually};

const WEB: &str = "services: {web: {image: orc/demo, command: [demo, serve], ports: ['8080:80']}}";

/// Checks that a container reaches another host, and that this host reaches the published port.
fn is_connected(machine: &Machine) {
    let outside = machine.outside();
    outside.serve("198.51.100.2:9000");
    machine
        .run("exec -T web demo get http://198.51.100.2:9000/")
        .ok();
    eventually("the port answers", || {
        outside.get("198.51.100.1:8080", "/").is_ok()
    });
}

/// Runs the command that `up` prints about the firewall, and checks that it is the remedy.
fn follow_advice(machine: &Machine, firewall: &str) {
    let up = machine.compose(WEB).run("up -d");
    up.says(firewall);
    eventually("the status warns", || {
        machine.run("status").ok().contains(firewall)
    });
    let command = up
        .stderr
        .split_once("run `")
        .and_then(|(_, rest)| rest.split('`').next());
    machine.shell(command.expect("a command")).ok();
    machine.run("up -d").never_says(firewall).ok();
    eventually("the warning ends", || {
        !machine.run("status").ok().contains(firewall)
    });
    is_connected(machine);
}

#[test]
#[ignore = "slow"]
fn up_prints_the_command_that_firewalld_needs() {
    let machine = Machine::new("firewalld");
    skip::unless_installed(&["firewalld", "dbus-daemon"]);
    machine.own_etc("true");
    let start = "mount -t tmpfs none /var/log && mkdir /run/dbus && dbus-daemon --system --nosyslog >/dev/null 2>&1 && \
                 (firewalld --nofork >/dev/null 2>&1 &)";
    machine.shell(start).ok();
    eventually("firewalld runs", || {
        machine.shell("firewall-cmd --state").code == 0
    });
    follow_advice(&machine, "firewalld");
}

#[test]
fn up_prints_the_command_for_a_chain_that_rejects_everything() {
    for last in ["counter reject", "log drop"] {
        let machine = Machine::new("rejecting-chain");
        let chain =
            format!("chain relay {{ type filter hook forward priority 0; policy drop; {last}; }}");
        machine
            .shell(&format!("nft 'table ip own {{ {chain}; }}'"))
            .ok();
        follow_advice(&machine, "chain `relay`");
    }
}

#[test]
#[ignore = "slow"]
fn containers_work_beside_ufw() {
    let machine = Machine::new("ufw");
    machine.own_etc("true");
    machine.shell("ufw --force enable").ok();
    machine
        .compose(WEB)
        .run("up -d")
        .never_says("firewall")
        .ok();
    machine.shell("ufw reload").ok();
    is_connected(&machine);
    // ufw logs each packet that reaches this chain as blocked.
    let chain = machine.shell("nft list chain ip filter FORWARD");
    let (before_log, _) = chain
        .ok()
        .split_once("ufw-after-logging-forward")
        .map(|(before, after)| (before.to_owned(), after.to_owned()))
        .expect("ufw's chain");
    assert_eq!(before_log.matches("comment \"orc").count(), 4);
}
