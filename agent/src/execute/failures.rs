//! Converts the errors of the back end, the image store and the network to failures of actions.

use super::ActionResult;
use crate::chain;
use crate::core::{Failure, FailureKind, Outcome};

pub(super) fn of_runtime(result: runtime::Result<()>) -> ActionResult {
    result
        .map(|()| Outcome::Done)
        .map_err(|error| runtime_failure(&error))
}

pub(super) fn of_net(result: overlay_net::Result<()>) -> ActionResult {
    result
        .map(|()| Outcome::Done)
        .map_err(|error| net_failure(&error))
}

pub(super) fn runtime_failure(error: &runtime::Error) -> Failure {
    let kind = match error {
        runtime::Error::Command { code, .. } => FailureKind::Command(*code),
        runtime::Error::NotFound { .. } | runtime::Error::NotRunning { .. } => FailureKind::Gone,
        runtime::Error::NetnsGone { .. } => FailureKind::NetnsGone,
        runtime::Error::InUse { .. } => FailureKind::InUse,
        runtime::Error::Invalid { .. } => FailureKind::Permanent,
        _ => FailureKind::Transient,
    };
    Failure {
        message: chain(error),
        kind,
    }
}

pub(super) fn image_failure(error: &images::Error) -> Failure {
    use images::Error;
    let kind = match error {
        Error::Reference { .. } | Error::Hostile { .. } => FailureKind::Permanent,
        _ if error.is_missing_image() => FailureKind::Gone,
        _ => FailureKind::Transient,
    };
    Failure {
        message: chain(error),
        kind,
    }
}

pub(super) fn net_failure(error: &overlay_net::Error) -> Failure {
    let kind = match error {
        overlay_net::Error::Invalid(_) => FailureKind::Permanent,
        _ => FailureKind::Transient,
    };
    Failure {
        message: chain(error),
        kind,
    }
}
