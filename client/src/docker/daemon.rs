//! A real Docker daemon on this host.

use std::collections::BTreeMap;
use std::path::PathBuf;

use bollard::errors::Error;
use bollard::models::{ContainerSummary, ContainerSummaryStateEnum};
use bollard::query_parameters::ListContainersOptions;
use cluster::DOCKER_SOCKETS;

use super::PROJECT_LABEL;
use crate::engine::dirs::Dirs;
use crate::failure::{Failure, Outcome};
use crate::limits::{DOCKER_ANSWER, DOCKER_SILENCE};
use crate::report::Report;

pub struct Daemon {
    pub socket: PathBuf,
    pub(crate) api: bollard::Docker,
}

impl Daemon {
    /// Returns the daemon at `DOCKER_HOST` or at the usual path, without asking it. The API of orc itself does not count.
    pub fn find(dirs: &Dirs) -> Option<Self> {
        let is_other = |path: &String| host_ops::file::is_other_socket(path.as_ref(), &dirs.run);
        // A `DOCKER_HOST` that names a remote or missing daemon does not mean the local one.
        let own = format!("unix://{}", dirs.docker_socket().display());
        // orc's own socket is missing while the engine is stopped.
        let named = match crate::project::variable("DOCKER_HOST") == Some(own) {
            true => DOCKER_SOCKETS[0].to_owned(),
            false => crate::project::docker_socket()?,
        };
        let socket = [named, DOCKER_SOCKETS[0].to_owned()]
            .into_iter()
            .find(is_other)?;
        // Unlike `connect_with_unix`, this uses the daemon's own version of the API.
        let api = bollard::Docker::connect_with_host(&format!("unix://{socket}"))
            .ok()?
            .with_timeout(DOCKER_SILENCE);
        Some(Self {
            socket: std::path::absolute(socket).ok()?,
            api,
        })
    }

    /// Returns that daemon if it answers.
    pub async fn connect(dirs: &Dirs) -> Outcome<Self> {
        let hint = "start Docker, or specify its socket with `DOCKER_HOST=unix://PATH`";
        let daemon = Self::find(dirs)
            .ok_or_else(|| Failure::new("cannot find a Docker daemon on this host").hint(hint))?;
        let doing = format!("Docker does not respond at `{}`", daemon.socket.display());
        daemon
            .api
            .clone()
            .with_timeout(DOCKER_ANSWER)
            .ping()
            .await
            .map_err(|error| failure(&doing, &error).hint(hint))?;
        Ok(daemon)
    }

    /// Returns the running containers of one Compose project, or all containers of all projects.
    pub(crate) async fn compose_containers(
        &self,
        project: Option<&str>,
        output: &dyn Report,
    ) -> Vec<ContainerSummary> {
        let label = project.map_or(PROJECT_LABEL.to_owned(), |name| {
            format!("{PROJECT_LABEL}={name}")
        });
        let options = ListContainersOptions {
            all: project.is_none(),
            filters: Some([("label".to_owned(), vec![label])].into()),
            ..Default::default()
        };
        let api = self.api.clone().with_timeout(DOCKER_ANSWER);
        let running = api.list_containers(Some(options)).await;
        if matches!(running, Err(Error::RequestTimeoutError)) {
            let what = project.map_or("your projects".to_owned(), |name| {
                format!("project `{name}`")
            });
            output.warning(&format!(
                "Docker does not respond; make sure that it does not run {what}, too"
            ));
        }
        running.unwrap_or_default()
    }

    /// Returns the Compose project with this name if it runs, or all projects that have containers.
    pub async fn projects(&self, name: Option<&str>, output: &dyn Report) -> Vec<Project> {
        let mut projects = BTreeMap::<String, Project>::new();
        for container in self.compose_containers(name, output).await {
            let label = |key: &str| container.labels.as_ref()?.get(key).cloned();
            let name = label(PROJECT_LABEL).unwrap_or_default();
            let directory = label("com.docker.compose.project.working_dir");
            let is_running = container.state == Some(ContainerSummaryStateEnum::RUNNING)
                || projects.get(&name).is_some_and(|known| known.is_running);
            projects.insert(
                name.clone(),
                Project {
                    name,
                    directory,
                    is_running,
                },
            );
        }
        projects.into_values().collect()
    }

    /// Returns commands that import a project or stop it in Docker. They also work if `docker` and `docker compose` both run orc.
    pub fn import_or_stop_hint(&self, project: &str) -> String {
        let docker = format!("docker -H unix://{}", self.socket.display());
        format!(
            "`orc import docker` moves the project to orc, with its data; to only stop it in Docker, run \
             `{docker} stop $({docker} ps -qf label={PROJECT_LABEL}={project})`"
        )
    }
}

/// A Compose project in Docker.
pub struct Project {
    pub name: String,
    pub directory: Option<String>,
    pub is_running: bool,
}

/// Converts an error of a request to Docker.
pub(crate) fn failure(doing: &str, error: &Error) -> Failure {
    match error {
        Error::DockerResponseServerError { message, .. } => {
            Failure::new(format!("{doing}: {message}"))
        }
        other => Failure::new(doing).because(other),
    }
}
