//! The problems of managers and nodes.

use std::collections::BTreeSet;
use std::net::IpAddr;

use super::{Kind, Problem, Subject, Survey};
use crate::limits::{FIRST_CONTACT_MS, FLAPPING_MS, FLAPPING_OUTAGES, NODE_TIMEOUT_RANGE_MS};
use crate::view::GroupView;
use crate::{
    Availability, Generation, NetworkFault, Node, NodeId, NodeState, Role, Timestamp, age,
};

/// The stacks that the problem of a nearly full disk names.
const LARGEST_STACKS: usize = 3;
const PORT_CONFLICT: &str = "cannot publish port ";

/// Returns an entry of [`crate::NodeDescription::port_problems`]. That field is stored as text, so this module both
/// writes and reads its format. `port` is like `80/tcp`.
#[must_use]
pub fn port_conflict_text(address: Option<IpAddr>, port: &str, reason: &str) -> String {
    let address = address
        .map(|address| format!("{address}:"))
        .unwrap_or_default();
    format!("{PORT_CONFLICT}{address}{port}: {reason}")
}

fn conflicting_port(stored: &str) -> Option<&str> {
    let endpoint = stored.strip_prefix(PORT_CONFLICT)?.split(": ").next()?;
    endpoint.rsplit(':').next()
}

fn node_problem(kind: Kind, node: &Node, since: Timestamp, message: String) -> Problem {
    Problem::new(
        kind,
        Subject::Node {
            name: node.name().to_owned(),
        },
        since,
        message,
    )
}

impl Survey {
    /// Checks the quorum and the managers' disks.
    pub fn check_managers(&mut self, group: &GroupView) {
        if let Err(refusal) = group.check_quorum() {
            let since = group.silent.values().copied().max().unwrap_or(self.now);
            let problem = Problem::new(
                match group.is_led_by_other_release() {
                    true => Kind::NodeOutdated,
                    false => Kind::QuorumLost,
                },
                Subject::Cluster,
                since,
                refusal.to_string(),
            );
            self.add(problem.hint(refusal.hint().unwrap_or_default()));
        }
        // The lost quorum is all that a removed manager has to report.
        let refusal = crate::view::ManagerFault::RefusesThisManager.text();
        for (node, reason) in &group.problems {
            if reason == refusal || group.has_other_release(*node) {
                continue;
            }
            let name = group.names([*node]);
            let message = format!("{name} {reason}");
            let hint = crate::view::ManagerFault::hint_for(reason, &name);
            self.add(
                Problem::new(
                    Kind::ManagerCannotWrite,
                    Subject::Node { name },
                    self.now,
                    message,
                )
                .hint(hint),
            );
        }
    }

    /// Checks that the cluster survives as many failed managers as it used to.
    pub(super) fn check_voters(&mut self, state: &crate::State, former: usize) {
        let voters = state.wanted_voters();
        if voters >= former || state.is_drill() {
            return;
        }
        let message = match voters {
            1 => format!(
                "the cluster has 1 voter instead of {former}, so the failure of that machine would stop all changes and failovers"
            ),
            _ => format!(
                "the cluster has {voters} voters instead of {former}, so it survives fewer failures"
            ),
        };
        let mut nodes = state.nodes.values();
        let worker = nodes.find(|node| {
            node.member.role == Role::Worker
                && node.member.availability != Availability::Drained
                && node.state == NodeState::Ready
        });
        let remedy = worker.map_or("add a manager".to_owned(), |node| {
            format!("run `orc node promote {}`", node.name())
        });
        self.add(
            Problem::new(Kind::VotersLost, Subject::Cluster, self.now, message).hint(format!(
                "{remedy}, or accept that with `orc cluster set --accept-voters`"
            )),
        );
    }

    /// Checks that container traffic is encrypted, unless the owner has decided against that.
    pub(super) fn check_encryption(&mut self, cluster: &crate::Cluster) {
        if !cluster.is_encrypted && !cluster.allows_plain_text {
            let message = "container traffic between nodes is not encrypted".to_owned();
            self.add(
                Problem::new(
                    Kind::TrafficUnencrypted,
                    Subject::Cluster,
                    self.now,
                    message,
                )
                .hint("run `orc cluster set --encrypted`, or accept that with `--encrypted=false`"),
            );
        }
    }

    /// Checks the heartbeats, versions and published ports of a cluster's nodes.
    pub fn check_nodes(&mut self, nodes: &[&Node]) {
        let version = |node: &Node| semver::Version::parse(&node.description.program).ok();
        let newest = nodes
            .iter()
            .filter_map(|node| Some((version(node)?, node.name())))
            .max();
        for node in nodes {
            let name = node.name();
            self.check_heartbeat(node);
            if let Some((running, (newest, ahead))) = version(node).zip(newest.as_ref())
                && running < *newest
            {
                let message = format!("{name} runs orc {running}, but {ahead} runs orc {newest}");
                self.add(
                    node_problem(Kind::NodeOutdated, node, self.now, message)
                        .hint(format!("upgrade orc on {name}")),
                );
            }
            for stored in &node.description.port_problems {
                let mut problem = node_problem(
                    Kind::PortUnavailable,
                    node,
                    self.now,
                    format!("{name} {stored}"),
                );
                if let Some(port) = conflicting_port(stored) {
                    problem.subject = Subject::Port {
                        node: name.to_owned(),
                        port: port.to_owned(),
                    };
                }
                self.add(problem.hint(format!("free the port on {name}")));
            }
        }
    }

    fn check_heartbeat(&mut self, node: &Node) {
        let name = node.name();
        let (kind, since, hint) = match node.state {
            NodeState::Ready => return,
            NodeState::Down { since } | NodeState::Suspect { since, .. }
                if node.member.is_ahead =>
            {
                let message = format!(
                    "{name} has seen changes that the managers lack; a manager's disk was probably restored from a snapshot"
                );
                let hint = crate::view::RESET_HINT;
                return self.add(node_problem(Kind::NodeDown, node, since, message).hint(hint));
            }
            // The state marks an admitted node as down until its first session.
            NodeState::Down { since }
                if since == node.member.joined_at
                    && !self.has_passed(since.end_after(FIRST_CONTACT_MS, self.now)) =>
            {
                return;
            }
            NodeState::Down { since } => (
                Kind::NodeDown,
                since,
                format!(
                    "check the machine and its network, or remove it with `orc node rm {name}`"
                ),
            ),
            NodeState::Suspect { since, .. } => (
                Kind::NodeSilent,
                since,
                "the state of its containers may be out of date".to_owned(),
            ),
        };
        let message = format!("{name} has not responded for {}", self.age(since));
        let is_in_maintenance = node.member.availability == Availability::Drained;
        self.add(
            node_problem(kind, node, since, message)
                .hint(hint)
                .only_warn_if(is_in_maintenance),
        );
    }

    /// Checks for nodes whose replicas keep moving because of outages that a higher node timeout would outlast.
    pub(super) fn check_flapping(&mut self, state: &crate::State) {
        let highest_ms = *NODE_TIMEOUT_RANGE_MS.end();
        for (id, outages) in &state.detection.outages {
            let lengths = outages
                .iter()
                .map(|outage| outage.until.ms_since(outage.since));
            let longest_ms = lengths.max().unwrap_or_default();
            let Some(node) = state.nodes.get(id) else {
                continue;
            };
            if outages.len() < FLAPPING_OUTAGES
                || !(state.node_timeout().0..highest_ms).contains(&longest_ms)
                || node.member.availability == Availability::Drained
                || self.has_passed(outages[0].until.end_after(FLAPPING_MS, self.now))
            {
                continue;
            }
            let message = format!(
                "{} was down {FLAPPING_OUTAGES} times within an hour, for up to {}s",
                node.name(),
                longest_ms.div_ceil(1_000)
            );
            let suggested_ms = (2 * longest_ms).next_multiple_of(10_000).min(highest_ms);
            self.add(
                node_problem(Kind::NodeFlapping, node, outages[0].since, message).hint(format!(
                    "check its network and load, or keep replicas in place during such outages with `orc cluster set --node-timeout {}s`",
                    suggested_ms / 1_000
                )),
            );
        }
    }

    /// Checks the nodes' certificates. Generations below `authority_since` come from a replaced certificate authority.
    pub fn check_node_certificates(
        &mut self,
        nodes: &[&Node],
        authority_since: Generation,
        group: &GroupView,
    ) {
        for node in nodes {
            // Without a leader, nodes renew their certificates but cannot report that.
            if group.reachable_leader().is_some() || node.state != NodeState::Ready {
                self.check_node_certificate(node, authority_since);
            }
        }
    }

    fn check_node_certificate(&mut self, node: &Node, authority_since: Generation) {
        let Some(status) = node.member.certificate else {
            return;
        };
        let overdue_at = Timestamp(status.renew_at().0.midpoint(status.expires_at.0) + 1);
        let has_expired = self.has_passed(status.expires_at);
        let (since, fault) = if has_expired {
            (
                overdue_at,
                format!("expired {} ago", self.age(status.expires_at)),
            )
        } else if status.generation < authority_since {
            (
                self.now,
                "was issued by a replaced certificate authority".to_owned(),
            )
        } else if self.has_passed(overdue_at) {
            (
                overdue_at,
                format!(
                    "expires in {}",
                    age(status.expires_at.ms_since(self.now) / 1_000)
                ),
            )
        } else {
            return;
        };
        let name = node.name();
        let hint = match node.state {
            NodeState::Ready => format!("see `orc engine logs` on {name}"),
            _ => format!("{name} gets a new one when it returns"),
        };
        let message = format!("the certificate of {name} {fault}");
        self.add(
            node_problem(Kind::NodeCertificateExpiring, node, since, message)
                .hint(hint)
                .only_warn_if(!has_expired),
        );
    }

    /// Checks what the nodes report about their own networks.
    pub(super) fn check_networks(&mut self, state: &crate::State) {
        for node in state.nodes.values().filter(|node| state.is_up(node.id)) {
            let name = node.name();
            let problem = |message| node_problem(Kind::NetworkBroken, node, self.now, message);
            let problem = match state.network_fault(node.id) {
                None => continue,
                Some(NetworkFault::Broken { cause }) => {
                    problem(format!("{name} cannot set up its network: {cause}"))
                        .hint(format!("orc keeps trying; see `orc engine logs` on {name}"))
                }
                // The firewall may have exceptions that orc does not recognize. The probes of other nodes decide that.
                Some(NetworkFault::Firewall {
                    name: firewall,
                    command,
                }) => problem(format!("{firewall} on {name} blocks container traffic"))
                    .hint(format!("on {name}, run `{command}`"))
                    .only_warn_if(true),
            };
            self.add(problem);
        }
    }

    /// Checks that the containers of each server would return after a reboot.
    pub(super) fn check_boot(&mut self, state: &crate::State) {
        for node in state.nodes.values().filter(|node| state.is_up(node.id)) {
            let store = state.stores.get(&node.id);
            let is_in_use =
                || state.cluster.is_some() || state.tasks.values().any(crate::Task::is_alive);
            if let Some(command) = store.and_then(|store| store.boot_command.as_ref())
                && is_in_use()
            {
                let name = node.name();
                let message = format!("the stacks on {name} would not return after a reboot");
                self.add(
                    node_problem(Kind::NoStartAtBoot, node, self.now, message)
                        .hint(format!("on {name}, run `{command}`")),
                );
            }
        }
    }

    /// Checks the disk space of all nodes. A nearly full disk is a warning, and one of `full_disks` is an error.
    pub fn check_disks(&mut self, state: &crate::State, full_disks: &BTreeSet<NodeId>) {
        for node in state.nodes.values().filter(|node| state.is_up(node.id)) {
            let is_full = full_disks.contains(&node.id);
            if !is_full && !state.is_low_on_disk(node.id) {
                continue;
            }
            let how = if is_full { "full" } else { "nearly full" };
            let name = node.name();
            let (effect, flag) = match state.cluster {
                Some(_) => (", and gets no new tasks", format!(" --node {name}")),
                None => ("", String::new()),
            };
            let mut problem = node_problem(
                Kind::DiskLow,
                node,
                self.now,
                format!("{name} has a {how} disk{effect}"),
            )
            .only_warn_if(!is_full);
            let largest = state
                .largest_stacks(node.id)
                .into_iter()
                .take(LARGEST_STACKS);
            let size = |done_bytes| crate::step::Transfer {
                done_bytes,
                total_bytes: 0,
            };
            let largest =
                Vec::from_iter(largest.map(|(name, bytes)| format!("{name} ({})", size(bytes))));
            if !largest.is_empty() {
                problem.detail = format!("its largest stacks are {}", largest.join(", "));
            }
            self.add(problem.hint(format!(
                "see `orc df`, and run `orc image prune --all --cache{flag}`"
            )));
        }
    }
}
