//! `orc cluster set` and `orc cluster ca`.

use std::time::Duration;

use client::cluster::{ManagersAction, MembershipAction, NodeTimeout, Timestamp};
use client::failure::Outcome;
use client::requests::certificates;
use client::{Client, now_ms};

use super::tokens::{in_words, parse_duration};
use crate::command::join::show_done;
use crate::output::Output;

/// Flags of `orc cluster set`.
#[derive(Debug, clap::Args)]
#[group(required = true)]
pub(crate) struct SetArgs {
    /// Set how long a node may be unreachable before its replicas move (10s in a new cluster)
    ///
    /// Raise it, up to 3m, if slow machines or networks cause needless failovers. Above 10s, the
    /// limits for heartbeats, probes and the leases of exclusive tasks grow with it.
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    node_timeout: Option<Duration>,
    /// Set the election timeout (2s in a new cluster)
    ///
    /// This is the longest time that the managers wait without a leader before they start an
    /// election. As long as it is a fifth of the node timeout, it follows that between 1s and 10s.
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    election: Option<Duration>,
    /// Set the lifetime of node certificates (365d in a new cluster)
    ///
    /// Nodes renew their certificates halfway through the lifetime.
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    cert_expiry: Option<Duration>,
    /// Encrypt all container traffic between nodes
    ///
    /// With `--encrypted=false`, only networks that have the `encrypted` driver option are
    /// encrypted.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    encrypted: Option<bool>,
    /// Accept that the cluster has fewer voters than it used to, which ends that problem
    #[arg(long)]
    accept_voters: bool,
}

/// The subcommands of `orc cluster ca`.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum CaCommand {
    /// Replace the CA and all node certificates, and revoke all join tokens
    Rotate,
}

pub(super) async fn set(client: &mut Client, args: &SetArgs, output: &Output) -> Outcome {
    if let Some(life) = args.cert_expiry {
        client.set_certificate_life(life).await?;
        let note = format!("certificates are valid for {}", in_words(life));
        show_done("cluster", "changed", &note, output);
    }
    if let Some(is_encrypted) = args.encrypted {
        set_encrypted(client, is_encrypted, output).await?;
    }
    if args.accept_voters {
        let action = ManagersAction::AcceptVoters;
        client
            .set_managers(&action, "cannot change the cluster")
            .await?;
        show_done(
            "cluster",
            "changed",
            "its number of voters is accepted",
            output,
        );
    }
    if let Some(timeout) = args.node_timeout {
        let ms = u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX);
        let action = ManagersAction::SetNodeTimeout(NodeTimeout(ms));
        client
            .set_managers(&action, "cannot change the cluster")
            .await?;
        let note = format!("replicas move after their node has been unreachable for {timeout:?}");
        show_done("cluster", "changed", &note, output);
    }
    if let Some(election) = args.election {
        let ms = u64::try_from(election.as_millis()).unwrap_or(u64::MAX);
        client
            .set_managers(
                &ManagersAction::SetElection(ms),
                "cannot change the cluster",
            )
            .await?;
        let note = format!("elections start after {:?} to {election:?}", election / 2);
        show_done("cluster", "changed", &note, output);
    }
    Ok(())
}

pub(super) async fn set_encrypted(
    client: &mut Client,
    is_encrypted: bool,
    output: &Output,
) -> Outcome {
    client
        .set_membership(
            &MembershipAction::SetEncrypted(is_encrypted),
            "cannot change the cluster",
        )
        .await?;
    let (state, note) = match is_encrypted {
        true => ("encrypted", "all container traffic between nodes"),
        false => (
            "unencrypted",
            "except for networks with the option `encrypted`",
        ),
    };
    show_done("traffic", state, note, output);
    let nodes = client.cluster().await?.nodes;
    for view in nodes
        .iter()
        .filter(|view| is_encrypted && view.node.state != client::cluster::NodeState::Ready)
    {
        output.warning(&format!("{} does not respond; its containers send unencrypted traffic, which other nodes drop, until its engine returns", view.node.name()));
    }
    // A firewall may allow only the other port.
    client
        .blocked_links_of_all()
        .await?
        .iter()
        .for_each(|problem| output.warning(problem));
    Ok(())
}

pub(super) async fn rotate(client: &mut Client, output: &Output) -> Outcome {
    let cluster = client.rotate_authority().await?;
    let note = match cluster.certificates.is_rotating {
        true => "the old one is trusted until all connected nodes have a new certificate",
        false => "the old one is no longer trusted",
    };
    show_done("authority", "replaced", note, output);
    for problem in certificates::problems(&cluster, Timestamp(now_ms())) {
        output.warning(&problem);
    }
    output.note("Tokens are revoked, and existing backups contain the old certificate authority: run `orc cluster backup FILE` again.");
    Ok(())
}
