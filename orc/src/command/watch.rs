//! `orc watch` and `orc up --watch`: update containers when files change.

use std::time::Duration;

use anstyle::AnsiColor;
use client::Client;
use client::failure::{Failure, Outcome};
use client::ops::develop::{Event, Options, Step, Watched};
use client::ops::images::BuildPolicy;
use client::ops::up::{self, Up};
use compose_spec::LoadRequest;

use crate::global::Global;
use crate::output::{Output, paint};
use crate::project;

/// Flags of `orc watch`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Do not build and start the services before watching
    #[arg(long)]
    no_up: bool,
    /// Remove old images that no rollback needs
    #[arg(long, num_args = 0..=1, require_equals = true, default_value = "true", default_missing_value = "true", action = clap::ArgAction::Set)]
    prune: bool,
    /// Do not show build output
    #[arg(long)]
    quiet: bool,
    /// Services to watch [default: all that have `develop.watch`]
    services: Vec<String>,
}

/// Starts the services, and watches until Ctrl-C. The containers keep running.
pub(crate) async fn run(args: &Args, global: &Global, output: &Output) -> Outcome {
    let mut options = up::Options {
        services: args.services.clone(),
        dry_run: global.dry_run || args.no_up,
        ..up::Options::default()
    };
    (options.images.build, options.images.quiet_build) = (BuildPolicy::Always, args.quiet);
    let (to_load, site) = (project::request(global, &args.services)?, global.site()?);
    let (mut request, loaded) = up::load(site, &to_load, &options, |_| Ok(()), output).await?;
    let watched = Watched::start(&loaded, &options, output)?;
    if global.dry_run {
        output.line(&format!(
            "watch  {}",
            Vec::from_iter(watched.services()).join(", ")
        ));
        return Ok(());
    }
    if !args.no_up {
        let mut up = Up::prepare(site, &mut request, &loaded, &options, output).await?;
        up.apply(&request, output).await?;
        // The next change may be the fix for a service that fails.
        if let Err(failure) = up.wait(&up.condition(&request.put, &options), output).await {
            output.failure(&failure);
        }
    }
    let (client, options) = (
        site.connect().await?,
        Options {
            up: options,
            prune: args.prune,
        },
    );
    if client
        .clone()
        .stack(&request.put.spec.name.0)
        .await?
        .is_none_or(|view| view.services.is_empty())
    {
        return Err(
            Failure::new(format!("stack `{}` is not running", request.put.spec.name))
                .hint("leave out `--no-up`"),
        );
    }
    tokio::select! {
        biased;
        _ = tokio::signal::ctrl_c() => {
            output.note_after_key("stopped watching; the containers keep running");
            Ok(())
        }
        ended = follow(watched, client, &to_load, &options, output) => ended,
    }
}

/// Acts on changes, and prints a line for each step.
pub(super) async fn follow(
    watched: Watched,
    client: Client,
    to_load: &LoadRequest,
    options: &Options,
    output: &Output,
) -> Outcome {
    let width = watched.services().map(str::len).max().unwrap_or_default();
    // Scripts wait for these words of Docker Compose.
    output.line(&format!(
        "Watch enabled for {}",
        Vec::from_iter(watched.services()).join(", ")
    ));
    let show = |event: &Event<'_>| {
        let (word, color) = match event.step {
            Step::Synced => ("synced", AnsiColor::Green),
            Step::Removed => ("removed", AnsiColor::Green),
            Step::Restarted => ("restarted", AnsiColor::Green),
            Step::Ran => ("ran", AnsiColor::Green),
            Step::Building => ("building", AnsiColor::Cyan),
            Step::Rebuilt => ("rebuilt", AnsiColor::Green),
            Step::Unchanged => ("unchanged", AnsiColor::Yellow),
            _ => ("failed", AnsiColor::Red),
        };
        let took =
            event
                .took
                .map_or_else(String::new, |took| match took < Duration::from_secs(1) {
                    true => format!("{}ms", took.as_millis()),
                    false => format!("{:.1}s", took.as_secs_f64()),
                });
        let word = paint(&format!("{word:<9}"), color, output.color());
        output.painted_line(
            &format!("{:<width$}   {word} {took:>6}   ", event.service),
            &event.text,
        );
    };
    watched
        .follow(client, to_load, options, output, &show)
        .await?;
    output.note("stopped watching: the stack was removed");
    Ok(())
}
