//! `orc cp`: copies files to or from a service's containers. Both directions transfer archives.

use std::path::{Path, PathBuf};

use client::api::chunks::{ChunkReader, ChunkWriter};
use client::api::node::copy_part::Kind;
use client::api::node::{CopyPart, CopyReplace, CopyRequest, CopyTarget, ImageBytes};
use client::cluster::view::{StackView, TaskView};
use images::is_content_path;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use crate::global::Global;
use crate::local;
use crate::output::{Output, raw};
use crate::project::{self, Stack};
use client::Client;
use client::failure::{Context, Failure, Outcome};
use client::pick;
use client::status::nodes::Nodes;

/// Flags of `orc cp`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Also copy into containers created by `orc run`
    #[arg(long)]
    all: bool,
    /// Also preserve file ownership when copying to the host, which requires root
    #[arg(short, long)]
    archive: bool,
    /// Follow the source if it is a symbolic link
    #[arg(short = 'L', long)]
    follow_link: bool,
    /// Replica number [default: copy from the first replica, or into all replicas]
    #[arg(long, value_name = "NUMBER", conflicts_with = "all")]
    index: Option<u32>,
    /// `SERVICE:PATH`, a host path, or `-` for a tar archive on standard input
    source: String,
    /// `SERVICE:PATH`, a host path, or `-` for a tar archive on standard output
    destination: String,
}

/// Messages that are buffered while they are sent.
const QUEUE: usize = 16;

/// Copies files between the host and containers.
pub(crate) async fn run(args: &Args, global: &Global, output: &Output) -> Outcome {
    let stack = project::existing_stack(global, output).await?;
    let mut client = global.connect().await?;
    let view = client.project(&stack.name).await?;
    match (
        container_path(&args.source),
        container_path(&args.destination),
    ) {
        (Some((service, path)), None) => {
            let task = pick::container(&stack, view.as_ref(), service, args.index)?;
            if global.dry_run {
                output.line(&format!(
                    "copy  {}:{path} to {}",
                    task.container_name, args.destination
                ));
                return Ok(());
            }
            copy_out(&mut client.at(task).await?, task, path, args).await
        }
        (None, Some((service, path))) => {
            let tasks = targets(&stack, view.as_ref(), service, args)?;
            let nodes = Nodes::of(&client, tasks.iter().copied()).await;
            for task in &tasks {
                let Some(mut client) = nodes.client(task) else {
                    continue;
                };
                if global.dry_run {
                    output.line(&format!(
                        "copy  {} to {}:{path}",
                        args.source, task.container_name
                    ));
                    continue;
                }
                copy_in(&mut client, task, path, args).await?;
                output.note(&format!(
                    "{} copied to {}:{path}",
                    args.source, task.container_name
                ));
            }
            output.missing(&nodes.failures_of("cannot copy to", tasks))
        }
        (None, None) => Err(Failure::new("neither path is in a container")
            .hint("write `SERVICE:PATH` for a path in a container")),
        (Some(_), Some(_)) => Err(Failure::new("copying between containers is not supported")
            .hint("use a pipe: `orc cp A:/x - | orc cp - B:/`")),
    }
}

/// Splits `SERVICE:PATH`. A path on the host may contain a colon after a slash.
fn container_path(text: &str) -> Option<(&str, &str)> {
    let (service, path) = text.split_once(':')?;
    (!service.is_empty() && !service.contains('/') && !service.starts_with('.'))
        .then_some((service, path))
}

/// Returns all containers of a service, as docker compose does, or the selected one.
fn targets<'a>(
    stack: &Stack,
    view: Option<&'a StackView>,
    service: &str,
    args: &Args,
) -> Outcome<Vec<&'a TaskView>> {
    let is_service = view.is_some_and(|view| view.services.contains_key(service));
    if args.index.is_some() || !(args.all || is_service) {
        return Ok(vec![pick::container(stack, view, service, args.index)?]);
    }
    let names = [service.to_owned()];
    let found = match args.all {
        true => pick::with_one_offs(stack, view, &names)?,
        false => pick::services(stack, view, &names)?,
    };
    let tasks = found
        .into_iter()
        .flat_map(|(_, service)| service.tasks.values());
    let tasks: Vec<_> = tasks
        .filter(|task| task.task.container().is_some())
        .collect();
    match tasks.len() {
        0 => Err(
            Failure::new(format!("service `{service}` has no container"))
                .hint(format!("run `orc why {service}` to find out why")),
        ),
        2.. if args.source == "-" => Err(Failure::new("standard input can be read only once")
            .hint("choose a replica with `--index`")),
        _ => Ok(tasks),
    }
}

async fn copy_out(client: &mut Client, task: &TaskView, path: &str, args: &Args) -> Outcome {
    let doing = || format!("cannot copy `{}`", args.source);
    let request = CopyRequest {
        task: task.task.id.to_string(),
        path: path.to_owned(),
        follow: args.follow_link,
    };
    let mut stream = client.copy_out(request).await?;
    let failed = |status: tonic::Status| client::refusal(&doing(), &status);
    if args.destination == "-" {
        while let Some(ImageBytes { data }) = stream.message().await.map_err(failed)? {
            raw::stdout(&data);
        }
        return Ok(());
    }
    let (bytes, receiver) = mpsc::channel(QUEUE);
    let (content, to) = (
        is_content_path(Path::new(path)),
        absolute(&args.destination)?,
    );
    // As with `cp -a`, only root can keep the owners.
    let (uid, gid) = (rustix::process::geteuid(), rustix::process::getegid());
    let owner = (!args.archive || !uid.is_root()).then_some((uid.as_raw(), gid.as_raw()));
    let unpacking = host_ops::task::spawn_blocking(move || {
        local::unpack(&to, content, owner, ChunkReader::new(receiver))
    });
    let mut sent = Ok(());
    loop {
        match stream.message().await {
            Ok(Some(ImageBytes { data })) => {
                if bytes.send(data).await.is_err() {
                    // Unpacking has failed; `unpacked` below contains the reason.
                    break;
                }
            }
            Ok(None) => break,
            Err(status) => {
                sent = Err(failed(status));
                break;
            }
        }
    }
    drop(bytes);
    let unpacked = unpacking.await.doing(doing)?;
    sent?;
    unpacked.doing(doing)
}

async fn copy_in(client: &mut Client, task: &TaskView, path: &str, args: &Args) -> Outcome {
    let doing = || format!("cannot copy `{}`", args.source);
    let from_pipe = args.source == "-";
    let source = if from_pipe {
        PathBuf::new()
    } else {
        absolute(&args.source)?
    };
    let target = CopyTarget {
        task: task.task.id.to_string(),
        path: path.to_owned(),
        content: from_pipe || is_content_path(Path::new(&args.source)),
        keep_owner: true,
        replace: CopyReplace::SameKind.into(),
        ..CopyTarget::default()
    };
    let (parts, receiver) = mpsc::channel(QUEUE);
    // The channel is new and has room.
    let _ = parts.try_send(CopyPart {
        kind: Some(Kind::Target(target)),
    });
    let follow = args.follow_link;
    let packed = host_ops::task::spawn_blocking(move || {
        let mut sink = ChunkWriter::new(parts, |data| CopyPart {
            kind: Some(Kind::Data(data)),
        });
        if from_pipe {
            std::io::copy(&mut std::io::stdin().lock(), &mut sink)
                .doing(|| "cannot read the archive".to_owned())?;
        } else {
            local::pack(&source, follow, &mut sink)
                .doing(|| format!("cannot copy `{}`", source.display()))?;
        }
        std::io::Write::flush(&mut sink).doing(|| "cannot send the archive".to_owned())
    });
    let copied = client.copy_in(ReceiverStream::new(receiver)).await;
    let packed = packed.await.doing(doing)?;
    // If the engine failed, this side sees a broken pipe. The reply of the engine contains the reason.
    match copied {
        Err(failure) if packed.is_ok() => Err(failure),
        Err(failure) if matches!(&packed, Err(Failure::Problem(p)) if p.causes.iter().any(|c| c.contains("pipe"))) => {
            Err(failure)
        }
        _ => packed,
    }
}

/// Returns the absolute form of a path on the host. The end is kept, because a final `/` or `/.` has a meaning.
fn absolute(path: &str) -> Outcome<PathBuf> {
    let here = std::env::current_dir().doing(|| "cannot find the current directory".to_owned())?;
    // `join` keeps the end of the path.
    Ok(here.join(path))
}

#[cfg(test)]
mod tests {
    use super::container_path;

    #[test]
    fn paths_in_containers_start_with_a_service() {
        let check = |text: &str, expect: Option<(&str, &str)>| {
            assert_eq!(container_path(text), expect, "{text}")
        };
        check("web:/etc/hosts", Some(("web", "/etc/hosts")));
        check("web:etc", Some(("web", "etc")));
        check("./a:b", None);
        check("/a:b", None);
        check("a", None);
        check("-", None);
        check(":/x", None);
    }
}
