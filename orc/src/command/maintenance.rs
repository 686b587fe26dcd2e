//! `orc maintenance`: shows visitors a maintenance page in place of a stack's routes.

use client::cluster::Timestamp;
use client::failure::Outcome;
use client::ops::maintenance;
use client::status::task_text::span;
use serde_json::json;

use crate::global::Global;
use crate::output::Output;
use crate::output::form::Form;
use crate::output::table::Table;
use crate::project;

/// The subcommands of `orc maintenance`.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Answer the stack's routes with status 503 and a maintenance page
    ///
    /// Containers and jobs keep running, and deployments do not end the mode. Run the command again
    /// to replace all of its settings.
    #[command(after_help = "\
Examples:
  orc maintenance on                                  Keep all visitors away
  orc maintenance on --allow 203.0.113.7,10.0.0.0/8   Let these clients through
  orc maintenance on -m 'Back at 14:00 UTC'           Show your own message")]
    On {
        /// The text that visitors see
        #[arg(short, long, value_name = "TEXT")]
        message: Option<String>,
        /// The IP addresses and subnets of the clients that still reach the services
        #[arg(long, value_name = "ADDRESSES")]
        allow: Vec<String>,
        /// The time after which clients should try again, such as `30s` or `1h` [default: 5m]
        #[arg(long, value_name = "DURATION", value_parser = seconds)]
        retry_after: Option<u64>,
    },
    /// End maintenance mode, and let visitors reach the stack again
    Off,
    /// List the stacks that are in maintenance mode
    #[command(alias = "list")]
    Ls {
        #[command(flatten)]
        format: Form,
    },
}

/// Parses a duration. A bare number means seconds, as in the header.
fn seconds(text: &str) -> Result<u64, String> {
    text.parse().or_else(|_| {
        let nanoseconds = units::parse_duration(text)?;
        Ok(u64::try_from(nanoseconds / 1_000_000_000).unwrap_or(0))
    })
}

/// Runs the subcommand.
pub(crate) async fn run(command: &Command, global: &Global, output: &Output) -> Outcome {
    let wanted = match command {
        Command::Ls { format } => return list(format, global, output).await,
        Command::Off => None,
        Command::On {
            message,
            allow,
            retry_after,
        } => {
            let message = message.as_deref().unwrap_or_default();
            Some(maintenance::settings(
                message,
                &allow.join(","),
                *retry_after,
            )?)
        }
    };
    let stack = project::existing_stack(global, output).await?.name;
    let mut client = global.connect().await?;
    if global.dry_run {
        return maintenance::plan(&mut client, &stack, wanted.as_ref(), output).await;
    }
    let result = match &wanted {
        None => "is open to visitors".to_owned(),
        Some(mode) if mode.allow.is_empty() => "is in maintenance mode".to_owned(),
        Some(mode) => format!(
            "is in maintenance mode, except for {}",
            mode.allowed().join(", ")
        ),
    };
    client.restart_if_outdated(output).await?;
    maintenance::set(&mut client, &stack, wanted, output).await?;
    output.note(&format!("stack `{stack}` {result}"));
    Ok(())
}

async fn list(format: &Form, global: &Global, output: &Output) -> Outcome {
    let mut table = Table::new(&["STACK", "SINCE", "RETRY AFTER", "ALLOWED", "MESSAGE"]);
    let mut rows = Vec::new();
    for view in global.connect().await?.projects().await? {
        let is_selected = global.project_name.iter().all(|name| *name == view.name.0);
        if is_selected && let Some(mode) = view.maintenance {
            rows.push(json!({
                "Stack": view.name, "Since": client::docker::rfc3339(mode.since),
                "RetryAfter": mode.retry_after_seconds, "Allow": mode.allowed(), "Message": mode.message,
            }));
            table.row([
                view.name.0,
                format!("{} ago", span(Timestamp(client::now_ms()), mode.since)),
                format!("{}s", mode.retry_after_seconds),
                mode.allowed().join(", "),
                mode.message,
            ]);
        }
    }
    format.listing(&rows, &table, output)
}
