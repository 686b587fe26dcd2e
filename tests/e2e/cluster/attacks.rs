//! Hosts without a certificate cannot disturb a cluster.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use crate::support::Cluster;

/// Another host sends garbage to the port of the manager, and opens connections that it does not use.
#[test]
fn f50_garbage_and_idle_connections_do_not_disturb_the_nodes() {
    let cluster = Cluster::machines("garbage", 3);
    cluster.create(&[]);
    cluster.join(2, &[]).ok();
    let n1 = cluster.on(1);
    let connect = || {
        let address = "10.0.0.11:4790".parse().expect("an address");
        TcpStream::connect_timeout(&address, Duration::from_secs(5))
    };
    let idle = cluster.on(3).in_network(|| {
        let http2 = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
        let large_hello = [&[22, 3, 1, 0xff, 0xff][..], &[1; 70_000]].concat();
        for garbage in [&[0; 4096][..], http2, &large_hello] {
            let mut stream = connect().expect("the port is open");
            // The manager may close the connection before it has read everything.
            let _ = stream.write_all(garbage);
            let _ = stream.set_read_timeout(Some(Duration::from_secs(20)));
            let mut answer = Vec::new();
            let _ = stream.read_to_end(&mut answer);
            assert!(answer.len() < 64, "{} bytes", answer.len());
        }
        (0..500).map_while(|_| connect().ok()).collect::<Vec<_>>()
    });
    assert!(idle.len() > 100, "{} connections", idle.len());
    // Nodes still join, and reach the manager.
    let nodes = n1.orc(&["node", "ls"]);
    assert_eq!(nodes.ok().matches("ready").count(), 2, "{nodes}");
    n1.compose(
        "services: {web: {image: orc/demo, command: [demo, sleep], deploy: {mode: global}}}\n",
    );
    n1.orc(&["up", "-d"]).ok();
    drop(idle);
    cluster.join(3, &[]).ok();
    cluster.leaves_nothing();
}
