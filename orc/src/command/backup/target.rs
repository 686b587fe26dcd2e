//! `orc backup target`: the places that backups go to.

use client::cluster::Timestamp;
use client::cluster::jobs::{Action, Call, JobKey, Repository};
use client::failure::Outcome;
use serde_json::json;

use crate::command::join::{secret_from, show_done};
use crate::global::Global;
use crate::output::Output;
use crate::output::form::Form;
use crate::output::table::Table;
use crate::project;

/// The subcommands of `orc backup target`.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Add or update a backup target
    ///
    /// Pass S3 credentials with `--env-file`. orc checks that every node can reach the location.
    ///
    /// For a new location, orc generates an encryption key and prints it only once. Store the key
    /// somewhere else: the backups cannot be read without it.
    #[command(after_help = "\
Examples:
  orc backup target add nas /mnt/backups
      Store backups in a directory, such as a network share
  orc backup target add s3 s3:https://s3.example.org/backups --env-file keys.env
      Store backups in an S3 bucket, with the credentials in `keys.env`")]
    Add {
        /// Encryption key of the existing backups in the location [default: a new key]
        ///
        /// Pass `-` to read the key from standard input.
        #[arg(long, env = "ORC_BACKUP_KEY", hide_env_values = true)]
        key: Option<String>,
        /// Name of the backup target, which `x-backup` refers to with `to`
        name: String,
        /// Absolute path, `s3:https://HOST/BUCKET` or `sftp:USER@HOST:/PATH`
        location: String,
    },
    /// List backup targets
    #[command(alias = "list")]
    Ls(Form),
    /// Remove a backup target and its encryption key from orc
    ///
    /// The backups are not deleted, but you need your copy of the key to read them.
    #[command(alias = "remove")]
    Rm {
        /// Name of the backup target
        name: String,
    },
}

pub(super) async fn run(command: &Command, global: &Global, output: &Output) -> Outcome {
    let mut client = global.connect().await?;
    match command {
        Command::Add {
            key,
            name,
            location,
        } => {
            client.restart_if_outdated(output).await?;
            let key = key
                .as_deref()
                .map(|flag| secret_from(flag, "key"))
                .transpose()?;
            let target = settings(location, key.unwrap_or_default(), global, output)?;
            add(&mut client, name, target, output).await
        }
        Command::Rm { name } => {
            global.confirm(&format!(
                "Remove backup target `{name}`? You need your own copy of its key to read its backups."
            ))?;
            client
                .change_jobs(Action::Target(name.clone(), None))
                .await?;
            show_done(
                name,
                "removed",
                "its backups stay, and need their key",
                output,
            );
            Ok(())
        }
        Command::Ls(format) => {
            let (overview, now) = (client.jobs().await?, Timestamp(client::now_ms()));
            let (mut table, mut rows) =
                (Table::new(&["NAME", "LOCATION", "STATE SAVED"]), Vec::new());
            for (name, location) in &overview.targets {
                let view = overview.job(&JobKey::of_target(name));
                let saved_at = view.and_then(|own| {
                    Some(client::docker::rfc3339(
                        own.job.last_success.as_ref()?.began_at,
                    ))
                });
                rows.push(json!({"Name": name, "Location": location, "StateSavedAt": saved_at}));
                table.row([
                    name.clone(),
                    location.clone(),
                    view.map(|own| own.last_text(now)).unwrap_or_default(),
                ]);
            }
            format.listing(&rows, &table, output)
        }
    }
}

/// Returns a target with the variables of `--env-file`.
pub(super) fn settings(
    location: &str,
    key: String,
    global: &Global,
    output: &Output,
) -> Outcome<Repository> {
    let mut request = project::request(global, &[])?;
    let paths = std::mem::take(&mut request.env_files);
    let lines = client::one_off::variables(&paths, &request, output)?;
    let pairs = lines.iter().filter_map(|line| line.split_once('='));
    let variables = pairs
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .collect();
    Ok(Repository {
        location: location.to_owned(),
        key,
        variables,
    })
}

pub(super) async fn add(
    client: &mut client::Client,
    name: &str,
    target: Repository,
    output: &Output,
) -> Outcome {
    let (doing, location) = (
        format!("cannot add target `{}`", name.escape_debug()),
        target.location.clone(),
    );
    let former = client.jobs().await?.targets.remove(name);
    let call = Call::AddTarget(name.to_owned(), target);
    let show_key = |key: Vec<u8>| {
        output.line(&format!(
            "Key (shown only once): {}",
            String::from_utf8_lossy(&key)
        ));
        output.note("Store the key somewhere other than these machines. Without it, the backups cannot be read.");
    };
    client.stream_call(&call, &doing, show_key).await?;
    show_done(name, "added", &location, output);
    if let Some(former) = former.filter(|former| *former != location) {
        output.warning(&format!(
            "backups that are still in {former} are no longer listed; to reach them, add that location as another target with the same `--key`"
        ));
    }
    if client.jobs().await?.nodes.len() > 1 {
        let problems: Vec<String> = client
            .call(
                &Call::Check([name.to_owned()].into()),
                "cannot check the other nodes",
            )
            .await?;
        problems.iter().for_each(|text| output.warning(text));
    }
    Ok(())
}
