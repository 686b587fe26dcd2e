//! Finds out which node each host of a context is.

use client::Client;
use client::cluster::view::ClusterView;
use client::cluster::{Node, NodeId};
use client::failure::{Failure, Outcome};
use client::remote::Address;

use super::host;
use crate::output::Output;

/// A host of a context.
pub(super) struct Member {
    pub(super) address: Address,
    /// The connection to its engine with that engine's id, if the host answers.
    pub(super) engine: Option<(Client, NodeId)>,
}

impl Member {
    pub(super) fn name(&self) -> &str {
        self.address.parts().0
    }

    pub(super) fn is(&self, node: NodeId) -> bool {
        self.engine.as_ref().is_some_and(|(_, id)| *id == node)
    }

    fn is_called(&self, name: &str) -> bool {
        self.name() == name || self.address.hostname() == name
    }
}

/// Connects to the hosts in turn, because `ssh` may ask questions.
pub(super) async fn connect_all(address: &Address, output: &Output) -> Vec<Member> {
    let mut members = Vec::new();
    for address in address.split() {
        output.note(&format!("checking {}", address.parts().0));
        let engine = async {
            let mut client = host::connect(&address).await?;
            let id = client.node_id().await?;
            Outcome::Ok((client, id))
        };
        let engine = engine
            .await
            .map_err(|failure| output.warning(&failure.in_one_line()))
            .ok();
        members.push(Member { address, engine });
    }
    members
}

/// Returns the host and the node that a name means. A node need not be in the context, and a host may have left its
/// cluster or have been installed again.
pub(super) fn identify<'a>(
    name: &str,
    node_name: Option<&str>,
    members: &'a [Member],
    cluster: &ClusterView,
) -> Outcome<(Option<&'a Member>, Option<NodeId>)> {
    let mut called = members.iter().filter(|member| member.is_called(name));
    let (member, nodes) = (called.next(), cluster.nodes.iter().map(|view| &view.node));
    if called.next().is_some() {
        return Err(Failure::new(format!("several hosts are called `{name}`")).hint("add the port"));
    }
    let is_meant = |node: &&Node| member.map_or(node.name() == name, |member| member.is(node.id));
    let host_of = |node: &Node| members.iter().find(|member| member.is(node.id));
    if let Some(node) = nodes.clone().find(is_meant) {
        return Ok((host_of(node), Some(node.id)));
    }
    let answers = member.is_some_and(|member| member.engine.is_some());
    let unclaimed = Vec::from_iter(
        nodes.filter(|node| host_of(node).is_none() && (!answers || node.state.is_down())),
    );
    let hostname = member.map_or(name, |member| member.address.hostname());
    let found = unclaimed.iter().find(|node| match node_name {
        Some(node_name) => node.name() == node_name,
        None => {
            let control = node
                .description
                .control
                .map(|address| address.ip().to_string());
            [node.name(), &node.description.name].contains(&hostname)
                || control.as_deref() == Some(hostname)
        }
    });
    if found.is_some()
        || node_name.is_none() && (answers || member.is_some() && unclaimed.is_empty())
    {
        return Ok((member, found.map(|node| node.id)));
    }
    let mut hint = format!(
        "the hosts are {}",
        Vec::from_iter(members.iter().map(Member::name)).join(", ")
    );
    if !unclaimed.is_empty() {
        let names = Vec::from_iter(unclaimed.iter().map(|node| node.name())).join(", ");
        hint += &format!("; if {name} was one of the nodes {names}, name that with `--node`");
    }
    Err(Failure::new(format!("cannot tell which node `{name}` is")).hint(hint))
}
