//! `orc volume`: volumes of all stacks, and those that users create by hand.

pub(crate) mod data;
pub(super) mod list;

use client::cluster::view::VolumeView;
use client::cluster::{ResourceAction, VolumeName, VolumeSpec, compose_spec};

use super::resource::{self, Filter};
use crate::global::Global;
use crate::output::Output;
use crate::output::form::Form;
use client::Client;
use client::failure::{Failure, Outcome};
use client::ops::trash::Deletion;
use client::status::watch::StackWatch;
use list::{as_resource, details, labels, list, name};

/// Docker's label for volumes that were created without a name.
const ANONYMOUS: &str = "com.docker.volume.anonymous";

/// Commands for volumes.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Create a volume that does not belong to a stack
    Create {
        /// Volume driver
        #[arg(short, long, default_value = "local", value_parser = ["local"])]
        driver: String,
        /// Add a label
        #[arg(long, value_name = "NAME=VALUE")]
        label: Vec<String>,
        /// Set a driver option
        ///
        /// Use `type=`, `device=` and `o=` to back the volume with a host directory, a tmpfs, or an
        /// NFS or CIFS share.
        #[arg(short, long, value_name = "NAME=VALUE")]
        opt: Vec<String>,
        /// Name of the volume [default: a random name]
        volume: Option<String>,
    },
    /// List volumes
    #[command(alias = "list")]
    Ls {
        /// Only print volume names
        #[arg(short, long)]
        quiet: bool,
        /// List writable bind mounts and where their data is stored, instead of volumes
        #[arg(long, conflicts_with_all = ["quiet", "filter"])]
        paths: bool,
        /// Filter volumes by `name=`, `driver=`, `label=` or `dangling=true`
        #[arg(short, long, value_name = "KEY=VALUE", value_parser = Filter::parse)]
        filter: Vec<Filter>,
        #[command(flatten)]
        format: Form,
    },
    /// Show details of volumes as JSON
    Inspect {
        /// Output format: `json`, `jsonl`, or a Go template such as `{{.Mountpoint}}`
        #[arg(short, long, value_name = "FORMAT", default_value = "json", value_parser = Form::parse)]
        format: Form,
        /// Volumes to inspect
        #[arg(required = true)]
        volumes: Vec<String>,
    },
    /// Remove unused volumes, and move their data to the trash
    #[command(alias = "remove")]
    Rm {
        /// Only remove the volume's copy on this node
        #[arg(long, conflicts_with = "force")]
        node: Option<String>,
        /// Do not fail if a volume does not exist
        #[arg(short, long)]
        force: bool,
        /// Delete the data permanently, instead of moving it to the trash
        #[arg(long, conflicts_with = "node")]
        purge: bool,
        /// Volumes to remove
        #[arg(required = true)]
        volumes: Vec<String>,
    },
    /// Remove all unused anonymous volumes, and move their data to the trash
    Prune {
        /// Also remove unused named volumes
        #[arg(short, long)]
        all: bool,
        /// Do not ask for confirmation
        #[arg(short, long)]
        force: bool,
        /// Delete the data permanently, instead of moving it to the trash
        #[arg(long)]
        purge: bool,
        /// Only remove volumes that match `label=`, `label!=` or `until=`
        #[arg(long, value_name = "KEY=VALUE", value_parser = Filter::parse_prune)]
        filter: Vec<Filter>,
    },
    #[command(flatten)]
    Data(data::Command),
}

/// Runs the subcommand.
pub(crate) async fn run(command: &Command, global: &Global, output: &Output) -> Outcome {
    let mut client = global.connect().await?;
    match command {
        Command::Create {
            driver,
            label,
            opt,
            volume,
        } => {
            let compose = compose_spec::Volume {
                driver: Some(driver.clone()),
                driver_opts: resource::pairs(opt),
                labels: resource::pairs(label),
                ..compose_spec::Volume::default()
            };
            create(&mut client, volume.as_deref(), compose, output).await
        }
        Command::Ls {
            quiet,
            paths,
            filter,
            format,
        } => {
            let mut resources = client.resources().await?;
            client.warn_if_stale(output);
            if *paths {
                let (table, objects) = list::paths(&resources, client.data_dir(), |_| true);
                return format.listing(&objects, &table, output);
            }
            let passes = |view: &VolumeView| resource::passes(filter, &as_resource(view));
            resources.volumes.retain(passes);
            list(&resources, *quiet, format, client.data_dir(), output)
        }
        Command::Inspect { format, volumes } => {
            let all = client.resources().await?;
            let (found, result) = resource::find("volume", volumes, &all.volumes, name, output);
            let describe = |view| details(view, &all, client.data_dir());
            let objects = Vec::from_iter(found.into_iter().map(describe));
            format.details(&objects, output).and(result)
        }
        Command::Data(command) => data::run(command, &mut client, output).await,
        Command::Rm {
            node,
            force,
            purge,
            volumes,
        } => {
            if let Some(node) = client.named_node(node.as_deref()).await? {
                return data::discard(&mut client, volumes, node, output).await;
            }
            let names = match force {
                true => existing(&mut client, volumes).await?,
                false => volumes.clone(),
            };
            remove(&mut client, &names, *purge, output).await
        }
        Command::Prune {
            all,
            force,
            purge,
            filter,
        } => {
            let names = unused(&mut client, *all, filter, output).await?;
            prune(&mut client, &names, (*force, *purge), global, output).await
        }
    }
}

async fn prune(
    client: &mut Client,
    names: &[String],
    (force, purges): (bool, bool),
    global: &Global,
    output: &Output,
) -> Outcome {
    if global.dry_run {
        names
            .iter()
            .for_each(|name| output.line(&format!("remove  volume {name}")));
        return Ok(());
    }
    if !force && !names.is_empty() {
        global.confirm(&format!("Remove `{}`?", names.join("`, `")))?;
    }
    remove(client, names, purges, output).await
}

async fn existing(client: &mut Client, names: &[String]) -> Outcome<Vec<String>> {
    let all = client.resources().await?.volumes;
    let exists = |wanted: &&String| all.iter().any(|view| name(view) == *wanted);
    Ok(names.iter().filter(exists).cloned().collect())
}

async fn create(
    client: &mut Client,
    name: Option<&str>,
    mut compose: compose_spec::Volume,
    output: &Output,
) -> Outcome {
    let name = match name {
        Some(name) => {
            resource::check_name("volume", name)?;
            name.to_owned()
        }
        None => {
            compose.labels.insert(ANONYMOUS.to_owned(), String::new());
            super::run::random_suffix()?
        }
    };
    let spec = VolumeSpec {
        name: VolumeName(name.clone()),
        compose,
    };
    spec.device().map_err(Failure::new)?;
    let doing = format!("cannot create volume `{name}`");
    client
        .set_resource(&ResourceAction::CreateVolume(Box::new(spec)), &doing)
        .await?;
    output.line(&name);
    Ok(())
}

/// Returns the names of the volumes that `prune` removes.
pub(super) async fn unused(
    client: &mut Client,
    all: bool,
    filter: &[Filter],
    output: &Output,
) -> Outcome<Vec<String>> {
    let mut unused = client.resources().await?.volumes;
    unused.retain(|view| view.users.is_empty() && !view.volume.removing);
    unused.retain(|view| resource::passes(filter, &as_resource(view)));
    let named = |view: &VolumeView| !labels(view).contains_key(ANONYMOUS);
    let kept = unused
        .iter()
        .filter(|view| !all && named(view))
        .map(|view| format!("`{}`", name(view)));
    let kept = kept.collect::<Vec<_>>().join(", ");
    unused.retain(|view| all || !named(view));
    let names: Vec<String> = unused
        .into_iter()
        .map(|view| view.volume.spec.name.0)
        .collect();
    if !kept.is_empty() {
        output.note(&format!(
            "kept because of their names: {kept}; remove them with `--all`"
        ));
    } else if names.is_empty() {
        output.note("no unused volumes");
    }
    Ok(names)
}

pub(super) async fn remove(
    client: &mut Client,
    names: &[String],
    purges: bool,
    output: &Output,
) -> Outcome {
    let action = |name: &str| ResourceAction::RemoveVolume(VolumeName(name.to_owned()));
    let is_there = |watch: &StackWatch, name: &str| {
        watch
            .view()
            .is_some_and(|view| view.volumes.contains_key(&VolumeName(name.to_owned())))
    };
    let deletion = Deletion::begin(client).await?;
    let volumes = deletion.volumes(|view| names.contains(&view.volume.spec.name.0));
    let removed = resource::remove(client, names, (action, is_there), output).await;
    match removed {
        // Some volumes were refused, and the others are gone.
        Ok(()) | Err(Failure::Exit(_)) => deletion
            .finish(client, &volumes, purges, output)
            .await
            .and(removed),
        Err(_) => removed,
    }
}
