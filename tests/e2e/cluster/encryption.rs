//! A listener between the nodes cannot read the traffic of encrypted networks, or add to it.

use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::os::fd::OwnedFd;
use std::time::Duration;

use rustix::net::{AddressFamily, RecvFlags, SocketType, eth, sockopt};

use crate::support::{Cluster, Machine, eventually};

/// Two tasks on each of two nodes, one in each network.
const STACK: &str = "networks: {safe: {driver_opts: {encrypted: 'true'}}, plain: {}}
services:
  safe: &base
    image: orc/demo
    command: demo sleep 1001
    networks: [safe]
    deploy: {mode: global, placement: {constraints: [node.hostname != n1]}}
  plain: {<<: *base, command: demo sleep 1002, networks: [plain]}
";

/// All packets that pass the switch.
struct Capture(OwnedFd);

impl Capture {
    fn start(cluster: &Cluster) -> Self {
        let open = || rustix::net::socket(AddressFamily::PACKET, SocketType::RAW, Some(eth::ALL));
        let socket = cluster.in_switch(open).expect("root may capture");
        sockopt::set_socket_recv_buffer_size_force(&socket, 512 << 20)
            .expect("and choose its buffer");
        Self(socket)
    }

    /// Returns those of the texts that were seen since the last call.
    fn saw<'a>(&self, texts: [&'a str; 2]) -> Vec<&'a str> {
        let (mut packet, mut seen) = (vec![0; 1 << 16], [false; 2]);
        while let Ok((length, _)) = rustix::net::recv(&self.0, &mut packet[..], RecvFlags::DONTWAIT)
        {
            let content = String::from_utf8_lossy(&packet[..length]);
            seen.iter_mut()
                .zip(texts)
                .for_each(|(seen, text)| *seen |= content.contains(text));
        }
        texts
            .into_iter()
            .zip(seen)
            .filter_map(|(text, seen)| seen.then_some(text))
            .collect()
    }
}

/// Sockets in the two tasks of a service.
struct Pair {
    text: &'static str,
    ends: [UdpSocket; 2],
}

impl Pair {
    fn open(cluster: &Cluster, text: &'static str, command: &str) -> Self {
        let open = || {
            // A connected socket learns the container's address.
            let probe = UdpSocket::bind("0.0.0.0:0")?;
            probe.connect("192.0.2.1:9")?;
            let socket = UdpSocket::bind((probe.local_addr()?.ip(), 7))?;
            socket
                .set_read_timeout(Some(Duration::from_millis(300)))
                .map(|()| socket)
        };
        let end = |machine: &Machine| {
            machine
                .inside(machine.pids_of(command)[0], open)
                .expect("a socket")
        };
        Self {
            text,
            ends: [2, 3].map(|number| end(cluster.on(number))),
        }
    }

    fn address(&self, end: usize) -> SocketAddr {
        self.ends[end].local_addr().expect("it is bound")
    }

    /// Sends the text in both directions, and returns whether it arrives in both.
    fn talks(&self) -> bool {
        let sent = [0, 1].map(|end| {
            self.ends[end]
                .send_to(self.text.as_bytes(), self.address(1 - end))
                .is_ok()
        });
        let heard = [0, 1].map(|end| self.hear(end).is_some_and(|text| text == self.text));
        sent == [true; 2] && heard == [true; 2]
    }

    fn hear(&self, end: usize) -> Option<String> {
        let mut text = [0; 100];
        let length = self.ends[end].recv(&mut text).ok()?;
        Some(String::from_utf8_lossy(&text[..length]).into_owned())
    }

    /// Sends a packet from n2 to n3 in the clear, as if it came from the first end. Returns whether it arrives.
    fn accepts_forgery(&self, cluster: &Cluster) -> bool {
        let [IpAddr::V4(from), IpAddr::V4(to)] = [0, 1].map(|end| self.address(end).ip()) else {
            panic!("the network has IPv4");
        };
        let mut ip = [
            &[0x45, 0, 0, 34, 0, 0, 0, 0, 64, 17, 0, 0][..],
            &from.octets(),
            &to.octets(),
        ]
        .concat();
        let sum: u32 = ip
            .chunks(2)
            .map(|word| u32::from(word[0]) << 8 | u32::from(word[1]))
            .sum();
        ip[10..12].copy_from_slice(&(!((sum % 0xffff) as u16)).to_be_bytes());
        let packet = [
            &[0x0c, 0, 0, 1, 0, 0, 0, 0][..],
            &ip,
            &[0, 7, 0, 7, 0, 14, 0, 0],
            b"forged",
        ]
        .concat();
        cluster
            .on(2)
            .datagrams("10.0.0.12:0")
            .send_to(&packet, "10.0.0.13:4790")
            .expect("it leaves");
        std::iter::from_fn(|| self.hear(1)).any(|text| text == "forged")
    }
}

const TEXTS: [&str; 2] = [
    "a text for the encrypted network",
    "a text for the plain network",
];

fn start(cluster: &Cluster) -> (Capture, Pair, Pair) {
    let capture = Capture::start(cluster);
    cluster.on(1).compose(STACK).run("up -d").ok();
    let (safe, plain) = (
        Pair::open(cluster, TEXTS[0], "sleep 1001"),
        Pair::open(cluster, TEXTS[1], "sleep 1002"),
    );
    eventually("both networks carry packets", || {
        safe.talks() && plain.talks()
    });
    (capture, safe, plain)
}

#[test]
#[ignore = "slow"]
fn an_encrypted_network_stays_unreadable_while_engines_are_killed() {
    let cluster = Cluster::with_managers("encrypted-kills", 3, 0).without_encryption();
    let (capture, safe, plain) = start(&cluster);
    assert_eq!(
        [&safe, &plain].map(|pair| pair.accepts_forgery(&cluster)),
        [false, true]
    );
    for number in [cluster.leader(1), 2, 3] {
        cluster.on(number).kill_engine();
        assert!(safe.talks(), "without the engine of n{number}");
        let restart = || cluster.on(number).run("ls");
        std::thread::scope(|scope| {
            let restart = scope.spawn(restart);
            while !restart.is_finished() {
                // Slowly, so that the capture holds all packets.
                assert!(
                    safe.talks() && safe.hear(0).is_none(),
                    "while the engine of n{number} starts"
                );
            }
        });
        cluster.becomes_healthy(number, 3);
        assert!(safe.talks() && plain.talks());
    }
    assert_eq!(capture.saw(TEXTS), [TEXTS[1]]);
    cluster.leaves_nothing();
}

#[test]
#[ignore = "slow"]
fn traffic_stops_while_encryption_fails() {
    skip::unless_installed(&["ip"]);
    let cluster = Cluster::new("encrypted-fails", 2).without_encryption();
    let (capture, safe, plain) = start(&cluster);
    let n2 = cluster.on(2);
    let device = "$(ip -o link | grep -o 'o[0-9a-f]*x1')";
    n2.shell("ip route add default via 10.0.0.13").ok();
    for damage in [
        format!("ip link set {device} down"),
        format!("ip link delete {device}"),
    ] {
        n2.kill_engine();
        n2.shell(&damage).ok();
        n2.flush_packet_filter();
        assert!(!safe.talks() && plain.talks(), "{damage}");
        n2.run("ls").ok();
        eventually("the next engine repairs it", || safe.talks());
        n2.shell(&damage).ok();
        eventually("a running engine repairs it", || safe.talks());
    }
    n2.kill_engine();
    n2.shell(&format!("ip link delete {device}")).ok();
    for pid in n2.pids_of("orc wireguard") {
        n2.kill(pid, "KILL");
    }
    eventually("the port is free", || {
        n2.in_network(|| UdpSocket::bind("0.0.0.0:4791")).is_ok()
    });
    let other = n2.datagrams("0.0.0.0:4791");
    n2.run("ls").ok();
    eventually("the status names the cause", || {
        cluster
            .on(1)
            .run("cluster status")
            .stderr
            .contains("n2 has stopped its encrypted traffic on UDP port 4791")
    });
    assert!(!safe.talks() && plain.talks());
    drop(other);
    eventually("it tries again", || safe.talks());
    assert_eq!(capture.saw(TEXTS), [TEXTS[1]]);
    cluster.leaves_nothing();
}

/// Network services and firewalls remove what other programs have set up. No engine may be running to repair that.
#[test]
#[ignore = "slow"]
fn encrypted_traffic_never_leaves_in_the_clear_without_its_rules_routes_or_tables() {
    const RULES: &str = "ip rule flush && ip rule add priority 32766 table main";
    const TABLES: &str = "nft flush ruleset";
    const ROUTES: &str = "for link in $(ip -o link | grep -o 'o[0-9a-f]*x[01]'); do \
                          ip route flush table all type unicast dev $link; done";
    const WIREGUARD_ROUTES: &str =
        "ip route flush table all type unicast dev $(ip -o link | grep -o 'o[0-9a-f]*x1')";
    skip::unless_installed(&["nft"]);
    let cluster = Cluster::new("encrypted-rules", 2).without_encryption();
    let (capture, safe, _) = start(&cluster);
    let n2 = cluster.on(2);
    n2.shell("ip route add default via 10.0.0.11").ok();
    for (removals, still_works) in [
        (&[RULES, TABLES][..], true),
        (&[RULES, WIREGUARD_ROUTES], false),
        (&[TABLES, WIREGUARD_ROUTES], false),
        (&[RULES, TABLES, ROUTES], false),
    ] {
        n2.kill_engine();
        for removal in removals {
            n2.shell(removal).ok();
        }
        assert_eq!(safe.talks(), still_works, "{removals:?}");
        n2.run("ls").ok();
        eventually("the next engine repairs it", || {
            safe.talks()
                && n2
                    .shell("ip rule && nft list ruleset")
                    .ok()
                    .contains("chain leave")
        });
        assert_eq!(capture.saw([TEXTS[0]; 2]), [""; 0], "{removals:?}");
    }
    n2.shell(WIREGUARD_ROUTES).ok();
    eventually("a running engine repairs it", || safe.talks());
    cluster.leaves_nothing();
}

#[test]
fn a_cluster_encrypts_everything_by_default_and_forgets_a_removed_key() {
    let cluster = Cluster::new("encrypted-all", 2);
    let (capture, safe, plain) = start(&cluster);
    let n1 = cluster.on(1);
    assert!(safe.talks() && plain.talks());
    assert_eq!(capture.saw(TEXTS), [""; 0]);
    assert!(!plain.accepts_forgery(&cluster));
    for (flag, expect) in [("--encrypted=false", &TEXTS[1..]), ("--encrypted", &[])] {
        n1.orc(&["cluster", "set", flag])
            .exits(0)
            .never_says("warning")
            .never_says("error");
        capture.saw(TEXTS);
        assert!(safe.talks() && plain.talks());
        assert_eq!(capture.saw(TEXTS), expect);
        assert_eq!(plain.accepts_forgery(&cluster), !expect.is_empty());
    }
    assert_eq!(cluster.status(1)["Encrypted"], true);

    // The packet filter of n3 would drop the packets, too.
    cluster.on(2).kill_engine();
    eventually("n2 can be removed", || n1.run("node rm n2").code == 0);
    eventually("n3 has noticed", || !plain.talks());
    cluster.on(3).kill_engine();
    cluster.on(3).flush_packet_filter();
    let _ = std::iter::from_fn(|| plain.hear(1)).count();
    plain.ends[0]
        .send_to(b"from a removed node", plain.address(1))
        .expect("it leaves");
    assert_eq!(plain.hear(1), None);
    cluster.on(3).run("ls").ok();
    cluster.on(2).run("leave --force").ok();
    assert!(!cluster.on(2).data().join("wireguard.key").exists());
    cluster.leaves_nothing();
}

#[test]
#[ignore = "slow"]
fn the_status_finds_lost_packets_between_any_two_nodes() {
    skip::unless_installed(&["nft"]);
    let cluster = Cluster::new("paths", 2).without_encryption();
    let status = || cluster.on(1).run("cluster status");
    status().exits(0).never_warns().never_says("error");
    cluster.limit_packets(3, 1_400);
    status().says("n3 loses large packets to n2 on UDP port 4790; lower the MTU of its network interface by 96").never_says("n1 loses large packets to n2");
    cluster.limit_packets(3, 1_500);
    cluster
        .on(3)
        .drop_packets("input", "ip saddr 10.0.0.12 udp dport 4791");
    cluster
        .on(1)
        .run("cluster set --encrypted")
        .says("n2 cannot reach n3 on UDP port 4791")
        .never_says("n1 cannot");
    cluster.on(3).accept_packets();
    cluster.dissolves();
}
