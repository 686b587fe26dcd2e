//! Which of restic's complaints reaches the user.

use super::*;

#[test]
fn the_cause_is_kept_and_vanished_files_are_ignored() {
    let restic = Restic::new(Default::default(), "/data".as_ref());
    let error = |during: &str, message: &str| {
        serde_json::json!({"during": during, "error": {"message": message}}).to_string()
    };
    let vanished = error("archival", "open data/a: no such file or directory");
    let summary = format!("Warning: {UNREAD_SUMMARY}");
    for (lines, expected) in [
        (
            vec![
                error("restore", "disk full"),
                "Fatal: There were 23 errors".into(),
            ],
            "disk full",
        ),
        (
            vec!["a warning".into(), "Fatal: wrong key".into()],
            "wrong key",
        ),
        (vec![vanished.clone(), summary.clone()], summary.as_str()),
        (
            vec![vanished, error("archival", "I/O error"), summary.clone()],
            "I/O error",
        ),
    ] {
        let mut complaints = Complaints::default();
        for line in &lines {
            read_complaint(line, &restic, &mut complaints).unwrap();
        }
        assert_eq!(complaints.text, expected, "{lines:?}");
    }
}

#[test]
fn a_check_tells_unreadable_snapshot_files_and_refusals_from_damage() {
    let restic = Restic::new(Default::default(), "/data".as_ref());
    let snapshot = "error: failed to load snapshot 8332d2a0: invalid data returned";
    let refused = "Load(<snapshot/8332d2a016>, 0, 0) failed: Access Denied.";
    let missing = "Load(<data/9f24c2850f>, 250, 0) failed: no such file or directory";
    for (lines, is_rest_intact, is_refused) in [
        (&[][..], false, false),
        (&[snapshot], true, false),
        (&[refused, snapshot], true, true),
        (&[snapshot, missing], false, false),
        (
            &["error for tree da02d2a8: forbidden.txt", snapshot],
            false,
            false,
        ),
    ] {
        let mut complaints = Complaints::default();
        for line in [lines, &[CHECK_ADVICE, CHECK_FAILED]].concat() {
            read_complaint(line, &restic, &mut complaints).unwrap();
        }
        assert_eq!(complaints.is_rest_intact, is_rest_intact, "{lines:?}");
        assert_eq!(complaints.refusal.is_some(), is_refused, "{lines:?}");
    }
}
