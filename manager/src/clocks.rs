//! Compares the clocks of two machines. The certificates of nodes are valid only for a time.

use api::refusal;
use cluster::limits::CLOCK_DIFFERENCE_MS;
use tonic::{Code, Status};

use crate::limits::MAX_CLOCK_DIFFERENCE_MS;

/// Returns a warning if two clocks differ. Both are pairs of a node's name and its time in milliseconds.
///
/// # Errors
/// The clocks differ by more than a day.
pub(crate) fn compare_clocks(
    node: (&str, u64),
    manager: (&str, u64),
) -> Result<Option<String>, Status> {
    let difference = node.1.abs_diff(manager.1);
    if difference <= CLOCK_DIFFERENCE_MS {
        return Ok(None);
    }
    let message = format!(
        "the clocks differ: {} has {}, and {} has {}",
        manager.0,
        time_text(manager.1),
        node.0,
        time_text(node.1)
    );
    if difference <= MAX_CLOCK_DIFFERENCE_MS {
        return Ok(Some(message));
    }
    let hint = "correct the wrong clock, and keep it synchronized with NTP";
    Err(refusal::status(
        Code::FailedPrecondition,
        &message,
        Some(hint),
    ))
}

/// Returns a time for users: `2026-12-17 14:02:11 UTC`.
fn time_text(ms: u64) -> String {
    let time = jiff::Timestamp::from_millisecond(ms.try_into().unwrap_or(i64::MAX));
    let time = time.unwrap_or(jiff::Timestamp::MAX);
    time.strftime("%Y-%m-%d %H:%M:%S UTC").to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn different_clocks_are_explained() {
        let now = 1_797_516_131_000;
        let compare = |node| compare_clocks(("n2", node), ("n1", now));
        assert_eq!(compare(now + 1_000).unwrap(), None);
        assert_eq!(
            compare(now - 3_600_000).unwrap().unwrap(),
            "the clocks differ: n1 has 2026-12-17 14:02:11 UTC, and n2 has 2026-12-17 13:02:11 UTC"
        );
        let refused = compare(0).unwrap_err();
        assert!(
            refused
                .message()
                .ends_with("n2 has 1970-01-01 00:00:00 UTC"),
            "{refused}"
        );
        assert!(compare(u64::MAX).is_err());
    }
}
