//! Decides to which revision the lines of a container belong. Pure.

use api::node::LogRange;
use cluster::{History, Revision, Timestamp};

/// Returns the revision that was the newest when a task was created, if the history still has it.
pub(super) fn creator(history: &History, created_at: Timestamp) -> Option<&Revision> {
    let index = history
        .revisions
        .iter()
        .rposition(|own| own.at <= created_at)?;
    let (own, next) = (&history.revisions[index], history.revisions.get(index + 1));
    next.is_none_or(|next| next.number == own.number + 1)
        .then_some(own)
}

/// Returns the part of a container's log that belongs to a revision.
///
/// A container passes from its creator to each later revision that leaves its service as it is. So the lines of an unchanged
/// database are split at each revision, while the last words of a replaced container stay with the old one.
pub(super) fn range(
    history: &History,
    number: u64,
    service: &str,
    created_at: Timestamp,
) -> Option<LogRange> {
    let later = || history.revisions.iter().find(|own| own.at > created_at);
    let first = creator(history, created_at).or_else(later)?;
    let version = |revision: &Revision| {
        let own = revision.services.get(service)?;
        Some((&history.specs.get(&own.spec)?.hash, own.image.clone()))
    };
    let keeps_it = |revision: &&Revision| match (version(first), version(revision)) {
        (Some((a, Some(old))), Some((b, Some(new)))) => a == b && old == new,
        (Some((a, _)), Some((b, _))) => a == b,
        _ => revision.number == first.number,
    };
    let mut owners = history
        .revisions
        .iter()
        .filter(|own| own.number >= first.number)
        .filter(keeps_it);
    let own = owners.find(|own| own.number == number)?;
    Some(LogRange {
        since_ms: (own.at > created_at).then_some(own.at.0),
        until_ms: owners.next().map(|next| next.at.0),
        after_seq: None,
    })
}
