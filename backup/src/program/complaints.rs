//! Interprets restic's standard error, where its errors are mixed with warnings and with whatever `ssh` prints.

use std::collections::BTreeMap;

use serde_json::Value;

use super::{DAMAGED, Error, NO_REPOSITORY};
use crate::listing::unreadable_snapshot;
use crate::{Restic, Result};

/// The last complaint of a check that has found damage.
pub(super) const CHECK_FAILED: &str = "Fatal: repository contains errors";
/// Precedes that complaint, whatever the check has found.
pub(super) const CHECK_ADVICE: &str = "The repository is damaged and must be repaired";
/// How servers say that a file exists, but may not be read.
const REFUSALS: [&str; 4] = [
    "permission denied",
    "access denied",
    "not authorized",
    "forbidden",
];

/// How well a line explains a failure.
#[derive(Clone, Copy, PartialEq, PartialOrd)]
enum Severity {
    Warning,
    Error,
    Fatal,
}

/// What a call has printed to its standard error.
#[derive(Default)]
pub(crate) struct Complaints {
    /// The first of restic's lines with the highest severity.
    cause: Option<(Severity, String)>,
    /// The last line from `ssh`. It may be a login banner, so it only explains a failure that restic has reported.
    ssh_line: Option<String>,
    /// The first error about a file that a backup could not read, although it exists.
    unread: Option<String>,
    has_vanished_files: bool,
    /// Why snapshot files could not be loaded, by their IDs.
    pub(crate) unreadable: BTreeMap<String, String>,
    /// Whether a check has failed only because of such files.
    pub(super) is_rest_intact: bool,
    /// The first answer of a server that refuses to send a file.
    pub(crate) refusal: Option<String>,
}

impl Complaints {
    /// Records a line. Fails if the call cannot succeed anymore, or its server has been away for too long.
    pub(super) fn read(&mut self, line: &str, restic: &Restic) -> Result {
        // Which messages are JSON depends on the command and on restic's version.
        let reply: Value = serde_json::from_str(line).unwrap_or_default();
        let message = reply["error"]["message"]
            .as_str()
            .or(reply["message"].as_str());
        let text = message.unwrap_or(line).lines().next();
        let text = text.unwrap_or_default().trim();
        if reply["during"] == "scan" || reply["during"] == "archival" {
            self.read_file_error(text);
        } else if let Some(ssh_line) = text.strip_prefix("subprocess ssh:") {
            if !ssh_line.is_empty() {
                self.ssh_line = Some(ssh_line.trim().to_owned());
            }
        } else if let Some((_, rest)) = text.split_once("retrying after ")
            && let Some((pause, reason)) = rest.split_once(": ")
        {
            return allow_retry(pause, reason, restic);
        } else if text.contains(") failed: ssh command exited")
            && !text.starts_with("Remove(<lock/")
        {
            // restic never reconnects, and would report every remaining file as missing or damaged. Only its lock is
            // removed after the work is done.
            return Err(Error::new(self.connection_failure(restic)));
        } else if text.ends_with(", skipping") {
            // A whole source is missing from the backup.
            self.unread.get_or_insert_with(|| text.to_owned());
        } else if !text.is_empty() && !text.contains(") operation successful after ") {
            self.read_repository_error(text, reply.is_object());
        }
        Ok(())
    }

    fn read_file_error(&mut self, text: &str) {
        // A file that was deleted during a backup is not missing from it.
        if text.ends_with("no such file or directory") {
            self.has_vanished_files = true;
        } else {
            self.unread.get_or_insert_with(|| text.to_owned());
            self.offer_cause(Severity::Error, text);
        }
    }

    fn read_repository_error(&mut self, text: &str, is_json: bool) {
        let is_refusal = |words: &&str| text.to_lowercase().contains(words);
        if text.starts_with("Load(<") && REFUSALS.iter().any(is_refusal) {
            self.refusal.get_or_insert_with(|| text.to_owned());
        }
        if let Some((id, reason)) = unreadable_snapshot(text) {
            self.unreadable.insert(id.to_owned(), reason.to_owned());
        } else if text.starts_with("Load(<snapshot/") || text.starts_with(CHECK_ADVICE) {
            // Another line has the same information.
        } else if text == CHECK_FAILED {
            self.is_rest_intact = self.cause.is_none() && !self.unreadable.is_empty();
            let finding = self.cause.take().map(|(_, text)| text).unwrap_or_default();
            let damage = format!("{DAMAGED} ({})", finding.trim_end_matches(':'));
            self.offer_cause(Severity::Fatal, &damage);
        } else {
            let severity = match text.strip_prefix("Fatal: ") {
                // A restore ends with a mere count.
                Some(rest) if rest.starts_with("There were ") => Severity::Warning,
                Some(_) => Severity::Fatal,
                None if is_json || text.contains(") failed: ") => Severity::Error,
                None => Severity::Warning,
            };
            self.offer_cause(severity, text.trim_start_matches("Fatal: "));
        }
    }

    fn offer_cause(&mut self, severity: Severity, text: &str) {
        if self
            .cause
            .as_ref()
            .is_none_or(|(known, _)| severity > *known)
        {
            self.cause = Some((severity, text.to_owned()));
        }
    }

    /// Returns why the call has failed, if restic has said so.
    pub(super) fn cause(&self, restic: &Restic) -> Option<String> {
        let (_, text) = self.cause.as_ref()?;
        let has_no_session = text.contains("unable to start the sftp session");
        Some(match has_no_session && self.ssh_line.is_some() {
            true => self.connection_failure(restic),
            false => text.clone(),
        })
    }

    fn connection_failure(&self, restic: &Restic) -> String {
        let failure = format!(
            "the connection to {} has failed",
            restic.repository.location
        );
        match &self.ssh_line {
            Some(line) => format!("{failure} (ssh: {line})"),
            None => failure,
        }
    }

    /// Returns what is missing from a backup that restic calls incomplete, or `None` if files have merely vanished.
    pub(super) fn unread_file(self, cause: String) -> Option<String> {
        self.unread.or((!self.has_vanished_files).then_some(cause))
    }
}

/// Fails if restic's next attempt at a request is not worth the wait.
fn allow_retry(pause: &str, reason: &str, restic: &Restic) -> Result {
    // `init` creates it.
    if reason.contains("bucket does not exist") {
        return Err(Error {
            code: Some(NO_REPOSITORY),
            text: String::new(),
        });
    }
    // Waiting does not make room.
    if crate::is_out_of_space(reason) {
        return Err(Error::new(reason));
    }
    if units::parse_duration(pause).is_ok_and(|nanos| nanos / 1_000_000 >= restic.patience_ms) {
        let location = &restic.repository.location;
        return Err(Error::new(format!("cannot reach {location}: {reason}")));
    }
    Ok(())
}
