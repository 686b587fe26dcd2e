//! `orc git`: follows repositories. The engine applies their newest commit.

mod add;
mod credentials;
mod grant;
mod ls;
mod options;
mod plan;
mod rm;
mod set;
mod suspend;
mod sync;
mod webhook;

use std::convert::Infallible;
use std::str::FromStr;

use client::cluster::StackName;
use client::failure::{Failure, Outcome};
use client::source::{SourceView, Sources};

pub(super) use suspend::{describe as describe_suspension, with_override};

use crate::global::Global;
use crate::lazy::Lazy;
use crate::output::Output;

/// The commands below `orc git`.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Follow a repository or directory, and run the stacks in it
    // Its `--dry-run` must be defined before the global one, so it cannot be lazy.
    Add(Box<add::Args>),
    /// Change the options or credentials of a source
    Set(Lazy<set::Args>),
    /// List the sources, or the stacks of one source
    Ls(Lazy<ls::Args>),
    /// Apply the newest commit now, retry failures, and wait
    Sync(Lazy<sync::Args>),
    /// Show what a commit would change; exit with code 2 if anything would
    Plan(Lazy<plan::Args>),
    /// Stop applying commits to a source or stack, and allow manual changes
    Suspend(Lazy<suspend::Args>),
    /// Apply commits again, which undoes manual changes
    Resume(Lazy<suspend::ResumeArgs>),
    /// Let a restricted source use a network, volume, secret or image of others, or list its permits
    Grant(Lazy<grant::Args>),
    /// Take permits back; this counts from the next change of a stack
    Revoke(Lazy<grant::Args>),
    /// Show the URL and the secret of a webhook, which makes a push take effect at once
    Webhook(Lazy<webhook::Args>),
    /// Stop following a source; its stacks keep running
    Rm(Lazy<rm::Args>),
    /// Print the JSON Schema of `orc.yaml`, for editors
    Schema,
}

/// A source, or one of its stacks: `SOURCE[/STACK]`.
#[derive(Clone, Debug)]
struct Selection {
    source: String,
    stack: Option<StackName>,
}

impl FromStr for Selection {
    type Err = Infallible;

    fn from_str(text: &str) -> Result<Self, Infallible> {
        let (source, stack) = text
            .split_once('/')
            .map_or((text, None), |(source, stack)| (source, Some(stack)));
        Ok(Self {
            source: source.to_owned(),
            stack: stack.map(|stack| StackName(stack.to_owned())),
        })
    }
}

/// Runs a command below `orc git`.
pub(crate) async fn run(command: &Command, global: &Global, output: &Output) -> Outcome {
    let connect = async || {
        global.connect().await?.restart_if_outdated(output).await?;
        global.site()?.sources().await
    };
    match command {
        Command::Add(args) => add::run(args, &mut connect().await?, global, output).await,
        Command::Set(args) => set::run(args, &mut connect().await?, global, output).await,
        Command::Ls(args) => ls::run(args, &mut connect().await?, global, output).await,
        Command::Sync(args) => sync::run(args, &mut connect().await?, global, output).await,
        Command::Plan(args) => plan::run(args, &mut connect().await?, output).await,
        Command::Suspend(args) => {
            suspend::run(args, global.site()?, &mut connect().await?, output).await
        }
        Command::Resume(args) => suspend::resume(args, &mut connect().await?, output).await,
        Command::Grant(args) => grant::run(args, true, &mut connect().await?, output).await,
        Command::Revoke(args) => grant::run(args, false, &mut connect().await?, output).await,
        Command::Webhook(args) => webhook::run(args, &mut connect().await?, output).await,
        Command::Rm(args) => rm::run(args, &mut connect().await?, global, output).await,
        Command::Schema => {
            output.line(&format!("{:#}", compose_spec::manifest::json_schema()));
            Ok(())
        }
    }
}

/// Returns the source with this name.
async fn find(sources: &mut Sources, name: &str) -> Outcome<SourceView> {
    let found = sources
        .list()
        .await?
        .into_iter()
        .find(|view| view.name == name);
    found.ok_or_else(|| unknown_source(name))
}

fn unknown_source(name: &str) -> Failure {
    Failure::new(format!("there is no source `{name}`")).hint("see `orc git ls`")
}
