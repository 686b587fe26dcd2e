//! `orc node set`: changes the labels, resources and memory ceilings of a node.

use client::Client;
use client::cluster::MembershipAction;
use client::cluster::view::ClusterView;
use client::failure::Outcome;
use client::requests::membership::find_node;

use super::memory;
use crate::command::join::show_done;
use crate::output::Output;

/// Flags of `orc node set`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Add or change a placement label; `NAME-` removes it
    #[arg(long, value_name = "NAME=VALUE", value_parser = parse_change, required_unless_present_any = ["resource", "reserve_memory", "restricted_memory"], requires = "node")]
    label: Vec<Change>,
    /// Add or change a generic resource, such as `gpu=2`; `NAME-` removes it
    #[arg(long, value_name = "NAME=VALUE", value_parser = parse_change, requires = "node")]
    resource: Vec<Change>,
    #[command(flatten)]
    pub(super) ceilings: memory::Ceilings,
    /// Node name or ID; optional for the memory ceilings of this machine
    pub(super) node: Option<String>,
}

/// The new value of a label or resource; `None` removes it.
type Change = (String, Option<String>);

fn parse_change(text: &str) -> Result<Change, String> {
    match (text.split_once('='), text.strip_suffix('-')) {
        (Some((name, value)), _) if !name.is_empty() => {
            Ok((name.to_owned(), Some(value.to_owned())))
        }
        (None, Some(name)) if !name.is_empty() => Ok((name.to_owned(), None)),
        _ => Err("expected `NAME=VALUE`, or `NAME-` to remove it".to_owned()),
    }
}

impl Args {
    pub(super) fn changes_member(&self) -> bool {
        !self.label.is_empty() || !self.resource.is_empty()
    }
}

/// Changes the labels and resources, which the cluster stores.
pub(super) async fn change_member(
    args: &Args,
    cluster: &ClusterView,
    client: &mut Client,
    output: &Output,
) -> Outcome {
    let node = &find_node(cluster, args.node.as_deref().unwrap_or_default())?.node;
    let action = MembershipAction::SetNode {
        node: node.id,
        labels: args.label.iter().cloned().collect(),
        resources: args.resource.iter().cloned().collect(),
        availability: None,
    };
    let doing = format!("cannot change node {}", node.name());
    client.set_membership(&action, &doing).await?;
    show_done(node.name(), "changed", "", output);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::parse_change;

    #[test]
    fn a_change_sets_or_removes_a_value() {
        let set = |name: &str, value: &str| Ok((name.to_owned(), Some(value.to_owned())));
        assert_eq!(parse_change("disk=ssd"), set("disk", "ssd"));
        assert_eq!(parse_change("range=1-"), set("range", "1-"));
        assert_eq!(parse_change("disk="), set("disk", ""));
        assert_eq!(parse_change("disk-"), Ok(("disk".to_owned(), None)));
        for text in ["disk", "=x", "-", ""] {
            assert!(parse_change(text).is_err(), "{text}");
        }
    }
}
