//! `orc history`: lists the revisions of a stack.

use std::path::PathBuf;

use client::cluster::{History, Revision, Rollout, Timestamp, age};
use serde_json::{Value, json};

use super::ps;
use crate::global::Global;
use crate::output::Output;
use crate::output::form::Form;
use crate::output::table::Table;
use crate::project;
use client::failure::{Failure, Outcome};
use client::history::{origin_text, remarks, result_parts};

/// Flags of `orc history`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    stack: StackFlags,
    /// Only print revision names, such as `r2`
    #[arg(short, long)]
    quiet: bool,
    #[command(flatten)]
    format: Form,
}

/// `history`, `diff` and `rollback` also accept `-f` after the command.
#[derive(Debug, clap::Args)]
pub(super) struct StackFlags {
    /// Compose file; repeat to merge several
    #[arg(short, long = "file", value_name = "FILE")]
    files: Vec<PathBuf>,
}

impl StackFlags {
    /// Returns the global options with these flags.
    pub(super) fn added_to(&self, global: &Global) -> Global {
        let mut global = global.clone();
        global.files.extend_from_slice(&self.files);
        global
    }
}

/// Prints the revisions, the newest first.
pub(crate) async fn run(args: &Args, global: &Global, output: &Output) -> Outcome {
    let global = &args.stack.added_to(global);
    let stack = project::existing_stack(global, output).await?.name;
    let mut client = global.connect().await?;
    let history = client.history(&stack).await?;
    client.warn_if_stale(output);
    let history = history.ok_or_else(|| no_history(&stack))?;
    let revisions = history.revisions.iter().rev();
    let object = |revision| object(&history, revision);
    if args.quiet {
        revisions.for_each(|revision| output.line(&format!("r{}", revision.number)));
        return Ok(());
    }
    match &args.format {
        Form::Table => {
            let now = Timestamp(client::now_ms());
            let headings = [
                "REVISION", "AGE", "BY", "FROM", "CHANGE", "MESSAGE", "RESULT",
            ];
            let mut table = Table::new(&headings);
            for revision in revisions {
                table.row([
                    format!("r{}", revision.number),
                    age(now.ms_since(revision.at) / 1000),
                    revision.note.author.clone(),
                    origin_text(&history, revision),
                    revision.change.clone(),
                    revision.note.message.clone(),
                    result(&revision.rollout, &remarks(&history, revision)),
                ]);
            }
            output.table(&table.without_empty_columns());
        }
        format => format.array(&Vec::from_iter(revisions.map(object)), output)?,
    }
    Ok(())
}

/// Creates the error for a stack that never ran, or was removed long ago.
pub(super) fn no_history(stack: &str) -> Failure {
    Failure::new(format!("stack `{stack}` has no history"))
        .hint("it begins with the first `orc up`; `orc ls -a` lists the stacks")
}

fn result(rollout: &Rollout, remarks: &[String]) -> String {
    let text = match result_parts(rollout) {
        (word, "") => word.to_owned(),
        (word, reason) => format!("{word}: {reason}"),
    };
    match remarks {
        [] => text,
        _ => format!("{text} ({})", remarks.join("; ")),
    }
}

fn object(history: &History, revision: &Revision) -> Value {
    let (result, reason) = result_parts(&revision.rollout);
    json!({
        "Revision": format!("r{}", revision.number),
        "CreatedAt": ps::time(revision.at),
        "By": revision.note.author,
        "From": origin_text(history, revision),
        "Change": revision.change,
        "Message": revision.note.message,
        "Result": result,
        "Reason": reason,
        "Watched": history.is_watched(revision),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ages_have_one_unit() {
        let seconds = [0, 59, 60, 3_599, 3_600, 86_400, 864_000];
        assert_eq!(
            seconds.map(age),
            ["0s", "59s", "1m", "59m", "1h", "1d", "10d"]
        );
    }

    #[test]
    fn results_contain_their_reason() {
        let check = |rollout: Rollout, expect: &str| assert_eq!(result(&rollout, &[]), expect);
        check(Rollout::Succeeded, "succeeded");
        check(
            Rollout::RolledBack("`web` exited (1)".into()),
            "rolled back: `web` exited (1)",
        );
        check(
            Rollout::Running("`web` is starting".into()),
            "in progress: `web` is starting",
        );
    }
}
