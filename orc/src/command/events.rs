//! `orc events`: streams the events of a stack's containers.

use std::time::Duration;

use client::cluster::Timestamp;

use super::logs::time;
use crate::global::Global;
use crate::output::Output;
use crate::project;
use client::docker::event::line;
use client::failure::Outcome;
use client::now_ms;
use client::status::container_events::{ContainerEvent, EventTracker};
use client::status::watch::StackWatch;

/// Flags of `orc events`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Print each event as a JSON object
    #[arg(long)]
    json: bool,
    /// Also show past events since a timestamp or a duration before now (`10m`)
    #[arg(long, value_name = "TIME")]
    since: Option<String>,
    /// Stream events until this time
    #[arg(long, value_name = "TIME")]
    until: Option<String>,
    /// Services to show events for [default: all]
    services: Vec<String>,
}

/// Prints events until `--until`, or until the command is interrupted.
pub(crate) async fn run(args: &Args, global: &Global, output: &Output) -> Outcome {
    let since = args
        .since
        .as_deref()
        .map(|text| time(text, "--since"))
        .transpose()?;
    let until = args
        .until
        .as_deref()
        .map(|text| time(text, "--until"))
        .transpose()?;
    let stack = project::existing_stack(global, output).await?;
    let mut client = global.connect().await?;
    let mut watch = StackWatch::open_project(&mut client, &stack.name).await?;
    // Without a file, a name may belong to a service that is yet to be deployed.
    if !stack.declared.is_empty() {
        client::pick::services(&stack, watch.view(), &args.services)?;
    }
    let wanted = |event: &ContainerEvent| {
        let named = args.services.is_empty() || args.services.contains(&event.service);
        named && until.is_none_or(|until| event.at.0 <= until)
    };
    let mut events = EventTracker::default();
    let now = Timestamp(now_ms());
    if let Some(since) = since {
        let past = events.between(None, watch.view(), now).into_iter();
        past.filter(|event| event.at.0 >= since && wanted(event))
            .for_each(|event| output.line(&line(&event, args.json)));
    }
    loop {
        let before = watch.view().cloned();
        let left = until.map(|until| Duration::from_millis(until.saturating_sub(now_ms())));
        tokio::select! {
            changed = watch.changed_with_warnings(output) => changed?,
            () = tokio::time::sleep(left.unwrap_or_default()), if left.is_some() => return Ok(()),
        }
        events
            .between(before.as_ref(), watch.view(), Timestamp(now_ms()))
            .iter()
            .filter(|event| wanted(event))
            .for_each(|event| output.line(&line(event, args.json)));
    }
}
