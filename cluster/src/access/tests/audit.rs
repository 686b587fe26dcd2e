//! Tests the limits of the audit log, and who sees which entry.

use super::users::{change, grant};
use crate::access::{AuditEntry, AuditQuery, AuditResult, Credential, Role};
use crate::apply::fixtures::*;
use crate::limits::{AUDIT_ENTRIES, AUDIT_REFUSALS_PER_USER, AUDIT_TEXT_BYTES};

fn entry(user: &str, stack: &str, detail: &str, result: AuditResult) -> AuditEntry {
    AuditEntry::new(user, "up", Some(&StackName(stack.into())), detail, result)
}

fn count(state: &State, user: &str, result: AuditResult) -> usize {
    let entries = state.audit_log.values();
    entries
        .filter(|entry| entry.user == user && entry.result == result)
        .count()
}

#[test]
fn a_flood_pushes_out_only_the_entries_of_its_user() {
    use AuditResult::{Accepted, Refused};
    let mut state = State::new();
    for user in ["alice", "flood"] {
        state.add_audit_entry(entry(user, "shop", "", Accepted));
        state.add_audit_entry(entry(user, "shop", "", Refused));
    }
    for number in 0..AUDIT_REFUSALS_PER_USER * 3 {
        state.add_audit_entry(entry("flood", "shop", &number.to_string(), Refused));
    }
    assert_eq!(count(&state, "flood", Refused), AUDIT_REFUSALS_PER_USER);
    assert_eq!(count(&state, "flood", Accepted), 1);
    for number in 0..AUDIT_ENTRIES + 10 {
        state.add_audit_entry(entry("flood", "shop", &number.to_string(), Accepted));
    }
    assert_eq!(count(&state, "flood", Accepted), AUDIT_ENTRIES - 1);
    assert_eq!(
        [Accepted, Refused].map(|result| count(&state, "alice", result)),
        [1, 1]
    );
}

#[test]
fn equal_requests_share_an_entry_and_texts_are_short_and_plain() {
    let mut state = State::new();
    let detail = "\u{1b}[2J\n".repeat(AUDIT_TEXT_BYTES);
    (0..3).for_each(|_| state.add_audit_entry(entry("ci", "shop", &detail, AuditResult::Refused)));
    let [entry] = Vec::from_iter(state.audit_log.values())[..] else {
        panic!("{:?}", state.audit_log);
    };
    assert_eq!((entry.count, entry.detail.len()), (3, AUDIT_TEXT_BYTES));
    assert!(!entry.detail.contains(char::is_control));
}

#[test]
fn a_user_sees_the_entries_of_their_stacks_without_the_reasons_of_others() {
    let mut state = State::new();
    change(&mut state, grant("ci", Role::Read, "shop")).unwrap();
    for stack in ["shop", "blog"] {
        state.add_audit_entry(
            entry("alice", stack, "", AuditResult::Refused).because("volume `blog_data`"),
        );
    }
    let caller = state
        .authenticate(&Credential::Name("ci".into()), Timestamp(0))
        .unwrap();
    let seen = state.audit_entries(&caller, &AuditQuery::default());
    assert_eq!(seen, [entry("alice", "shop", "", AuditResult::Refused)]);
}
