//! The `rewrite` rules of a route, which replace or redirect the paths that match a regular expression.

use regex::bytes::RegexBuilder;
use serde::{Deserialize, Serialize};

use super::fields::RewriteFields;
use super::{ROUTES, is_host_name, split};
use crate::project::place::Place;
use crate::{RuleError, limits};

const PATTERN: &str = "a regular expression, such as `^/old/(.*)`";
const PATH: &str = "a path such as `/new/$1`: it begins with `/`, refers to capture groups as `$1` to `$9`, and has percent-escapes for spaces and non-ASCII characters";
const LOCATION: &str = "a path or a URL, such as `/new/$1` or `https://example.org/$1`; only its path and query can use `$1` to `$9`";

/// An entry of a route's `rewrite`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Rewrite {
    /// A regular expression for the path of a request.
    pub pattern: String,
    /// The new path or the URL of the redirect. Its capture groups have the form `${1}`.
    pub to: String,
    /// The status, if the rule redirects the client.
    pub redirect_status: Option<u16>,
}

impl Rewrite {
    pub(super) fn read_list(list: &Place<'_>) -> Result<Vec<Self>, RuleError> {
        let rules = list.items(limits::REWRITES)?;
        rules.iter().map(Self::read).collect()
    }

    fn read(place: &Place<'_>) -> Result<Self, RuleError> {
        let fields = RewriteFields::of(place)?;
        let pattern = fields.from.read(PATTERN, |text| Some(text.to_owned()))?;
        let (to, redirect_status) = match (fields.to.value, fields.redirect.value) {
            (Some(_), None) if fields.status.value.is_some() => {
                return Err(fields.status.error("needs `redirect`".to_owned()));
            }
            (Some(_), None) => (fields.to.read(PATH, path)?, None),
            (None, Some(_)) => {
                let status = fields.status.or(308, "301, 302, 303, 307 or 308", status)?;
                (fields.redirect.read(LOCATION, location)?, Some(status))
            }
            _ => return Err(place.error("needs either `to` or `redirect`".to_owned())),
        };
        Ok(Self {
            pattern,
            to,
            redirect_status,
        })
    }

    /// Compiles the pattern of the rule with the index `rule` in the route with the index `route`.
    ///
    /// Parsing a route leaves this out. Managers parse routes often, and must agree even if their libraries differ.
    pub(crate) fn check_pattern(&self, route: usize, rule: usize) -> Result<(), RuleError> {
        let error = |reason: String| {
            let path = [
                ROUTES,
                &route.to_string(),
                "rewrite",
                &rule.to_string(),
                "from",
            ];
            Place::of(&path, None).error(reason)
        };
        if self.pattern.starts_with("^http") || self.pattern.contains(r"\?") {
            return Err(error(
                "is matched against the path only, without the scheme, hostname and query"
                    .to_owned(),
            ));
        } else if !self.pattern.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(error("needs percent-escapes for spaces and non-ASCII characters, such as `(?i)%C3%A9` for `é`".to_owned()));
        }
        let mut builder = RegexBuilder::new(&self.pattern);
        builder.unicode(false).size_limit(limits::PATTERN_BYTES);
        let regex = builder.build().map_err(|cause| {
            // The lines before the last one repeat the pattern.
            let cause = cause.to_string();
            let cause = cause.lines().last().unwrap_or_default();
            let cause = cause.trim_start_matches("error: ");
            error(format!("is not a valid regular expression: {cause}"))
        })?;
        let is_used = |group: &usize| self.to.contains(&format!("${{{group}}}"));
        match (regex.captures_len()..10).find(is_used) {
            Some(group) => Err(error(format!("has no capture group for `${group}`"))),
            None => Ok(()),
        }
    }
}

fn status(text: &str) -> Option<u16> {
    let status = text.parse().ok();
    status.filter(|status| [301, 302, 303, 307, 308].contains(status))
}

fn path(text: &str) -> Option<String> {
    location(text).filter(|_| text.starts_with('/') && !text.contains('#'))
}

/// Accepts a path, or a URL whose host is fixed, so that a request cannot choose where its redirect leads.
fn location(text: &str) -> Option<String> {
    let has_fixed_host = match text.split_once("://") {
        Some(("http" | "https", rest)) => is_host_name(&split(rest)?.0.to_ascii_lowercase()),
        _ => text.starts_with('/') && !text.starts_with("//"),
    };
    let is_plain = |byte: u8| byte.is_ascii_graphic() && !b"\"<>`\\".contains(&byte);
    with_braces(text).filter(|_| has_fixed_host && text.bytes().all(is_plain))
}

/// Turns each `$1` into `${1}`, so that the text after it cannot become part of the group's name.
fn with_braces(text: &str) -> Option<String> {
    let mut parts = text.split('$');
    let mut result = parts.next()?.to_owned();
    for part in parts {
        let (digit, rest) = match part.strip_prefix('{') {
            Some(braced) => braced.split_once('}')?,
            None => part.split_at_checked(1)?,
        };
        let group = digit.parse::<u8>().ok().filter(|group| *group < 10)?;
        result += &format!("${{{group}}}{rest}");
    }
    Some(result)
}
