//! `orc access log`: shows the audit log.

use client::cluster::access::{AuditEntry, AuditQuery};
use client::cluster::{StackName, Timestamp};
use client::docker::rfc3339;
use client::failure::Outcome;
use serde_json::json;

use crate::command::logs::time;
use crate::global::Global;
use crate::output::Output;
use crate::output::form::Form;
use crate::output::table::Table;

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Only show entries since a timestamp or a duration before now (`7d`)
    #[arg(long, value_name = "TIME")]
    since: Option<String>,
    /// Only show the entries of this user
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    /// Number of newest entries to show [default: all]
    #[arg(short = 'n', long, value_name = "NUMBER")]
    tail: Option<usize>,
    #[command(flatten)]
    format: Form,
}

pub(super) async fn run(args: &Args, global: &Global, output: &Output) -> Outcome {
    let Args {
        since,
        user,
        tail,
        format,
    } = args;
    let since = since
        .as_deref()
        .map(|text| time(text, "--since"))
        .transpose()?;
    let query = AuditQuery {
        since: Timestamp(since.unwrap_or(0)),
        user: user.clone(),
        stack: global.project_name.clone().map(StackName),
        tail: *tail,
    };
    let mut client = global.connect().await?;
    let entries = client.audit_log(&query).await?;
    client.warn_if_stale(output);
    print_log(&entries, format, output)
}

fn print_log(entries: &[AuditEntry], format: &Form, output: &Output) -> Outcome {
    let mut table = Table::new(&["TIME", "USER", "ACTION", "STACK", "DETAIL", "RESULT"]);
    let mut rows = Vec::new();
    for entry in entries {
        let stack = entry.stack.as_ref().map_or("", |stack| &stack.0);
        table.row([
            rfc3339(entry.at),
            entry.user.clone(),
            entry.action.clone(),
            stack.to_owned(),
            entry.detail.clone(),
            entry.result_text(),
        ]);
        rows.push(json!({
            "Time": rfc3339(entry.at), "User": entry.user, "Action": entry.action, "Stack": stack,
            "Detail": entry.detail, "Result": entry.result, "Reason": entry.reason, "Count": entry.count,
        }));
    }
    format.listing(&rows, &table, output)
}
