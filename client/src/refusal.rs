//! Converts errors from the engine for users.

use api::refusal::Details;
use tonic::Status;

use crate::failure::{Failure, Kind};

/// Converts an error from the engine, with its hint. `doing` is the failed operation, like `cannot list stacks`.
pub fn refusal(doing: &str, status: &Status) -> Failure {
    // Only errors of the connection have a source; errors that the engine reports do not.
    let broke = std::error::Error::source(status).is_some();
    let failure = match status.code() {
        _ if broke => {
            return Failure::new(doing)
                .kind(Kind::Unavailable)
                .because(&std::io::Error::other("lost the connection to the engine"))
                .hint("what it had accepted will continue; try again, or see `orc engine logs`");
        }
        tonic::Code::FailedPrecondition | tonic::Code::NotFound | tonic::Code::InvalidArgument => {
            Failure::new(status.message())
        }
        tonic::Code::Unavailable if Details::of(status).refusal.is_some() => {
            Failure::new(format!("{doing}: {}", status.message()))
        }
        _ => Failure::new(doing).because(&std::io::Error::other(status.message().to_owned())),
    };
    let failure = failure.kind(status.code().into());
    match Details::of(status).hint {
        Some(hint) => failure.hint(hint),
        None => failure,
    }
}

/// Converts an error for a reply that this build cannot read.
pub fn incompatible_reply(status: &Status) -> Failure {
    refusal(
        "`orc` and the running engine are different versions",
        status,
    )
    .hint("run `orc engine stop`, then try again; containers keep running")
}

/// Does the same as [`refusal`] for reasons that do not name the operation: `cannot demote n1: it is the only manager`.
pub(crate) fn refusal_in_one_line(doing: &str, status: &Status) -> Failure {
    if !matches!(
        status.code(),
        tonic::Code::FailedPrecondition | tonic::Code::NotFound
    ) {
        return refusal(doing, status);
    }
    let failure = Failure::new(format!("{doing}: {}", status.message()));
    Details::of(status)
        .hint
        .into_iter()
        .fold(failure.kind(status.code().into()), Failure::hint)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_keeps_its_kind() {
        for (status, kind) in [
            (Status::not_found(""), Kind::NotFound),
            (Status::failed_precondition(""), Kind::Conflict),
            (Status::invalid_argument(""), Kind::Invalid),
            (Status::from_error("reset".into()), Kind::Unavailable),
        ] {
            for failure in [refusal("", &status), refusal_in_one_line("", &status)] {
                assert!(matches!(failure, Failure::Problem(problem) if problem.kind == kind));
            }
        }
    }

    #[test]
    fn a_message_of_the_engine_is_never_taken_for_a_lost_connection() {
        let text = |status| refusal("cannot list", &status).in_one_line();
        let message = "there is no stack `transport`";
        assert_eq!(text(Status::not_found(message)), message);
        assert!(text(Status::from_error("reset".into())).contains("lost the connection"));
    }
}
