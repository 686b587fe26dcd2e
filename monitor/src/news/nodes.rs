//! The messages about nodes: their loss, their disks, their firewalls and their clocks.

use std::collections::BTreeSet;

use client::NodeProblem;
use cluster::State;

use super::{Event, Message, News};

impl News {
    pub(super) fn look_at_nodes(&mut self, state: &State, messages: &mut Vec<Message>) {
        self.lost.retain(|id, name| {
            messages.push(match state.nodes.get(id) {
                None => Message::new(
                    Event::NodeRemoved,
                    &name,
                    &format!("Node {name} was removed"),
                ),
                Some(node) if node.state == cluster::NodeState::Ready => {
                    Message::new(Event::NodeBack, &name, &format!("Node {name} is back"))
                }
                Some(_) => return true,
            });
            false
        });
        for node in state
            .nodes
            .values()
            .filter(|node| state.cluster.is_some() && !state.is_up(node.id))
        {
            if self.lost.insert(node.id, node.name().to_owned()).is_none() {
                messages.push(Message::new(
                    Event::NodeLost,
                    node.name(),
                    &format!("Node {} is lost", node.name()),
                ));
            }
        }
    }

    pub(super) fn look_at_disks(&mut self, state: &State, messages: &mut Vec<Message>) {
        let stores = state.stores.iter().filter(|(_, store)| store.is_full);
        let full = BTreeSet::from_iter(stores.map(|(id, _)| *id));
        for node in full
            .symmetric_difference(&self.full)
            .filter_map(|id| state.nodes.get(id))
        {
            let name = node.name();
            messages.push(match full.contains(&node.id) {
                true => Message::new(
                    Event::DiskLow,
                    name,
                    &format!("The disk of {name} is nearly full; see `orc df`"),
                ),
                false => Message::new(
                    Event::DiskOk,
                    name,
                    &format!("The disk of {name} has room again"),
                ),
            });
        }
        self.full = full;
    }

    /// Returns one message for the network and one for the clocks, if other nodes are affected than before.
    pub(crate) fn look_at_checks(&mut self, problems: &[NodeProblem]) -> Vec<Message> {
        let kinds = [
            (
                Event::NodeUnreachable,
                Event::NodeReachable,
                "All nodes that are up reach each other again",
            ),
            (
                Event::ClockWrong,
                Event::ClockRight,
                "The clocks of all nodes agree again",
            ),
        ];
        let messages =
            kinds
                .into_iter()
                .zip(&mut self.checked)
                .filter_map(|((begin, end, relief), known)| {
                    let own = problems
                        .iter()
                        .filter(|problem| problem.is_clock == (begin == Event::ClockWrong));
                    let mut nodes =
                        Vec::from_iter(own.clone().map(|problem| problem.node.as_str()));
                    nodes.dedup();
                    let before = std::mem::replace(known, nodes.join(","));
                    let texts = Vec::from_iter(own.map(|problem| problem.text.as_str()));
                    (before != *known).then(|| match nodes.is_empty() {
                        true => Message::new(end, before, relief),
                        false => Message::new(begin, &known, &texts.join(". ")),
                    })
                });
        messages.collect()
    }
}
