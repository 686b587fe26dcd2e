//! Names the commands that open a cluster's ports on its hosts.

use client::cluster::view::ClusterView;
use client::requests::membership::PORT;

use super::host::Host;

/// Returns one line for each different firewall of the hosts, and one for the firewalls that orc cannot see.
pub(super) fn advice(hosts: &[Host], cluster: Option<&ClusterView>) -> Vec<String> {
    let machines = cluster
        .into_iter()
        .flat_map(|cluster| &cluster.nodes)
        .map(|view| &view.node.description);
    // Each node has its own TCP port, and a new one gets the default.
    let control = machines
        .clone()
        .filter_map(|machine| machine.control)
        .map(|address| address.port());
    let tcp = std::collections::BTreeSet::from_iter(control.chain([PORT]));
    let mut data = machines.filter_map(|machine| machine.data);
    // Encrypted packets arrive at the next port, and pass the host's firewall again when they are unwrapped.
    let udp = data.next().map_or(PORT, |address| address.port());
    let ports = |range: char| {
        let tcp = tcp.iter().map(|port| format!("{port}/tcp"));
        Vec::from_iter(tcp.chain([format!("{udp}{range}{}/udp", udp.saturating_add(1))]))
    };
    let commands = [
        (
            "ufw",
            format!("sudo ufw allow {}", ports(':').join(" && sudo ufw allow ")),
        ),
        (
            "firewalld",
            format!(
                "sudo firewall-cmd --permanent --add-port={} && sudo firewall-cmd --reload",
                ports('-').join(" --add-port=")
            ),
        ),
    ];
    let mut lines = Vec::new();
    for (firewall, command) in commands {
        let with_it = hosts
            .iter()
            .filter(|host| host.fact("firewall") == firewall);
        let names = Vec::from_iter(with_it.map(Host::name)).join(", ");
        lines.extend(
            (!names.is_empty())
                .then(|| format!("On {names}, open the cluster's ports with `{command}`.")),
        );
    }
    lines.push(format!(
        "Any {}firewall between the hosts must allow {}.",
        if lines.is_empty() { "" } else { "other " },
        ports('-').join(" and ")
    ));
    lines
}
