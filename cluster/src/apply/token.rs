//! Checks the tokens that admit nodes, and describes times in messages about them.

use crate::apply::conflict_with_hint;
use crate::{Refusal, Timestamp, Token};

pub(super) fn check_token(token: &Token, is_repeated: bool, now: Timestamp) -> Result<(), Refusal> {
    if now >= token.expires_at {
        let since = ago(now, token.expires_at);
        return Err(refused_token(&format!("the token expired {since}")));
    }
    if token.uses == 0 && !is_repeated {
        return Err(refused_token("the token was already used"));
    }
    Ok(())
}

pub(super) fn refused_token(reason: &str) -> Refusal {
    conflict_with_hint(
        reason.to_owned(),
        "run `orc cluster token worker` on the manager to get a new one",
    )
}

/// Returns a time in the past for users: `at 14:02 UTC`, or `3 days ago`.
pub(super) fn time_of(then: Timestamp, now: Timestamp) -> String {
    match now.ms_since(then) {
        0..86_400_000 => format!("at {}", then.time_of_day()),
        _ => ago(now, then),
    }
}

/// Returns a duration until now for users: `12 minutes ago`.
fn ago(now: Timestamp, then: Timestamp) -> String {
    let seconds = now.ms_since(then) / 1_000;
    let (count, unit) = match seconds {
        0..60 => (seconds, "second"),
        60..3_600 => (seconds / 60, "minute"),
        3_600..86_400 => (seconds / 3_600, "hour"),
        _ => (seconds / 86_400, "day"),
    };
    let plural = if count == 1 { "" } else { "s" };
    format!("{count} {unit}{plural} ago")
}
