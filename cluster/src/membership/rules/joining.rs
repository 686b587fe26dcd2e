//! Applies changes to the membership: a new cluster, tokens, and nodes that join, change or leave.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use super::import::{check_address, check_import};
use super::token::{check_token, refused_token, time_of};
use crate::apply::{Step, conflict, conflict_with_hint};
use crate::{
    Availability, Candidate, Cluster, Event, Member, MembershipAction, Node, NodeId, NodeState,
    Refusal, Role, Timestamp, Token, Version,
};

impl Step<'_> {
    pub(crate) fn change_membership(&mut self, action: MembershipAction) -> Result<(), Refusal> {
        match action {
            MembershipAction::Create {
                cluster,
                node,
                name,
                key,
            } => self.create_cluster(*cluster, node, name, key),
            MembershipAction::AddToken { id, token } => self.add_token(id, token, BTreeMap::new()),
            MembershipAction::AddLabelledToken { id, token, labels } => {
                self.add_token(id, token, labels)
            }
            MembershipAction::RevokeToken(id) => self.revoke_token(id.as_deref()),
            MembershipAction::Admit(candidate) => self.admit(*candidate),
            MembershipAction::Import { node, import } => {
                let member = &self.node(node)?.member;
                if !member.can_import {
                    return Ok(());
                }
                let role = member.role;
                check_import(self.state, (node, role), &import)?;
                let (since, joined) = (self.at, self.node(node)?);
                joined.member.can_import = false;
                if joined.state.is_down() && !import.tasks.is_empty() {
                    // Its first session follows. Until then, its tasks must not count as lost.
                    let port_answers = true;
                    joined.state = NodeState::Suspect {
                        since,
                        port_answers,
                    };
                }
                self.import_of_node(*import, (node, role));
                self.touch_member(node);
                Ok(())
            }
            MembershipAction::SetNode {
                node,
                labels,
                resources,
                availability,
            } => self.set_node(node, labels, resources, availability),
            MembershipAction::Drain { node, all } => self.drain(node, all),
            MembershipAction::MoveTasks(moves) => self.move_tasks(moves),
            MembershipAction::SetLiveness { node, state, lease } => {
                self.set_liveness(node, state, lease)
            }
            MembershipAction::RemoveNode {
                node,
                lose_volumes,
                force,
                leaving,
            } => self.remove_node(node, lose_volumes, force, leaving),
            MembershipAction::SetEncrypted(is_encrypted) => self.set_encrypted(is_encrypted),
            MembershipAction::Dissolve => self.dissolve(),
        }
    }

    fn create_cluster(
        &mut self,
        mut cluster: Cluster,
        id: NodeId,
        name: String,
        key: String,
    ) -> Result<(), Refusal> {
        cluster.created_at = self.at;
        cluster.managers.numbers.entry(id).or_insert(id.0);
        let member = Member {
            name,
            key,
            overlay: cluster.node_subnet.hosts().next(),
            joined_at: self.at,
            ..Member::default()
        };
        self.node(id)?.member = member;
        self.state.cluster = Some(cluster);
        self.set_node_timeout(crate::NodeTimeout(crate::limits::NEW_NODE_TIMEOUT_MS))?;
        self.touch_member(id);
        Ok(())
    }

    /// Adds a node. It can replace a worker that is down and has the same id or name.
    fn admit(&mut self, candidate: Candidate) -> Result<(), Refusal> {
        check_name(&candidate.name)?;
        let now = self.at;
        let token = self.cluster()?.tokens.iter();
        let mut token = token.filter(|(_, token)| token.secret_hash == candidate.secret_hash);
        let Some((id, token)) = token.next() else {
            return Err(refused_token(
                "the token is unknown, or was revoked",
                Role::Worker,
            ));
        };
        let (id, token) = (id.clone(), token.clone());
        let known = self.state.nodes.get(&candidate.node);
        let is_replaceable = |node: &Node| is_replaceable(node, &candidate, &token);
        let is_repeated = known.is_some_and(|node| is_repeated(node, &candidate, &token));
        check_token(&token, is_repeated, now)?;
        if let Some(node) = known.filter(|node| !is_repeated && !is_replaceable(node)) {
            return Err(conflict_with_hint(
                format!("{} has the same key", address_of(node)),
                "if this machine is a copy, give it a data directory of its own with `--data-dir`",
            ));
        }
        let former = self.former_node(&candidate, is_replaceable)?;
        let replaced = former.filter(|former| *former != candidate.node);
        replaced.map_or(Ok(()), |node| self.check_lease_ended(node))?;
        if replaced.is_some() && token.role == Role::Worker {
            self.check_name_attracts_nothing(&candidate.name)?;
        }
        let overlay = self.overlay_address(former)?;
        check_address(self.state, &candidate)?;
        check_import(self.state, (candidate.node, token.role), &candidate.import)?;
        // A refused request must not use up the token, so everything was checked before.
        if let Some(token) = self.cluster()?.tokens.get_mut(&id) {
            token.uses = token.uses.saturating_sub(u32::from(!is_repeated));
        }
        if let Some(former) = replaced {
            self.forget_node(former);
        }
        let mut node = new_node(candidate, token.role, overlay, (now, self.version));
        let member = &mut node.member;
        if token.role == Role::Worker {
            // Its agent keeps reporting them.
            node.description.labels.append(&mut member.labels);
        }
        let given = self.state.token_labels.get(&id).cloned();
        member.labels.extend(given.unwrap_or_default());
        let id = node.id;
        self.state.nodes.insert(id, node);
        if token.role == Role::Manager {
            self.cluster()?.managers.issue(id);
        }
        self.touch_member(id);
        Ok(())
    }

    /// Returns the node that a candidate replaces: it has the same id, or the same name and is down.
    pub(crate) fn former_node(
        &self,
        candidate: &Candidate,
        is_replaceable: impl Fn(&Node) -> bool,
    ) -> Result<Option<NodeId>, Refusal> {
        let has_same_name =
            |node: &&Node| node.name() == candidate.name && node.id != candidate.node;
        let Some(other) = self.state.nodes.values().find(has_same_name) else {
            return Ok(Some(candidate.node).filter(|id| self.state.nodes.contains_key(id)));
        };
        if !is_replaceable(other) {
            return Err(conflict_with_hint(
                format!(
                    "the name {} is taken by {}, which joined {}",
                    candidate.name,
                    address_of(other),
                    time_of(other.member.joined_at, self.at)
                ),
                "choose another name with `--name`",
            ));
        }
        // The new node cannot have this data, even if it is the same machine: it has a new id, so its disk was erased.
        if let Some(list) = self.volumes_on(other.id) {
            return Err(conflict_with_hint(
                format!(
                    "node {}, which is down, has the data of {list}",
                    other.name()
                ),
                &format!(
                    "choose another name with `--name`; to join a running cluster under this one, first run `orc node rm {}` on a manager",
                    other.name()
                ),
            ));
        }
        Ok(Some(other.id))
    }

    /// Refuses to hand over the name of a node that is down, if a service and its secrets would follow.
    fn check_name_attracts_nothing(&self, name: &str) -> Result<(), Refusal> {
        let names_it = |own: &crate::Constraint| {
            own.equal && own.key == "node.hostname" && own.value.eq_ignore_ascii_case(name)
        };
        let mut services = self.state.services();
        let bound = services.find(|(_, service)| {
            (service.spec.constraints()).is_ok_and(|all| all.iter().any(names_it))
        });
        bound.map_or(Ok(()), |(key, _)| {
            Err(conflict_with_hint(
                format!("node {name} is down, and service `{key}` has a placement constraint on that name"),
                &format!(
                    "if this machine replaces it, run `orc node rm {name}` on a manager first"
                ),
            ))
        })
    }

    fn dissolve(&mut self) -> Result<(), Refusal> {
        self.cluster()?;
        if self.state.nodes.len() > 1 {
            return Err(conflict("other nodes are still in the cluster".to_owned()));
        }
        self.state.cluster = None;
        self.state.detection = Default::default();
        self.forget_token_labels();
        let version = self.version;
        let only = self.state.nodes.values_mut().next();
        if let Some(node) = only {
            (node.member, node.version) = (Member::default(), version);
            let id = node.id;
            self.touch_member(id);
        }
        Ok(())
    }

    /// Records that a node joined, changed or left. Every other node needs its addresses.
    pub(crate) fn touch_member(&mut self, id: NodeId) {
        if let Some(node) = self.state.nodes.get_mut(&id) {
            node.version = self.version;
        }
        self.touch_node(id);
        self.touch_tasks_on(id);
        self.events.insert(Event::Membership);
    }

    pub(crate) fn cluster(&mut self) -> Result<&mut Cluster, Refusal> {
        let missing = || {
            conflict_with_hint(
                "this machine does not belong to a cluster".to_owned(),
                "create one with `orc cluster init`",
            )
        };
        self.state.cluster.as_mut().ok_or_else(missing)
    }

    pub(crate) fn node(&mut self, id: NodeId) -> Result<&mut Node, Refusal> {
        let node = self.state.nodes.get_mut(&id);
        node.ok_or_else(|| Refusal::NotFound {
            object: format!("node {id}"),
        })
    }
}

pub(crate) fn new_node(
    candidate: Candidate,
    role: Role,
    overlay: Ipv4Addr,
    (now, version): (Timestamp, Version),
) -> Node {
    Node {
        id: candidate.node,
        description: candidate.description,
        // The agent has no session yet.
        state: NodeState::Down { since: now },
        lease: crate::Lease::Normal,
        member: Member {
            role,
            name: candidate.name,
            key: candidate.key,
            overlay: Some(overlay),
            labels: candidate.labels,
            resources: candidate.resources,
            availability: Availability::Active,
            stops_tasks: false,
            moved_tasks: 0,
            joined_at: now,
            can_import: true,
            certificate: None,
            is_ahead: false,
        },
        version,
    }
}

/// Returns whether a node was admitted with the same key and token, and has not connected since. Then the answer to its
/// first request was lost, and the same token admits it again.
fn is_repeated(node: &Node, candidate: &Candidate, token: &Token) -> bool {
    let joined_at = node.member.joined_at;
    node.member.key == candidate.key
        && node.member.role == token.role
        && node.state == NodeState::Down { since: joined_at }
}

/// Returns whether a new node may take the place of this one. Only a manager can replace a manager.
fn is_replaceable(node: &Node, candidate: &Candidate, token: &Token) -> bool {
    // The port of a suspect node may answer only because the candidate has its address now.
    let has_its_address = node.description.control == candidate.description.control;
    let is_gone = node.state.is_down() || node.state != NodeState::Ready && has_its_address;
    is_gone && (node.member.role == Role::Worker || token.role == Role::Manager)
}

/// Returns the address of a node for users, or else its name.
fn address_of(node: &Node) -> String {
    let address = node.description.control.map(|address| address.ip());
    address.map_or_else(|| node.name().to_owned(), |ip| ip.to_string())
}

/// Refuses names that commands and the domain name system could misunderstand.
fn check_name(name: &str) -> Result<(), Refusal> {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    if (1..=63).contains(&name.len()) && name.chars().all(is_allowed) && !name.starts_with('-') {
        return Ok(());
    }
    Err(conflict_with_hint(
        format!("{name:?} is not a name for a node"),
        "use letters, digits, `-`, `_` and `.`, at most 63: `--name n1`",
    ))
}
