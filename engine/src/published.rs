//! Downloads and uploads published projects without an engine, with the logins of the user on this host.

use agent::Credentials;
pub use agent::{MAIN_FILE, ProjectFiles, add_document};
use client::failure::{Failure, Outcome};

fn of_user() -> Credentials {
    Credentials {
        podman_logins: client::project::podman_logins(),
        docker_certs: Some(crate::logins::DOCKER_CERTS.into()),
        ..crate::logins::of_user()
    }
}

/// Returns the digest and the files of a project.
pub async fn pull(name: &str) -> Outcome<(String, ProjectFiles)> {
    let pulled = agent::pull_project(name, &of_user()).await;
    let (digest, files) = pulled.map_err(|error| Failure::new(agent::chain(&error)))?;
    Ok((digest.hex().to_owned(), files))
}

/// See [`agent::push_project`].
pub async fn push(
    name: &str,
    files: &ProjectFiles,
    has_artifact_type: Option<bool>,
) -> Outcome<String> {
    let pushed = agent::push_project(name, files, has_artifact_type, &of_user()).await;
    let digest = pushed.map_err(|error| Failure::new(agent::chain(&error)))?;
    Ok(digest.to_string())
}
