//! The times at which a job is due: a pattern of cron in a time zone.

use croner::Cron;
use croner::parser::{CronParser, FixedTimeRule, Seconds, Year};
use jiff::tz::{TimeZone, TimeZoneDatabase};
use serde::{Deserialize, Serialize};

use super::RuleError;
use super::place::Place;

const PATTERN: &str =
    "five fields in cron syntax, such as `\"30 2 * * *\"`, or a name such as `\"@daily\"`";
/// Longer than any change of daylight saving, so that a search begins before it.
const FIRST_LOOK_BACK_MS: u64 = 4 * 3_600_000;
/// Reaches from one February 29 to the one before, also across a century.
const LAST_LOOK_BACK_MS: u64 = 20 * 366 * 86_400_000;

/// A pattern with its time zone. Its times are milliseconds since the Unix epoch.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Schedule {
    /// The minute, hour, day, month and weekday.
    pub pattern: String,
    /// A name such as `Europe/Berlin`.
    pub timezone: String,
}

impl Schedule {
    /// Creates a schedule in UTC. An invalid pattern is never due.
    #[must_use]
    pub fn utc(pattern: &str) -> Self {
        let (pattern, timezone) = (pattern.to_owned(), "UTC".to_owned());
        Self { pattern, timezone }
    }

    /// Reads a pattern and its time zone.
    pub(super) fn read(place: &Place<'_>, timezone: &Place<'_>) -> Result<Option<Self>, RuleError> {
        let timezone = timezone.or(
            "UTC".to_owned(),
            "the name of a time zone, such as `Europe/Berlin`",
            |name| Some(zone(name)?.iana_name()?.to_owned()),
        )?;
        let read = |text: &str| Some(Vec::from_iter(text.split_whitespace()).join(" "));
        let Some(pattern) = place.optional(PATTERN, read)? else {
            return Ok(None);
        };
        if let [_, _, day, _, weekday] = Vec::from_iter(pattern.split(' '))[..]
            && ![day, weekday].contains(&"*")
            && (day.starts_with('*') || weekday.starts_with('*'))
        {
            return Err(place.error(
                "has a step in one day field and restricts the other; cron implementations disagree whether both must match, so set one of them to `*`"
                    .to_owned(),
            ));
        }
        parse(&pattern).map_err(|error| place.error(format!("must be {PATTERN}: {error}")))?;
        let schedule = Self { pattern, timezone };
        match schedule.next(LAST_LOOK_BACK_MS) {
            Some(_) => Ok(Some(schedule)),
            None => Err(place.error("names a date that never occurs".to_owned())),
        }
    }

    /// Returns the due times after this one, in their order.
    fn after(&self, mut ms: u64) -> impl Iterator<Item = u64> + use<> {
        let parts = parse(&self.pattern).ok().zip(zone(&self.timezone));
        std::iter::from_fn(move || {
            let (cron, zone) = parts.as_ref()?;
            let from = jiff::Timestamp::from_second((ms / 1_000).try_into().ok()?).ok()?;
            let next = cron.find_next_occurrence(&from.to_zoned_datetime(zone.clone()), false);
            let next = u64::try_from(next.ok()?.timestamp().as_millisecond()).ok()?;
            // A time that does not advance would start a job again and again.
            ms = Some(next).filter(|next| *next > ms)?;
            Some(ms)
        })
    }

    /// Returns the first due time after this one.
    #[must_use]
    pub fn next(&self, ms: u64) -> Option<u64> {
        self.after(ms).next()
    }

    /// Returns the last due time that is not after this one.
    #[must_use]
    pub fn latest(&self, ms: u64) -> Option<u64> {
        // Only forward searches are used, so both functions agree about the hour that a change of time repeats.
        let spans = std::iter::successors(Some(FIRST_LOOK_BACK_MS), |span| Some(span * 2));
        let mut spans = spans.take_while(|span| *span <= LAST_LOOK_BACK_MS);
        spans.find_map(|span| {
            let times = self.after(ms.saturating_sub(span));
            times.take_while(|due| *due <= ms).last()
        })
    }
}

fn parse(pattern: &str) -> Result<Cron, croner::errors::CronError> {
    let parser = CronParser::builder()
        .seconds(Seconds::Disallowed)
        .year(Year::Disallowed)
        .fixed_time_rule(FixedTimeRule::NoWildcard);
    parser.build().parse(pattern)
}

/// Uses the zones inside the program, so that a file means the same on each machine.
fn zone(name: &str) -> Option<TimeZone> {
    TimeZoneDatabase::bundled().get(name).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(text: &str) -> u64 {
        let time: jiff::Timestamp = text.parse().unwrap();
        time.as_millisecond().try_into().unwrap()
    }

    fn in_berlin(pattern: &str) -> Schedule {
        Schedule {
            timezone: "Europe/Berlin".to_owned(),
            ..Schedule::utc(pattern)
        }
    }

    #[test]
    fn a_fixed_time_comes_once_although_the_clock_skips_or_repeats_it() {
        for (pattern, from, expected) in [
            (
                "30 2 * * *",
                "2027-03-27T12:00Z",
                ["2027-03-28T01:00Z", "2027-03-29T00:30Z"],
            ),
            (
                "30 2 * * *",
                "2027-10-30T12:00Z",
                ["2027-10-31T00:30Z", "2027-11-01T01:30Z"],
            ),
            (
                "30 * * * *",
                "2027-10-31T00:00Z",
                ["2027-10-31T00:30Z", "2027-10-31T01:30Z"],
            ),
            (
                "@yearly",
                "2027-06-01T00:00Z",
                ["2027-12-31T23:00Z", "2028-12-31T23:00Z"],
            ),
            (
                "0 0 29 2 *",
                "2095-06-01T00:00Z",
                ["2096-02-28T23:00Z", "2104-02-28T23:00Z"],
            ),
        ] {
            let schedule = in_berlin(pattern);
            let found = Vec::from_iter(schedule.after(ms(from)).take(2));
            assert_eq!(found, expected.map(ms), "{pattern} after {from}");
            assert_eq!(schedule.latest(found[1] - 1), Some(found[0]), "{pattern}");
        }
    }

    #[test]
    fn every_moment_around_a_change_of_time_lies_between_the_same_due_times() {
        for pattern in [
            "30 2 * * *",
            "0,45 1-3 * * *",
            "*/40 * * * *",
            "0 */2 * * *",
        ] {
            for day in ["2027-03-26T00:00Z", "2027-10-29T00:00Z"] {
                let schedule = in_berlin(pattern);
                let times = Vec::from_iter(schedule.after(ms(day)).take(200));
                for now in (36 * 6..72 * 6).map(|step| ms(day) + step * 600_000) {
                    let next = times.partition_point(|due| *due <= now);
                    assert_eq!(
                        (schedule.latest(now), schedule.next(now)),
                        (Some(times[next - 1]), Some(times[next])),
                        "{pattern} at {now}"
                    );
                }
            }
        }
    }
}
