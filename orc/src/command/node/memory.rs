//! The memory ceilings of nodes: `orc node set` changes them, and `orc status` shows how much of them is in use.

use std::collections::BTreeMap;

use client::Client;
use client::api::node::{GroupMemory, MemoryReply, MemoryRequest};
use client::api::size_text;
use client::cluster::NodeState;
use client::cluster::view::ClusterView;
use client::failure::{Failure, Outcome};
use client::status::nodes::Nodes;
use serde_json::{Value, json};
use tokio::task::JoinSet;

use crate::command::join::show_done;
use crate::limits::MEMORY_WAIT;
use crate::output::Output;
use crate::output::table::Table;

#[derive(Debug, clap::Args)]
pub(crate) struct Ceilings {
    /// Memory that containers and builds must leave to the host; `0` removes the reserve
    #[arg(long, value_name = "SIZE", value_parser = units::parse_size)]
    reserve_memory: Option<u64>,
    /// Memory that all previews and confined stacks share with their builds; `0` removes the limit
    #[arg(long, value_name = "SIZE", value_parser = units::parse_size)]
    restricted_memory: Option<u64>,
}

impl Ceilings {
    /// Changes the ceilings that the flags name, if any.
    pub(super) async fn apply(
        &self,
        client: &mut Client,
        node: Option<&str>,
        output: &Output,
    ) -> Outcome {
        if self.reserve_memory.or(self.restricted_memory).is_none() {
            return Ok(());
        }
        client.restart_if_outdated(output).await?;
        let is_node = client.site().is_node();
        if is_node && node.is_none() && client.site().host().is_some() {
            return Err(Failure::new("the command does not name a node")
                .hint("`orc node ls` lists the nodes"));
        }
        // A single machine is its only node, whatever it is called.
        let nodes = Nodes::select(client, node.filter(|_| is_node)).await?;
        let request = MemoryRequest {
            reserved_bytes: self.reserve_memory,
            restricted_bytes: self.restricted_memory,
        };
        for (name, reply) in nodes.memory(request).await {
            let MemoryReply { all, confined } = reply?;
            let note = format!(
                "all containers: {}; confined: {}",
                usage_text(all),
                usage_text(confined)
            );
            show_done(
                if name.is_empty() {
                    "this machine"
                } else {
                    name
                },
                "changed",
                &note,
                output,
            );
        }
        nodes
            .failures("cannot change the memory ceilings")
            .pop()
            .map_or(Ok(()), Err)
    }
}

/// The memory usage of the nodes that have a ceiling.
pub(crate) struct Usage(BTreeMap<String, MemoryReply>);

impl Usage {
    /// Asks the nodes that are ready. Those that do not answer have a problem of their own.
    pub(crate) async fn of_nodes(client: &mut Client, cluster: Option<&ClusterView>) -> Self {
        let nodes = cluster.into_iter().flat_map(|cluster| &cluster.nodes);
        let ready = nodes.filter(|view| view.node.state == NodeState::Ready);
        let clients = match cluster {
            Some(_) => Vec::from_iter(
                ready.map(|view| (view.node.name().to_owned(), client.on(view.node.id))),
            ),
            None => vec![(String::new(), client.clone())],
        };
        let ask = |(name, client): (String, Client)| async move {
            let node = Nodes::local(&client);
            let replies =
                tokio::time::timeout(MEMORY_WAIT, node.memory(MemoryRequest::default())).await;
            let reply = replies.ok()?.pop()?.1.ok()?;
            let mut groups = reply.all.iter().chain(&reply.confined);
            groups
                .any(|group| group.limit_bytes.is_some())
                .then_some((name, reply))
        };
        let replies = JoinSet::from_iter(clients.into_iter().map(ask))
            .join_all()
            .await;
        Self(replies.into_iter().flatten().collect())
    }

    pub(crate) fn print(&self, limit: usize, output: &Output) {
        if self.0.is_empty() {
            return;
        }
        let mut table = Table::new(&["MEMORY", "ALL CONTAINERS", "CONFINED"]);
        for (name, reply) in self.0.iter().take(limit) {
            let name = if name.is_empty() {
                "this machine"
            } else {
                name
            };
            table.row([
                name.to_owned(),
                usage_text(reply.all),
                usage_text(reply.confined),
            ]);
        }
        output.line("");
        output.table(&table);
    }

    pub(crate) fn to_json(&self) -> Value {
        Value::from_iter(self.0.iter().map(|(name, reply)| {
            let (all, confined) = (
                reply.all.unwrap_or_default(),
                reply.confined.unwrap_or_default(),
            );
            json!({
                "Node": name, "Used": all.used_bytes, "Limit": all.limit_bytes,
                "RestrictedUsed": confined.used_bytes, "RestrictedLimit": confined.limit_bytes,
            })
        }))
    }
}

fn usage_text(group: Option<GroupMemory>) -> String {
    let group = group.unwrap_or_default();
    match group.limit_bytes {
        Some(limit) => format!("{} of {}", size_text(group.used_bytes), size_text(limit)),
        None => format!("{}, no ceiling", size_text(group.used_bytes)),
    }
}
