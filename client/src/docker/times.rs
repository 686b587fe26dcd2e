//! Times and durations as Docker prints them.

use cluster::Timestamp;

/// Returns the time since `then`: `Less than a second`, `About a minute`, `3 weeks`.
pub fn ago(now: Timestamp, then: Timestamp) -> String {
    let seconds = now.ms_since(then) / 1000;
    let minutes = seconds / 60;
    // Docker rounds hours, and cuts all other units.
    let hours = (seconds + 1800) / 3600;
    match (seconds, minutes, hours) {
        (0, ..) => "Less than a second".to_owned(),
        (1, ..) => "1 second".to_owned(),
        (2..60, ..) => format!("{seconds} seconds"),
        (_, 1, _) => "About a minute".to_owned(),
        (_, 2..60, _) => format!("{minutes} minutes"),
        (.., 1) => "About an hour".to_owned(),
        (.., 2..48) => format!("{hours} hours"),
        (.., 48..336) => format!("{} days", hours / 24),
        (.., 336..1440) => format!("{} weeks", hours / 24 / 7),
        (.., 1440..8760) => format!("{} months", hours / 24 / 30),
        _ => format!("{} years", hours / 24 / 365),
    }
}

/// Formats a time in the local time zone: `2026-11-21 02:35:02 +0000 UTC`.
pub fn time(at: Timestamp) -> String {
    local(at).strftime("%Y-%m-%d %H:%M:%S %z %Z").to_string()
}

/// Formats a time as in Docker's API.
pub fn rfc3339(at: Timestamp) -> String {
    local(at).timestamp().to_string()
}

pub(super) fn local(at: Timestamp) -> jiff::ZonedDateTime {
    let point = jiff::Timestamp::from_millisecond(at.0.try_into().unwrap_or_default());
    point
        .unwrap_or_default()
        .to_zoned_datetime(jiff::tz::TimeZone::system())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_formatted_as_in_docker() {
        let check = |seconds: u64, expect: &str| {
            assert_eq!(
                ago(Timestamp(seconds * 1000 + 999), Timestamp(0)),
                expect,
                "{seconds}"
            );
        };
        check(0, "Less than a second");
        check(1, "1 second");
        check(59, "59 seconds");
        check(60, "About a minute");
        check(120, "2 minutes");
        check(3599, "59 minutes");
        check(3600, "About an hour");
        check(5400, "2 hours");
        check(47 * 3600, "47 hours");
        check(48 * 3600, "2 days");
        check(14 * 86_400, "2 weeks");
        check(60 * 86_400, "2 months");
        check(800 * 86_400, "2 years");
    }
}
