//! Which of restic's complaints reaches the user.

use serde_json::json;

use super::complaints::{CHECK_ADVICE, CHECK_FAILED};
use super::*;

const BANNER: &str = "subprocess ssh: Authorized use only.";
const WARNING: &str = "unable to open cache: permission denied";
const INCOMPLETE: &str = "Warning: at least one source file could not be read";

fn restic() -> Restic {
    let mut restic = Restic::new(Default::default(), "/data".as_ref());
    restic.repository.location = "sftp:host:vault".to_owned();
    restic
}

fn read(lines: &[&str]) -> Result<Complaints> {
    let mut complaints = Complaints::default();
    for line in lines {
        complaints.read(line, &restic())?;
    }
    Ok(complaints)
}

/// Reads the lines as they are, and then with each harmless line at each position.
fn with_harmless_lines(lines: &[&str], check: impl Fn(Complaints, &[&str])) {
    check(read(lines).unwrap(), lines);
    for harmless in [
        BANNER,
        "subprocess ssh: ",
        "subprocess ssh: Check your quota before retrying after 1h: no space is added.",
        r#"{"message_type":"error","message":"subprocess ssh: ** WARNING: not post-quantum\n"}"#,
        "Save(<data/e4d398970c>) returned error, retrying after 1.2s: SlowDown",
        "Save(<data/e4d398970c>) operation successful after 1 retries",
    ] {
        for position in 0..=lines.len() {
            let lines = [&lines[..position], &[harmless], &lines[position..]].concat();
            check(read(&lines).unwrap(), &lines);
        }
    }
}

fn file_error(during: &str, message: &str) -> String {
    json!({"during": during, "error": {"message": message}}).to_string()
}

#[test]
fn the_cause_is_the_first_of_the_most_severe_errors() {
    let restore = file_error("restore", "disk full");
    let count = r#"{"message_type":"exit_error","message":"Fatal: There were 23 errors"}"#;
    let full = "Save(<lock/98bd22963b>) failed: sftp: no space left on device";
    let missing = "pack e6dd77a0: does not exist";
    for (lines, expected) in [
        (&[][..], None),
        (&[WARNING], Some(WARNING)),
        (&[WARNING, &restore, count], Some("disk full")),
        (&[WARNING, "Fatal: wrong key"], Some("wrong key")),
        (&[WARNING, full, "unable to create lock"], Some(full)),
        (
            &[missing, CHECK_FAILED],
            Some("the repository is damaged (pack e6dd77a0: does not exist)"),
        ),
    ] {
        with_harmless_lines(lines, |complaints, lines| {
            assert_eq!(
                complaints.cause(&restic()).as_deref(),
                expected,
                "{lines:?}"
            );
        });
    }
}

#[test]
fn an_incomplete_backup_counts_only_if_files_have_merely_vanished() {
    let vanished = file_error("archival", "open data/a: no such file or directory");
    let broken = file_error("archival", "I/O error");
    let skipped = "data cannot be accessed, skipping";
    for (lines, expected) in [
        (&[&*vanished, INCOMPLETE][..], None),
        (&[WARNING, &vanished, INCOMPLETE], None),
        (
            &[WARNING, &vanished, &broken, INCOMPLETE],
            Some("I/O error"),
        ),
        (&[skipped, &vanished, INCOMPLETE], Some(skipped)),
        (&[INCOMPLETE], Some(INCOMPLETE)),
    ] {
        with_harmless_lines(lines, |complaints, lines| {
            let cause = complaints.cause(&restic()).unwrap();
            assert_eq!(
                complaints.unread_file(cause).as_deref(),
                expected,
                "{lines:?}"
            );
        });
    }
}

#[test]
fn a_failed_connection_is_explained_by_ssh_and_is_not_damage() {
    let closed = "subprocess ssh: Connection closed.";
    let expected = "the connection to sftp:host:vault has failed (ssh: Connection closed.)";
    let start = "Fatal: unable to open repository: unable to start the sftp session, error: EOF";
    let complaints = read(&[BANNER, closed, start]).unwrap();
    assert_eq!(complaints.cause(&restic()).unwrap(), expected);
    let without_ssh = read(&[start]).unwrap().cause(&restic()).unwrap();
    assert!(without_ssh.ends_with("error: EOF"), "{without_ssh}");

    let load = "Load(<data/e6dd77a072>, 771, 0) failed: ssh command exited: exit status 255";
    let error = read(&[BANNER, closed, load, CHECK_FAILED]).err().unwrap();
    assert_eq!(error.to_string(), expected);
    assert!(!error.is_damaged());

    let unlock = "Remove(<lock/98bd22963b>) failed: ssh command exited: exit status 255";
    assert!(read(&[closed, unlock]).is_ok());
}

#[test]
fn a_check_tells_unreadable_snapshot_files_and_refusals_from_damage() {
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
        let lines = [lines, &[CHECK_ADVICE, CHECK_FAILED]].concat();
        with_harmless_lines(&lines, |complaints, lines| {
            assert_eq!(complaints.is_rest_intact, is_rest_intact, "{lines:?}");
            assert_eq!(complaints.refusal.is_some(), is_refused, "{lines:?}");
        });
    }
}
