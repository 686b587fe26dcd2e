//! `orc secret`: secrets and configs for services that declare them as `external`.

use std::path::{Path, PathBuf};

use client::Client;
use client::cluster::view::{FileView, ServiceView};
use client::cluster::{FileKind, ResourceAction, RunState, StoredFile, Timestamp};
use client::convergence::Goal;
use client::failure::{Context, Failure, Outcome};
use client::ops::wait::{self, WaitCondition};
use client::status::watch::StackWatch;
use serde_json::json;

use super::resource;
use crate::global::Global;
use crate::output::Output;
use crate::output::form::Form;
use crate::output::table::Table;
use client::docker::rfc3339;

/// The flags of all subcommands.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Manage configs instead of secrets
    #[arg(long, global = true)]
    config: bool,
    #[command(subcommand)]
    pub(crate) command: Command,
}

/// The subcommands of `orc secret`.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Create a secret from a file or standard input
    #[command(after_help = "\
Examples:
  orc secret create db_password password.txt    Create a secret from a file
  orc secret create api_key < key.txt           Read it from standard input
  orc secret create --config site nginx.conf    Create a config instead")]
    Create {
        /// Name of the secret
        name: String,
        /// File that contains the value; `-` reads standard input
        #[arg(default_value = "-")]
        file: PathBuf,
    },
    /// Replace the content of a secret, and update the services that use it
    Update {
        /// Do not wait for the services to update
        #[arg(short, long)]
        detach: bool,
        /// Name of the secret
        name: String,
        /// File that contains the value; `-` reads standard input
        #[arg(default_value = "-")]
        file: PathBuf,
    },
    /// List secrets; their contents are never shown
    #[command(alias = "list")]
    Ls {
        /// Only print secret names
        #[arg(short, long)]
        quiet: bool,
        #[command(flatten)]
        format: Form,
    },
    /// Remove secrets that no service uses
    #[command(alias = "remove")]
    Rm {
        /// Secrets to remove
        #[arg(required = true)]
        names: Vec<String>,
    },
}

/// Runs the subcommand.
pub(crate) async fn run(args: &Args, global: &Global, output: &Output) -> Outcome {
    let kind = match args.config {
        true => FileKind::Config,
        false => FileKind::Secret,
    };
    let mut client = global.connect().await?;
    match &args.command {
        Command::Create { name, file } => create(&mut client, kind, name, file, output).await,
        Command::Update { detach, name, file } => {
            let content = read(file)?;
            if kind == FileKind::Secret {
                client.check_route_secret(name, &content).await?;
            }
            let (key, file) = (kind.key(name), store(&mut client, &content).await?);
            let action = ResourceAction::UpdateFile {
                key,
                file: file.clone(),
                author: client.site().user_name(),
            };
            let version = client
                .set_resource(&action, &format!("cannot update {kind} `{name}`"))
                .await?;
            output.line(name);
            match detach {
                true => Ok(()),
                false => wait_for_users(&mut client, &file, version, output).await,
            }
        }
        Command::Ls { quiet, format } => {
            let files = client.resources().await?.files;
            client.warn_if_stale(output);
            list(&files, kind, *quiet, format, output)
        }
        Command::Rm { names } => {
            global.confirm_on_terminal(&format!("Delete {kind} `{}`?", names.join("`, `")))?;
            for name in names {
                let action = ResourceAction::RemoveFile(kind.key(name));
                let doing = format!("cannot remove {kind} `{name}`");
                client.set_resource(&action, &doing).await?;
                output.line(name);
            }
            Ok(())
        }
    }
}

async fn create(
    client: &mut Client,
    kind: FileKind,
    name: &str,
    file: &Path,
    output: &Output,
) -> Outcome {
    resource::check_name(&kind.to_string(), name)?;
    let file = store(client, &read(file)?).await?;
    let key = kind.key(name);
    let doing = format!("cannot create {kind} `{name}`");
    client
        .set_resource(&ResourceAction::CreateFile { key, file }, &doing)
        .await?;
    output.line(name);
    Ok(())
}

async fn store(client: &mut Client, content: &[u8]) -> Outcome<StoredFile> {
    Ok(StoredFile {
        digest: client.put_blob(content).await?,
        size: content.len() as u64,
        created_at: Timestamp::default(),
    })
}

/// Shows the update of the running services that have this content, one stack after the other.
async fn wait_for_users(
    client: &mut Client,
    file: &StoredFile,
    version: u64,
    output: &Output,
) -> Outcome {
    let is_user = |service: &ServiceView| {
        service.run == RunState::Started
            && service.spec.external.is_some()
            && service.spec.one_off.is_none()
            && service
                .spec
                .container_digests()
                .any(|digest| digest == file.digest)
    };
    let mut result = Ok(());
    for stack in client.list(None).await? {
        let names = Vec::from_iter(
            stack
                .services
                .iter()
                .filter(|(_, service)| is_user(service))
                .map(|(name, _)| name.clone()),
        );
        if !names.is_empty() {
            output.note(&format!("updating stack `{}`", stack.name));
            let mut watch = StackWatch::open(client, &stack.name.0).await?;
            watch.wait_for_version(version).await?;
            result = result.and(
                wait::until_converged(
                    &mut watch,
                    &WaitCondition::new(names, Goal::Healthy),
                    output,
                    "cannot update all services",
                )
                .await,
            );
        }
    }
    result
}

/// Reads at most one byte more than the engine accepts, so that it explains the limit.
fn read(file: &Path) -> Outcome<Vec<u8>> {
    let limit = client::api::limits::MAX_BLOB_BYTES as u64 + 1;
    let doing = || format!("cannot read `{}`", file.display());
    let content = crate::input::read(file, limit).doing(doing)?;
    match content.is_empty() {
        true => Err(Failure::new(format!("`{}` is empty", file.display()))),
        false => Ok(content),
    }
}

fn list(
    files: &[FileView],
    kind: FileKind,
    quiet: bool,
    format: &Form,
    output: &Output,
) -> Outcome {
    let files = files
        .iter()
        .filter_map(|view| Some((kind.name_in(&view.key)?, view)));
    let files: Vec<_> = files.collect();
    if quiet {
        files.iter().for_each(|(name, _)| output.line(name));
        return Ok(());
    }
    let mut table = Table::new(&["NAME", "SIZE", "CREATED", "USED BY"]);
    let mut rows = Vec::new();
    for (name, view) in files {
        let created = rfc3339(view.file.created_at);
        let users: Vec<_> = view.users.iter().map(ToString::to_string).collect();
        table.row([
            name.to_owned(),
            format!("{} B", view.file.size),
            created.clone(),
            users.join(", "),
        ]);
        rows.push(json!({
            "Name": name, "Size": view.file.size, "CreatedAt": created, "UsedBy": users,
        }));
    }
    format.listing(&rows, &table, output)
}
