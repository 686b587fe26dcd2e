//! The parameter `filters`. An object must match one value of each filter, and all values of `label`.

use std::collections::BTreeMap;

use cluster::Timestamp;
use regex::bytes::{Regex, RegexBuilder};
use serde::Deserialize;

use crate::error::{Error, Result};
use crate::limits::{FILTER_VALUES, PATTERN_LENGTH, PATTERNS_BYTES};

#[derive(Debug, Default)]
pub(crate) struct Filters(BTreeMap<String, Vec<String>>);

#[derive(Deserialize)]
#[serde(untagged)]
enum Values {
    Set(BTreeMap<String, bool>),
    List(Vec<String>),
}

impl Filters {
    pub(crate) fn parse(text: &str, known: &[&str]) -> Result<Self> {
        let parsed: Option<BTreeMap<String, Values>> =
            serde_json::from_str(text).map_err(|_| Error::invalid("invalid filter"))?;
        let filter = |(name, values): (String, Values)| {
            let values = match values {
                Values::Set(set) => set.into_keys().collect(),
                Values::List(list) => list,
            };
            let is_long = |value: &String| name == "name" && value.len() > PATTERN_LENGTH;
            if !known.contains(&name.as_str()) {
                Err(Error::invalid(format!("invalid filter '{name}'")))
            } else if values.len() > FILTER_VALUES || values.iter().any(is_long) {
                Err(Error::invalid(format!(
                    "invalid filter '{name}': the limits are {FILTER_VALUES} values, and {PATTERN_LENGTH} bytes for a name"
                )))
            } else {
                Ok((name, values))
            }
        };
        parsed
            .into_iter()
            .flatten()
            .map(filter)
            .collect::<Result<_>>()
            .map(Self)
    }

    pub(crate) fn values(&self, name: &str) -> &[String] {
        self.0.get(name).map_or(&[], Vec::as_slice)
    }

    /// Returns whether the filter is not set, or one of its values matches.
    pub(crate) fn any(&self, name: &str, matches: impl Fn(&str) -> bool) -> bool {
        self.values(name).is_empty() || self.values(name).iter().any(|value| matches(value))
    }

    pub(crate) fn is(&self, name: &str, actual: &str) -> bool {
        self.any(name, |value| value == actual)
    }

    pub(crate) fn begins(&self, name: &str, actual: &str) -> bool {
        self.any(name, |value| actual.starts_with(value))
    }

    /// Refuses other values than these.
    pub(crate) fn check(&self, name: &str, valid: &[&str]) -> Result {
        let invalid = self
            .values(name)
            .iter()
            .find(|value| !valid.contains(&value.as_str()));
        invalid.map_or(Ok(()), |value| {
            Err(Error::invalid(format!("invalid filter '{name}={value}'")))
        })
    }

    pub(crate) fn flag(&self, name: &str) -> Result<Option<bool>> {
        self.check(name, &["true", "false", "1", "0", "True", "False"])?;
        Ok(self
            .values(name)
            .first()
            .map(|value| value.starts_with(['t', 'T', '1'])))
    }

    pub(crate) fn time(&self, name: &str) -> Result<Option<Timestamp>> {
        self.values(name)
            .first()
            .map(|text| parse_time(text))
            .transpose()
    }

    /// Returns a test for a filter whose values are regular expressions. An invalid one matches nothing.
    pub(crate) fn pattern(&self, name: &str) -> impl Fn(&str) -> bool + use<> {
        let share = PATTERNS_BYTES / self.values(name).len().max(16);
        let compile = |text: &String| {
            // As in Docker, `\w` means only ASCII. It is far smaller then.
            RegexBuilder::new(text)
                .unicode(false)
                .size_limit(share)
                .dfa_size_limit(share)
                .build()
                .ok()
        };
        let patterns: Vec<Option<Regex>> = self.values(name).iter().map(compile).collect();
        move |text| {
            patterns.is_empty()
                || patterns
                    .iter()
                    .flatten()
                    .any(|pattern| pattern.is_match(text.as_bytes()))
        }
    }

    /// Applies the filters `label` and `label!`.
    pub(crate) fn labels(&self, labels: &BTreeMap<String, String>) -> bool {
        let unwanted = self.values("label!");
        self.has_labels("label", labels)
            && (unwanted.is_empty() || !self.has_labels("label!", labels))
    }

    /// Returns whether a `label` filter selects this stack by its name. Only then does pruning touch what the stack keeps
    /// for its next start.
    pub(crate) fn names_project(&self, stack: &cluster::StackName) -> bool {
        let label = format!("{}={stack}", client::docker::PROJECT_LABEL);
        self.values("label").contains(&label)
    }

    pub(crate) fn has_labels(&self, name: &str, labels: &BTreeMap<String, String>) -> bool {
        self.values(name)
            .iter()
            .all(|wanted| match wanted.split_once('=') {
                Some((name, value)) => labels.get(name).is_some_and(|own| own == value),
                None => labels.contains_key(wanted),
            })
    }
}

/// Parses seconds since 1970, a date, or a duration before now.
pub(crate) fn parse_time(text: &str) -> Result<Timestamp> {
    let (seconds, decimals) = text.split_once('.').unwrap_or((text, ""));
    let since_1970 = || {
        let ms: u64 = format!("{decimals:0<3}").get(..3)?.parse().ok()?;
        seconds
            .parse::<u64>()
            .ok()?
            .checked_mul(1000)?
            .checked_add(ms)
    };
    let date = || {
        let local = || {
            text.parse::<jiff::civil::DateTime>()
                .ok()?
                .to_zoned_datetime(jiff::tz::TimeZone::system())
                .ok()
        };
        let at = text
            .parse::<jiff::Timestamp>()
            .ok()
            .or_else(|| Some(local()?.timestamp()))?;
        Some(u64::try_from(at.as_millisecond()).unwrap_or(0))
    };
    let ago = || {
        Some(api::now_ms().saturating_add_signed(-(units::parse_duration(text).ok()? / 1_000_000)))
    };
    // Clients that have no time send the zero time of Go, which is before 1970.
    let zero = || {
        text.parse::<f64>()
            .is_ok_and(|seconds| seconds < 0.0)
            .then_some(0)
    };
    let ms = since_1970().or_else(zero).or_else(date).or_else(ago);
    ms.map(Timestamp)
        .ok_or_else(|| Error::invalid(format!("`{text}` is not a time")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_encodings_select_by_labels() {
        let labels = BTreeMap::from([
            ("a".to_owned(), "1".to_owned()),
            ("b".to_owned(), String::new()),
        ]);
        for (text, expect) in [
            ("null", true),
            (r#"{"label": ["a", "b="]}"#, true),
            (r#"{"label": {"a=1": true, "c": true}}"#, false),
            (r#"{"label!": ["a=1"]}"#, false),
            (r#"{"label!": ["a=2"]}"#, true),
        ] {
            assert_eq!(
                Filters::parse(text, &["label", "label!"])
                    .unwrap()
                    .labels(&labels),
                expect,
                "{text}"
            );
        }
        assert_eq!(
            Filters::parse(r#"{"x": []}"#, &[]).unwrap_err().message,
            "invalid filter 'x'"
        );
    }

    #[test]
    fn patterns_have_limits() {
        let parse = |values: Vec<String>| {
            Filters::parse(&serde_json::json!({"name": values}).to_string(), &["name"])
        };
        let many = |count| {
            parse(
                (0..count)
                    .map(|number| format!(r"^\w{{4}}-{number}$"))
                    .collect(),
            )
        };
        let matches = many(FILTER_VALUES).unwrap().pattern("name");
        assert!(matches("shop-17") && !matches("shops-17"));
        assert!(many(FILTER_VALUES + 1).is_err());
        assert!(parse(vec!["a".repeat(PATTERN_LENGTH + 1)]).is_err());
    }

    #[test]
    fn times_have_several_forms() {
        for (text, expect) in [
            ("12", Some(12_000)),
            ("12.5", Some(12_500)),
            ("12.000999999", Some(12_000)),
            ("-62135596800.0", Some(0)),
            ("1970-01-01T00:01:00Z", Some(60_000)),
            ("99999999999999999999", None),
            ("soon", None),
        ] {
            assert_eq!(parse_time(text).ok(), expect.map(Timestamp), "{text}");
        }
        assert!(parse_time("1h").unwrap().0 <= api::now_ms() - 3_600_000);
    }

    #[test]
    fn fuzz_filters_stay_within_their_limits() {
        let samples = [
            r#"{"name": ["^/a(b|c){2,9}\\w+$"], "label": {"a=b": true}, "label!": ["c"]}"#,
            r#"{"until": ["1700000000.5"], "dangling": ["true"]}"#,
            r#"{"until": ["1h30m"]}"#,
            r#"{"until": ["2020-01-02T03:04:05+01:00"]}"#,
        ];
        crate::fuzz::text(&samples, |text| {
            let known = ["name", "label", "label!", "until", "dangling"];
            let Ok(filters) = Filters::parse(text, &known) else {
                return;
            };
            let _ = (filters.time("until"), filters.flag("dangling"));
            let labels = BTreeMap::from([("a".to_owned(), "b".to_owned())]);
            let _ = (filters.labels(&labels), filters.pattern("name")("/abbx"));
            assert!(
                known
                    .iter()
                    .all(|name| filters.values(name).len() <= FILTER_VALUES)
            );
        });
    }
}
