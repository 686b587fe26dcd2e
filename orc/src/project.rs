//! Loads the project that the global flags select.

use compose_spec::LoadRequest;

pub(crate) use client::project::{
    Stack, docker_config_text, load, load_briefly, project, refuse_errors,
};

use crate::global::Global;
use crate::output::Output;
use client::failure::Outcome;

/// Returns a request for the loader, with the working directory and the environment of this process.
pub(crate) fn request(global: &Global, services: &[String]) -> Outcome<LoadRequest> {
    client::project::request(load_options(global, services))
}

/// Returns the stack that a command refers to, by its name or its file.
pub(crate) fn stack(global: &Global, output: &Output) -> Outcome<Stack> {
    client::project::stack(load_options(global, &[]), output)
}

/// Like [`stack`], for commands about existing containers, which also work if the file has errors.
pub(crate) async fn existing_stack(global: &Global, output: &Output) -> Outcome<Stack> {
    client::project::existing_stack(global.site()?, load_options(global, &[]), output).await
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
