//! Loads projects for commands, and reports the diagnostics.

pub mod bundle;
pub mod files;
pub mod provider;
pub(crate) mod proxies;
mod references;
pub mod stack_request;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use cluster::VolumeName;
use cluster::view::StackView;
use compose_spec::{Code, Diagnostic, Files, LoadRequest, Loaded, Project};

use crate::Site;
use crate::failure::{Context, Failure, Outcome};
use crate::project::files::DiskFiles;
use crate::project::provider::Providers;
use crate::report::{Messages, Report};

/// Adds the working directory and the environment of this process to a request.
pub fn request(options: LoadRequest) -> Outcome<LoadRequest> {
    let working_dir = working_dir()?;
    let mut env = environment();
    // In jobs of cron and services of systemd, `PWD` may be missing or wrong.
    env.insert("PWD".to_owned(), working_dir.display().to_string());
    Ok(crate::ops::offline::with_settings(LoadRequest {
        working_dir,
        env,
        ..options
    }))
}

/// Loads a project and reports all diagnostics. Fails if there are errors.
pub fn load(request: &LoadRequest, output: &dyn Report) -> Outcome<Loaded> {
    load_from(request, &DiskFiles::new(request), output)
}

/// Like [`load`], with other files.
pub fn load_from(request: &LoadRequest, files: &dyn Files, output: &dyn Report) -> Outcome<Loaded> {
    let loaded = compose_spec::load(request, files);
    show(&loaded, &loaded.diagnostics, output);
    if loaded.has_errors() {
        Err(Failure::Exit(1))
    } else {
        Ok(loaded)
    }
}

/// Fails if there are errors among the reported diagnostics.
pub fn refuse_errors(findings: &[Diagnostic]) -> Outcome {
    if findings.iter().any(Diagnostic::is_error) {
        Err(Failure::Exit(1))
    } else {
        Ok(())
    }
}

/// Fails if there is nothing to run, and explains why.
pub fn refuse_empty(loaded: &Loaded) -> Outcome {
    if !project(loaded)?.services.is_empty() {
        return Ok(());
    }
    if loaded.disabled.is_empty() {
        return Err(
            Failure::new("the Compose files define no services").hint("add one below `services:`")
        );
    }
    let profiles: Vec<&str> = loaded.profiles.iter().map(String::as_str).collect();
    Err(
        Failure::new("all services belong to profiles, and none is enabled").hint(format!(
            "enable one with `--profile`: {}",
            profiles.join(", ")
        )),
    )
}

/// Returns the project of a successful load.
pub fn project(loaded: &Loaded) -> Outcome<&Project> {
    loaded
        .project
        .as_ref()
        .ok_or_else(|| Failure::new("the Compose files contain no project"))
}

/// The stack that a command refers to.
#[derive(Clone, Debug, Default)]
pub struct Stack {
    /// The name from the command line or the Compose file.
    pub name: String,
    /// All services in the file, including those of disabled profiles; empty if no file was read.
    pub declared: BTreeSet<String>,
    /// The volumes that the stack owns, according to the file; `None` if no file was read.
    pub volumes: Option<BTreeSet<VolumeName>>,
    /// The services that providers run; none if no file was read.
    pub providers: Providers,
}

/// Returns the stack that a command refers to. If its name is given, the file is not needed.
///
/// Warnings about the file are only counted: `up` and `config` print them in full.
pub fn stack(options: LoadRequest, output: &dyn Report) -> Outcome<Stack> {
    let named = options
        .project_name
        .clone()
        .or_else(|| variable("COMPOSE_PROJECT_NAME"));
    match named {
        // Commands for an existing stack work without its file.
        Some(name) if options.files.is_empty() => {
            if !compose_spec::is_project_name(&name) {
                return Err(Failure::new(format!("`{name}` is not a valid stack name"))
                    .hint(compose_spec::NAME_HINT));
            }
            Ok(Stack {
                name,
                ..Stack::default()
            })
        }
        _ => {
            // Networks and volumes that no service uses may still exist. Unsupported attributes and
            // environment files only matter to `up`.
            let request = LoadRequest {
                all_resources: true,
                no_env_resolution: true,
                ..request(options)?
            };
            let loaded = load_briefly(&request, output)?;
            let project = project(&loaded)?;
            let volumes = Some(cluster::own_volumes(project));
            let providers = Providers::of(&loaded);
            Ok(Stack {
                name: project.name.clone(),
                declared: loaded.named.clone(),
                volumes,
                providers,
            })
        }
    }
}

/// Like [`stack`], for commands about existing containers. If the files have errors, it warns and returns the stack that
/// the engine has for them.
pub async fn existing_stack(
    site: &Site,
    options: LoadRequest,
    output: &dyn Report,
) -> Outcome<Stack> {
    let messages = Messages::default();
    let found = stack(options.clone(), &messages);
    if matches!(found, Err(Failure::Exit(_)))
        && let Some(stored) = stored_stack(site, options, output).await
    {
        return Ok(stored);
    }
    messages.replay(output, true);
    found
}

/// Returns the only stack that belongs to files with errors, and warns about the first error.
async fn stored_stack(site: &Site, options: LoadRequest, output: &dyn Report) -> Option<Stack> {
    let request = LoadRequest {
        no_env_resolution: true,
        ..request(options).ok()?
    };
    let loaded = compose_spec::load(&request, &DiskFiles::new(&request));
    let mut errors = loaded.diagnostics.iter().filter(|found| found.is_error());
    let error = errors.next().filter(|_| !loaded.files.is_empty())?;
    let mut stacks = site.connect().await.ok()?.list(None).await.ok()?;
    stacks.retain(|view| match &request.project_name {
        Some(name) => view.name.0 == *name,
        None => belongs_to(view, &loaded),
    });
    let [view] = stacks.as_slice() else {
        return None;
    };
    let place = error.span.map_or_else(String::new, |span| {
        format!("{}:{}: ", loaded.sources.display_path(span.file), span.line)
    });
    output.warning(&format!(
        "{place}{}; using stack `{}` as the engine has stored it",
        error.message, view.name
    ));
    Some(Stack {
        name: view.name.0.clone(),
        ..Stack::default()
    })
}

/// Returns whether a stack is the one that files with errors mean. A wrong answer would let `down` remove another stack.
fn belongs_to(view: &StackView, loaded: &Loaded) -> bool {
    let name = &view.name.0;
    let loaded_name = loaded.environment.get("COMPOSE_PROJECT_NAME");
    // An unreadable `.env` could set another name. No other file lacks the place that refers to it.
    let lacks_variables = loaded.diagnostics.iter().any(|found| match found.code {
        Code::Dotenv => found.related.is_empty(),
        code => code == Code::File && found.span.is_none(),
    });
    let is_followed = view.config_files.iter().any(|file| !file.starts_with('/'));
    if loaded_name.is_some() && (!lacks_variables || is_followed) {
        return loaded_name == Some(name);
    }
    // The same files can also run under a name from `-p`, which this command has not asked for.
    let texts = loaded
        .sources
        .paths()
        .filter_map(|path| loaded.sources.find(path));
    let settings = texts
        .flat_map(|file| loaded.sources.text(file).lines())
        .filter_map(|line| {
            line.strip_prefix("name:")
                .or(line.strip_prefix("COMPOSE_PROJECT_NAME="))
        });
    let mut names = Vec::from_iter(settings.filter_map(|value| value.split(" #").next()));
    if names.is_empty() {
        names.extend(
            loaded
                .project_directory
                .file_name()
                .and_then(|name| name.to_str()),
        );
    }
    let letters = |text: &str| {
        text.to_lowercase()
            .replace(|c: char| !c.is_ascii_alphanumeric(), "")
    };
    view.config_files.first().map(PathBuf::from).as_ref() == loaded.files.first()
        && names.iter().any(|text| letters(text) == letters(name))
}

/// Like [`load`], but prints at most one line for warnings.
pub fn load_briefly(request: &LoadRequest, output: &dyn Report) -> Outcome<Loaded> {
    let loaded = compose_spec::load(request, &DiskFiles::new(request));
    if loaded.has_errors() {
        show(&loaded, &loaded.diagnostics, output);
        return Err(Failure::Exit(1));
    }
    let warnings = match loaded.diagnostics.len() {
        0 => return Ok(loaded),
        1 => "1 warning".to_owned(),
        count => format!("{count} warnings"),
    };
    output.note(&format!(
        "{warnings} about the Compose file; `orc config -q` shows details"
    ));
    Ok(loaded)
}

pub(crate) fn show(loaded: &Loaded, findings: &[Diagnostic], output: &dyn Report) {
    if !findings.is_empty() {
        output.diagnostics(findings, loaded);
    }
}

fn working_dir() -> Outcome<PathBuf> {
    // `PWD` preserves symbolic links. It is used only if it leads to the same directory.
    let current =
        std::env::current_dir().doing(|| "cannot find the current directory".to_owned())?;
    let pwd = std::env::var_os("PWD")
        .map(PathBuf::from)
        .filter(|path| path.is_absolute());
    let same = pwd.filter(|path| path.canonicalize().ok() == current.canonicalize().ok());
    Ok(same.unwrap_or(current))
}

/// Returns the environment of this process, without names and values that are not UTF-8.
pub fn environment() -> BTreeMap<String, String> {
    std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
        .collect()
}

/// Returns an environment variable, unless it is empty.
pub fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

/// Returns the user's home directory. System services have no `HOME`.
fn home() -> Option<String> {
    variable("HOME").or_else(|| host_ops::names::home_of(rustix::process::geteuid().as_raw()))
}

/// Returns the path of Docker's configuration file, which contains the credentials for registries.
pub fn docker_config() -> Option<PathBuf> {
    let directory = variable("DOCKER_CONFIG").map(PathBuf::from);
    let directory = directory.or_else(|| home().map(|home| PathBuf::from(home).join(".docker")));
    directory.map(|directory| directory.join("config.json"))
}

/// Returns the content of Docker's configuration file; null if it is missing or invalid.
pub fn docker_settings() -> serde_json::Value {
    let read = |path: PathBuf| {
        host_ops::file::read_regular(&path, crate::limits::DOCKER_CONFIG_BYTES).ok()
    };
    let text = docker_config().and_then(read).unwrap_or_default();
    serde_json::from_slice(&text).unwrap_or_default()
}

/// Returns the path of Docker's configuration file as requests name it; empty if there is none.
pub fn docker_config_text() -> String {
    docker_config().unwrap_or_default().display().to_string()
}

/// Returns the files in which Podman stores credentials, in the order in which it reads them.
pub fn podman_logins() -> Vec<PathBuf> {
    let files = [
        variable("REGISTRY_AUTH_FILE"),
        variable("XDG_RUNTIME_DIR").map(|run| format!("{run}/containers/auth.json")),
        Some("/run/containers/0/auth.json".to_owned()),
        home().map(|home| format!("{home}/.config/containers/auth.json")),
    ];
    files.into_iter().flatten().map(PathBuf::from).collect()
}

/// Returns the socket of a Docker daemon on this host, if there is one.
pub fn docker_socket() -> Option<String> {
    let host = variable("DOCKER_HOST").unwrap_or_else(|| "unix:///var/run/docker.sock".to_owned());
    let socket = host.strip_prefix("unix://")?;
    std::fs::exists(socket).ok()?.then(|| socket.to_owned())
}

/// Names the attributes that are accepted but have no effect, in one line.
pub fn mention_attributes_without_effect(loaded: &Loaded, output: &dyn Report) {
    let all = loaded
        .requirements
        .iter()
        .filter(|found| matches!(found.support, compose_spec::Support::NoEffect(_)));
    let names: BTreeSet<&str> = all
        .filter_map(|found| match found.attribute.split_once(".driver_opts.") {
            Some((_, option)) => Some(option),
            None => found.attribute.rsplit('.').next(),
        })
        .collect();
    if !names.is_empty() {
        output.note(&format!(
            "accepted without effect yet: `{}`",
            Vec::from_iter(names).join("`, `")
        ));
    }
}
