//! Several machines on one switch, for scenarios about clusters. The manager is `n1`, and the workers are `n2`, `n3`, ...

use std::fs::File;
use std::net::Ipv4Addr;

use super::machine::{Holder, boot};
use super::{Machine, Outcome, link};

/// Machines that are connected with each other.
pub(crate) struct Cluster {
    pub(super) machines: Vec<Machine>,
    switch: File,
    /// The name of each machine's interface to the switch.
    interface: &'static str,
    _holder: Holder,
}

impl Cluster {
    /// Creates machines that do not belong to a cluster yet.
    pub(crate) fn machines(name: &str, count: usize) -> Self {
        super::follower::skip_own_setup();
        Self::on_interface(name, count, "eth0")
    }

    pub(super) fn on_interface(name: &str, count: usize, interface: &'static str) -> Self {
        if super::user::is_default() {
            skip::kernel_lacks("root");
        }
        // Other scenarios must know the size of the cluster before its machines exist.
        let _seats = super::turns::seats(count);
        let (holder, switch) = boot();
        link::add_bridge(&switch, SWITCH);
        let machines = (1..=count).map(|number| Machine::bare(&format!("{name}-n{number}")));
        let cluster = Self {
            machines: machines.collect(),
            switch,
            interface,
            _holder: holder,
        };
        (1..=count).for_each(|number| cluster.plug_in(number));
        cluster
    }

    /// Creates a cluster with a manager and workers.
    pub(crate) fn new(name: &str, workers: usize) -> Self {
        let cluster = Self::machines(name, workers + 1);
        cluster.create(&[]);
        for number in 2..=workers + 1 {
            cluster.join(number, &[]).ok();
        }
        cluster
    }

    /// Lets only the networks with the option `encrypted` be encrypted.
    pub(crate) fn without_encryption(self) -> Self {
        self.on(1).run("cluster set --encrypted=false").ok();
        self
    }

    /// Makes the first machine the manager of a cluster.
    pub(crate) fn create(&self, options: &[&str]) {
        let init = ["cluster", "init", "--name", "n1"];
        self.on(1).orc(&[&init, options].concat()).ok();
    }

    /// Lets a machine join the cluster of the first one.
    pub(crate) fn join(&self, number: usize, options: &[&str]) -> Outcome {
        let (token, name) = (self.token(), node(number));
        let join = ["join", MANAGER, "--token", &token, "--name", &name];
        self.on(number).orc(&[&join, options].concat())
    }

    /// Returns a new token for a worker.
    pub(crate) fn token(&self) -> String {
        let token = self.on(1).orc(&["cluster", "token", "worker", "-q"]);
        token.ok().trim().to_owned()
    }

    /// Returns a machine by its number, from 1.
    pub(crate) fn on(&self, number: usize) -> &Machine {
        &self.machines[number - 1]
    }

    /// Takes the last machine out. It stays connected.
    pub(crate) fn take_last(&mut self) -> Machine {
        self.machines.pop().expect("a machine")
    }

    /// Serves images of real programs to all machines. Returns whether they can be created.
    pub(crate) fn serve_images(&self) {
        self.machines.iter().for_each(Machine::serve_images);
    }

    /// Runs `work` on a thread in the network namespace of the switch.
    pub(crate) fn in_switch<T: Send>(&self, work: impl FnOnce() -> T + Send) -> T {
        link::inside(&self.switch, work)
    }

    /// Lets the switch drop larger packets to a machine.
    pub(crate) fn limit_packets(&self, number: usize, mtu: u32) {
        link::set_mtu(&self.switch, &node(number), mtu);
    }

    /// Takes the link of a machine down.
    pub(crate) fn cut(&self, number: usize) {
        link::set_link(&self.switch, &node(number), false);
    }

    /// Takes the second link of a machine down.
    pub(crate) fn cut_second(&self, number: usize) {
        link::set_link(&self.switch, &format!("m{number}"), false);
    }

    /// Takes the link of a machine up again.
    pub(crate) fn heal(&self, number: usize) {
        link::set_link(&self.switch, &node(number), true);
    }

    /// Cuts or heals one direction between two machines.
    pub(crate) fn set_blackhole(&self, from: usize, to: usize, exists: bool) {
        let namespace = self
            .on(from)
            .in_network(|| File::open("/proc/thread-self/ns/net"));
        link::set_blackhole(&namespace.expect("a namespace"), address(0, to), exists);
    }

    /// Kills everything on a machine at once. Its disk remains.
    pub(crate) fn power_off(&mut self, number: usize) {
        self.machines[number - 1].reboot();
    }

    /// Connects a machine to the switch, also after [`Cluster::power_off`].
    pub(crate) fn plug_in(&self, number: usize) {
        self.connect(self.on(number), number);
    }

    pub(super) fn connect(&self, machine: &Machine, number: usize) {
        machine
            .shell(&format!("echo n{number} > /proc/sys/kernel/hostname"))
            .ok();
        let port = (&self.switch, SWITCH, &*node(number));
        machine.plug_in(self.interface, port, address(0, number));
    }

    /// Replaces the interface of a machine with one that has another address.
    pub(crate) fn set_address(&self, number: usize, address: &str) {
        let port = (&self.switch, SWITCH, &*node(number));
        self.on(number)
            .plug_in("eth0", port, address.parse().expect("an address"));
    }

    /// Connects all machines to a second switch, whose links carry smaller packets. The address of `n1` is 10.0.1.11.
    pub(crate) fn add_links(&self, mtu: u32) {
        link::add_bridge(&self.switch, SECOND_SWITCH);
        for (machine, number) in self.machines.iter().zip(1..) {
            let port = format!("m{number}");
            machine.plug_in(
                "eth1",
                (&self.switch, SECOND_SWITCH, &port),
                address(1, number),
            );
            machine.set_mtu("eth1", mtu);
            link::set_mtu(&self.switch, &port, mtu);
        }
    }

    /// Removes the stack, dissolves the cluster, and checks that no machine has leftovers.
    pub(crate) fn leaves_nothing(self) {
        self.on(1).run("down -v --remove-orphans -t 1").ok();
        self.dissolves();
    }

    /// Dissolves a cluster without stacks, and checks that no machine has leftovers.
    pub(crate) fn dissolves(self) {
        // The manager leaves last.
        for machine in self.machines.iter().rev() {
            if machine.data().join("node.json").exists() {
                machine.orc(&["leave"]).ok();
            }
        }
        for machine in &self.machines {
            machine.orc(&["engine", "stop"]).ok();
            machine.shows_nothing_left();
        }
    }
}

/// The address of `n1`.
const MANAGER: &str = "10.0.0.11";
const SWITCH: &str = "switch";
const SECOND_SWITCH: &str = "switch2";

/// Returns the name of a node.
fn node(number: usize) -> String {
    format!("n{number}")
}

/// Returns the address of a node in one of the two networks.
fn address(network: u8, number: usize) -> Ipv4Addr {
    let last = u8::try_from(10 + number).expect("few machines");
    Ipv4Addr::new(10, 0, network, last)
}
