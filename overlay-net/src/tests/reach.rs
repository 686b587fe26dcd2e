//! Nothing is reachable unless it was published, and administrators have the last word.

use std::os::fd::AsFd;
use std::time::Duration;

use super::machine::{
    ENGINE, HOST, HOST_IP, HOST_IP6, LAN, LAN_IP, LAN_IP6, Machine, endpoint, network, on_a_machine,
};
use super::repair::{forward_drop, nft};
use crate::Protocol::{Tcp, Udp};
use crate::link::requests::Requests;
use crate::link::sysctl;
use crate::link::{Links, Peer};
use crate::netlink::{ACK, Family as Netlink, Message, REQUEST, Socket};
use crate::nft::Transaction;
use crate::nft::rule::{Field, Rule, Statement};
use crate::spec::NetworkSpec;
use crate::{Net, NetConfig};

const VPN: &str = "vpn";
const VPN_SERVER: &str = "192.168.60.2:80";
const VPN_SERVER6: &str = "[fd60::2]:80";

async fn check(machine: &Machine, from: &str, to: &str, expect: &str) {
    assert_eq!(machine.ask(from, to).await, expect, "{from} -> {to}");
}

async fn eventually(machine: &Machine, from: &str, to: &str, expect: &str) {
    let becomes = async {
        while machine.ask(from, to).await != expect {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    let outcome = tokio::time::timeout(Duration::from_secs(15), becomes).await;
    outcome.unwrap_or_else(|_| panic!("{from} -> {to} never becomes `{expect}`"));
}

#[test]
fn loopback_ports_are_closed_to_the_lan() {
    on_a_machine(async |machine| {
        machine.network(1).await;
        machine.container("a", &[1], 10).await;
        for host_ip in ["127.0.0.1", "127.0.0.7"] {
            for protocol in [Tcp, Udp] {
                assert_eq!(
                    machine
                        .publish(Some(host_ip), 8080, protocol, &["10.1.0.10"])
                        .await,
                    []
                );
            }
        }
        machine.within(LAN, |links, eth0| {
            for name in ["all", "eth0"] {
                sysctl::write(&format!("net/ipv4/conf/{name}/route_localnet"), "1").unwrap();
            }
            // Its own loopback must be down, or it would answer itself.
            let mut lower = [0; 16];
            lower[4..8].copy_from_slice(&1_u32.to_ne_bytes());
            lower[12..16].copy_from_slice(&1_u32.to_ne_bytes());
            let lower = vec![Message::new(16, REQUEST | ACK, &lower)];
            Socket::open(Netlink::Route, 0)
                .unwrap()
                .request(lower, None)
                .unwrap();
            let mut requests = Requests::default();
            requests.route(
                "127.0.0.0/8".parse().unwrap(),
                Some(HOST_IP.parse().unwrap()),
                eth0,
                None,
            );
            links.apply(requests).unwrap();
        });
        for address in ["127.0.0.1:8080", "127.0.0.7:8080"] {
            check(machine, HOST, address, "a 10.1.0.1").await;
            check(machine, LAN, address, "silence").await;
            let socket = machine.udp(LAN, format!("{LAN_IP}:0").parse().unwrap());
            socket.connect(address).await.unwrap();
            assert_eq!(
                super::machine::hear_udp(&socket).await,
                "silence",
                "{address}"
            );
        }
    });
}

#[test]
fn members_of_internal_networks_reach_nothing_on_the_host() {
    on_a_machine(async |machine| {
        machine.network(1).await;
        machine.container("web", &[1], 10).await;
        let backends = ["10.1.0.10", "fd10:1::10"];
        for protocol in [Tcp, Udp] {
            assert_eq!(machine.publish(None, 8080, protocol, &backends).await, []);
        }
        // Only a proxy can carry IPv6 clients to this one.
        assert_eq!(machine.publish(None, 8081, Tcp, &["10.1.0.10"]).await, []);
        machine
            .net
            .ensure_network(&NetworkSpec {
                internal: true,
                ..network(2)
            })
            .await
            .unwrap();
        machine.container("a", &[2], 11).await;
        machine.container("b", &[2], 12).await;
        machine.vip(2, "10.2.0.200", &["10.2.0.12"]).await;
        machine.add_default_routes("a", &["10.2.0.1", "fd10:2::1"]);
        machine.serve(HOST, "host", 7000);
        for (address, port) in [
            (HOST_IP, 7000),
            (HOST_IP, 8080),
            ("10.2.0.1", 7000),
            ("10.2.0.1", 8080),
            ("10.1.0.1", 7000),
            ("10.1.0.10", 80),
            (HOST_IP6, 7000),
            (HOST_IP6, 8080),
            (HOST_IP6, 8081),
            ("fd10:2::1", 7000),
            ("fd10:2::1", 8081),
        ] {
            let to = if address.contains(':') {
                format!("[{address}]:{port}")
            } else {
                format!("{address}:{port}")
            };
            for answer in [machine.ask("a", &to).await, machine.ask_udp("a", &to).await] {
                let refused = ["host unreachable", "permission denied", "silence"];
                assert!(refused.contains(&answer.as_str()), "a -> {to}: {answer}");
            }
        }
        check(machine, "a", "10.2.0.12:80", "b 10.2.0.11").await;
        check(machine, "a", "10.2.0.200:80", "b 10.2.0.11").await;
        check(machine, HOST, "10.2.0.11:80", "a 10.2.0.1").await;
        check(machine, HOST, "[fd10:2::11]:80", "a fd10:2::1").await;
    });
}

/// Another machine besides the one on the LAN; the two know the way to each other.
fn with_vpn(machine: &Machine, forwarding: &str) {
    for switch in ["net/ipv4/ip_forward", "net/ipv6/conf/all/forwarding"] {
        sysctl::write(switch, forwarding).unwrap();
    }
    machine.neighbour(VPN, 60);
    machine.serve(VPN, "vpn", 80);
    machine.within(LAN, |links, eth0| {
        let mut requests = Requests::default();
        requests.route(
            "192.168.60.0/24".parse().unwrap(),
            Some(HOST_IP.parse().unwrap()),
            eth0,
            None,
        );
        requests.route(
            "fd60::/64".parse().unwrap(),
            Some(HOST_IP6.parse().unwrap()),
            eth0,
            None,
        );
        links.apply(requests).unwrap();
    });
}

#[test]
fn the_host_does_not_become_a_router() {
    on_a_machine(async |machine| {
        with_vpn(machine, "0");
        check(machine, HOST, VPN_SERVER, "vpn 192.168.60.1").await;
        let first = machine.reopen().await;
        first.ensure_network(&network(1)).await.unwrap();
        first.create_netns("a").await.unwrap();
        first.attach("a", &[endpoint(1, 0, 10)]).await.unwrap();
        check(machine, "a", VPN_SERVER, "vpn 192.168.60.1").await;
        check(machine, "a", VPN_SERVER6, "vpn fd60::1").await;
        check(machine, LAN, VPN_SERVER, "silence").await;
        check(machine, LAN, VPN_SERVER6, "silence").await;
        // The next engine finds forwarding turned on and must know why. The first one would repair what that removes.
        drop(first);
        let next = machine.reopen().await;
        next.ensure_network(&network(1)).await.unwrap();
        next.attach("a", &[endpoint(1, 0, 10)]).await.unwrap();
        next.set_balancer(&crate::BalancerSpec::default())
            .await
            .unwrap();
        check(machine, LAN, VPN_SERVER, "silence").await;
        next.remove_netns("a").await.unwrap();
        next.remove_network("net1").await.unwrap();
        assert_eq!(sysctl::read("net/ipv4/ip_forward").as_deref(), Some("0"));
        assert_eq!(
            sysctl::read("net/ipv6/conf/all/forwarding").as_deref(),
            Some("0")
        );
    });
}

#[test]
fn a_host_that_was_a_router_stays_one() {
    on_a_machine(async |machine| {
        with_vpn(machine, "1");
        let reached = format!("vpn {LAN_IP}");
        check(machine, LAN, VPN_SERVER, &reached).await;
        machine.network(1).await;
        check(machine, LAN, VPN_SERVER, &reached).await;
        check(machine, LAN, VPN_SERVER6, &format!("vpn {LAN_IP6}")).await;
        machine.net.remove_network("net1").await.unwrap();
        check(machine, LAN, VPN_SERVER, &reached).await;
    });
}

#[test]
fn bridges_of_other_programs_keep_working() {
    on_a_machine(async |machine| {
        with_vpn(machine, "0");
        machine.network(1).await;
        check(machine, LAN, VPN_SERVER, "silence").await;
        // Docker starts later, finds forwarding turned on, and has a container.
        machine.neighbour("docker", 70);
        eventually(machine, "docker", VPN_SERVER, "vpn 192.168.70.2").await;
        check(machine, LAN, VPN_SERVER, "silence").await;
        // It still needs forwarding when our networks are gone.
        machine.net.remove_network("net1").await.unwrap();
        check(machine, "docker", VPN_SERVER, "vpn 192.168.70.2").await;
        check(machine, LAN, VPN_SERVER, "silence").await;
        Links::open().unwrap().remove(&["docker0"], 0).unwrap();
    });
}

#[test]
fn frames_between_ports_of_a_foreign_bridge_pass() {
    on_a_machine(async |machine| {
        with_vpn(machine, "0");
        // Bridged frames pass the packet filter as if they were forwarded.
        sysctl::write_if_known("net/bridge/bridge-nf-call-iptables", "1").unwrap();
        machine.namespaces.create("vm", None).unwrap();
        let file = machine.namespaces.open("vm").unwrap();
        let mut links = Links::open().unwrap();
        let bridge = links.get("vpn0").unwrap().index;
        let peer = Peer {
            name: "eth0",
            mac: [2, 0, 0, 0, 60, 3],
            netns: file.as_fd(),
        };
        links.add_port("vmport", Some(bridge), None, &peer).unwrap();
        machine.within("vm", |links, eth0| {
            let mut requests = Requests::default();
            requests.address(eth0, "192.168.60.3/24".parse().unwrap(), true);
            requests.up(eth0);
            links.apply(requests).unwrap();
            links.wait_for_carrier("eth0").unwrap();
        });
        links.wait_for_carrier("vmport").unwrap();
        check(machine, "vm", VPN_SERVER, "vpn 192.168.60.3").await;
        machine.network(1).await;
        check(machine, "vm", VPN_SERVER, "vpn 192.168.60.3").await;
        check(machine, LAN, VPN_SERVER, "silence").await;
    });
}

#[test]
fn two_engines_share_forwarding() {
    on_a_machine(async |machine| {
        with_vpn(machine, "0");
        machine.network(1).await;
        let run_dir = machine.run_dir().join("second");
        std::fs::create_dir(&run_dir).unwrap();
        let second = Net::open(NetConfig {
            is_relayed: false,
            is_translated: false,
            key: None,
            run_dir,
            engine_id: "0badcaff".into(),
        })
        .await
        .unwrap();
        second.ensure_network(&network(2)).await.unwrap();
        machine.container("a", &[1], 10).await;
        second.create_netns("b").await.unwrap();
        second.attach("b", &[endpoint(2, 0, 10)]).await.unwrap();
        let reaches = |path: &str| {
            let namespaces = crate::link::netns::Namespaces::new(&machine.run_dir().join(path));
            let connect = || Ok(std::net::TcpStream::connect(VPN_SERVER).is_ok());
            move || namespaces.within("b", connect).unwrap()
        };
        let reaches = reaches("second");
        assert!(
            tokio::task::spawn_blocking(reaches).await.unwrap(),
            "the second engine's container"
        );
        check(machine, "a", VPN_SERVER, "vpn 192.168.60.1").await;
        // The one that turned forwarding on goes first.
        machine.net.remove_netns("a").await.unwrap();
        machine.net.remove_network("net1").await.unwrap();
        assert_eq!(sysctl::read("net/ipv4/ip_forward").as_deref(), Some("1"));
        check(machine, LAN, VPN_SERVER, "silence").await;
        second.teardown_all().await.unwrap();
        assert_eq!(sysctl::read("net/ipv4/ip_forward").as_deref(), Some("0"));
    });
}

/// `nft add rule FAMILY TABLE CHAIN iifname "lan*" drop`.
fn drop_lan(family: u8, table: &str, chain: &str) {
    let from_lan = Statement::NameBegins {
        field: Field::Iifname,
        prefix: "lan".into(),
        not: false,
    };
    let mut transaction = Transaction::new();
    let chain = crate::nft::foreign::ForeignChain {
        family,
        table: table.to_owned(),
        chain: chain.to_owned(),
        drops: false,
    };
    let rule = Rule(vec![from_lan, Statement::Drop]);
    transaction.add_foreign_rule(&chain, None, &rule, "by hand");
    transaction
        .commit(&mut Socket::open(Netlink::Netfilter, 0).unwrap())
        .unwrap();
}

async fn publish(machine: &Machine) {
    machine.network(1).await;
    machine.container("a", &[1], 10).await;
    machine.publish(None, 8080, Tcp, &["10.1.0.10"]).await;
}

#[test]
fn an_explicit_drop_applies_to_published_ports() {
    on_a_machine(async |machine| {
        forward_drop();
        drop_lan(2, "filter", "FORWARD");
        publish(machine).await;
        check(machine, HOST, "127.0.0.1:8080", "a 10.1.0.1").await;
        check(machine, LAN, &format!("{HOST_IP}:8080"), "silence").await;
    });
}

#[test]
fn an_explicit_drop_that_is_added_later_applies_too() {
    on_a_machine(async |machine| {
        forward_drop();
        publish(machine).await;
        check(
            machine,
            LAN,
            &format!("{HOST_IP}:8080"),
            &format!("a {LAN_IP}"),
        )
        .await;
        drop_lan(2, "filter", "FORWARD");
        eventually(machine, LAN, &format!("{HOST_IP}:8080"), "silence").await;
    });
}

#[test]
#[ignore = "slow"]
fn rules_of_users_outlive_our_own_tables() {
    on_a_machine(async |machine| {
        for chain in ["incoming", "forward"] {
            publish(machine).await;
            let port = format!("{HOST_IP}:8080");
            check(machine, LAN, &port, &format!("a {LAN_IP}")).await;
            drop_lan(1, "orc-user", chain);
            check(machine, LAN, &port, "silence").await;
            // `nft delete table inet orc-0badcafe`
            let mut message = Message::new(10 << 8 | 2, REQUEST, &[1, 0, 0, 0]);
            message.attr_str(1, &format!("orc-{ENGINE}"));
            nft(vec![message]);
            eventually(machine, HOST, "127.0.0.1:8080", "a 10.1.0.1").await;
            check(machine, LAN, &port, "silence").await;
            machine.net.remove_netns("a").await.unwrap();
            machine.net.remove_network("net1").await.unwrap();
            publish(machine).await;
            check(machine, HOST, "127.0.0.1:8080", "a 10.1.0.1").await;
            check(machine, LAN, &port, "silence").await;
            let mut message = Message::new(10 << 8 | 2, REQUEST, &[1, 0, 0, 0]);
            message.attr_str(1, "orc-user");
            nft(vec![message]);
            machine.net.remove_netns("a").await.unwrap();
            machine.net.remove_network("net1").await.unwrap();
        }
    });
}

#[test]
fn a_broadcast_reaches_the_members_of_a_network() {
    on_a_machine(async |machine| {
        machine.network(1).await;
        machine.container("a", &[1], 10).await;
        machine.container("b", &[1], 11).await;
        let server = machine.udp("a", "0.0.0.0:5000".parse().unwrap());
        let client = machine.udp("b", "10.1.0.11:0".parse().unwrap());
        client.set_broadcast(true).unwrap();
        client.send_to(b"hello", "10.1.0.255:5000").await.unwrap();
        let mut packet = [0; 16];
        let received = tokio::time::timeout(Duration::from_secs(5), server.recv_from(&mut packet));
        let (len, from) = received.await.expect("the broadcast arrives").unwrap();
        assert_eq!(
            (&packet[..len], from.ip().to_string().as_str()),
            (&b"hello"[..], "10.1.0.11")
        );
    });
}
