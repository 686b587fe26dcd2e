//! Applies changes to a node of the cluster: its address, its labels, its state, and the tasks that must leave it.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use crate::apply::{Step, conflict};
use crate::limits::NODES;
use crate::{Availability, Lease, NodeId, NodeState, Refusal, TaskId};

/// New values by name; `None` removes one.
type Changes = BTreeMap<String, Option<String>>;

impl Step<'_> {
    /// Returns the overlay address for a new node: that of the node that it replaces, or a free one.
    pub(crate) fn overlay_address(&self, former: Option<NodeId>) -> Result<Ipv4Addr, Refusal> {
        let overlay = match former {
            Some(former) => self.state.nodes.get(&former).and_then(|n| n.member.overlay),
            None if self.state.nodes.len() >= NODES => {
                return Err(conflict(format!(
                    "the cluster has reached its limit of {NODES} nodes"
                )));
            }
            None => self.free_overlay_address(),
        };
        overlay.ok_or_else(|| conflict("the subnet of the nodes is full".to_owned()))
    }

    fn free_overlay_address(&self) -> Option<Ipv4Addr> {
        let nodes = self.state.nodes.values();
        let mut taken: Vec<u32> = nodes
            .filter_map(|node| Some(node.member.overlay?.into()))
            .collect();
        taken.sort_unstable();
        let mut taken = taken.into_iter().map(Ipv4Addr::from);
        let subnet = self.state.cluster.as_ref()?.node_subnet;
        subnet
            .hosts()
            .find(|address| taken.next() != Some(*address))
    }

    pub(crate) fn set_node(
        &mut self,
        node: NodeId,
        labels: Changes,
        resources: Changes,
        availability: Option<Availability>,
    ) -> Result<(), Refusal> {
        let member = &mut self.node(node)?.member;
        for (values, changes) in [
            (&mut member.labels, labels),
            (&mut member.resources, resources),
        ] {
            for (name, value) in changes {
                match value {
                    Some(value) => values.insert(name, value),
                    None => values.remove(&name),
                };
            }
        }
        member.availability = availability.unwrap_or(member.availability);
        member.stops_tasks &= member.availability != Availability::Active;
        self.touch_member(node);
        Ok(())
    }

    /// Refuses to give up a node whose exclusive tasks may still run. Their successors would start at once.
    pub(crate) fn check_lease_ended(&self, id: NodeId) -> Result<(), Refusal> {
        let node = self
            .state
            .nodes
            .get(&id)
            .filter(|node| node.lease != Lease::Expired);
        let Some((node, task)) = node.zip(self.state.tasks_on(id).find(|task| task.exclusive))
        else {
            return Ok(());
        };
        let time = if node.lease == Lease::Extended {
            "ten minutes".to_owned()
        } else {
            self.state.lease_in_words()
        };
        Err(crate::apply::conflict_with_hint(
            format!(
                "the exclusive service `{}` may still run on node {}",
                task.service,
                node.name()
            ),
            &format!(
                "wait about {time} for its lease to end; if the machine is off, run `orc node rm --force {}`",
                node.name()
            ),
        ))
    }

    pub(crate) fn set_encrypted(&mut self, is_encrypted: bool) -> Result<(), Refusal> {
        let cluster = self.cluster()?;
        let old = (cluster.is_encrypted, cluster.allows_plain_text);
        (cluster.is_encrypted, cluster.allows_plain_text) = (is_encrypted, !is_encrypted);
        if old != (is_encrypted, !is_encrypted) {
            Vec::from_iter(self.state.nodes.keys().copied())
                .into_iter()
                .for_each(|node| self.touch_member(node));
        }
        Ok(())
    }

    pub(crate) fn drain(&mut self, node: NodeId, all: bool) -> Result<(), Refusal> {
        let member = &mut self.node(node)?.member;
        member.availability = Availability::Drained;
        member.stops_tasks |= all;
        self.touch_member(node);
        Ok(())
    }

    /// Marks tasks for a move. Skips those that were removed in the meantime.
    pub(crate) fn move_tasks(
        &mut self,
        moves: Vec<(TaskId, Option<NodeId>)>,
    ) -> Result<(), Refusal> {
        for node in moves.iter().filter_map(|(_, node)| *node) {
            self.node(node)?;
        }
        for (id, node) in moves {
            if let Some(task) = self.state.tasks.get_mut(&id) {
                task.moves_to = node;
                self.mark_task_changed(id);
            }
        }
        Ok(())
    }

    pub(crate) fn set_liveness(
        &mut self,
        id: NodeId,
        state: NodeState,
        lease: Lease,
    ) -> Result<(), Refusal> {
        if state == NodeState::Ready {
            self.record_return(id);
            self.set_ahead(id, false)?;
        }
        let version = self.version;
        let node = self.node(id)?;
        if (node.state, node.lease) != (state, lease) {
            if !node.state.is_down() {
                node.member.moved_tasks = 0;
            }
            (node.state, node.lease, node.version) = (state, lease, version);
            self.touch_node(id);
            self.touch_tasks_on(id);
            self.excuse_faults_beside(id);
        }
        Ok(())
    }
}
