//! `orc export`: saves a container's files as an archive.

use std::io::IsTerminal;
use std::path::PathBuf;

use tokio::io::AsyncWriteExt;

use crate::global::Global;
use crate::output::{Output, raw};
use crate::project;
use client::failure::{Context, Failure, Outcome};
use client::pick;

/// Flags of `orc export`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Replica number, if the service has several replicas
    #[arg(long, value_name = "NUMBER")]
    index: Option<u32>,
    /// File to write [default: standard output]
    #[arg(short, long, value_name = "FILE")]
    output: Option<PathBuf>,
    /// Service whose container to export
    service: String,
}

/// Writes the archive, without the volumes and other mounts of the container.
pub(crate) async fn run(args: &Args, global: &Global, output: &Output) -> Outcome {
    if !global.dry_run {
        refuse_terminal(args.output.as_ref())?;
    }
    let stack = project::stack(global, output).await?;
    let mut client = global.connect().await?;
    let view = client.project(&stack.name).await?;
    let task = pick::container(&stack, view.as_ref(), &args.service, args.index)?;
    if global.dry_run {
        output.line(&format!("export  {}", task.container_name));
        return Ok(());
    }
    let id = task.task.id.to_string();
    let stream = client.at(task).await?.export(&id).await?;
    write_archive(stream, args.output.as_ref(), "cannot export the container").await
}

/// Fails if an archive without a file would be written to the terminal.
pub(super) fn refuse_terminal(path: Option<&PathBuf>) -> Outcome {
    if path.is_none() && std::io::stdout().is_terminal() {
        return Err(Failure::new("refusing to write an archive to the terminal")
            .hint("write it to a file with `--output`"));
    }
    Ok(())
}

/// Writes an archive to a file, or to standard output.
pub(super) async fn write_archive(
    mut stream: tonic::Streaming<client::api::node::ImageBytes>,
    path: Option<&PathBuf>,
    doing: &str,
) -> Outcome {
    let mut file = match path {
        Some(path) => {
            let created = tokio::fs::File::create(path).await;
            Some(created.doing(|| format!("cannot write `{}`", path.display()))?)
        }
        None => None,
    };
    let failed = |status: tonic::Status| client::refusal(doing, &status);
    while let Some(part) = stream.message().await.map_err(failed)? {
        match &mut file {
            Some(file) => file
                .write_all(&part.data)
                .await
                .doing(|| "cannot write the archive".to_owned())?,
            None => raw::stdout(&part.data),
        }
    }
    match &mut file {
        Some(file) => file
            .flush()
            .await
            .doing(|| "cannot write the archive".to_owned()),
        None => Ok(()),
    }
}
