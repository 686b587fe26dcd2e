//! `macvlan` and `ipvlan` networks. The machine's `eth0` is the parent, and the machine outside is the LAN's router.

use crate::support::{Cluster, Dockerd, Machine, eventually};

const WEB: &str = "image: orc/demo, command: [demo, serve], stop_grace_period: 0s";

/// Returns a network on the test LAN, whose containers get addresses from `range`.
fn lan(driver: &str, options: &str, range: &str) -> String {
    let pool = format!("subnet: 198.51.100.0/24, gateway: 198.51.100.2, ip_range: {range}");
    format!(
        "networks:\n  lan: {{driver: {driver}, driver_opts: {{{options}}}, ipam: {{config: [{{{pool}}}]}}}}\n"
    )
}

/// Creates a machine, unless the kernel lacks a kind of link.
fn machine(name: &str, kinds: &[&str]) -> Machine {
    skip::unless_installed(&["ip"]);
    let machine = Machine::new(name);
    machine.shell("ip link add name base type veth").ok();
    for kind in kinds {
        let probe = format!("ip link add link base name probe type {kind} && ip link del probe");
        if machine.shell(&probe).code != 0 {
            skip::kernel_lacks(&format!("links of type {kind}"));
        }
    }
    machine.shell("ip link del base").ok();
    machine
}

/// Runs a shell script in the calling thread's network namespace, and returns its output.
fn shell(script: &str) -> String {
    let output = std::process::Command::new("sh")
        .args(["-ec", script])
        .output();
    let output = output.expect("a shell");
    assert!(output.status.success(), "{script}: {output:?}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

#[test]
fn a_container_has_its_own_address_on_the_lan_while_it_runs() {
    let machine = machine("macvlan", &["macvlan"]);
    let router = machine.outside();
    let network = lan("macvlan", "parent: eth0", "198.51.100.53/32");
    let file = |more: &str| {
        format!(
            "services:\n  web: {{{WEB}, networks: [lan], ports: ['8080:80'], x-probe: {{tcp: 80}}, {more}}}\n{network}"
        )
    };
    let _taken = machine.listen("0.0.0.0:8080");
    let up = machine.compose(&file("")).run("up -d --wait");
    up.exits(0).says("`ports` has no effect");
    router
        .get("198.51.100.53:80", "/")
        .expect("the LAN reaches it");
    let peer = router.peer_of_one("198.51.100.2:7000");
    machine.run("exec -T web demo get http://198.51.100.2:7000/");
    assert_eq!(peer.join().unwrap().to_string(), "198.51.100.53");

    machine.compose(&file("mac_address: '02:42:00:00:00:35'"));
    machine.run("up -d --wait").ok();
    eventually(
        "the router learns the new MAC address without asking",
        || {
            let neighbors = router.in_network(|| shell("ip neigh show 198.51.100.53"));
            neighbors.contains("02:42:00:00:00:35")
        },
    );

    machine.run("stop").ok();
    eventually("the address is free", || {
        let answer = router.get("198.51.100.53:80", "/");
        answer.is_err_and(|error| error.kind() != std::io::ErrorKind::ConnectionRefused)
    });
    machine.leaves_nothing();
}

#[test]
fn published_ports_use_the_bridge_whichever_network_has_the_default_route() {
    let machine = machine("macvlan-bridge", &["macvlan"]);
    let router = machine.outside();
    router.in_network(|| shell("ip address add 203.0.113.1/32 dev lo"));
    machine
        .shell("ip route replace default via 198.51.100.2")
        .ok();
    let network = lan("macvlan", "parent: eth0", "198.51.100.64/28");
    machine.compose(&format!(
        "services:
  a: {{{WEB}, ports: ['8080:80'], networks: {{default: , lan: {{ipv4_address: 198.51.100.10}}}}}}
  b: {{{WEB}, ports: ['8081:80'], networks: {{default: {{gw_priority: 1}}, lan: }}}}
  c: {{{WEB}, networks: [lan]}}
{network}"
    ));
    machine.run("up -d --wait").exits(0).never_says("warning");
    for (service, port, source) in [("a", 8080, "198.51.100.10"), ("b", 8081, "198.51.100.1")] {
        let peer = router.peer_of_one("203.0.113.1:7000");
        machine.run(&format!(
            "exec -T {service} demo get http://203.0.113.1:7000/"
        ));
        assert_eq!(peer.join().unwrap().to_string(), source);
        let published = format!("198.51.100.1:{port}");
        eventually("the published port answers", || {
            router.get(&published, "/").is_ok()
        });
        machine
            .run(&format!("exec -T c demo get http://{service}/"))
            .ok();
    }
    machine.leaves_nothing();
}

#[test]
fn containers_wait_for_their_parent_and_return_with_it() {
    let mut machine = machine("macvlan-late", &["macvlan"]);
    let network = lan("macvlan", "parent: eth0", "198.51.100.53/32");
    machine.compose(&format!(
        "services:\n  web: {{{WEB}, networks: [lan], restart: always}}\n{network}"
    ));
    let refused = machine.run("up -d");
    refused
        .exits(1)
        .says("this host has no interface `eth0`")
        .says("compose.yaml:4:");
    let _first_router = machine.outside();
    machine.run("up -d --wait").ok();

    machine.reboot();
    machine.run("engine restart").ok();
    eventually("`why` names the parent", || {
        let why = machine.shell(&format!("{} why web || true", machine.orc_path()));
        why.ok().contains("waiting for its parent interface `eth0`")
    });
    for _ in 0..2 {
        let router = machine.outside();
        eventually("the LAN reaches it", || {
            router.get("198.51.100.53:80", "/").is_ok()
        });
        machine.shell("ip link del eth0").ok();
    }
    machine.leaves_nothing();
}

#[test]
fn services_join_a_network_that_was_created_by_hand() {
    let machine = machine("macvlan-external", &["macvlan"]);
    machine.compose(&format!(
        "services:\n  a: {{{WEB}, network_mode: lan, ports: ['8080:80']}}\n  b: {{{WEB}, networks: [lan], ports: ['8080:80']}}\nnetworks: {{lan: {{external: true}}}}\n"
    ));
    machine
        .run("up -d a")
        .exits(1)
        .says("external network `lan` does not exist");
    machine.run("network create -d macvlan lan").ok();
    machine.run("network ls").exits(0).says("macvlan");
    let _taken = machine.listen("0.0.0.0:8080");
    machine
        .run("up -d --wait")
        .exits(0)
        .says("`ports` has no effect");
    machine.run("exec -T b demo get http://a/").ok();
    machine.run("down").ok();
    // The next engine must find the parent that this one has created.
    machine.kill_engine();
    machine.run("network rm lan").ok();
    machine.shell("ip link").exits(0).never_says("parent lan");
    machine.leaves_nothing();
}

#[test]
fn ipvlan_works_on_a_vlan_that_the_engine_creates_and_removes() {
    let machine = machine("ipvlan", &["ipvlan", "vlan id 10"]);
    let router = machine.outside_at([192, 0, 2, 1].into(), [192, 0, 2, 2].into());
    router.in_network(|| {
        shell(
            "ip link add link eth0 name tagged up type vlan id 10
             ip address add 198.51.100.2/24 dev tagged",
        )
    });
    let network = lan("ipvlan", "parent: eth0.10", "198.51.100.64/28");
    machine.compose(&format!(
        "services:\n  a: {{{WEB}, networks: {{lan: {{ipv4_address: 198.51.100.10}}}}}}\n  b: {{{WEB}, networks: [lan]}}\n{network}"
    ));
    machine.run("up -d --wait").ok();
    eventually("the VLAN reaches it", || {
        router.get("198.51.100.10:80", "/").is_ok()
    });
    machine.run("exec -T b demo get http://a/").ok();
    machine.run("down").ok();
    machine.shell("ip link").exits(0).never_says("eth0.10");
    machine.leaves_nothing();
}

#[test]
fn only_root_can_create_these_networks() {
    let machine = Machine::for_user("macvlan-user");
    machine.compose(&format!(
        "services:\n  web: {{{WEB}, networks: [lan]}}\nnetworks: {{lan: {{driver: ipvlan}}}}\n"
    ));
    for command in ["up -d", "network create -d macvlan lan"] {
        machine
            .run(command)
            .exits(1)
            .says("only root can use `macvlan` and `ipvlan` networks");
    }
}

#[test]
#[ignore = "downloads Docker"]
fn containers_of_the_docker_backend_join_the_lan() {
    let machine = machine("macvlan-docker", &["macvlan"]);
    let router = machine.outside();
    let _docker = Dockerd::start(&machine);
    machine.run("engine backend docker").ok();
    let network = lan("macvlan", "parent: eth0", "198.51.100.53/32");
    machine.compose(&format!(
        "services:\n  web: {{{WEB}, networks: [lan], x-probe: {{tcp: 80}}}}\n{network}"
    ));
    for command in ["up -d --wait", "up -d --wait --force-recreate"] {
        machine.run(command).ok();
        router
            .get("198.51.100.53:80", "/")
            .expect("the LAN reaches it");
    }
    machine.run("down").ok();
    machine.run("engine stop").ok();
}

#[test]
fn the_lan_connects_the_containers_of_a_cluster() {
    drop(machine("macvlan-probe", &["macvlan"]));
    let cluster = Cluster::new("macvlan", 1);
    let manager = cluster.on(1);
    let on = |node: &str| {
        format!(
            "{WEB}, networks: [lan], deploy: {{placement: {{constraints: [node.hostname=={node}]}}}}"
        )
    };
    manager.compose(&format!(
        "services:\n  a: {{{}}}\n  b: {{{}}}
networks:\n  lan: {{driver: macvlan, driver_opts: {{parent: eth0}}, ipam: {{config: [{{subnet: 10.0.0.0/24, ip_range: 10.0.0.8/29}}]}}}}\n",
        on("n1"),
        on("n2")
    ));
    manager.run("up -d --wait").ok();
    eventually("one reaches the other", || {
        manager.run("exec -T a demo get http://b/").code == 0
    });
    // The nodes are in the same subnet, and must not route it into the overlay.
    let address = manager.run("exec -T a demo resolve b");
    let route = format!("ip route get {}", address.ok().trim());
    manager.shell(&route).exits(0).says("dev eth0");
    manager.run("down").ok();
    cluster.leaves_nothing();
}
