//! Adds, revokes and checks the tokens that admit nodes, and describes times in messages about them.

use std::collections::BTreeMap;

use crate::apply::{Step, conflict_with_hint};
use crate::{Event, Refusal, Role, Timestamp, Token};

/// How long used and expired tokens are kept, to explain why they are refused.
const KEEP_TOKENS_MS: u64 = 24 * 60 * 60 * 1_000;

impl Step<'_> {
    pub(crate) fn add_token(
        &mut self,
        id: String,
        token: Token,
        labels: BTreeMap<String, String>,
    ) -> Result<(), Refusal> {
        let now = self.at;
        let tokens = &mut self.cluster()?.tokens;
        tokens.retain(|_, token| now.ms_since(token.expires_at) < KEEP_TOKENS_MS);
        tokens.insert(id.clone(), token);
        if !labels.is_empty() {
            self.state.token_labels.insert(id, labels);
        }
        self.forget_token_labels();
        self.events.insert(Event::Membership);
        Ok(())
    }

    pub(crate) fn revoke_token(&mut self, id: Option<&str>) -> Result<(), Refusal> {
        let tokens = &mut self.cluster()?.tokens;
        match id {
            None => tokens.clear(),
            Some(id) if tokens.remove(id).is_none() => {
                return Err(Refusal::NotFound {
                    object: format!("token `{id}`"),
                });
            }
            Some(_) => {}
        }
        self.forget_token_labels();
        self.events.insert(Event::Membership);
        Ok(())
    }

    /// Removes the labels of tokens that no longer exist.
    pub(crate) fn forget_token_labels(&mut self) {
        for id in Vec::from_iter(self.state.token_labels.keys().cloned()) {
            let cluster = self.state.cluster.as_ref();
            if cluster.is_none_or(|cluster| !cluster.tokens.contains_key(&id)) {
                self.state.token_labels.remove(&id);
            }
        }
    }
}

pub(crate) fn check_token(token: &Token, is_repeated: bool, now: Timestamp) -> Result<(), Refusal> {
    if now >= token.expires_at {
        let since = ago(now, token.expires_at);
        return Err(refused_token(
            &format!("the token expired {since}"),
            token.role,
        ));
    }
    if token.uses == 0 && !is_repeated {
        return Err(refused_token("the token was already used", token.role));
    }
    Ok(())
}

pub(crate) fn refused_token(reason: &str, role: Role) -> Refusal {
    conflict_with_hint(
        reason.to_owned(),
        &format!("run `orc cluster token {role}` on the manager to get a new one"),
    )
}

/// Returns a time in the past for users: `at 14:02 UTC`, or `3 days ago`.
pub(crate) fn time_of(then: Timestamp, now: Timestamp) -> String {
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
