//! `orc trash`: the files of deleted and overwritten volumes.

use client::cluster::{StackName, Timestamp, VolumeName, age};
use client::docker::rfc3339;
use client::failure::{Failure, Outcome};
use client::ops::trash::{self, Entry};
use serde_json::json;

use super::images::bytes;
use super::resource::check_name;
use crate::global::Global;
use crate::output::Output;
use crate::output::form::Form;
use crate::output::table::Table;

/// Commands for the trash.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// List the deleted volumes, the newest first
    #[command(alias = "list")]
    Ls {
        /// Only print IDs
        #[arg(short, long)]
        quiet: bool,
        #[command(flatten)]
        format: Form,
    },
    /// Bring back deleted volumes
    ///
    /// If a volume exists again, orc stops its services, moves its current files to the trash, and
    /// starts the services on the restored files.
    #[command(after_help = "\
Examples:
  orc trash restore shop_data                     Undo the last deletion of a volume
  orc trash restore 5f3a9c01b2e7 --as shop_old    Restore an entry beside the current volume")]
    Restore {
        /// Restore the files under this volume name
        #[arg(long = "as", value_name = "NAME")]
        name: Option<String>,
        /// IDs from `orc trash ls`, or volume names for their newest entries
        #[arg(required = true)]
        entries: Vec<String>,
    },
    /// Delete entries permanently, and free their disk space
    Purge {
        /// Delete all entries
        #[arg(short, long, conflicts_with = "entries")]
        all: bool,
        /// IDs from `orc trash ls`, or volume names for all their entries
        #[arg(required_unless_present = "all")]
        entries: Vec<String>,
    },
}

/// Runs the subcommand.
pub(crate) async fn run(command: &Command, global: &Global, output: &Output) -> Outcome {
    let mut client = global.connect().await?;
    let (all_entries, failures) = trash::list(&mut client).await?;
    let find = |word: &String| {
        let found = trash::find(&all_entries, word);
        // A node that does not answer may have the entry, or a newer one of the volume.
        let is_id = |found: &Vec<&Entry>| found[0].details.id == *word;
        if !found.as_ref().is_ok_and(is_id) {
            output.missing(&failures)?;
        }
        found
    };
    match command {
        Command::Ls { quiet, format } => {
            list(&all_entries, *quiet, format, output)?;
            output.missing(&failures)
        }
        Command::Restore { name, entries } => {
            if let Some(name) = name {
                check_name("volume", name)?;
            }
            if name.is_some() && entries.len() > 1 {
                return Err(Failure::new("`--as` takes only one entry"));
            }
            let mut chosen = Vec::new();
            for word in entries {
                let entry = find(word)?[0];
                let volume = name.as_ref().unwrap_or(&entry.details.destination);
                chosen.push((entry, VolumeName(volume.clone())));
            }
            match global.dry_run {
                true => trash::plan_restore(&mut client, &chosen, output).await,
                false => trash::restore(&mut client, &chosen, output).await,
            }
        }
        Command::Purge { all: true, .. } => {
            purge(&Vec::from_iter(&all_entries), output).await?;
            output.missing(&failures)
        }
        Command::Purge { entries, .. } => {
            let found = entries.iter().map(find).collect::<Outcome<Vec<_>>>()?;
            purge(&found.concat(), output).await
        }
    }
}

async fn purge(entries: &[&Entry], output: &Output) -> Outcome {
    trash::purge(entries).await?;
    for entry in entries {
        output.line(&entry.details.id);
    }
    Ok(())
}

fn list(entries: &[Entry], is_quiet: bool, format: &Form, output: &Output) -> Outcome {
    if is_quiet {
        for entry in entries {
            output.line(&entry.details.id);
        }
        return Ok(());
    }
    let mut table = Table::new(&["ID", "VOLUME", "STACK", "NODE", "SIZE", "DELETED"]);
    let mut objects = Vec::new();
    for Entry { node, details, .. } in entries {
        let stack = match StackName(details.stack.clone()).is_standalone() {
            true => "",
            false => &details.stack,
        };
        table.row([
            details.id.clone(),
            details.volume.clone(),
            stack.to_owned(),
            node.clone(),
            bytes(details.bytes()),
            format!("{} ago", age(details.age_ms / 1_000)),
        ]);
        objects.push(json!({
            "ID": details.id, "Volume": details.volume, "Stack": stack, "Node": node,
            "SizeBytes": details.bytes(), "DeletedAt": rfc3339(Timestamp(details.deleted_at_ms)),
        }));
    }
    format.listing(&objects, &table.without_empty_columns(), output)
}
