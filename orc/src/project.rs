//! Loads the project that the global flags select.

use std::collections::BTreeMap;

use client::Client;
use client::cluster::view::StackView;
use client::project::files::DiskFiles;
use client::project::variable;
use compose_spec::{Code, LoadRequest};

pub(crate) use client::project::{
    Stack, docker_config_text, load, load_briefly, project, refuse_errors,
};

use crate::global::Global;
use crate::limits;
use crate::output::Output;
use client::failure::{Failure, Outcome};

/// Returns a request for the loader, with the working directory and the environment of this process.
pub(crate) fn request(global: &Global, services: &[String]) -> Outcome<LoadRequest> {
    let mut request = client::project::request(load_options(global, services))?;
    if global.compatibility {
        (request.env).insert("COMPOSE_COMPATIBILITY".to_owned(), "true".to_owned());
    }
    Ok(request)
}

/// Like [`request`], for commands that create no container and therefore do not need the files in `env_file`.
pub(crate) fn request_without_env_files(
    global: &Global,
    services: &[String],
) -> Outcome<LoadRequest> {
    Ok(LoadRequest {
        no_env_resolution: true,
        ..request(global, services)?
    })
}

/// Returns the variables that the Compose file would see: those of this process and those of `.env`.
pub(crate) fn environment(global: &Global) -> Outcome<BTreeMap<String, String>> {
    let request = request_without_env_files(global, &[])?;
    // Errors are reported by the command, if it needs the project.
    let loaded = compose_spec::load(&request, &DiskFiles::new(&request));
    Ok(request.env.into_iter().chain(loaded.environment).collect())
}

/// Returns the stack that a command refers to, by its name or its file.
pub(crate) async fn stack(global: &Global, output: &Output) -> Outcome<Stack> {
    require_file_or_name(global).await?;
    client::project::stack(load_options(global, &[]), output)
}

/// Like [`stack`], for commands about existing containers, which also work if the file has errors.
pub(crate) async fn existing_stack(global: &Global, output: &Output) -> Outcome<Stack> {
    require_file_or_name(global).await?;
    client::project::existing_stack(global.site()?, load_options(global, &[]), output).await
}

/// Returns the name of the stack that a command refers to, and leaves all messages to the command.
pub(crate) async fn stack_name(global: &Global) -> Option<String> {
    let messages = client::report::Messages::default();
    let stack =
        client::project::existing_stack(global.site().ok()?, load_options(global, &[]), &messages);
    Some(stack.await.ok()?.name)
}

/// Returns the stack that a command refers to, or `None` outside a project.
pub(crate) async fn optional_stack(global: &Global, output: &Output) -> Outcome<Option<Stack>> {
    match missing_file(global)? {
        Some(_) => Ok(None),
        None => existing_stack(global, output).await.map(Some),
    }
}

/// Returns one stack, or all for `None`, with their containers.
pub(crate) async fn views(
    stack: Option<&Stack>,
    client: &mut Client,
) -> Outcome<Vec<(Stack, Option<StackView>)>> {
    if let Some(stack) = stack {
        return Ok(vec![(stack.clone(), client.project(&stack.name).await?)]);
    }
    let with_name = |view: StackView| {
        let name = view.name.0.clone();
        (
            Stack {
                name,
                ..Stack::default()
            },
            Some(view),
        )
    };
    Ok(client
        .projects()
        .await?
        .into_iter()
        .map(with_name)
        .collect())
}

/// Returns the loader's error if neither a file nor a name selects a stack.
fn missing_file(global: &Global) -> Outcome<Option<String>> {
    let has_name = global.project_name.is_some() || variable("COMPOSE_PROJECT_NAME").is_some();
    if has_name || !global.files.is_empty() {
        return Ok(None);
    }
    let request = request_without_env_files(global, &[])?;
    let files = DiskFiles::new(&request);
    let directory = (request.project_directory.as_ref()).unwrap_or(&request.working_dir);
    if compose_spec::default_files(directory, &files).is_some() {
        return Ok(None);
    }
    // `COMPOSE_FILE`, which `.env` can set too, may name files elsewhere.
    let loaded = compose_spec::load(&request, &files);
    let error = loaded.diagnostics.iter().find(|found| found.is_error());
    let error = error.filter(|error| loaded.files.is_empty() && error.code == Code::Request);
    Ok(error.map(|error| error.message.clone()))
}

/// Fails with the names of the existing stacks if nothing selects one. The loader would advise creating a Compose file.
async fn require_file_or_name(global: &Global) -> Outcome {
    let Some(message) = missing_file(global)? else {
        return Ok(());
    };
    if !global.has_engine()? {
        return Ok(());
    }
    let stacks = match global.site()?.running().await {
        Ok(Some(mut client)) => client.list(None).await.unwrap_or_default(),
        _ => Vec::new(),
    };
    let mut names = Vec::from_iter(stacks.iter().map(|stack| format!("`{}`", stack.name)));
    if names.is_empty() {
        return Ok(());
    }
    if names.len() > limits::HINT_STACKS {
        names.truncate(limits::HINT_STACKS);
        names.push("and more in `orc ls`".to_owned());
    }
    Err(Failure::new(message).hint(format!(
        "select a stack with `-p NAME`, or a file with `-f`; the stacks are {}",
        names.join(", ")
    )))
}

/// Resolves flags such as `--env`. `NAME` alone gets the value that the Compose file would see, and is dropped if it has none.
pub(crate) fn resolve_env_flags(global: &Global, flags: &[String]) -> Outcome<Vec<String>> {
    let mut environment = client::project::environment();
    if (flags.iter()).any(|flag| !flag.contains('=') && !environment.contains_key(flag)) {
        environment = self::environment(global)?;
    }
    let resolve = |flag: &String| match flag.contains('=') {
        true => Some(flag.clone()),
        false => Some(format!("{flag}={}", environment.get(flag)?)),
    };
    Ok(flags.iter().filter_map(resolve).collect())
}

fn load_options(global: &Global, services: &[String]) -> LoadRequest {
    LoadRequest {
        files: global.files.clone(),
        project_name: global.project_name.clone(),
        project_directory: global.project_directory.clone(),
        env_files: global.env_files.clone(),
        profiles: global.profiles.clone(),
        all_resources: global.all_resources,
        services: services.to_vec(),
        ..LoadRequest::default()
    }
}
