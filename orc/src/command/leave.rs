//! `orc leave`: removes this machine from its cluster.

use std::time::Instant;

use super::join::{elapsed, show_done};
use crate::global::Global;
use crate::output::Output;
use client::failure::{Failure, Outcome};

/// Flags of `orc leave`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Leave immediately, even if no manager responds
    ///
    /// orc does not wait for this node's tasks to move to other nodes.
    #[arg(long)]
    force: bool,
}

/// Leaves the cluster, and lists the volumes that stay on this machine.
pub(crate) async fn run(args: &Args, global: &Global, output: &Output) -> Outcome {
    if let Some((_, address)) = global.remote()?
        && let [first, _, ..] = &address.split()[..]
    {
        return Err(
            Failure::new("`orc leave` needs one host, but the address has several").hint(format!(
                "run it on the host that should leave, or choose that as in `orc -H {first} leave`"
            )),
        );
    }
    let mut client = global.connect().await?;

    if !args.force && client.site().is_node() {
        global.confirm_on_terminal("Remove this machine from its cluster?")?;
    }
    let start = Instant::now();
    if !args.force {
        client.hand_over_images(None, output).await;
    }
    let left = client.leave_cluster(args.force).await?;
    let text = format!("left {}", left.cluster);
    show_done(&left.name, &text, &elapsed(start), output);
    if !left.volumes.is_empty() {
        output.note(&format!(
            "these volumes stay on this machine: {}",
            left.volumes.join(", ")
        ));
    }
    Ok(())
}
