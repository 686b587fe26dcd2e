//! Rewrites or redirects the paths that match a pattern.

use std::borrow::Cow;

use http::{StatusCode, Uri};
use percent_encoding::{AsciiSet, CONTROLS, percent_encode};
use regex::bytes::{Regex, RegexBuilder};

use crate::limits::PATTERN_BYTES;
use crate::{path, table};

/// Characters that are plain text in a path, but not in the value of a query parameter.
const QUERY_SYNTAX: &AsciiSet = &CONTROLS.add(b'&').add(b'+').add(b';').add(b'=').add(b'"');

/// The compiled form of a list of [`table::Rewrite`].
pub(crate) struct Rewrites(Vec<Rule>);

struct Rule {
    pattern: Regex,
    to: String,
    redirect_status: Option<StatusCode>,
}

#[derive(Debug, PartialEq)]
pub(crate) enum Rewritten<'a> {
    Uri {
        uri: Uri,
        /// The leading segments of the path that the rule spells out. The client has chosen the rest.
        base: &'a str,
    },
    Redirect {
        location: String,
        status: StatusCode,
    },
    /// The captured text has made the result invalid, or would lead out of the rule's directory.
    Invalid,
}

impl Rewrites {
    pub(crate) fn new(rules: &[table::Rewrite]) -> Result<Self, String> {
        let compile = |rule: &table::Rewrite| {
            let mut builder = RegexBuilder::new(&rule.pattern);
            builder.size_limit(PATTERN_BYTES);
            let pattern = builder.unicode(false).dfa_size_limit(PATTERN_BYTES).build();
            let status = rule.redirect_status.map(StatusCode::from_u16).transpose();
            Some(Rule {
                pattern: pattern.ok()?,
                to: rule.to.clone(),
                redirect_status: status.ok()?,
            })
        };
        let invalid = |rule: &table::Rewrite| {
            format!(
                "the rewrite of `{}` is invalid",
                rule.pattern.escape_debug()
            )
        };
        let compiled = (rules.iter()).map(|rule| compile(rule).ok_or_else(|| invalid(rule)));
        compiled.collect::<Result<_, _>>().map(Self)
    }

    /// Applies the first rule that matches the path. The query of the request follows any query of the rule.
    pub(crate) fn apply(&self, uri: &Uri) -> Option<Rewritten<'_>> {
        let path = uri.path().as_bytes();
        let matching = self.0.iter().filter(|rule| rule.pattern.is_match(path));
        let mut results = matching.map(|rule| rule.apply(uri).unwrap_or(Rewritten::Invalid));
        // A rule such as `^/app` to `/app/` would otherwise redirect forever.
        results.find(
            |result| !matches!(result, Rewritten::Redirect { location, .. } if *uri == **location),
        )
    }
}

impl Rule {
    /// Replaces each `${N}` with its capture group.
    fn expand(&self, path: &str) -> Option<String> {
        let captures = self.pattern.captures(path.as_bytes())?;
        let mut parts = self.to.split("${");
        let mut target = parts.next()?.to_owned();
        for part in parts {
            let (number, rest) = part.split_once('}')?;
            let group = captures.get(number.parse().ok()?);
            let text = group.map_or(&[][..], |group| group.as_bytes());
            match target.contains('?') {
                true => target.extend(percent_encode(text, QUERY_SYNTAX)),
                false => target += str::from_utf8(text).ok()?,
            }
            target += rest;
        }
        Some(target)
    }

    /// Returns the whole segments of the new path that come before its first capture group.
    fn base(&self) -> &str {
        let path = self.to.split(['?', '#']).next().unwrap_or_default();
        match path.split_once("${") {
            Some((start, _)) => start.rsplit_once('/').map_or("", |(base, _)| base),
            None => path,
        }
    }

    fn apply(&self, request: &Uri) -> Option<Rewritten<'_>> {
        let mut target = self.expand(request.path())?;
        let fragment = target.split_off(target.find('#').unwrap_or(target.len()));
        if let Some(query) = request.query() {
            target.push(if target.contains('?') { '&' } else { '?' });
            target.push_str(query);
        }
        // Browsers, and some services, would take `//a.test` and `/\a.test` for another host.
        if target.starts_with('/') {
            target = format!("/{}", target.trim_start_matches(['/', '\\']));
        }
        if let Some(status) = self.redirect_status {
            let location = target + &fragment;
            return Some(Rewritten::Redirect { location, status });
        }
        let uri = Uri::try_from(target).ok()?;
        // A capture such as `..` from `/static../a` becomes a dot segment only now.
        let has_no_dots = matches!(path::resolve(uri.path())?, Cow::Borrowed(_));
        let base = self.base();
        has_no_dots.then_some(Rewritten::Uri { uri, base })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rewrites() -> Rewrites {
        let rule = |(pattern, to, redirect_status): (&str, &str, _)| table::Rewrite {
            pattern: pattern.to_owned(),
            to: to.to_owned(),
            redirect_status,
        };
        let rules = [
            (r"^/item/(\d+)$", "/index.php?id=${1}", None),
            ("^/item", "/list", None),
            ("^/wiki/(.*)", "/?page=${1}", None),
            ("^/static(.*)", "/assets/${1}", None),
            ("^/old/(.*)", "/${1}", Some(302)),
            ("^/app", "/app/", Some(308)),
            ("^/help$", "https://b.test/app#help", Some(308)),
        ];
        Rewrites::new(&rules.map(rule)).unwrap()
    }

    #[test]
    fn the_first_matching_rule_replaces_the_whole_path() {
        let rewrites = rewrites();
        for (uri, expect) in [
            ("/item/7?a=b", "/index.php?id=7&a=b"),
            ("/item/x?a=b", "/list?a=b"),
            ("/wiki/c++&a=%20", "/?page=c%2B%2B%26a%3D%20"),
            ("/app?a", "308 /app/?a"),
            ("/app/?a", "no match"),
            ("/other", "no match"),
            ("/static../secret", "invalid"),
            ("/static%2e%2e%2fsecret", "invalid"),
            ("/old/a%20b", "302 /a%20b"),
            ("/old//b.test", "302 /b.test"),
            (r"/old/\b.test", "302 /b.test"),
            ("/help?a", "308 https://b.test/app?a#help"),
        ] {
            let found = match rewrites.apply(&uri.parse().unwrap()) {
                None => "no match".to_owned(),
                Some(Rewritten::Invalid) => "invalid".to_owned(),
                Some(Rewritten::Uri { uri, .. }) => uri.to_string(),
                Some(Rewritten::Redirect { location, status }) => {
                    format!("{} {location}", status.as_u16())
                }
            };
            assert_eq!(found, expect, "{uri}");
        }
    }

    #[test]
    fn fuzz_captures_never_choose_a_host() {
        let rewrites = rewrites();
        crate::fuzz::text(&["/old//b.test/c?d", "/static/../a"], |text| {
            match text.parse().ok().and_then(|uri| rewrites.apply(&uri)) {
                Some(Rewritten::Uri { uri, .. }) => assert_eq!(uri.host(), None),
                Some(Rewritten::Redirect { location, .. }) => {
                    assert!(!location.starts_with("//") && !location.starts_with("/\\"));
                }
                _ => {}
            }
        });
    }
}
