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
        let mut text = String::new();
        for line in &lines {
            read_complaint(line, &restic, &mut text).unwrap();
        }
        assert_eq!(text, expected, "{lines:?}");
    }
}
