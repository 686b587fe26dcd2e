//! Other programs change the network and the firewall of a node.

use crate::support::{Cluster, Machine, eventually, eventually_some};

const STACK: &str = "services:
  near: {image: orc/demo, command: demo sleep, deploy: {placement: {constraints: [node.hostname == n1]}}}
  far: {image: orc/demo, command: demo serve, deploy: {placement: {constraints: [node.hostname == n2]}}}
";

fn start(name: &str) -> Cluster {
    skip::unless_installed(&["nft"]);
    let cluster = Cluster::new(name, 1);
    cluster.on(1).run("cluster set --encrypted").ok();
    cluster.on(1).compose(STACK).run("up -d --wait").ok();
    works(cluster.on(1));
    cluster
}

fn has_traffic(manager: &Machine) -> bool {
    manager.run("exec -T near demo get http://far/").code == 0
}

/// Returns the problems as `orc status` prints them.
fn status(manager: &Machine) -> String {
    let status = manager.run("status");
    status.stdout + &status.stderr
}

fn works(manager: &Machine) {
    eventually("the containers reach each other", || has_traffic(manager));
    eventually("there is no problem", || {
        crate::jobs::problem_kinds(manager).is_empty()
    });
}

#[test]
#[ignore = "slow"]
fn a_failed_repair_is_reported_and_repeated() {
    let cluster = start("network-restart");
    let (n1, n2) = (cluster.on(1), cluster.on(2));
    // systemd-networkd does this when it restarts, but spares the rules that seem to be the kernel's.
    n2.shell("! ip -d rule | grep -v 'proto kernel'").ok();
    n2.shell("ip address del 10.0.0.12/24 dev eth0 && ip rule flush && ip rule add priority 32766 table main")
        .ok();
    eventually("the repair has failed", || {
        n2.run("engine logs").ok().contains("cannot repair")
    });
    n2.shell("ip address add 10.0.0.12/24 dev eth0").ok();
    works(n1);

    // Another device takes the place of the one for other nodes.
    let device = "$(ip -o link | grep -o 'o[0-9a-f]*x0')";
    let replace = format!(
        "printf 'link del %s\\nlink add other type vxlan dstport 4790 external gpe udp6zerocsumrx\\n' {device} | ip -batch -"
    );
    eventually("the other device has the port", || {
        n2.shell(&replace).code == 0
    });
    eventually("the status says why", || {
        status(n1).contains("n2 cannot set up its network: cannot open UDP port 4790")
    });
    n2.shell("ip link del other").ok();
    works(n1);
    let log = n2.run("engine logs");
    log.never_says("turned IP forwarding off");
    cluster.leaves_nothing();
}

#[test]
#[ignore = "slow"]
fn probes_fail_exactly_if_a_firewall_stops_container_traffic() {
    let cluster = start("probed-firewalls");
    let (n1, n2) = (cluster.on(1), cluster.on(2));
    let chain = |hook: &str, rules: &str| {
        let chain = format!("chain {hook} {{ type filter hook {hook} priority 0; {rules}; }}");
        n2.shell(&format!("nft 'table ip wall {{ {chain}; }}'"))
            .ok();
    };
    for hook in ["input", "output", "forward"] {
        chain(
            hook,
            "policy drop; ct state established,related accept; tcp dport 4790 accept; udp dport 4790-4791 accept",
        );
        works(n1);
    }

    chain("forward", "reject");
    let command = eventually_some("the worker names its firewall", || {
        let status = status(n1);
        let (_, rest) = status.split_once("on n2, run `")?;
        status
            .contains("n1 cannot reach the containers on n2")
            .then(|| rest.split('`').next().map(str::to_owned))?
    });
    assert!(!has_traffic(n1));
    n2.run("doctor").says(&command);
    n2.shell(&command).ok();
    works(n1);
    n2.shell("nft delete table ip wall").ok();
    cluster.leaves_nothing();
}
