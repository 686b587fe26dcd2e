//! Finds out which node each host of a context is.

use client::Client;
use client::cluster::NodeId;
use client::cluster::view::ClusterView;
use client::failure::{Failure, Outcome};
use client::remote::Address;
use client::requests::membership::find_node;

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

/// Returns the host and the node that a name means. A node need not be in the context, and a host may have left its cluster.
pub(super) fn identify<'a>(
    name: &str,
    node_name: Option<&str>,
    members: &'a [Member],
    cluster: &ClusterView,
) -> Outcome<(Option<&'a Member>, Option<NodeId>)> {
    let nodes = || cluster.nodes.iter().map(|view| &view.node);
    let member = match Vec::from_iter(members.iter().filter(|member| member.is_called(name)))[..] {
        [member] => member,
        [] => {
            let Some(node) = nodes().find(|node| node.name() == name) else {
                let hosts = Vec::from_iter(members.iter().map(Member::name)).join(", ");
                return Err(Failure::new(format!(
                    "`{name}` is neither a host of the context nor a node"
                ))
                .hint(format!("the hosts are {hosts}")));
            };
            return Ok((
                members.iter().find(|member| member.is(node.id)),
                Some(node.id),
            ));
        }
        _ => {
            return Err(
                Failure::new(format!("several hosts are called `{name}`")).hint("add the port")
            );
        }
    };
    if let Some((_, id)) = &member.engine {
        return Ok((
            Some(member),
            nodes().any(|node| node.id == *id).then_some(*id),
        ));
    }
    if let Some(node_name) = node_name {
        return Ok((Some(member), Some(find_node(cluster, node_name)?.node.id)));
    }
    // The host does not answer, so it is none of the nodes that do.
    let unknown =
        Vec::from_iter(nodes().filter(|node| members.iter().all(|other| !other.is(node.id))));
    let hostname = member.address.hostname();
    let same = unknown.iter().find(|node| {
        let control = node
            .description
            .control
            .map(|address| address.ip().to_string());
        node.name() == hostname
            || node.description.name == hostname
            || control.as_deref() == Some(hostname)
    });
    match (same, unknown.is_empty()) {
        (Some(node), _) => Ok((Some(member), Some(node.id))),
        (None, true) => Ok((Some(member), None)),
        (None, false) => {
            let names = Vec::from_iter(unknown.iter().map(|node| node.name())).join(", ");
            Err(Failure::new(format!("{name} does not answer, and no node has its name or address")).hint(format!(
                "if it is one of {names}, name that with `--node`; otherwise list the other hosts with `orc context add`"
            )))
        }
    }
}
