//! Requests about the cluster: creating, joining and leaving it, its tokens and its nodes.

use std::time::Duration;

use api::control::{GetClusterRequest, SetMembershipRequest};
use api::membership::{
    CreateRequest, DescribeRequest, JoinRequest, LeaveReply, LeaveRequest, MembershipReply,
};
use api::token::JoinToken;
use api::{convert, hex};
use cluster::view::{ClusterView, NodeView, PublishedPort};
use cluster::{MembershipAction, Node, NodeState, Role, Timestamp, Token};
use tokio::time::Instant;

use crate::client::{Client, incompatible_reply, refusal};
use crate::failure::{Context, Failure, Outcome};
use crate::limits;
use crate::recovery::with_silent_managers;
use crate::task_text::span;
use api::now_ms;

/// The TCP and the UDP port of every node, unless the user chooses others.
pub const PORT: u16 = 4790;
/// The delay before the engine is asked again whether it has restarted its services.
const RESTART_PAUSE: Duration = Duration::from_millis(2);

impl Client {
    /// Makes the engine the manager of a new cluster.
    pub async fn create_cluster(&mut self, request: CreateRequest) -> Outcome<MembershipReply> {
        let created = self.membership.create(request).await;
        let created = created
            .map_err(|status| refusal("cannot create a cluster", &status))?
            .into_inner();
        self.wait_restarted(&created.cluster, None).await?;
        Ok(created)
    }

    /// Makes the engine a node of an existing cluster.
    pub async fn join_cluster(&mut self, request: JoinRequest) -> Outcome<MembershipReply> {
        let doing = format!("cannot join {}", request.addresses.join(", "));
        let token = request.token.trim().parse::<JoinToken>();
        let role = token.ok().map(|token| token.role);
        let joined = self.membership.join(request).await;
        let mut joined = joined
            .map_err(|status| refusal(&doing, &status))?
            .into_inner();
        self.wait_restarted(&joined.cluster, role).await?;
        // The node has joined, even if this check fails because its engine restarts with another role.
        match self.blocked_links().await {
            Ok(blocked) => joined.warnings.extend(blocked),
            Err(failure) => joined.warnings.push(failure.in_one_line()),
        }
        Ok(joined)
    }

    /// Removes the engine from its cluster. With `force`, it does not wait for the manager.
    pub async fn leave_cluster(&mut self, force: bool) -> Outcome<LeaveReply> {
        if let (false, Ok(cluster)) = (force, self.cluster().await)
            && cluster.group.members.len() > 1
        {
            let own = find_node(&cluster, &self.describe().await?.name)?.node.id;
            let doing = format!("cannot leave cluster {}", cluster.id);
            self.set_role(own, Role::Worker, &doing).await?;
        }
        let left = self.membership.leave(LeaveRequest { force }).await;
        let left = left
            .map_err(|status| refusal("cannot leave the cluster", &status))?
            .into_inner();
        self.wait_restarted("", None).await?;
        Ok(left)
    }

    /// Returns the cluster, name and role of the engine; all empty on a single machine.
    pub async fn describe(&mut self) -> Outcome<MembershipReply> {
        let described = self.membership.describe(DescribeRequest::default()).await;
        Ok(described
            .map_err(|status| refusal("cannot get the role of this machine", &status))?
            .into_inner())
    }

    /// Returns a warning for each node whose containers this node cannot reach.
    pub async fn blocked_links(&mut self) -> Outcome<Vec<String>> {
        let reply = self
            .membership
            .describe(DescribeRequest { check_links: true })
            .await;
        let reply = reply.map_err(|status| refusal("cannot check the other nodes", &status))?;
        Ok(reply.into_inner().warnings)
    }

    /// Does the same for all nodes of a small cluster.
    pub async fn blocked_links_of_all(&mut self) -> Outcome<Vec<String>> {
        let nodes = self.cluster().await?.nodes;
        let is_able = |view: &&NodeView| view.node.state == NodeState::Ready;
        if nodes.len() > limits::CHECKED_NODES
            || nodes
                .iter()
                .any(|view| view.node.description.wireguard_key.is_none())
        {
            return self.blocked_links().await;
        }
        let checks = nodes.iter().filter(is_able).map(async |view| {
            let mut client = self.on(view.node.id);
            let reply = client
                .node
                .check_paths(client.request(api::node::Done {}))
                .await;
            // A node that does not answer is reported as such.
            let problems = reply
                .map(|reply| reply.into_inner().problems)
                .unwrap_or_default();
            Vec::from_iter(
                problems
                    .iter()
                    .map(|problem| format!("{} {problem}", view.node.name())),
            )
        });
        Ok(futures_util::future::join_all(checks).await.concat())
    }

    /// Returns whether the engine belongs to a worker, which shows only its own tasks.
    pub async fn is_worker(&mut self) -> bool {
        let this = self.describe().await;
        this.is_ok_and(|this| this.role == Role::Worker.to_string())
    }

    /// Returns a clearer failure if the reason is that this machine is a worker: `cannot apply stack hello: n2 is a worker`.
    pub async fn explain_refusal(&mut self, doing: &str, failure: Failure) -> Failure {
        match self.describe().await {
            Ok(this) if this.role == Role::Worker.to_string() => {
                let hint = match this.manager_names.as_slice() {
                    [] => "run it on a manager".to_owned(),
                    names => format!("run it on {}", names.join(" or ")),
                };
                Failure::new(format!("{doing}: {} is a worker", this.name)).hint(hint)
            }
            _ => failure,
        }
    }

    /// Connects again after the engine has restarted its services as a node of `cluster`. Until then, the old services
    /// may still accept connections, and close them.
    pub(crate) async fn wait_restarted(
        &mut self,
        cluster: &str,
        role: Option<Role>,
    ) -> Outcome<MembershipReply> {
        let start = Instant::now();
        loop {
            let connected = Self::connect(&self.dirs.clone()).await;
            let described = match connected {
                Ok(client) => {
                    *self = client;
                    self.describe().await
                }
                Err(failure) => Err(failure),
            };
            match described {
                Ok(described)
                    if described.cluster == cluster
                        && role.is_none_or(|role| role.to_string() == described.role) =>
                {
                    return Ok(described);
                }
                Err(failure) if start.elapsed() > limits::ENGINE_START => return Err(failure),
                Ok(_) if start.elapsed() > limits::ENGINE_START => {
                    return Err(Failure::new("the engine did not restart its services")
                        .hint("see `orc engine logs`"));
                }
                // The engine cannot announce its restart, because that closes all connections.
                _ => tokio::time::sleep(RESTART_PAUSE).await,
            }
        }
    }

    /// Returns the cluster with its nodes and tokens. Fails on a single machine.
    pub async fn cluster(&mut self) -> Outcome<ClusterView> {
        let reply = self.control.get_cluster(GetClusterRequest {}).await;
        let reply = reply.map_err(|status| refusal("cannot show the cluster", &status))?;
        let json = self.unpack(reply).cluster_json;
        if json.is_empty() {
            return Err(
                Failure::new("this machine does not belong to a cluster").hint(
                    "create one with `orc cluster init`, or join one with `orc join ADDRESS --token TOKEN`",
                ),
            );
        }
        let cluster = convert::from_json(&json, "the cluster").map(with_silent_managers);
        cluster.map_err(|status| incompatible_reply(&status))
    }

    /// Changes the membership. `doing` is the message of a failure: `cannot remove node n2`.
    pub async fn set_membership(&mut self, action: &MembershipAction, doing: &str) -> Outcome<u64> {
        let request = SetMembershipRequest {
            action_json: convert::to_json(action),
        };
        let reply = self.control.set_membership(request).await;
        let refused = |status| crate::refusal::refusal_in_one_line(doing, &status);
        Ok(reply.map_err(refused)?.into_inner().version)
    }

    /// Creates a token that admits `uses` nodes within `ttl`. The cluster gets only the hash of its secret.
    pub async fn add_token(&mut self, role: Role, ttl: Duration, uses: u32) -> Outcome<JoinToken> {
        let doing = "cannot create a token";
        let cluster = self.cluster().await?;
        let authority = hex::decode(&cluster.authority).ok_or_else(|| {
            Failure::new(format!(
                "{doing}: the certificate of the cluster is not readable"
            ))
        })?;
        let token = JoinToken::generate(role, &authority).doing(|| doing.to_owned())?;
        let now = now_ms();
        let ttl_ms = u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX);
        let action = MembershipAction::AddToken {
            id: token.id(),
            token: Token {
                role,
                secret_hash: token.secret_hash(),
                created_at: Timestamp(now),
                expires_at: Timestamp(now.saturating_add(ttl_ms)),
                uses,
            },
        };
        self.set_membership(&action, doing).await?;
        Ok(token)
    }
}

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

/// Returns the problems of a cluster as of `now`: nodes that do not answer, need an upgrade, or cannot publish ports.
pub fn problems(cluster: &ClusterView, now: Timestamp) -> Vec<String> {
    let nodes = || cluster.nodes.iter().map(|view| &view.node);
    let down = nodes().filter_map(|node| match node.state {
        NodeState::Ready => None,
        NodeState::Suspect { since, .. } | NodeState::Down { since } => Some(format!(
            "{} has not answered for {}",
            node.name(),
            span(now, since)
        )),
    });
    let version = |node: &Node| semver::Version::parse(&node.description.program).ok();
    let versions = || nodes().filter_map(|node| Some((version(node)?, node.name())));
    let newest = versions().max();
    let other = versions().filter_map(|(own, name)| {
        let (version, ahead) = newest.as_ref().filter(|(version, _)| own < *version)?;
        Some(format!(
            "{name} runs orc {own}, but {ahead} runs orc {version}"
        ))
    });
    let ports = nodes().flat_map(|node| {
        let problems = node.description.port_problems.iter();
        problems.map(|problem| format!("{} {problem}", node.name()))
    });
    down.chain(other).chain(ports).collect()
}

/// Returns the problems of nodes that cannot publish one of these ports.
pub fn port_problems(cluster: &ClusterView, ports: &[PublishedPort]) -> Vec<String> {
    let is_about = |problem: &String, port: &PublishedPort| {
        // The agent writes `cannot publish port [ADDRESS:]PORT/PROTOCOL: CAUSE`.
        let subject = problem.split(": ").next().unwrap_or_default();
        let number = subject.rsplit([' ', ':']).next();
        number == Some(&format!("{}/{}", port.host_port, port.protocol))
    };
    let nodes = cluster.nodes.iter().map(|view| &view.node);
    let problems = nodes.flat_map(|node| {
        let problems = node.description.port_problems.iter();
        let ours = problems.filter(|problem| ports.iter().any(|port| is_about(problem, port)));
        ours.map(|problem| format!("{} {problem}", node.name()))
    });
    problems.collect()
}

#[cfg(test)]
pub(crate) mod tests {
    use cluster::{NodeDescription, NodeId, Version};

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
            shortages: Vec::new(),
            is_encrypted: false,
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
        let mut nodes = vec![node(1, "n1"), node(2, "n2"), node(3, "n3")];
        assert_eq!(problems(&cluster(nodes.clone()), Timestamp(0)), [""; 0]);
        nodes[1].node.state = NodeState::Down {
            since: Timestamp(0),
        };
        nodes[1].node.member.role = Role::Worker;
        nodes[0].node.description.program = "0.9.0".into();
        nodes[2].node.description.port_problems = vec!["cannot publish port 80/tcp".into()];
        let expect = [
            "n2 has not answered for 5m",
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
