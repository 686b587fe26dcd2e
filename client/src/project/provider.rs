//! Services with a `provider`: a program runs them instead of a container, and returns variables for the services that
//! depend on them. The protocol is that of docker compose: `PROGRAM compose --project-name=STACK up --OPTION=VALUE...
//! SERVICE`, `stop` or `down`. The program prints one JSON object per line.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use compose_spec::{DependencyGraph, Loaded, Project, Provider};
use serde::Deserialize;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader};
use tokio::process::Command;

use crate::failure::{Failure, Outcome};
use crate::limits::PROVIDER_OUTPUT_BYTES;
use crate::project;
use crate::report::Report;

/// The services of a project that providers run.
#[derive(Clone, Debug, Default)]
pub struct Providers {
    stack: String,
    /// The variables for interpolation, which the programs receive, too.
    environment: BTreeMap<String, String>,
    /// In start order.
    services: Vec<Service>,
}

#[derive(Clone, Debug)]
struct Service {
    name: String,
    provider: Provider,
    dependents: Vec<String>,
}

/// Variables from providers, for the services that depend on them.
#[derive(Clone, Debug, Default)]
pub struct ProviderVariables(BTreeMap<String, BTreeMap<String, String>>);

impl ProviderVariables {
    /// Warns about the variables that override a service's environment.
    pub fn warn_of_overrides(&self, project: &Project, output: &dyn Report) {
        for (name, variables) in &self.0 {
            let own = project
                .services
                .get(name)
                .map(|service| &service.environment);
            let is_set = |variable: &&String| {
                own.is_some_and(|environment| environment.contains_key(*variable))
            };
            for variable in variables.keys().filter(is_set) {
                output.warning(&format!(
                    "a provider overrides the variable `{variable}` of `{name}`"
                ));
            }
        }
    }

    /// Adds the variables to the services of a project.
    pub fn add_to_project(&self, project: &mut Project) {
        for (name, variables) in &self.0 {
            let Some(service) = project.services.get_mut(name) else {
                continue;
            };
            let variables = variables
                .iter()
                .map(|(name, value)| (name.clone(), Some(value.clone())));
            service.environment.extend(variables);
        }
    }
}

/// A line of a provider's output.
#[derive(Debug, Deserialize)]
struct Message {
    #[serde(rename = "type")]
    kind: String,
    message: String,
}

/// The options that a provider accepts, if it lists them.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Metadata {
    up: Known,
    down: Known,
    /// A provider is only asked to stop if it lists the command.
    stop: Option<Known>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Known {
    parameters: Option<Vec<Parameter>>,
}

#[derive(Debug, Deserialize)]
struct Parameter {
    name: String,
    #[serde(default)]
    required: bool,
}

/// A command for a provider.
#[derive(Clone, Copy, Debug)]
enum Call {
    Up,
    Stop,
    Down,
}

impl Providers {
    /// Returns the providers of a loaded project.
    pub fn of(loaded: &Loaded) -> Self {
        let Some(project) = &loaded.project else {
            return Self::default();
        };
        if project
            .services
            .values()
            .all(|service| service.provider.is_none())
        {
            return Self::default();
        }
        let graph = DependencyGraph::new(project);
        // The loader rejects cycles.
        let order = graph.start_order().unwrap_or_default();
        let service = |name: &str| {
            let provider = project.services.get(name)?.provider.clone()?;
            let dependents = graph
                .dependents(name)
                .into_iter()
                .map(str::to_owned)
                .collect();
            Some(Service {
                name: name.to_owned(),
                provider,
                dependents,
            })
        };
        Self {
            stack: project.name.clone(),
            environment: loaded.environment.clone(),
            services: order.into_iter().filter_map(service).collect(),
        }
    }

    pub fn is_empty(&self) -> bool {
        self.services.is_empty()
    }

    /// Keeps only the services with these names; all if there are no names.
    pub fn only(mut self, names: &[String]) -> Self {
        self.services
            .retain(|service| names.is_empty() || names.contains(&service.name));
        self
    }

    /// Starts each service that does not run yet, and returns the variables for its dependents.
    pub async fn up(&self, output: &dyn Report) -> Outcome<ProviderVariables> {
        let mut variables_by_service = ProviderVariables::default();
        for service in &self.services {
            let variables = self.call(service, Call::Up, output).await?;
            for dependent in &service.dependents {
                variables_by_service
                    .0
                    .entry(dependent.clone())
                    .or_default()
                    .extend(variables.clone());
            }
        }
        Ok(variables_by_service)
    }

    /// Removes the services in reverse start order. A failure does not stop the others.
    pub async fn down(&self, output: &dyn Report) -> Outcome {
        (self.call_in_reverse(Call::Down, "cannot remove all provided services", output)).await
    }

    /// Like [`Providers::down`], but only stops the services. Providers that do not support this are skipped.
    pub async fn stop(&self, output: &dyn Report) -> Outcome {
        (self.call_in_reverse(Call::Stop, "cannot stop all provided services", output)).await
    }

    async fn call_in_reverse(&self, call: Call, summary: &str, output: &dyn Report) -> Outcome {
        let mut failures = Vec::new();
        for service in self.services.iter().rev() {
            failures.extend(self.call(service, call, output).await.err());
        }
        if failures.len() > 1 {
            let all = failures.into_iter().map(Failure::in_one_line);
            return Err(Failure::new(summary).causes(all));
        }
        failures.pop().map_or(Ok(()), Err)
    }

    /// Runs the program of a service, and returns its variables.
    async fn call(
        &self,
        service: &Service,
        call: Call,
        output: &dyn Report,
    ) -> Outcome<BTreeMap<String, String>> {
        let (name, kind) = (&service.name, &service.provider.kind);
        let (word, doing) = match call {
            Call::Up => ("up", "create"),
            Call::Stop => ("stop", "stop"),
            Call::Down => ("down", "remove"),
        };
        let failed = |cause: String| {
            Failure::new(format!("provider `{kind}` cannot {doing} service `{name}`"))
                .because(&std::io::Error::other(cause))
        };
        let broken = |error: std::io::Error| failed(error.to_string());
        let program = program(kind).ok_or_else(|| {
            failed(format!(
                "cannot find an executable named `docker-{kind}` or `{kind}`"
            ))
            .hint("install it in a Docker plugin directory, or in PATH")
        })?;
        let metadata = self.metadata(&program).await;
        if matches!(call, Call::Stop) && metadata.stop.is_none() {
            return Ok(BTreeMap::new());
        }
        let options = options(&service.provider, call, metadata).map_err(failed)?;
        let mut command = Command::new(&program);
        command
            .args(["compose", &format!("--project-name={}", self.stack), word])
            .args(options)
            .arg(name);
        let mut child = self.prepare(&mut command).spawn().map_err(broken)?;
        let mut variables = BTreeMap::new();
        if let Some(answer) = child.stdout.take() {
            let mut lines = BufReader::new(answer.take(PROVIDER_OUTPUT_BYTES)).lines();
            while let Some(line) = lines.next_line().await.map_err(broken)? {
                match parse_line(&line, name).map_err(failed)? {
                    Line::Info(text) => output.note(&format!("{name}: {text}")),
                    Line::Variable(name, value) => _ = variables.insert(name, value),
                    Line::Nothing => {}
                }
            }
        }
        let status = child.wait().await.map_err(broken)?;
        if status.success() {
            Ok(variables)
        } else {
            Err(failed(format!("the provider failed with {status}")))
        }
    }

    /// Returns the options that the program accepts; empty if it does not support the request.
    async fn metadata(&self, program: &Path) -> Metadata {
        let mut command = Command::new(program);
        let reply = self
            .prepare(command.args(["compose", "metadata"]))
            .stderr(Stdio::null())
            .output()
            .await;
        reply
            .ok()
            .and_then(|reply| serde_json::from_slice(&reply.stdout).ok())
            .unwrap_or_default()
    }

    fn prepare<'a>(&self, command: &'a mut Command) -> &'a mut Command {
        command
            .envs(&self.environment)
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
    }
}

/// Converts the options in the file to arguments. Leaves out options that the provider does not list, if it lists any.
fn options(provider: &Provider, call: Call, metadata: Metadata) -> Result<Vec<String>, String> {
    let silent = metadata.up.parameters.is_none() && metadata.down.parameters.is_none();
    let known = match call {
        Call::Up => metadata.up,
        Call::Stop => metadata.stop.unwrap_or_default(),
        Call::Down => metadata.down,
    };
    let known = known.parameters.unwrap_or_default();
    let lacks = |known: &&Parameter| known.required && !provider.options.contains_key(&known.name);
    if let Some(lacking) = known.iter().find(lacks) {
        return Err(format!(
            "`provider.options` must contain `{}`",
            lacking.name
        ));
    }
    let wanted = |name: &String| silent || known.iter().any(|known| known.name == *name);
    let options = provider.options.iter().filter(|(name, _)| wanted(name));
    Ok(options
        .flat_map(|(name, values)| values.iter().map(move |value| format!("--{name}={value}")))
        .collect())
}

/// The content of a line.
enum Line {
    Info(String),
    Variable(String, String),
    Nothing,
}

fn parse_line(line: &str, service: &str) -> Result<Line, String> {
    if line.trim().is_empty() {
        return Ok(Line::Nothing);
    }
    let message: Message =
        serde_json::from_str(line).map_err(|error| format!("invalid output `{line}`: {error}"))?;
    let variable = |prefix: &str| match message.message.split_once('=') {
        Some((name, value)) => Ok(Line::Variable(format!("{prefix}{name}"), value.to_owned())),
        None => Err(format!(
            "invalid variable `{}`: expected NAME=VALUE",
            message.message
        )),
    };
    match message.kind.as_str() {
        "info" => Ok(Line::Info(message.message)),
        "debug" => Ok(Line::Nothing),
        "error" => Err(message.message),
        "setenv" => variable(&format!("{}_", service.to_uppercase())),
        "rawsetenv" => variable(""),
        other => Err(format!("unknown message type `{other}`")),
    }
}

/// Finds Docker's plugin with this name, or the program in PATH. Paths are rejected, because a Compose file from someone
/// else could contain its own program.
fn program(kind: &str) -> Option<PathBuf> {
    if kind.is_empty() || kind.contains('/') {
        return None;
    }
    let own =
        project::docker_config().and_then(|config| Some(config.parent()?.join("cli-plugins")));
    let plugins = [
        "/usr/local/lib/docker",
        "/usr/local/libexec/docker",
        "/usr/lib/docker",
        "/usr/libexec/docker",
    ];
    let plugins = plugins.map(|directory| PathBuf::from(directory).join("cli-plugins"));
    let path = std::env::var_os("PATH").unwrap_or_default();
    let path: Vec<PathBuf> = std::env::split_paths(&path)
        .filter(|directory| directory.is_absolute())
        .collect();
    let plugin = own
        .into_iter()
        .chain(plugins)
        .chain(path.clone())
        .map(|directory| directory.join(format!("docker-{kind}")));
    plugin
        .chain(path.iter().map(|directory| directory.join(kind)))
        .find(|file| is_executable(file))
}

fn is_executable(file: &Path) -> bool {
    file.is_file() && rustix::fs::access(file, rustix::fs::Access::EXEC_OK).is_ok()
}
