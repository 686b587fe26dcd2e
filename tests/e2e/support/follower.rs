//! Runs the scenarios of one machine on a follower of three managers, if `ORC_TESTS_ON_FOLLOWER` is set.
//!
//! The two other managers are cordoned. So the containers run where the scenario looks for them, while each request
//! passes through another node.

use std::fs::File;
use std::io::copy;
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::thread::spawn;

use super::{Cluster, Machine, eventually, link};

/// The scenarios that do not apply to a follower, by the beginning of their names.
const ONLY_SINGLE: &str = include_str!("../only-single.txt");

/// The interface that leads to the other managers. Scenarios use `eth0` and `eth1` themselves.
pub(super) const INTERFACE: &str = "cluster0";

/// Returns whether scenarios run on a follower. Skips those that need a single machine then.
pub(super) fn is_default() -> bool {
    let is_default = std::env::var_os("ORC_TESTS_ON_FOLLOWER").is_some();
    if is_default && super::is_listed(ONLY_SINGLE) {
        skip::kernel_lacks("a machine outside of a cluster");
    }
    is_default
}

/// Skips a scenario that chooses its own nodes or user.
pub(crate) fn skip_own_setup() {
    if is_default() {
        skip::kernel_lacks("nodes or a user of their own");
    }
}

impl Machine {
    /// Creates a cluster of three managers, and returns one that does not lead.
    pub(super) fn follower(name: &str) -> Self {
        let mut cluster = Cluster::on_interface(name, 3, INTERFACE);
        cluster.create_with_managers(3, 0);
        for node in ["n1", "n2"] {
            cluster.on(1).orc(&["node", "cordon", node]).ok();
        }
        assert_ne!(cluster.leader(3), 3);
        let mut machine = cluster.take_last();
        machine.others = Some(Box::new(cluster));
        machine
    }

    /// Returns the other managers of a follower.
    pub(super) fn others(&self) -> &[Self] {
        self.others.as_ref().map_or(&[], |others| &others.machines)
    }

    /// Returns the machine that follows sources and sends notifications.
    pub(crate) fn leader(&self) -> &Self {
        let others = self.others.as_ref();
        others.map_or(self, |others| others.on(others.leader(1)))
    }

    /// Lets the other managers reach a server on this machine at the same address, because the leader is its client.
    /// A relay ends when its listener is shut down.
    pub(super) fn share(&self, address: SocketAddr) -> Vec<TcpListener> {
        let mut listeners = Vec::new();
        for other in self.others().iter().filter(|_| address.ip().is_loopback()) {
            // A server that starts again finds its earlier relay.
            let Ok(listener) = other.in_network(|| TcpListener::bind(address)) else {
                continue;
            };
            listeners.push(listener.try_clone().expect("a socket"));
            let network = self.in_network(|| File::open("/proc/thread-self/ns/net"));
            let network = network.expect("a namespace");
            spawn(move || {
                for client in listener.incoming().map_while(Result::ok) {
                    if let Ok(server) = link::inside(&network, || TcpStream::connect(address)) {
                        relay(&client, &server);
                        relay(&server, &client);
                    }
                }
            });
        }
        listeners
    }

    /// Takes a follower out of its cluster, which would keep its interfaces and files.
    pub(super) fn leave_others(&self) {
        if self.others.is_some() && self.data().join("node.json").exists() {
            eventually("the follower leaves", || self.run("leave").code == 0);
            self.run("engine stop").ok();
        }
    }
}

fn relay(from: &TcpStream, to: &TcpStream) {
    let [mut from, mut to] = [from, to].map(|end| end.try_clone().expect("a socket"));
    spawn(move || {
        let _ = copy(&mut from, &mut to);
        to.shutdown(Shutdown::Write)
    });
}
