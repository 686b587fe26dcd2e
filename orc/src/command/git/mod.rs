//! `orc git`: follows repositories. The engine applies their newest commit.

mod add;
mod credentials;
mod grant;
mod ls;
mod options;
mod plan;
mod previews;
mod rm;
mod set;
mod suspend;
mod sync;
mod webhook;

use std::convert::Infallible;
use std::fmt;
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
    /// Deploy stacks from a Git repository or directory, and keep them in sync
    ///
    /// The repository or directory becomes a source. The engine checks it for changes, and deploys
    /// each new commit.
    // Its `--dry-run` must be defined before the global one, so it cannot be lazy.
    #[command(after_help = "\
Examples:
  orc git add https://git.example.org/team/infra.git
      Deploy the repository's default branch
  orc git add git@git.example.org:team/infra.git --new-key --ref prod
      Deploy the branch `prod` over SSH, with a generated deploy key")]
    Add(Box<add::Args>),
    /// Change the options or credentials of a source
    Set(Lazy<set::Args>),
    /// List sources and their previews, or the stacks of one source
    #[command(alias = "list")]
    Ls(Lazy<ls::Args>),
    /// Deploy the latest commit now, and retry failed deployments
    ///
    /// The command waits for the result, and exits with code 1 unless every stack is healthy at its
    /// commit.
    #[command(after_help = "\
Examples:
  orc git sync               Sync all sources
  orc git sync infra/shop    Sync one stack of the source `infra`
  orc git sync fix/login     Sync the preview of the branch `fix/login`
  orc git sync --pull        Also deploy new images for unchanged tags")]
    Sync(Lazy<sync::Args>),
    /// Show what a commit would change; exit with code 2 if there are changes
    Plan(Lazy<plan::Args>),
    /// Pause deployments for a source or stack, and allow manual changes
    Suspend(Lazy<suspend::Args>),
    /// Resume deployments, which reverts manual changes unless the commit was rolled back
    Resume(Lazy<suspend::ResumeArgs>),
    /// Grant permissions to a restricted source or to previews, or list them
    ///
    /// A restricted source needs a permission for each resource that it does not own, such as a
    /// network, volume, secret or image.
    #[command(after_help = "\
Examples:
  orc git grant guest network:proxy         Allow the network `proxy`
  orc git grant guest domain:example.org    Allow routes in this domain
  orc git grant guest                       List the permissions of `guest`
  orc git grant infra --previews secret:ci  Give a secret to all previews")]
    Grant(Lazy<grant::Args>),
    /// Revoke permissions from a restricted source or from previews
    ///
    /// Running stacks keep their access until their next change.
    Revoke(Lazy<grant::Args>),
    /// Set up or show a webhook, so that each push deploys immediately
    ///
    /// The command prints the webhook's URL and secret.
    Webhook(Lazy<webhook::Args>),
    /// Remove a source or a preview
    ///
    /// The stacks of a source keep running, and its previews are removed. A removed preview returns
    /// with the next push to its branch. Removing a preview by name also deletes its volumes if its
    /// rule has `volumes: delete`.
    #[command(alias = "remove")]
    Rm(Lazy<rm::Args>),
    /// Print the JSON Schema for `orc.yaml`, for use in editors
    Schema,
}

/// A source, or one of its stacks: `SOURCE[/STACK]`.
#[derive(Clone, Debug)]
struct Selection {
    source: String,
    stack: Option<StackName>,
}

impl Selection {
    /// Replaces a branch name with its preview's name. Sources and their stacks come first.
    async fn resolve(&self, sources: &mut Sources) -> Outcome<Self> {
        let views = sources.list().await?;
        let mut named = views.iter().filter(|view| view.name == self.source);
        if named.any(|view| {
            self.stack
                .iter()
                .all(|stack| view.stacks.contains_key(stack))
        }) {
            return Ok(self.clone());
        }
        match previews::of_branch(&views, &self.to_string())? {
            Some(source) => Ok(Self {
                source,
                stack: None,
            }),
            None if views.iter().any(|view| view.name == self.source) => Ok(self.clone()),
            None => Err(unknown_source(&self.to_string())),
        }
    }
}

impl fmt::Display for Selection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.stack {
            Some(stack) => write!(f, "{}/{stack}", self.source),
            None => f.write_str(&self.source),
        }
    }
}

/// Returns the source that a source name or a branch name selects.
fn resolve_name(views: &[SourceView], text: &str) -> Outcome<String> {
    match views.iter().any(|view| view.name == text) {
        true => Ok(text.to_owned()),
        false => Ok(previews::of_branch(views, text)?.unwrap_or_else(|| text.to_owned())),
    }
}

/// Replaces a branch in `-p` with the name of its preview.
pub(super) async fn select_preview(global: &mut Global) -> Outcome {
    let (site, text) = (
        global.site()?,
        global.project_name.as_deref().unwrap_or_default(),
    );
    if site.running().await?.is_some() {
        let preview = previews::of_branch(&site.sources().await?.list().await?, text)?;
        let unknown = || {
            Failure::new(format!(
                "`{text}` is neither the name of a stack nor a branch with a preview"
            ))
            .hint("see `orc ls` and `orc git ls`")
        };
        global.project_name = Some(preview.ok_or_else(unknown)?);
    }
    Ok(())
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
        Command::Webhook(args) => webhook::run(args, &mut connect().await?, global, output).await,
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

/// Returns the source with this name, to change what its previews get.
async fn find_for_previews(sources: &mut Sources, name: &str) -> Outcome<SourceView> {
    let view = find(sources, name).await?;
    match &view.preview {
        None => Ok(view),
        Some(preview) => Err(Failure::new(format!("`{name}` is a preview"))
            .hint(format!("name its source, `{}`", preview.source))),
    }
}

fn unknown_source(name: &str) -> Failure {
    // Only a branch can have a slash in its name.
    match name.contains('/') {
        true => Failure::new(format!("there is no source or preview for `{name}`"))
            .hint("see `orc git ls`; if you have just pushed the branch, sync its source first"),
        false => Failure::new(format!("there is no source `{name}`")).hint("see `orc git ls`"),
    }
}
