//! Uses registries without an engine, with the logins of the user on this host.

use std::future::Future;
use std::pin::Pin;

use client::api::node::{LoginReply, LoginRequest};
use client::failure::{Failure, Outcome};
use images::{Credentials, DOCKER_CERTS, DOCKER_DAEMON, Login, ProjectFiles};

fn of_user() -> Credentials {
    Credentials {
        docker_config: client::project::docker_config(),
        docker_certs: Some(DOCKER_CERTS.into()),
        docker_daemon: Some(DOCKER_DAEMON.into()),
        podman_logins: client::project::podman_logins(),
        environment: client::project::environment(),
        ..Credentials::default()
    }
}

/// See [`client::remote::FindLogins`].
pub(crate) fn find_logins(text: String) -> Pin<Box<dyn Future<Output = Option<String>> + Send>> {
    // Only Docker's logins are sent to other hosts.
    let settings = Credentials {
        podman_logins: Vec::new(),
        ..of_user()
    };
    Box::pin(async move { images::export_logins(&text, &settings).await })
}

/// Checks and stores credentials, or removes them if the request has no user.
pub(crate) async fn log_in(request: LoginRequest) -> Outcome<LoginReply> {
    let login = Login {
        registry: request.registry,
        user: request.user,
        password: request.password,
    };
    let (changed, file) = images::change_login(login, &of_user())
        .await
        .map_err(failure)?;
    Ok(LoginReply { changed, file })
}

/// Returns the digest and the files of a published project.
pub(crate) async fn pull_project(name: &str) -> Outcome<(String, ProjectFiles)> {
    let pulled = images::pull_project(name, &of_user()).await;
    let (digest, files) = pulled.map_err(failure)?;
    Ok((digest.hex().to_owned(), files))
}

/// See [`images::push_project`].
pub(crate) async fn push_project(
    name: &str,
    files: &ProjectFiles,
    has_artifact_type: Option<bool>,
) -> Outcome<String> {
    let pushed = images::push_project(name, files, has_artifact_type, &of_user()).await;
    Ok(pushed.map_err(failure)?.to_string())
}

fn failure(error: images::Error) -> Failure {
    match error.login_hint() {
        Some((refusal, hint)) => Failure::new(refusal).hint(hint),
        None => Failure::new(images::chain(&error)),
    }
}
