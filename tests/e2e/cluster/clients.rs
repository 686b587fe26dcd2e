//! Behind a published port, a task sees the address of its client, whichever node has accepted the connection.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream, UdpSocket};
use std::time::Duration;

use crate::support::{Cluster, Machine, eventually};

const TIMEOUT: Duration = Duration::from_secs(5);

/// Answers in the only container of a machine with the machine's number, the client's address and a lot of padding.
fn serve(machine: &Machine, number: usize) {
    let bind = || {
        TcpListener::bind("0.0.0.0:80").and_then(|tcp| Ok((tcp, UdpSocket::bind("0.0.0.0:80")?)))
    };
    let (tcp, udp) = machine
        .inside(machine.pids_of("demo sleep")[0], bind)
        .expect("the ports are free");
    let answer = move |client: std::net::SocketAddr, size: usize| {
        format!("{number} {}{}", client.ip(), " ".repeat(size))
    };
    std::thread::spawn(move || {
        while let Ok((mut stream, client)) = tcp.accept() {
            let _ = stream
                .read_to_end(&mut Vec::new())
                .and_then(|_| stream.write_all(answer(client, 2_000_000).as_bytes()));
        }
    });
    std::thread::spawn(move || {
        while let Ok((_, client)) = udp.recv_from(&mut [0; 9_000]) {
            let _ = udp.send_to(answer(client, 8_000).as_bytes(), client);
        }
    });
}

fn ask_tcp(address: Ipv4Addr) -> std::io::Result<String> {
    let (mut stream, mut answer) = (
        TcpStream::connect_timeout(&(address, 8080).into(), TIMEOUT)?,
        String::new(),
    );
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.write_all(&vec![0; 200_000])?;
    stream.shutdown(std::net::Shutdown::Write)?;
    stream.read_to_string(&mut answer)?;
    assert!(answer.len() > 2_000_000);
    Ok(answer.trim().to_owned())
}

fn ask_udp(address: Ipv4Addr) -> std::io::Result<String> {
    let (socket, mut answer) = (UdpSocket::bind("0.0.0.0:0")?, [0; 9_000]);
    socket.set_read_timeout(Some(TIMEOUT))?;
    socket.connect((address, 8080))?;
    socket.send(&[0; 4_000])?;
    let length = socket.recv(&mut answer)?;
    assert!(length > 8_000);
    Ok(String::from_utf8_lossy(&answer[..length]).trim().to_owned())
}

fn every_task_sees_every_client(name: &str, init: &[&str], options: &str) {
    let cluster = Cluster::machines(name, 3);
    cluster.create(init);
    (2..=3).for_each(|number| _ = cluster.join(number, &[]).ok());
    cluster.on(1).compose(&format!(
        "networks: {{default: {{driver_opts: {{{options}}}}}}}
services:
  app:
    image: orc/demo
    command: demo sleep
    ports: ['8080:80', '8080:80/udp']
    deploy: {{mode: global, placement: {{constraints: [node.hostname != n1]}}}}"
    ));
    cluster.on(1).run("up -d").ok();
    for number in 1..=3 {
        cluster
            .on(number)
            .shell("echo 1 >/proc/sys/net/ipv4/conf/all/rp_filter")
            .ok();
    }
    (2..=3).for_each(|number| serve(cluster.on(number), number));
    for number in 1..=3 {
        // Only this node has a route to its client.
        let [near, far] = [1, 2].map(|last| Ipv4Addr::new(192, 168, number, last));
        let client = cluster.on(number.into()).second_outside(near, far);
        for ask in [ask_tcp, ask_udp] {
            let mut missing = vec![format!("2 {far}"), format!("3 {far}")];
            eventually(&format!("both tasks answer through n{number}"), || {
                let answer = client.in_network(|| ask(near)).expect("an answer");
                assert!(answer.ends_with(&format!(" {far}")), "{answer}");
                missing.retain(|expect| *expect != answer);
                missing.is_empty()
            });
        }
    }
    // The address of a node cannot stand for a client on that node itself.
    let mut tasks = vec!['2', '3'];
    eventually("a node is answered through another", || {
        let answer = cluster
            .on(2)
            .in_network(|| ask_tcp(Ipv4Addr::new(10, 0, 0, 11)))
            .expect("an answer");
        tasks.retain(|task| !answer.starts_with(*task));
        tasks.is_empty()
    });
    cluster
        .on(1)
        .run("cluster status")
        .exits(0)
        .never_warns()
        .never_says("error");
    cluster.leaves_nothing();
}

#[test]
fn on_a_plain_network() {
    every_task_sees_every_client("clients-plain", &[], "");
}

#[test]
#[ignore = "slow"]
fn on_an_encrypted_network() {
    every_task_sees_every_client("clients-network", &[], "encrypted: ''");
}

#[test]
#[ignore = "slow"]
fn in_an_encrypted_cluster() {
    every_task_sees_every_client("clients-cluster", &["--encrypted"], "");
}
