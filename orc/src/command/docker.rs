//! `orc docker`: points Docker's clients at the engine, and decides what services may do with that API.

pub(crate) mod contexts;
mod link;

use client::Site;
use client::cluster::{ResourceAction, ServiceKey, StackName};
use client::docker::daemon::Daemon;
use client::engine::backend;
use client::engine::dirs::Dirs;
use client::failure::{Context, Outcome};

use crate::global::Global;
use crate::output::Output;
use crate::project;

/// The subcommands of `orc docker`.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Print the shell command that points Docker clients at orc
    ///
    /// Apply it with `eval "$(orc docker env)"`. Docker clients cannot start the engine, so after
    /// this command the engine keeps running when it is idle.
    Env {
        /// Print the command that unsets `DOCKER_HOST`, and let an idle engine exit again
        #[arg(short, long)]
        unset: bool,
    },
    /// Make `docker compose` and `docker-compose` run orc
    ///
    /// This creates two symbolic links to orc: Docker's `compose` plugin for your user, and the
    /// command `docker-compose`. A file that is already in either place is renamed, and
    /// `orc docker unlink` restores it.
    ///
    /// orc then lists the projects that still run in Docker, and offers to point the other `docker`
    /// commands at orc as well, with a Docker context.
    Link(link::Args),
    /// Undo `orc docker link`
    Unlink(link::Args),
    /// Give a service that mounts the Docker socket full Docker API access
    ///
    /// Full access is equivalent to root on the service's node.
    Grant {
        /// Service to give full access to
        service: String,
    },
    /// Limit a service to read-only Docker API access again
    Revoke {
        /// Service to revoke full access from
        service: String,
    },
}

pub(crate) async fn run(command: &Command, global: &Global, output: &Output) -> Outcome {
    match command {
        Command::Env { unset } => env(*unset, global, output).await,
        Command::Link(args) => link::link(args, global, output).await,
        Command::Unlink(args) => link::unlink(args, global, output).await,
        Command::Grant { service } => grant(service, true, global, output).await,
        Command::Revoke { service } => grant(service, false, global, output).await,
    }
}

async fn env(unset: bool, global: &Global, output: &Output) -> Outcome {
    let dirs = global.local_dirs("docker env")?;
    if unset {
        release_api(&dirs)?;
        output.line("unset DOCKER_HOST");
        return Ok(());
    }
    serve_api(&dirs, output).await?;
    let socket = dirs
        .docker_socket()
        .display()
        .to_string()
        .replace('\'', r"'\''");
    output.line(&format!("export DOCKER_HOST='unix://{socket}'"));
    Ok(())
}

/// Starts the engine, and keeps it running while it is idle, because Docker clients cannot start it.
async fn serve_api(dirs: &Dirs, output: &Output) -> Outcome {
    let mut client = Site::local(dirs.clone()).connect().await?;
    client.restart_if_outdated(output).await?;
    let marker = dirs.docker_api_in_use();
    std::fs::create_dir_all(dirs.docker_api())
        .and_then(|()| std::fs::write(&marker, ""))
        .doing(|| format!("cannot change `{}`", marker.display()))
}

/// Lets an idle engine exit again.
fn release_api(dirs: &Dirs) -> Outcome {
    let marker = dirs.docker_api_in_use();
    match marker.exists() {
        true => {
            std::fs::remove_file(&marker).doing(|| format!("cannot change `{}`", marker.display()))
        }
        false => Ok(()),
    }
}

/// A project that runs in Docker, on the host of orc's engine.
pub(crate) struct InDocker {
    pub(crate) name: String,
    /// How to import the project, or stop it in Docker.
    pub(crate) hint: String,
}

/// Returns the project of a command if Docker runs it.
pub(crate) async fn project_in_docker(global: &Global, output: &Output) -> Option<InDocker> {
    let daemon = Daemon::find(global.site().ok()?.dirs()?)?;
    let name = project::stack_name(global).await?;
    daemon.projects(Some(&name), output).await.pop()?;
    let hint = daemon.import_or_stop_hint(&name);
    Some(InDocker { name, hint })
}

pub(super) async fn warn_of_project_in_docker(global: &Global, output: &Output) -> Outcome {
    if let Some(InDocker { name, hint }) = project_in_docker(global, output).await {
        output.warning(&format!(
            "Docker runs project `{name}`, and this command does not change it there; {hint}"
        ));
    }
    Ok(())
}

async fn grant(service: &str, is_full: bool, global: &Global, output: &Output) -> Outcome {
    let key = ServiceKey::new(
        &StackName(project::existing_stack(global, output).await?.name),
        service,
    );
    let mut client = global.connect().await?;
    let doing = format!("cannot change the access of `{service}`");
    client
        .set_resource(
            &ResourceAction::GrantDockerApi(key.clone(), is_full),
            &doing,
        )
        .await?;
    let stack = client.stack(&key.stack.0).await?;
    let view = stack.as_ref().and_then(|stack| stack.services.get(service));
    let has_attribute = view.is_some_and(|view| view.spec.compose.use_api_socket);
    match is_full {
        _ if view.is_some_and(client::docker::access::has_real_socket) => output.warning(&format!(
            "`{service}` has the socket of a real Docker, with full access; levels apply only to a mount of `{}`", client::cluster::OWN_SOCKET
        )),
        true => output.note(&format!(
            "`{service}` has full access to Docker's API, until `orc docker revoke {service}`"
        )),
        false if has_attribute => output.warning(&format!(
            "`{service}` keeps full access, because its file has `use_api_socket: true`"
        )),
        false => output.note(&format!("`{service}` has read-only access to Docker's API")),
    }
    Ok(())
}

/// Shows the back end of the engine, or sets it.
pub(crate) async fn backend(name: Option<&str>, dirs: &Dirs, output: &Output) -> Outcome {
    if let Some(name) = name {
        let daemon = match name {
            "docker" => Some(Daemon::connect(dirs).await?),
            _ => None,
        };
        backend::set(dirs, daemon.as_ref().map(|daemon| daemon.socket.as_path()))?;
        // A node of a cluster must not stay away.
        Site::local(dirs.clone()).connect().await?;
    }
    output.line(&backend::docker_socket(dirs)?.map_or_else(
        || "native".to_owned(),
        |socket| format!("docker (unix://{})", socket.display()),
    ));
    Ok(())
}
