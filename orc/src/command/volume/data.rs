//! `orc volume move`, `export`, `import` and `forget`: the commands for the data in volumes.

use std::fs::File;
use std::io::{self, IsTerminal, Write};
use std::path::{Path, PathBuf};

use client::Client;
use client::cluster::{Bundle, DataAction, NodeId, Place, VolumeName};
use client::failure::{Context, Failure, Outcome};
use client::ops::volume;

use crate::command::resource::check_name;
use crate::output::{Output, raw};

/// Commands for the data in volumes.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Move a volume and its services to another node; they stop only for the last changes
    #[command(alias = "mv")]
    Move {
        /// The node to take it from, if several have a copy
        #[arg(long, value_name = "NODE")]
        from: Option<String>,
        /// Name of the volume
        volume: String,
        /// Name or id of the new node
        node: String,
    },
    /// Write the files of a volume as a tar archive
    Export {
        /// Write to this file instead of standard output
        #[arg(short, long, value_name = "FILE")]
        output: Option<PathBuf>,
        /// The node to take it from, if several have a copy
        #[arg(long)]
        node: Option<String>,
        /// Name of the volume
        volume: String,
    },
    /// Fill a new or empty volume from a tar archive, which may be compressed with gzip or zstd
    Import {
        /// Read this file instead of standard input
        #[arg(short, long, value_name = "FILE", conflicts_with = "file")]
        input: Option<PathBuf>,
        /// The node that gets the data [default: that of the volume, or this one]
        #[arg(long)]
        node: Option<String>,
        /// Delete the files that the volume has, once the archive is complete
        #[arg(long)]
        replace: bool,
        /// Name of the volume
        volume: String,
        /// The same as `--input`
        file: Option<PathBuf>,
    },
    /// Let services start without their data, which stays where it is
    Forget {
        /// A volume, or a path from `orc volume ls --paths`
        place: String,
    },
}

pub(super) async fn run(command: &Command, client: &mut Client, output: &Output) -> Outcome {
    match command {
        Command::Move { from, volume, node } => {
            let (from, to) = (
                client.named_node(from.as_deref()).await?,
                client.named_node(Some(node)).await?,
            );
            volume::move_volume(client, volume, from, to, output)
                .await
                .map(drop)
        }
        Command::Export {
            output: file,
            node,
            volume,
        } => {
            let node = client.named_node(node.as_deref()).await?;
            export(
                client,
                volume,
                node,
                file.as_deref().filter(|path| *path != "-"),
                output,
            )
            .await
        }
        Command::Import {
            input,
            node,
            replace,
            volume,
            file,
        } => {
            check_name("volume", volume)?;
            let node = client.named_node(node.as_deref()).await?;
            let archive: Box<dyn tokio::io::AsyncRead + Unpin> =
                match input.as_ref().or(file.as_ref()).filter(|path| *path != "-") {
                    Some(path) => Box::new(
                        tokio::fs::File::open(path)
                            .await
                            .doing(|| format!("cannot open `{}`", path.display()))?,
                    ),
                    None if io::stdin().is_terminal() => {
                        return Err(Failure::new("cannot read an archive from the terminal")
                            .hint("name its file with `--input`"));
                    }
                    None => Box::new(tokio::io::stdin()),
                };
            volume::import(client, volume, node, *replace, archive, output).await
        }
        Command::Forget { place } => {
            // Lists show the path on the disk, and messages the short form.
            let stored = Path::new(place).strip_prefix(client.data_dir().join("volumes"));
            let short = stored.map_or(place.clone(), |path| {
                path.to_string_lossy()
                    .replacen(&format!("/_data/{}", Bundle::ROOT), "", 1)
            });
            client
                .change_data(DataAction::Forget(Place::parse(&short)))
                .await?;
            output.note(&format!(
                "services can start without `{place}` now; no file was deleted"
            ));
            Ok(())
        }
    }
}

async fn export(
    client: &mut Client,
    name: &str,
    node: Option<NodeId>,
    file: Option<&Path>,
    output: &Output,
) -> Outcome {
    let Some(path) = file else {
        if io::stdout().is_terminal() {
            return Err(Failure::new("refusing to write an archive to the terminal")
                .hint("write it to a file with `--output`"));
        }
        raw::reserve_stdout();
        let write = |data: &[u8]| {
            raw::stdout(data);
            Ok(())
        };
        return volume::export(client, name, node, write, output).await;
    };
    let doing = || format!("cannot write `{}`", path.display());
    if path.symlink_metadata().is_ok_and(|found| !found.is_file()) {
        let mut device = File::create(path).doing(doing)?;
        return volume::export(client, name, node, |data| device.write_all(data), output).await;
    }
    // A failure must not destroy an earlier archive.
    let mut new =
        tempfile::NamedTempFile::new_in(Path::new(".").join(path).parent().unwrap_or(path))
            .doing(doing)?;
    tokio::select! {
        exported = volume::export(client, name, node, |data| new.write_all(data), output) => exported?,
        _ = tokio::signal::ctrl_c() => return Err(Failure::Exit(130)),
    }
    new.as_file().sync_all().doing(doing)?;
    new.persist(path).map(drop).doing(doing)
}

/// Removes the copies that one node has.
pub(super) async fn discard(
    client: &mut Client,
    names: &[String],
    node: NodeId,
    output: &Output,
) -> Outcome {
    for name in names {
        let discarded = client
            .change_data(DataAction::Discard(VolumeName(name.clone()), node))
            .await;
        discarded.map_err(|failure| failure.while_doing(&format!("cannot remove `{name}`")))?;
        output.line(name);
    }
    Ok(())
}
