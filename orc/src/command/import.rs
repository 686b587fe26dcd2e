//! `orc import`: takes a project over from another program.

use client::failure::Outcome;
use tokio::signal::unix::{SignalKind, signal};

use crate::global::Global;
use crate::output::Output;
use crate::project;

/// The subcommands of `orc import`.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Migrate this Compose project from Docker, with its images and volumes
    ///
    /// orc copies the images, stops the Docker containers, copies the volumes, starts the stack and
    /// waits until it is healthy. Nothing in Docker is deleted. If a step fails, orc starts the
    /// Docker containers again.
    Docker {
        /// Overwrite volumes that already exist in orc, such as from an earlier attempt
        #[arg(long)]
        replace: bool,
    },
}

pub(crate) async fn run(
    Command::Docker { replace }: &Command,
    global: &Global,
    output: &Output,
) -> Outcome {
    let dirs = global.local_dirs("import")?;
    // A closed terminal must not leave both copies of the project stopped.
    let interrupted = async {
        let kinds = [
            SignalKind::interrupt(),
            SignalKind::terminate(),
            SignalKind::hangup(),
        ];
        match kinds.map(signal) {
            [Ok(mut interrupt), Ok(mut terminate), Ok(mut hangup)] => tokio::select! {
                _ = interrupt.recv() => {}
                _ = terminate.recv() => {}
                _ = hangup.recv() => {}
            },
            _ => std::future::pending().await,
        }
    };
    let request = project::request(global, &[])?;
    client::ops::import::from_docker(&dirs, &request, *replace, interrupted, output).await?;
    if *replace {
        output.note("to get replaced data back, see `orc trash ls`");
    }
    Ok(())
}
