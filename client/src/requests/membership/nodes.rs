//! Finds the nodes in the view of a cluster, and describes their problems.

use cluster::problems::{Problem, Subject, Survey};
use cluster::view::{ClusterView, NodeView, PublishedPort};
use cluster::{Availability, Node, NodeState, Timestamp};

use super::PORT;
use crate::failure::{Failure, Outcome};

/// Leaves out the port of an address if it is the usual one.
pub fn short_address(address: &str) -> String {
    match address.parse::<std::net::SocketAddr>() {
        Ok(address) if address.port() == PORT => address.ip().to_string(),
        _ => address.to_owned(),
    }
}

/// Finds a node by its name, or by the first digits of its id.
pub fn find_node<'a>(cluster: &'a ClusterView, name: &str) -> Outcome<&'a NodeView> {
    let nodes = &cluster.nodes;
    if let Some(found) = nodes.iter().find(|view| view.node.name() == name) {
        return Ok(found);
    }
    let by_id = |view: &&NodeView| !name.is_empty() && view.node.id.to_string().starts_with(name);
    let found: Vec<&NodeView> = nodes.iter().filter(by_id).collect();
    match found.as_slice() {
        [found] => Ok(found),
        [] => {
            let names: Vec<&str> = nodes.iter().map(|view| view.node.name()).collect();
            Err(Failure::new(format!("there is no node {name}"))
                .hint(format!("the nodes are {}", names.join(", "))))
        }
        _ => Err(Failure::new(format!(
            "the ids of {} nodes start with {name}",
            found.len()
        ))
        .hint("`orc node ls` shows their names")),
    }
}

pub fn node_state(node: &Node) -> String {
    let state = match node.state {
        NodeState::Ready => "ready",
        NodeState::Suspect { .. } => "suspect",
        NodeState::Down { .. } => "down",
    };
    match node.member.availability {
        Availability::Active => state.to_owned(),
        Availability::Cordoned => format!("{state}, cordoned"),
        Availability::Drained => format!("{state}, drained"),
    }
}

fn node_problems(cluster: &ClusterView, now: Timestamp) -> Vec<Problem> {
    let nodes = Vec::from_iter(cluster.nodes.iter().map(|view| &view.node));
    let mut problems = Survey::run(now, |survey| survey.check_nodes(&nodes));
    problems.sort_by_key(|problem| problem.kind);
    problems
}

/// Returns the problems of nodes that cannot publish one of these ports.
pub fn port_problems(cluster: &ClusterView, ports: &[PublishedPort]) -> Vec<String> {
    let wanted = Vec::from_iter(
        ports
            .iter()
            .map(|port| format!("{}/{}", port.host_port, port.protocol)),
    );
    let mut problems = node_problems(cluster, api::now());
    problems.retain(
        |problem| matches!(&problem.subject, Subject::Port { port, .. } if wanted.contains(port)),
    );
    problems
        .into_iter()
        .map(|problem| problem.message)
        .collect()
}

#[cfg(test)]
pub(crate) mod tests {
    use cluster::{NodeDescription, NodeId, Role, Version};

    use super::*;

    pub(crate) fn node(id: u64, name: &str) -> NodeView {
        let description = NodeDescription {
            name: name.into(),
            program: "1.0.0".into(),
            ..NodeDescription::default()
        };
        NodeView {
            node: Node {
                id: NodeId(id),
                description,
                state: NodeState::Ready,
                lease: cluster::Lease::Normal,
                member: cluster::Member::default(),
                version: Version(1),
            },
            tasks: 0,
            volumes: Vec::new(),
            movable: 0,
            exclusive: 0,
            waiting: Vec::new(),
        }
    }

    pub(crate) fn cluster(nodes: Vec<NodeView>) -> ClusterView {
        ClusterView {
            is_encrypted: false,
            former_voters: 0,
            id: "7c1f".into(),
            authority: String::new(),
            created_at: Timestamp(0),
            tokens: Default::default(),
            group: Default::default(),
            version: Default::default(),
            certificates: Default::default(),
            nodes,
        }
    }

    #[test]
    fn problems_name_their_node() {
        let problems = |cluster: &ClusterView, now| {
            let found = node_problems(cluster, now).into_iter();
            Vec::from_iter(found.map(|problem| problem.message))
        };
        let mut nodes = vec![node(1, "n1"), node(2, "n2"), node(3, "n3")];
        assert_eq!(problems(&cluster(nodes.clone()), Timestamp(0)), [""; 0]);
        nodes[1].node.state = NodeState::Down {
            since: Timestamp(0),
        };
        nodes[1].node.member.role = Role::Worker;
        nodes[0].node.description.program = "0.9.0".into();
        nodes[2].node.description.port_problems = vec!["cannot publish port 80/tcp".into()];
        let expect = [
            "n2 has not responded for 5m",
            "n1 runs orc 0.9.0, but n3 runs orc 1.0.0",
            "n3 cannot publish port 80/tcp",
        ];
        assert_eq!(problems(&cluster(nodes), Timestamp(300_000)), expect);
    }

    #[test]
    fn port_problems_belong_to_the_stacks_with_these_ports() {
        let mut nodes = vec![node(1, "n1"), node(2, "n2")];
        nodes[1].node.description.port_problems = vec![
            "cannot publish port 9090/tcp: it is used by `nc` (pid 7)".into(),
            "cannot publish port 10.0.0.2:53/udp: in use".into(),
        ];
        let cluster = cluster(nodes);
        let check = |host_port: u16, protocol: &str, expect: &[&str]| {
            let port = PublishedPort {
                host_ip: None,
                host_port,
                protocol: protocol.into(),
                target: 80,
                slot: None,
            };
            assert_eq!(port_problems(&cluster, &[port]), expect, "{host_port}");
        };
        let used = "n2 cannot publish port 9090/tcp: it is used by `nc` (pid 7)";
        check(9090, "tcp", &[used]);
        check(
            53,
            "udp",
            &["n2 cannot publish port 10.0.0.2:53/udp: in use"],
        );
        check(90, "tcp", &[]);
        check(9090, "udp", &[]);
    }

    #[test]
    fn only_unusual_ports_are_shown() {
        let check = |address: &str, expect: &str| assert_eq!(short_address(address), expect);
        check("10.0.0.11:4790", "10.0.0.11");
        check("10.0.0.11:4791", "10.0.0.11:4791");
        check("[fd00::1]:4790", "fd00::1");
        check("n1.example:4790", "n1.example:4790");
    }

    #[test]
    fn a_node_is_found_by_name_or_by_the_start_of_its_id() {
        // The name of the last node looks like the id of the first.
        let nodes = [(0xab12_0001, "n1"), (0xab34_0002, "n2"), (7, "ab12")];
        let cluster = cluster(nodes.map(|(id, name)| node(id, name)).into());
        let check = |name: &str, expect: Result<u64, &str>| {
            let found = find_node(&cluster, name).map(|view| view.node.id.0);
            match (found.map_err(Failure::in_one_line), expect) {
                (Ok(found), Ok(expect)) => assert_eq!(found, expect, "{name}"),
                (Err(error), Err(expect)) => assert!(error.contains(expect), "{name}: {error}"),
                other => panic!("{name}: {other:?}"),
            }
        };
        check("n2", Ok(0xab34_0002));
        check("ab34", Ok(0xab34_0002));
        check("ab12", Ok(7));
        check("ab", Err("the ids of 2 nodes start with ab"));
        check(
            "n9",
            Err("there is no node n9 (the nodes are n1, n2, ab12)"),
        );
        check("", Err("there is no node"));
    }
}
