//! `orc cluster backup`, `restore` and `recover`.

use std::path::{Path, PathBuf};

use client::Client;
use client::cluster::Timestamp;
use client::failure::{Failure, Outcome};
use client::requests::membership::short_address;

use crate::command::backup::site;
use crate::command::images;
use crate::command::join::{NodeFlags, secret_from, show_done};
use crate::global::Global;
use crate::output::Output;

/// Flags of `orc cluster restore`.
#[derive(Debug, clap::Args)]
pub(crate) struct RestoreArgs {
    #[command(flatten)]
    node: NodeFlags,
    /// Encryption key of the backup; `-` reads it from standard input
    ///
    /// This is the key that `orc cluster backup` or `orc backup target add` printed.
    #[arg(
        long,
        env = "ORC_BACKUP_KEY",
        hide_env_values = true,
        default_value = "-"
    )]
    key: String,
    /// Restore the cluster state, images and service data from a backup target
    ///
    /// Pass the location of the backup target, not its name. Pass S3 credentials with `--env-file`.
    #[arg(long, value_name = "LOCATION", conflicts_with = "file")]
    from: Option<String>,
    /// Use the last backups before this time
    ///
    /// Pass a timestamp (`2026-01-02T03:04:05Z`) or a duration before now (`2h`).
    #[arg(long, value_name = "TIME", requires = "from", conflicts_with = "file")]
    at: Option<String>,
    /// Test the restore on a spare machine while the original cluster keeps running
    ///
    /// The restored cluster writes nothing to the backup target, runs no scheduled jobs or Git
    /// syncs, orders no certificates and sends no notifications. Its containers have the original
    /// secrets, but only internal networks and no published ports.
    #[arg(long, requires = "from", conflicts_with = "file")]
    drill: bool,
    /// Backup file created by `orc cluster backup`
    #[arg(required_unless_present = "from")]
    file: Option<PathBuf>,
}

pub(super) async fn backup(client: &mut Client, file: &Path, output: &Output) -> Outcome {
    // This query brings the manager up to date, or finds out how old its state is. The backup reports any error.
    let _ = client.cluster().await;
    let backup = client.backup(file).await?;
    client.warn_if_stale(output);
    let text = format!("{} created", images::bytes(backup.data.len() as u64));
    let blobs = match backup.blobs {
        1 => "1 secret or config".to_owned(),
        count => format!("{count} secrets and configs"),
    };
    let note = format!("state at version {}, {blobs}, no volumes", backup.version);
    show_done(&file.display().to_string(), &text, &note, output);
    output.line(&format!("Key (shown only once): {}", backup.key));
    Ok(())
}

pub(super) async fn restore(
    client: &mut Client,
    args: &RestoreArgs,
    global: &Global,
    output: &Output,
) -> Outcome {
    if let Some(path) = args.file.as_ref().filter(|path| path.is_dir()) {
        let message = format!("`{}` is a directory", path.display());
        return Err(Failure::new(message).hint("for a target, use `--from`"));
    }
    let key = secret_from(&args.key, "key")?;
    let Some(file) = &args.file else {
        let target = (args.from.as_deref().unwrap_or_default(), key);
        let restored = site::restore(
            client,
            target,
            (args.at.as_deref(), args.drill),
            args.node.options(),
            global,
            output,
        )
        .await;
        // The state may be back although some data is not.
        if !args.drill && client.jobs().await.is_ok_and(|own| !own.targets.is_empty()) {
            args.node.install_service(client, global, output).await?;
        }
        return restored;
    };
    let restored = client.restore(file, key, args.node.options()).await?;
    let text = format!("{} restored", restored.cluster);
    let note = format!("{} leads", restored.name);
    show_done("cluster", &text, &note, output);
    args.node.install_service(client, global, output).await?;
    output.note("Run this on each node that still exists. Its containers keep running:");
    output.line(&format!("  orc join {}", short_address(&restored.address)));
    output
        .note("The tasks of other nodes are replaced in 10 minutes, or after `orc node rm NODE`.");
    Ok(())
}

pub(super) async fn recover(
    client: &mut Client,
    force: bool,
    global: &Global,
    output: &Output,
) -> Outcome {
    let plan = client.recover(true).await?;
    let group = client.cluster().await?.group;
    let others = group
        .members
        .iter()
        .filter(|(_, member)| member.name != plan.name);
    let others = group.names(others.map(|(node, _)| *node));
    let state = match plan.changed_at_ms {
        // Its last change is recent, because the manager has continued from the old state.
        _ if plan.was_reset => "a state that lacks changes that other nodes have seen".to_owned(),
        0 => "its own state".to_owned(),
        ms => format!("the state of {}", Timestamp(ms).time_of_day()),
    };
    let rejoin = match others.as_str() {
        "" => String::new(),
        others => format!(" {others} must join again."),
    };
    output.note(&format!(
        "{} becomes the only manager, with {state}.{rejoin}",
        plan.name
    ));
    if !force {
        global.confirm("Continue?")?;
    }
    let recovered = client.recover(false).await?;
    let text = format!("{} recovered", recovered.cluster);
    let note = format!(
        "{} is the leader; workers reconnect automatically",
        recovered.name
    );
    show_done("cluster", &text, &note, output);
    Ok(())
}
