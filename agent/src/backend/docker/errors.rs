//! Turns the errors of Docker into those of the runtime.

use bollard::errors::Error as DockerError;
use runtime::{Error, Result};

/// Converts an error of a request about a container.
pub(super) fn failed(id: &str) -> impl Fn(DockerError) -> Error {
    move |error| match error {
        DockerError::DockerResponseServerError {
            status_code: 404, ..
        } => Error::NotFound { id: id.to_owned() },
        DockerError::DockerResponseServerError {
            status_code: 409, ..
        } => Error::NotRunning { id: id.to_owned() },
        DockerError::DockerResponseServerError { message, .. }
        | DockerError::DockerStreamError { error: message } => Error::Host {
            reason: format!("Docker: {message}"),
        },
        other => Error::Host {
            reason: format!("cannot reach Docker: {}", crate::chain(&other)),
        },
    }
}

/// Accepts that a container does not exist or does not run.
pub(super) fn or_gone(result: Result<()>) -> Result<()> {
    match result {
        Err(Error::NotFound { .. } | Error::NotRunning { .. }) => Ok(()),
        other => other,
    }
}
