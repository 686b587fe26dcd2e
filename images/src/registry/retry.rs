//! Decides whether to retry a failed request, and when.

use std::time::{Duration, Instant, SystemTime};

use outbound::Cause;
use reqwest::Url;
use serde::Deserialize;

use super::token::Challenges;
use crate::{PullProgress, limits};

/// The failure of a request.
#[derive(Debug)]
pub(crate) struct Failure {
    pub(crate) reason: String,
    /// Whether the same request may succeed later.
    pub(crate) is_transient: bool,
    /// Whether no connection was established.
    pub(super) is_unreachable: bool,
    /// Whether the registry requires a login, or a new token.
    pub(crate) is_unauthorized: bool,
    /// Whether the registry does not have the requested object.
    pub(crate) is_missing: bool,
    /// How long the registry asks to wait before the next attempt.
    pub(crate) retry_after: Option<Duration>,
    /// How the registry asks to log in.
    pub(super) challenges: Option<Box<Challenges>>,
    /// The host and port that may work once they are in `insecure-registries`.
    pub(super) insecure_host: Option<String>,
}

impl Failure {
    pub(crate) fn transient(reason: impl Into<String>) -> Failure {
        Failure {
            is_transient: true,
            ..Failure::permanent(reason)
        }
    }

    pub(crate) fn permanent(reason: impl Into<String>) -> Failure {
        Failure {
            reason: reason.into(),
            is_transient: false,
            is_unreachable: false,
            is_unauthorized: false,
            is_missing: false,
            retry_after: None,
            challenges: None,
            insecure_host: None,
        }
    }

    /// Records that the host of `url` was refused because it offers no trusted TLS.
    pub(super) fn insecure_at(self, url: &Url) -> Failure {
        // The authority may begin with a login.
        let insecure_host = url.authority().rsplit('@').next().map(str::to_owned);
        Failure {
            insecure_host,
            ..self
        }
    }
}

/// Ends the reason of a refused request.
pub const LOGIN_ADVICE: &str = "; add credentials with `orc login REGISTRY`";

/// The body of an error response, as defined by the OCI distribution specification.
#[derive(Deserialize)]
struct Errors {
    errors: Vec<RegistryError>,
}

#[derive(Deserialize)]
struct RegistryError {
    code: String,
    #[serde(default)]
    message: Option<String>,
}

impl Failure {
    /// Returns the failure for an HTTP error status. `text` is the body of the response.
    pub(crate) fn of_status(status: u16, text: &[u8]) -> Failure {
        let errors = serde_json::from_slice::<Errors>(text)
            .map(|body| body.errors)
            .unwrap_or_default();
        let is_unknown =
            |error: &RegistryError| matches!(&*error.code, "MANIFEST_UNKNOWN" | "NAME_UNKNOWN");
        let is_missing = errors.iter().any(is_unknown) || status == 404 && errors.is_empty();
        if status == 401 || status == 403 && !errors.is_empty() {
            let answer: String = errors
                .iter()
                .map(|error| format!(" ({})", shorten(&describe(error))))
                .take(1)
                .collect();
            return Failure {
                is_unauthorized: status == 401,
                is_missing,
                ..Failure::permanent(format!("access denied{answer}{LOGIN_ADVICE}"))
            };
        }
        let is_busy = errors.iter().any(|error| error.code == "TOOMANYREQUESTS");
        let reason = match errors.is_empty() {
            false => shorten(&errors.iter().map(describe).collect::<Vec<_>>().join("; ")),
            true if text.trim_ascii().is_empty() => format!("HTTP status {status}"),
            true => format!(
                "HTTP status {status}: {}",
                shorten(&String::from_utf8_lossy(text))
            ),
        };
        let is_transient = status == 429 || status >= 500 || is_busy;
        Failure {
            is_transient,
            is_missing,
            ..Failure::permanent(reason)
        }
    }
}

impl From<reqwest::Error> for Failure {
    fn from(error: reqwest::Error) -> Failure {
        let outbound::Failure { cause, reason } = outbound::Failure::of_request(&error);
        let failure = Failure {
            is_transient: cause == Cause::Interrupted,
            is_unreachable: cause == Cause::Unreachable,
            ..Failure::permanent(reason)
        };
        match error.url() {
            Some(url) if cause == Cause::Insecure => failure.insecure_at(url),
            _ => failure,
        }
    }
}

fn describe(error: &RegistryError) -> String {
    match error.code.as_str() {
        "MANIFEST_UNKNOWN" => return "the registry does not have this tag".to_owned(),
        "NAME_UNKNOWN" => return "the registry does not have this image".to_owned(),
        _ => {}
    }
    let code = error.code.replace('_', " ").to_lowercase();
    match error.message.as_deref() {
        None | Some("") => code,
        // Many registries repeat the code: "BLOB_UNKNOWN", "blob unknown".
        Some(message) if message.eq_ignore_ascii_case(&code) => code,
        Some(message) => format!("{code}: {message}"),
    }
}

pub(super) fn shorten(text: &str) -> String {
    text.trim()
        .chars()
        .take(limits::ERROR_TEXT_SHOWN)
        .collect::<String>()
        .escape_debug()
        .to_string()
}

/// Measures the speed of a download, to stop one that would take forever.
#[derive(Debug)]
pub(crate) struct Pace {
    since: Instant,
    bytes: u64,
}

impl Pace {
    pub(crate) fn new(now: Instant) -> Pace {
        Pace {
            since: now,
            bytes: 0,
        }
    }

    /// Counts bytes that arrived; returns whether there were fewer than [`limits::PACE_BYTES`] within
    /// [`limits::PACE_TIME`].
    pub(crate) fn is_too_slow(&mut self, now: Instant, bytes: usize) -> bool {
        self.bytes += bytes as u64;
        if now.duration_since(self.since) < limits::PACE_TIME {
            return false;
        }
        let slow = self.bytes < limits::PACE_BYTES;
        *self = Pace::new(now);
        slow
    }
}

/// Counts consecutive attempts without progress.
#[derive(Debug, Default)]
pub(crate) struct Attempts {
    failed: u32,
}

impl Attempts {
    /// Resets the counter, because data arrived.
    pub(crate) fn progressed(&mut self) {
        self.failed = 0;
    }

    /// Waits before the next attempt. Returns the failure if there should be no other attempt.
    pub(crate) async fn wait(
        &mut self,
        failure: Failure,
        progress: impl Fn(PullProgress),
    ) -> Result<(), Failure> {
        self.failed += 1;
        if !failure.is_transient {
            return Err(failure);
        }
        if self.failed >= limits::PULL_ATTEMPTS {
            let reason = format!("{} (after {} attempts)", failure.reason, self.failed);
            return Err(Failure { reason, ..failure });
        }
        let delay = delay(self.failed).max(failure.retry_after.unwrap_or_default());
        if delay > limits::RETRY_AFTER_MAX {
            let reason = format!(
                "{} (it asks to try again in {} s)",
                failure.reason,
                delay.as_secs()
            );
            return Err(Failure { reason, ..failure });
        }
        progress(PullProgress::Retrying {
            reason: failure.reason,
            delay_ms: delay.as_millis() as u64,
        });
        tokio::time::sleep(delay).await;
        Ok(())
    }
}

/// Parses `Retry-After`, which is a number of seconds or a date (RFC 9110, section 10.2.3).
pub(super) fn wait_of(text: &str, now: SystemTime) -> Option<Duration> {
    match text.trim().parse() {
        Ok(seconds) => Some(Duration::from_secs(seconds)),
        Err(_) => httpdate::parse_http_date(text)
            .ok()?
            .duration_since(now)
            .ok(),
    }
}

fn delay(failed: u32) -> Duration {
    limits::PULL_RETRY.delay(failed.saturating_sub(1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_status_and_the_code_say_that_an_image_is_missing() {
        let is_missing =
            |status, text: &str| Failure::of_status(status, text.as_bytes()).is_missing;
        assert!(is_missing(404, ""));
        assert!(is_missing(404, r#"{"errors": [{"code": "NAME_UNKNOWN"}]}"#));
        assert!(!is_missing(502, "upstream: HTTP status 404"));
    }

    #[test]
    fn delays_double_up_to_a_limit() {
        assert_eq!(delay(1), Duration::from_millis(200));
        assert_eq!(delay(2), Duration::from_millis(200) * 2);
        assert_eq!(delay(30), Duration::from_secs(5));
    }

    #[test]
    fn a_wait_is_a_number_of_seconds_or_a_date() {
        let wait = |text| wait_of(text, SystemTime::UNIX_EPOCH + Duration::from_secs(5));
        assert_eq!(wait("8"), Some(Duration::from_secs(8)));
        assert_eq!(
            wait("Thu, 01 Jan 1970 00:01:00 GMT"),
            Some(Duration::from_secs(55))
        );
        assert_eq!(wait("Thu, 01 Jan 1970 00:00:01 GMT"), None);
        assert_eq!(wait("-1"), None);
    }

    #[test]
    fn temporary_errors_are_retried_and_described() {
        let check = |status: u16, text: &str, is_transient: bool, expect: &str| {
            let failure = Failure::of_status(status, text.as_bytes());
            assert_eq!(
                (failure.is_transient, failure.reason.as_str()),
                (is_transient, expect),
                "{status} {text}"
            );
        };
        check(429, "", true, "HTTP status 429");
        check(500, "out of order\n", true, "HTTP status 500: out of order");
        check(503, "", true, "HTTP status 503");
        check(403, "no\u{1b}[2J", false, "HTTP status 403: no\\u{1b}[2J");
        let errors =
            r#"{"errors": [{"code": "TOOMANYREQUESTS"}, {"code": "DENIED", "message": "later"}]}"#;
        check(404, errors, true, "toomanyrequests; denied: later");
        check(
            404,
            r#"{"errors": [{"code": "MANIFEST_UNKNOWN", "message": ""}]}"#,
            false,
            "the registry does not have this tag",
        );
        assert!(Failure::of_status(401, b"").is_unauthorized);
    }

    #[test]
    fn slow_downloads_are_detected() {
        let start = Instant::now();
        let mut pace = Pace::new(start);
        let enough = usize::try_from(limits::PACE_BYTES).unwrap();
        assert!(!pace.is_too_slow(start + limits::PACE_TIME / 2, 1));
        assert!(!pace.is_too_slow(start + limits::PACE_TIME, enough));
        assert!(
            !pace.is_too_slow(start + limits::PACE_TIME * 3 / 2, 1),
            "a new interval"
        );
        assert!(pace.is_too_slow(start + limits::PACE_TIME * 2, 1));
    }
}
