//! Errors that cross a process boundary. Every gRPC client can show the status; its details contain the refusal and a
//! hint for programs.

use cluster::Refusal;
use serde::{Deserialize, Serialize};
use tonic::{Code, Status};

use crate::limits::{MAX_ERROR_DETAIL_BYTES, MAX_ERROR_TEXT_BYTES};

/// The machine-readable part of a status, sent as JSON in the status details.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Details {
    /// Advice for the user.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hint: Option<String>,
    /// The refusal, if the state refused a change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub refusal: Option<Refusal>,
    /// The errors in a file, each with an excerpt and a hint, as they are printed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub excerpts: Option<String>,
}

impl Details {
    /// Returns the details of a status; empty if it has none.
    #[must_use]
    pub fn of(status: &Status) -> Self {
        serde_json::from_slice(status.details()).unwrap_or_default()
    }
}

/// Creates a status with a hint.
#[must_use]
pub fn status(code: Code, message: &str, hint: Option<&str>) -> Status {
    with_details(
        code,
        message,
        &Details {
            hint: hint.map(ToOwned::to_owned),
            ..Details::default()
        },
    )
}

/// Translates a refusal to a status: `Aborted` if stale, else `NotFound` or `FailedPrecondition`.
#[must_use]
pub fn to_status(refusal: &Refusal) -> Status {
    let (code, message, hint) = match refusal {
        Refusal::Stale { object, .. } => (
            Code::Aborted,
            format!("{object} has changed since"),
            Some("try again".to_owned()),
        ),
        Refusal::NotFound { object } => (Code::NotFound, format!("there is no {object}"), None),
        Refusal::Conflict { message, hint } => {
            (Code::FailedPrecondition, message.clone(), hint.clone())
        }
    };
    with_details(
        code,
        &message,
        &Details {
            hint,
            refusal: Some(refusal.clone()),
            excerpts: None,
        },
    )
}

/// Translates the reason why the managers cannot accept any change now.
#[must_use]
pub fn unavailable(reason: &Refusal) -> Status {
    let status = to_status(reason);
    with_details(Code::Unavailable, status.message(), &Details::of(&status))
}

/// Adds [`Details::excerpts`] to a status.
#[must_use]
pub fn with_excerpts(status: &Status, excerpts: Option<String>) -> Status {
    let details = Details {
        excerpts: excerpts.map(|text| truncate(&text, MAX_ERROR_TEXT_BYTES).to_owned()),
        ..Details::of(status)
    };
    with_details(status.code(), status.message(), &details)
}

/// Marks the refusals of a release whose managers catch up with the leader before they refuse a session.
const CHECKED_HEADER: &str = "orc-checked";

/// Returns the error for nodes that were removed from the cluster. Their certificates are still valid.
#[must_use]
pub fn not_a_member() -> Status {
    let mut refusal = status(
        Code::PermissionDenied,
        "this node no longer belongs to the cluster",
        Some("run `orc leave --force`, and join again"),
    );
    let mark = tonic::metadata::MetadataValue::from_static("1");
    refusal.metadata_mut().insert(CHECKED_HEADER, mark);
    refusal
}

/// Returns whether the status of a session says that the node was removed. Managers of the previous release also refuse
/// a node that they merely have not heard of.
#[must_use]
pub fn is_removal(status: &Status) -> bool {
    is_not_a_member(status) && status.metadata().contains_key(CHECKED_HEADER)
}

/// Returns whether a status is [`not_a_member`].
#[must_use]
pub fn is_not_a_member(status: &Status) -> bool {
    status.code() == Code::PermissionDenied && status.message() == not_a_member().message()
}

/// Returns the error for nodes that have seen changes that the managers have lost.
#[must_use]
pub fn older_state() -> Status {
    Status::unavailable("the managers have an older state than this node")
}

/// Returns whether a status is [`older_state`].
#[must_use]
pub fn is_older_state(status: &Status) -> bool {
    status.message() == older_state().message()
}

fn with_details(code: Code, message: &str, details: &Details) -> Status {
    let mut json = crate::convert::to_json(details);
    if json.len() > MAX_ERROR_DETAIL_BYTES {
        json.clear();
    }
    Status::with_details(code, truncate(message, MAX_ERROR_TEXT_BYTES), json.into())
}

/// Returns the start of a text, at most `limit` bytes long.
fn truncate(text: &str, limit: usize) -> &str {
    &text[..text.floor_char_boundary(limit)]
}

#[cfg(test)]
mod tests {
    use cluster::Version;

    use super::*;

    #[test]
    fn refusals_survive_the_translation_to_a_status() {
        let refusals = [
            (
                Refusal::Stale {
                    object: "stack `shop`".into(),
                    expected: Version(3),
                    found: Version(4),
                },
                Code::Aborted,
                "stack `shop` has changed since",
            ),
            (
                Refusal::NotFound {
                    object: "service `x`".into(),
                },
                Code::NotFound,
                "there is no service `x`",
            ),
            (
                Refusal::Conflict {
                    message: "port 80 is taken".into(),
                    hint: Some("use 81".into()),
                },
                Code::FailedPrecondition,
                "port 80 is taken",
            ),
        ];
        for (refusal, code, message) in refusals {
            let status = to_status(&refusal);
            assert_eq!((status.code(), status.message()), (code, message));
            assert_eq!(Details::of(&status).refusal, Some(refusal));
        }
    }

    #[test]
    fn long_messages_are_cut_to_fit_into_headers() {
        let long = Refusal::Conflict {
            message: "ü".repeat(10_000),
            hint: None,
        };
        let status = to_status(&long);
        assert_eq!(status.message().len(), MAX_ERROR_TEXT_BYTES);
        assert_eq!(Details::of(&status), Details::default());
        assert_eq!(Details::of(&Status::internal("no details")).refusal, None);
    }
}
