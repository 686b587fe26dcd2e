//! `orc notify`: manages the receivers of messages about nodes, services and commits.

use client::cluster::ReceiverFormat;
use client::docker::rfc3339;
use client::failure::{Context, Outcome};
use serde_json::json;

use crate::global::Global;
use crate::input::read_text;
use crate::output::Output;
use crate::output::form::Form;
use crate::output::table::Table;

/// The subcommands of `orc notify`.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Add a notification receiver
    ///
    /// orc posts a message to the receiver's URL when a node is lost, a service keeps failing, or
    /// the deployment of a commit succeeds or fails, for example.
    #[command(after_help = "\
Examples:
  orc notify add https://chat.example.org/hooks/TOKEN
      Add a webhook and send a test message
  orc notify add --format ntfy - < url.txt
      Read the URL from standard input, and choose the message format")]
    Add {
        /// Webhook URL, such as a chat's incoming webhook; `-` reads standard input
        url: String,
        /// Message format [default: detected from the URL, otherwise json]
        #[arg(long, value_name = "FORMAT", value_parser = formats())]
        format: Option<String>,
        /// Do not send a test message
        #[arg(long)]
        no_test: bool,
    },
    /// List notification receivers and the result of their last message
    #[command(alias = "list")]
    Ls {
        #[command(flatten)]
        format: Form,
    },
    /// Remove a notification receiver
    #[command(alias = "remove")]
    Rm {
        /// Name or URL of the receiver
        name: String,
    },
}

fn formats() -> Vec<&'static str> {
    ReceiverFormat::ALL
        .iter()
        .map(|format| format.name())
        .collect()
}

/// Runs the subcommand.
pub(crate) async fn run(command: &Command, global: &Global, output: &Output) -> Outcome {
    let mut client = global.connect().await?;
    match command {
        Command::Add {
            url,
            format,
            no_test,
        } => {
            client.restart_if_outdated(output).await?;
            let limit = 2 * client::limits::RECEIVER_URL_BYTES as u64;
            let url = if url == "-" {
                read_text(url.as_ref(), limit).doing(|| "cannot read the URL".to_owned())?
            } else {
                url.clone()
            };
            let format = format.as_deref().and_then(ReceiverFormat::named);
            let name = client.add_receiver(url.trim(), format).await?;
            output.line(&name);
            if *no_test {
                return Ok(());
            }
            // The receiver may only be down for a moment, so it stays.
            match client.test_receiver(&name).await {
                Ok(()) => output.note("sent a test message"),
                Err(failure) => output.warning(&format!(
                    "{}; if the URL is wrong, run `orc notify rm {name}`",
                    failure.in_one_line()
                )),
            }
        }
        Command::Rm { name } => output.line(&client.remove_receiver(name).await?),
        Command::Ls { format } => {
            let (mut table, mut rows) =
                (Table::new(&["NAME", "CREATED", "LAST MESSAGE"]), Vec::new());
            let receivers = client.receivers().await?;
            let mut deliveries = client.deliveries(output).await;
            for receiver in receivers {
                let delivery = deliveries.remove(&receiver.name).unwrap_or_default();
                let created = rfc3339(receiver.file.created_at);
                rows.push(
                    json!({"Name": receiver.name, "CreatedAt": created, "LastMessage": delivery}),
                );
                table.row([receiver.name, created, delivery]);
            }
            format.listing(&rows, &table, output)?;
        }
    }
    Ok(())
}
