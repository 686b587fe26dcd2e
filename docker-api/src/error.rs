//! Errors, with the status codes and the words that Docker's clients look for.

use axum::response::{IntoResponse, Response};
use client::Kind;
use client::failure::Failure;
use http::StatusCode;
use serde_json::json;

pub(crate) type Result<T = ()> = std::result::Result<T, Error>;
/// The result of a request.
pub(crate) type Answer = Result<Response>;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Error {
    pub(crate) status: StatusCode,
    pub(crate) message: String,
}

impl Error {
    pub(crate) fn new(status: StatusCode, message: impl Into<String>) -> Self {
        Self {
            status,
            message: message.into(),
        }
    }

    pub(crate) fn invalid(message: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, message)
    }

    pub(crate) fn forbidden(message: impl Into<String>) -> Self {
        Self::new(StatusCode::FORBIDDEN, message)
    }

    pub(crate) fn not_found(message: impl Into<String>) -> Self {
        Self::new(StatusCode::NOT_FOUND, message)
    }

    pub(crate) fn conflict(message: impl Into<String>) -> Self {
        Self::new(StatusCode::CONFLICT, message)
    }

    pub(crate) fn failed(message: impl Into<String>) -> Self {
        Self::new(StatusCode::INTERNAL_SERVER_ERROR, message)
    }

    pub(crate) fn not_implemented(message: impl Into<String>) -> Self {
        Self::new(StatusCode::NOT_IMPLEMENTED, message)
    }

    /// Creates the error for a field or parameter that orc cannot honour.
    pub(crate) fn unsupported(name: &str) -> Self {
        Self::invalid(format!("orc does not support {name}"))
    }

    pub(crate) fn is_not_found(&self) -> bool {
        self.status == StatusCode::NOT_FOUND
    }
}

impl From<tonic::Status> for Error {
    fn from(status: tonic::Status) -> Self {
        let code = match Kind::of(&status) {
            Kind::NotFound => StatusCode::NOT_FOUND,
            Kind::Conflict => StatusCode::CONFLICT,
            Kind::Invalid => StatusCode::BAD_REQUEST,
            Kind::Denied => StatusCode::FORBIDDEN,
            Kind::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
            _ => StatusCode::INTERNAL_SERVER_ERROR,
        };
        let hint = api::refusal::Details::of(&status)
            .hint
            .map(|hint| format!(" ({hint})"));
        Self::new(
            code,
            format!("{}{}", status.message(), hint.unwrap_or_default()),
        )
    }
}

impl From<Failure> for Error {
    fn from(failure: Failure) -> Self {
        Self::failed(failure.in_one_line())
    }
}

impl From<std::io::Error> for Error {
    fn from(error: std::io::Error) -> Self {
        Self::failed(error.to_string())
    }
}

impl IntoResponse for Error {
    fn into_response(self) -> Response {
        crate::json::json_response(self.status, &json!({"message": self.message}))
    }
}

pub(crate) fn no_such_container(name: &str) -> Error {
    Error::not_found(format!("No such container: {name}"))
}

/// Explains why a program did not run. Docker's command line derives its exit code from the last words.
pub(crate) fn cannot_execute(code: i32, reason: &str) -> String {
    match code {
        127 => format!("{reason}: executable file not found in $PATH"),
        126 if !reason.contains("No such file") => format!("{reason}: permission denied"),
        _ => reason.to_owned(),
    }
}
