//! `orc diff`: compares revisions of a stack with each other, or the running stack with its Compose file.

use std::collections::{BTreeMap, BTreeSet};

use client::cluster::diff::Difference;
use serde_json::{Value, json};

use super::history::{StackFlags, no_history};
use super::up;
use crate::global::Global;
use crate::output::Output;
use crate::output::escape::printable;
use crate::output::form::Form;
use crate::project;
use client::failure::{Failure, Outcome};
use client::history::{self, ServiceChange, Services};

/// The exit code if the Compose file differs from the running stack.
const DIFFERS: u8 = 2;

/// Flags of `orc diff`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  orc diff          Compare the running stack to the Compose file
  orc diff r2       Compare revision 2 to the running stack
  orc diff r2 r3    Compare two revisions")]
pub(crate) struct Args {
    #[command(flatten)]
    stack: StackFlags,
    #[command(flatten)]
    format: Form,
    /// Revision to compare from, such as `r2` [default: the running stack]
    from: Option<String>,
    /// Revision to compare to [default: the running stack]
    ///
    /// Without any revision, orc compares the running stack to the Compose file, and exits with
    /// code 2 if they differ.
    to: Option<String>,
}

/// Prints the differences. Values of environment variables are never shown.
pub(crate) async fn run(args: &Args, global: &Global, output: &Output) -> Outcome {
    let global = &args.stack.added_to(global);
    let Some(from) = &args.from else {
        return compare_with_file(args, global, output).await;
    };
    let stack = project::existing_stack(global, output).await?.name;
    let mut client = global.connect().await?;
    let found = client.history(&stack).await?;
    let found = found.ok_or_else(|| no_history(&stack))?;
    let revision = |name: &str| {
        let revision = history::find(&found, &stack, name)?;
        Ok((
            format!("r{}", revision.number),
            history::services_of(&found, revision),
        ))
    };
    let old = revision(from)?;
    let new = match &args.to {
        Some(to) => revision(to)?,
        None => (
            "running".to_owned(),
            history::running_services(Some(&found)),
        ),
    };
    show(&args.format, &stack, &old, &new, output)?;
    Ok(())
}

/// Compares the running stack with the Compose file. The exit code is 2 if they differ.
async fn compare_with_file(args: &Args, global: &Global, output: &Output) -> Outcome {
    let mut put = up::request_of_file(global, output).await?;
    let mut client = global.connect().await?;
    client::ops::up::preview_images(&mut client, &mut put, output).await?;
    let stack = &put.spec.name.0;
    let found = client.history(stack).await?;
    let mut running = history::running_services(found.as_ref());
    let new = history::services_in(&put);
    let mut specs = found.iter().flat_map(|history| history.specs.values());
    if specs.any(|spec| spec.is_concealed()) {
        output.note("values that this key cannot see are not compared");
    }
    // `up` does not change services whose profile is disabled.
    running.retain(|name, _| new.contains_key(name) || !put.declared_services.contains(name));
    let (old, new) = (("running".to_owned(), running), ("file".to_owned(), new));
    if show(&args.format, stack, &old, &new, output)? {
        Err(Failure::Exit(DIFFERS))
    } else {
        Ok(())
    }
}

/// Prints the differences between two named versions. Returns whether there are any.
fn show(
    format: &Form,
    stack: &str,
    (from, old): &(String, Services),
    (to, new): &(String, Services),
    output: &Output,
) -> Outcome<bool> {
    let changes = history::compare(old, new);
    match format {
        Form::Table => {
            let all: BTreeSet<&String> = old.keys().chain(new.keys()).collect();
            output.data(&text(&changes, all.len()));
        }
        _ => {
            let services: Value = changes.iter().map(object).collect();
            let whole = json!({"stack": stack, "from": from, "to": to, "services": services});
            format.objects(&[whole], output)?;
        }
    }
    Ok(!changes.is_empty())
}

fn object((name, change): (&String, &ServiceChange)) -> Value {
    let (word, differences): (_, &[Difference]) = match change {
        ServiceChange::Added => ("added", &[]),
        ServiceChange::Removed => ("removed", &[]),
        ServiceChange::Changed(differences) => ("changed", differences),
    };
    json!({"name": name, "change": word, "differences": differences})
}

fn text(changes: &BTreeMap<String, ServiceChange>, all: usize) -> String {
    let mut text = String::new();
    for (name, change) in changes {
        let differences = match change {
            ServiceChange::Added => {
                text.push_str(&format!("{name} added\n"));
                continue;
            }
            ServiceChange::Removed => {
                text.push_str(&format!("{name} removed\n"));
                continue;
            }
            ServiceChange::Changed(differences) => differences,
        };
        text.push_str(&format!("{name}\n"));
        let widths = differences
            .iter()
            .map(|found| found.attribute.chars().count());
        let width = widths.max().unwrap_or(0);
        let mut last = "";
        for Difference {
            attribute,
            text: change,
        } in differences
        {
            let label = if attribute == last {
                ""
            } else {
                attribute.as_str()
            };
            text.push_str(&format!("  {label:width$}  {}\n", printable(change)));
            last = attribute;
        }
    }
    let verb = if changes.len() == 1 || all == 1 {
        "differs"
    } else {
        "differ"
    };
    let noun = if all == 1 { "service" } else { "services" };
    text + &format!("{} of {all} {noun} {verb}\n", changes.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn attributes_are_aligned_and_named_once() {
        let difference = |attribute: &str, text: &str| Difference {
            attribute: attribute.to_owned(),
            text: text.to_owned(),
        };
        let changed = ServiceChange::Changed(vec![
            difference("environment", "A changed"),
            difference("environment", "B added"),
            difference("image", "w:1 -> w:2"),
        ]);
        let changes = BTreeMap::from([
            ("cache".to_owned(), ServiceChange::Added),
            ("web".to_owned(), changed),
        ]);
        let expect = "cache added\nweb\n  environment  A changed\n               B added\n  image        w:1 -> w:2\n2 of 4 services differ\n";
        assert_eq!(text(&changes, 4), expect);
        assert_eq!(text(&BTreeMap::new(), 1), "0 of 1 service differs\n");
    }
}
