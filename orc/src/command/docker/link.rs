//! `orc docker link` and `unlink`: puts orc in the place of Docker Compose, and back.

use std::fs;
use std::io::IsTerminal;
use std::path::{Path, PathBuf};

use client::Site;
use client::cluster::view::StackView;
use client::docker::daemon::Daemon;
use client::engine::dirs::Dirs;
use client::failure::{Context, Failure, Outcome};
use client::project::{docker_config, variable};

use super::contexts;
use crate::global::Global;
use crate::output::Output;

const NAME: &str = "docker-compose";
/// The name of a file that a link has replaced. `docker` would treat a name that starts with `docker-` as a plugin.
const SAVED_NAME: &str = "before-orc.docker-compose";

/// Flags of `orc docker link` and `orc docker unlink`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Directory for the `docker-compose` command [default: `/usr/local/bin` for root, otherwise `~/.local/bin`]
    #[arg(long, value_name = "DIR")]
    bin_dir: Option<PathBuf>,
}

impl Args {
    /// Returns the paths of the plugin and of the command.
    fn links(&self) -> Outcome<[PathBuf; 2]> {
        let plugins = docker_config()
            .ok_or_else(no_home)?
            .with_file_name("cli-plugins");
        let commands = match &self.bin_dir {
            Some(directory) => directory.clone(),
            None if rustix::process::geteuid().is_root() => PathBuf::from("/usr/local/bin"),
            None => Path::new(&variable("HOME").ok_or_else(no_home)?).join(".local/bin"),
        };
        Ok([plugins.join(NAME), commands.join(NAME)])
    }
}

pub(super) fn no_home() -> Failure {
    Failure::new("cannot find your home directory").hint("set `HOME`")
}

/// Returns the first executable with this name in the `PATH`.
fn find_command(name: &str) -> Option<PathBuf> {
    let directories = std::env::var_os("PATH").unwrap_or_default();
    let mut candidates = std::env::split_paths(&directories).map(|directory| directory.join(name));
    candidates.find(|candidate| candidate.is_file())
}

fn exists(path: &Path) -> bool {
    path.symlink_metadata().is_ok()
}

/// Returns whether a path is a link to an orc binary, which may have been moved or removed since.
fn is_link_to_orc(path: &Path, orc: &Path) -> bool {
    fs::read_link(path).is_ok_and(|target| target == orc || target.ends_with("orc"))
}

fn own_binary() -> Outcome<PathBuf> {
    std::env::current_exe().doing(|| "cannot find the orc binary".to_owned())
}

pub(super) async fn link(args: &Args, global: &Global, output: &Output) -> Outcome {
    let dirs = crate::local::dirs(global.data_dir.as_deref())?;
    create_links(args, output)?;
    let daemon = Daemon::find(&dirs);
    if let Some(daemon) = &daemon {
        list_projects(daemon, &dirs, output).await;
    }
    if find_command("docker").is_some() {
        offer_cli(&dirs, global, output).await?;
    }
    match daemon {
        Some(daemon) => output.note(&format!(
            "programs that open `{}` themselves still use Docker",
            daemon.socket.display()
        )),
        None => output.note(
            "programs that ignore Docker's contexts, such as Ansible, need the `DOCKER_HOST` that `orc docker env` prints",
        ),
    }
    Ok(())
}

/// Returns the stacks of this machine's engine. An engine that does not run has none that run.
async fn stacks(dirs: &Dirs) -> Vec<StackView> {
    match Site::local(dirs.clone()).running().await {
        Ok(Some(mut client)) => client.list(None).await.unwrap_or_default(),
        _ => Vec::new(),
    }
}

/// Lists the projects that Docker runs, and the stopped ones that orc does not have yet.
async fn list_projects(daemon: &Daemon, dirs: &Dirs, output: &Output) {
    let stacks = stacks(dirs).await;
    let mut projects = daemon.projects(None, output).await;
    projects
        .retain(|found| found.is_running || stacks.iter().all(|stack| stack.name.0 != found.name));
    let lines = projects.into_iter().map(|project| {
        let place = project.directory.map(|path| format!(" in {path}"));
        let state = if project.is_running {
            "running"
        } else {
            "stopped"
        };
        format!(
            "\n  {}{} ({state})",
            project.name,
            place.unwrap_or_default()
        )
    });
    let lines = String::from_iter(lines);
    if !lines.is_empty() {
        output.warning(&format!(
            "Docker has these projects and their data; move each with `orc import docker`:{lines}"
        ));
    }
}

/// Points the other `docker` commands at orc, if the user agrees.
async fn offer_cli(dirs: &Dirs, global: &Global, output: &Output) -> Outcome {
    let is_switched = contexts::current().is_some_and(|name| contexts::is_orc(&name));
    if !is_switched && !global.yes {
        output
            .note("`docker build`, `docker exec` and the other `docker` commands still use Docker");
        if !std::io::stdin().is_terminal() || !global.ask("Make them use orc, too?")? {
            output.note("to switch them as well, run `orc docker link --yes`");
            return Ok(());
        }
    }
    let was_api_in_use = dirs.docker_api_in_use().exists();
    super::serve_api(dirs, output).await?;
    contexts::switch(&dirs.docker_socket(), was_api_in_use)?;
    output.note(&format!(
        "`docker` now uses orc, through the context `{}`; `orc engine install` keeps it available after a reboot",
        contexts::NAME
    ));
    let own = format!("unix://{}", dirs.docker_socket().display());
    for (name, expected) in [
        ("DOCKER_HOST", own.as_str()),
        ("DOCKER_CONTEXT", contexts::NAME),
    ] {
        if variable(name).is_some_and(|value| value != expected) {
            output.warning(&format!("`{name}` overrides that context; unset it"));
        }
    }
    Ok(())
}

fn create_links(args: &Args, output: &Output) -> Outcome {
    let orc = own_binary()?;
    let [plugin, command] = args.links()?;
    for path in [&plugin, &command] {
        let failed = || format!("cannot create `{}`", path.display());
        let saved = path.with_file_name(SAVED_NAME);
        if is_link_to_orc(path, &orc) {
            fs::remove_file(path).doing(failed)?;
        } else if exists(path) && exists(&saved) {
            let message = format!("both `{}` and `{}` exist", path.display(), saved.display());
            return Err(Failure::new(message).hint("move one of them to another directory"));
        } else if exists(path) {
            fs::rename(path, &saved).doing(failed)?;
            output.note(&format!("kept the former file as `{}`", saved.display()));
        }
        fs::create_dir_all(path.parent().unwrap_or(path)).doing(failed)?;
        std::os::unix::fs::symlink(&orc, path).doing(failed)?;
        output.note(&format!("linked `{}` to orc", path.display()));
    }
    match find_command(NAME) {
        Some(first) if is_link_to_orc(&first, &orc) => {}
        _ => output.warning(&format!(
            "`{NAME}` does not run orc until `{}` is at the front of your `PATH`",
            command.parent().unwrap_or(&command).display()
        )),
    }
    Ok(())
}

pub(super) async fn unlink(args: &Args, global: &Global, output: &Output) -> Outcome {
    let dirs = crate::local::dirs(global.data_dir.as_deref())?;
    let stacks = stacks(&dirs).await;
    let names = stacks.iter().filter(|stack| !stack.name.is_system());
    let names = Vec::from_iter(names.map(|stack| stack.name.0.as_str()));
    if !names.is_empty() {
        output.warning(&format!(
            "orc still has `{}`; run `orc down` before you start a project in Docker, or both copies write to its bind mounts",
            names.join("`, `")
        ));
    }
    if let Some(before) = contexts::restore()? {
        output.note(&format!("removed the Docker context `{}`", contexts::NAME));
        if !before.was_api_in_use {
            super::release_api(&dirs)?;
        }
    }
    let orc = own_binary()?;
    for path in args.links()? {
        let failed = || format!("cannot change `{}`", path.display());
        if is_link_to_orc(&path, &orc) {
            fs::remove_file(&path).doing(failed)?;
            output.note(&format!("removed `{}`", path.display()));
        } else {
            output.note(&format!("`{}` is not a link to orc", path.display()));
        }
        let saved = path.with_file_name(SAVED_NAME);
        if exists(&saved) && !exists(&path) {
            fs::rename(&saved, &path).doing(failed)?;
            output.note(&format!("restored the former `{}`", path.display()));
        }
    }
    Ok(())
}
