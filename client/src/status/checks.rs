//! Finds the problems of a cluster that heartbeats do not show: closed firewalls, wrong clocks and full disks.

use std::collections::BTreeMap;
use std::time::Duration;

use api::control::AwaitCopiesRequest;
use api::node::{CheckPathsReply, DiskUsageReply, Done, MemoryReply, MemoryRequest};
use cluster::problems::{Kind, Problem, Subject};
use cluster::view::ClusterView;
use cluster::{Node, NodeId, NodeState, Timestamp};
use futures_util::future::join_all;
use tokio::time::timeout;

use super::nodes::Nodes;
use super::task_text::span;
use crate::failure::Outcome;
use crate::limits::{CHECK_ANSWER, CHECKED_NODES, NODE_ANSWER, WRONG_CLOCK_MS};
use crate::{Client, Reply, now_ms};

/// A problem of one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeProblem {
    /// The name of the node.
    pub node: String,
    /// Whether the problem is its clock.
    pub is_clock: bool,
    /// The problem and its remedy.
    pub text: String,
    typed: Problem,
}

impl NodeProblem {
    /// Returns whether a connection to or from the node is known to fail.
    pub(crate) fn is_blocked_link(&self) -> bool {
        self.typed.kind == Kind::NodeUnreachable
    }

    fn new(kind: Kind, node: &Node, message: String, hint: &str) -> Self {
        let name = node.name().to_owned();
        let typed = Problem::new(
            kind,
            Subject::Node { name: name.clone() },
            Timestamp::default(),
            message,
        )
        .hint(hint);
        Self {
            node: name,
            is_clock: kind == Kind::ClockWrong,
            text: typed.to_string(),
            typed,
        }
    }
}

impl From<NodeProblem> for Problem {
    fn from(found: NodeProblem) -> Self {
        let mut problem = found.typed;
        problem.since = api::now();
        problem
    }
}

/// The result of a node's checks.
enum Checked {
    /// Its answer, and the milliseconds by which its clock is ahead of that of this host.
    Answered(CheckPathsReply, Option<i64>),
    /// It refuses connections because of its clock.
    WrongClock,
    /// It has not answered in time.
    Late,
}

impl Client {
    /// Lets the nodes check their ways to each other, and compares their clocks. In a large cluster, only this node checks.
    pub async fn node_problems(&mut self) -> Outcome<Vec<NodeProblem>> {
        let (nodes, own) = (self.cluster().await?.nodes, self.node_id().await?);
        let is_small = nodes.len() <= CHECKED_NODES;
        // The checks of a large cluster take as long as they need.
        let slack = if is_small { 1 } else { nodes.len() as u32 };
        let asked = nodes.iter().map(|view| &view.node);
        let asked = asked.filter(|node| is_small || node.id == own);
        let checked = join_all(asked.map(|node| self.on(node.id).check(node, slack))).await;
        // The checks take time, in which the states of nodes may change.
        Ok(judge(
            &self.stored_cluster().await?,
            &checked.into_iter().flatten().collect(),
        ))
    }

    async fn check(mut self, node: &Node, slack: u32) -> Option<(NodeId, Checked)> {
        let patience = match node.state {
            NodeState::Ready => CHECK_ANSWER * slack,
            _ => NODE_ANSWER,
        };
        let request = self.request(Done {});
        let Ok(reply) = timeout(patience, self.node.check_paths(request)).await else {
            return Some((node.id, Checked::Late));
        };
        let checked = match reply {
            Ok(reply) => {
                let reply = reply.into_inner();
                let ahead_ms = reply.now_ms.checked_signed_diff(now_ms());
                let ahead_ms = ahead_ms.filter(|_| reply.now_ms > 0);
                Checked::Answered(reply, ahead_ms)
            }
            Err(status) if status.message().ends_with(api::tls::WRONG_CLOCK) => Checked::WrongClock,
            Err(_) => return None,
        };
        Some((node.id, checked))
    }

    /// Waits until the images of a stack have their spare copies. Returns the problems of those that cannot get one.
    pub(crate) async fn await_copies(&mut self, stack: &str) -> Outcome<Vec<String>> {
        let doing = format!("cannot wait for the spare copies of the images of `{stack}`");
        loop {
            let stack = stack.to_owned();
            match self
                .monitor
                .await_copies(AwaitCopiesRequest { stack })
                .await
            {
                // The next leader goes on.
                Err(status) if status.code() != tonic::Code::PermissionDenied => {
                    // This query finds out whether there is a leader.
                    self.cluster().await?;
                    self.check_quorum(&doing).await?;
                    // The request fails at once until the election has ended.
                    tokio::time::sleep(Duration::from_millis(cluster::limits::ELECTION_MS / 4))
                        .await;
                }
                reply => return Ok(reply.or_refused(&doing)?.problems),
            }
        }
    }
}

impl Nodes {
    /// Returns the name of each node, and what its data directory holds.
    pub async fn disk_usage(&self) -> Vec<(&str, Outcome<DiskUsageReply>)> {
        let ask = async |(name, mut client): (_, Client)| {
            let reply = client.node.disk_usage(client.request(Done {})).await;
            (name, reply.or_refused("cannot measure the disk"))
        };
        join_all(self.clients().map(ask)).await
    }

    /// Changes the memory ceilings that a request names, and returns the memory usage of each node.
    pub async fn memory(&self, request: MemoryRequest) -> Vec<(&str, Outcome<MemoryReply>)> {
        let ask = async |(name, mut client): (_, Client)| {
            let reply = client.node.memory(client.request(request)).await;
            (name, reply.or_refused("cannot change the memory ceilings"))
        };
        join_all(self.clients().map(ask)).await
    }
}

fn describe_clock(node: &str, ahead_ms: i64) -> String {
    // Requests take time, so two hours would appear as one.
    let amount = span(
        Timestamp(ahead_ms.unsigned_abs() + WRONG_CLOCK_MS / 4),
        Timestamp(0),
    );
    let side = if ahead_ms > 0 { "ahead of" } else { "behind" };
    format!("the clock of {node} is {amount} {side} the others")
}

fn judge(cluster: &ClusterView, checked: &BTreeMap<NodeId, Checked>) -> Vec<NodeProblem> {
    let nodes = || cluster.nodes.iter().map(|view| &view.node);
    let replies = || {
        nodes().filter_map(|node| match checked.get(&node.id)? {
            Checked::Answered(reply, ahead_ms) => Some((node, reply, *ahead_ms)),
            Checked::WrongClock | Checked::Late => None,
        })
    };
    // The right time is the one that most nodes have, or else that of the leader.
    let clocks = || replies().filter_map(|(node, _, ahead_ms)| Some((node.id, ahead_ms?)));
    let right = clocks().max_by_key(|(id, own)| {
        let alike = clocks().filter(|(_, other)| own.abs_diff(*other) <= WRONG_CLOCK_MS);
        (alike.count(), cluster.group.leader == Some(*id))
    });
    let mut problems = Vec::new();
    for node in nodes() {
        let name = node.name();
        let mut add =
            |kind, message, hint: &str| problems.push(NodeProblem::new(kind, node, message, hint));
        let fix = "correct the clock, and keep it synchronized with NTP";
        match checked.get(&node.id) {
            Some(Checked::WrongClock) => add(
                Kind::ClockWrong,
                format!("{name} {}", api::tls::WRONG_CLOCK),
                fix,
            ),
            Some(Checked::Answered(reply, ahead_ms)) => {
                // The node's own text includes the remedy.
                for text in &reply.problems {
                    add(Kind::NodeUnreachable, format!("{name} {text}"), "");
                }
                let error = ahead_ms
                    .zip(right)
                    .map(|(own, (_, right))| own.saturating_sub(right));
                if let Some(error) = error.filter(|error| error.unsigned_abs() > WRONG_CLOCK_MS) {
                    add(Kind::ClockWrong, describe_clock(name, error), fix);
                }
            }
            Some(Checked::Late) | None => {}
        }
        let others = replies().filter(|(_, reply, _)| reply.silent_nodes.contains(&node.id.0));
        let others = cluster::node_names(others.map(|(other, ..)| other));
        if let Some((control, data)) = node.description.control.zip(node.description.data)
            && node.state == NodeState::Ready
            && !others.is_empty()
        {
            let (tcp, udp) = (control.port(), data.port());
            add(
                Kind::NodeUnreachable,
                format!("{name} sends heartbeats, but {others} cannot reach it"),
                &format!(
                    "open TCP port {tcp} and UDP ports {udp} and {} in its firewall",
                    udp.saturating_add(1)
                ),
            );
        } else if node.state == NodeState::Ready
            && matches!(checked.get(&node.id), Some(Checked::Late))
        {
            let message = format!(
                "the clock and the connections of {name} were not checked, because it did not answer in time"
            );
            add(Kind::CheckIncomplete, message, "");
        }
    }
    problems
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::requests::membership::nodes::tests::{cluster, node};

    #[test]
    fn only_the_node_at_fault_is_named() {
        const HOUR: i64 = 3_600_000;
        let check = |answers: &[(i64, &[u64])], down: u64, expect: &[&str]| {
            let mut cluster = cluster(Vec::from_iter(
                (1..=3).map(|id| node(id, &format!("n{id}"))),
            ));
            cluster.group.leader = Some(NodeId(1));
            for node in cluster.nodes.iter_mut().map(|view| &mut view.node) {
                node.description.control = "10.0.0.1:4790".parse().ok();
                node.description.data = node.description.control;
                if node.id.0 == down {
                    node.state = NodeState::Down {
                        since: Timestamp(0),
                    };
                }
            }
            let checked = (1..).zip(answers).map(|(id, (ahead_ms, silent))| {
                let reply = CheckPathsReply {
                    silent_nodes: silent.to_vec(),
                    ..Default::default()
                };
                (NodeId(id), Checked::Answered(reply, Some(*ahead_ms)))
            });
            let problems = judge(&cluster, &checked.collect());
            let causes = problems
                .iter()
                .filter_map(|problem| problem.text.split(';').next());
            assert_eq!(Vec::from_iter(causes), expect);
        };
        check(
            &[(HOUR, &[]), (HOUR + 900, &[]), (HOUR - 20_000, &[])],
            0,
            &[],
        );
        check(
            &[(2 * HOUR - 5, &[]), (0, &[]), (0, &[])],
            0,
            &["the clock of n1 is 2h ahead of the others"],
        );
        check(
            &[(0, &[3]), (-HOUR, &[3])],
            3,
            &["the clock of n2 is 1h behind the others"],
        );
        check(
            &[(0, &[3]), (0, &[3])],
            0,
            &["n3 sends heartbeats, but n1, n2 cannot reach it"],
        );
    }
}
