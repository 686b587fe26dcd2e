//! `orc image outdated`: lists the deployed images whose tags have moved.

use std::collections::BTreeSet;

use client::Client;
use client::cluster::StackName;
use client::cluster::updates::{Replacement, Usage, split_name};
use client::failure::{Failure, Outcome};
use client::ops::outdated;
use client::ops::transfer::short;
use serde_json::{Value, json};

use crate::global::Global;
use crate::output::Output;
use crate::output::form::Form;
use crate::output::table::Table;
use crate::project;

/// Flags of `orc image outdated`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Check the images of all stacks
    #[arg(short, long)]
    all: bool,
    #[command(flatten)]
    format: Form,
}

struct Listing {
    table: Table,
    rows: Vec<Value>,
    /// The command that deploys the listed images of each stack.
    commands: Vec<(StackName, String)>,
    /// The tags that were set on a machine, so that no registry was asked.
    local: BTreeSet<String>,
    failures: Vec<Failure>,
}

/// Fails if any image could not be checked.
pub(super) async fn run(
    args: &Args,
    client: &mut Client,
    global: &Global,
    output: &Output,
) -> Outcome {
    let stacks = match args.all {
        true => Vec::from_iter(client.list(None).await?.into_iter().map(|view| view.name)),
        false => vec![StackName(
            project::existing_stack(global, output).await?.name,
        )],
    };
    let mut listing = Listing {
        table: Table::new(&[
            "STACK", "SERVICE", "IMAGE", "USE", "DEPLOYED", "NEWEST", "NOTE",
        ]),
        rows: Vec::new(),
        commands: Vec::new(),
        local: BTreeSet::new(),
        failures: Vec::new(),
    };
    for stack in stacks.iter().filter(|stack| !stack.is_system()) {
        listing.add(client, stack, args.all).await?;
    }
    if !listing.rows.is_empty() || !args.format.is_table() {
        let table = listing.table.without_empty_columns();
        args.format.listing(&listing.rows, &table, output)?;
    } else if listing.failures.is_empty() {
        output.note("no tag has moved");
    }
    if !listing.local.is_empty() {
        let names = Vec::from_iter(listing.local).join("`, `");
        output.note(&format!(
            "no registry was asked for `{names}`, which you have built, loaded or tagged yourself"
        ));
    }
    for (stack, command) in listing.commands {
        output.note(&format!("to update `{stack}`, run `{command}`"));
    }
    output.missing(&listing.failures)
}

impl Listing {
    async fn add(&mut self, client: &mut Client, stack: &StackName, shows_stack: bool) -> Outcome {
        let Some(history) = client
            .history(&stack.0)
            .await?
            .filter(|it| it.removed_at.is_none())
        else {
            return match shows_stack {
                true => Ok(()),
                false => Err(Failure::new(format!("stack `{stack}` is not running"))
                    .hint("start it with `orc up -d`")),
            };
        };
        client.use_logins_of(&stack.0);
        (self.failures).extend(
            history
                .unknown_bases()
                .map(|name| outdated::unknown_bases(name)),
        );
        let (mut moved, mut reasons) = (Vec::new(), BTreeSet::new());
        for (old, found) in outdated::check(client, &history, history.deployed_images()).await? {
            match found {
                Err(reason) => _ = reasons.insert(reason),
                Ok(new) if !old.is(&new) => moved.push(Replacement { old, new }),
                Ok(new) => self.local.extend(new.digest.is_empty().then_some(old.name)),
            }
        }
        self.failures.extend(reasons.into_iter().map(Failure::new));
        for replacement in &moved {
            let is_rejected = history.updates.is_rejected(&replacement.new);
            self.add_row(stack, shows_stack, replacement, is_rejected);
        }
        moved.retain(|replacement| !history.updates.is_rejected(&replacement.new));
        if !moved.is_empty() {
            let (source, followed) = client.followed(&stack.0).await.unzip();
            let resume = followed.and_then(|followed| followed.resume_command);
            let command = Replacement::command(stack, source.as_deref(), resume.as_deref(), &moved);
            self.commands.push((stack.clone(), command));
        }
        Ok(())
    }

    fn add_row(
        &mut self,
        stack: &StackName,
        shows_stack: bool,
        moved: &Replacement,
        is_rejected: bool,
    ) {
        let Replacement { old, new } = moved;
        let newest = moved.pinned();
        let [deployed, newest] = [&old.image, &newest].map(|image| {
            let first = image.ids().next().unwrap_or_default();
            first.rsplit('@').next().unwrap_or(first)
        });
        let name = split_name(&old.name).0;
        self.rows.push(json!({
            "Stack": stack, "Service": old.service, "Image": name, "Use": old.usage, "Deployed": deployed,
            "Newest": newest, "Digest": new.digest, "RolledBack": is_rejected,
        }));
        let usage = match old.usage {
            Usage::Main => "main",
            Usage::Base => "base",
            Usage::Other => "other",
        };
        self.table.row(
            [
                if shows_stack { &stack.0 } else { "" },
                &old.service,
                name,
                usage,
                &short(deployed),
                &short(newest),
                if is_rejected { "was rolled back" } else { "" },
            ]
            .map(str::to_owned),
        );
    }
}
