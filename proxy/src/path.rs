//! Resolves and matches paths.
//!
//! Services disagree on what a path means: some decode `%2F`, take `\` for `/`, cut `;parameters` or ignore case. The proxy matches
//! by the standard, and refuses a path whose lenient reading would get past a restriction. Resolving changes nothing but dot
//! segments, because signed URLs depend on their exact bytes.

use std::borrow::Cow;

use percent_encoding::percent_decode_str;

/// Removes the segments `.` and `..`, also escaped ones. Returns `None` if a lenient service could still find `..` or a null byte.
pub(crate) fn resolve(path: &str) -> Option<Cow<'_, str>> {
    let mut segments = path.strip_prefix('/')?.split('/');
    let mut resolved = Cow::Borrowed(path);
    if segments.clone().any(|segment| dots(segment).is_some()) {
        let mut kept = vec![""];
        for segment in segments.clone() {
            match dots(segment) {
                None => kept.push(segment),
                Some(2) if kept.len() > 1 => drop(kept.pop()),
                Some(_) => {}
            }
        }
        // `/a/b/..` is the directory `/a/`.
        kept.extend(segments.next_back().and_then(dots).map(|_| ""));
        resolved = Cow::Owned(kept.join("/"));
    }
    let decoded = Cow::from(percent_decode_str(&resolved));
    let is_safe = !decoded.contains(&0) && lenient_segments(&decoded).all(|part| part != b"..");
    is_safe.then_some(resolved)
}

/// Returns the number of dots if the segment is `.` or `..`.
fn dots(segment: &str) -> Option<usize> {
    let is = |dots: &str| percent_decode_str(segment).eq(dots.bytes());
    [".", ".."].into_iter().find(|dots| is(dots)).map(str::len)
}

fn lenient_segments(decoded: &[u8]) -> impl Iterator<Item = &[u8]> {
    decoded
        .split(|byte| matches!(byte, b'/' | b'\\'))
        .filter_map(|segment| segment.split(|byte| *byte == b';').next())
        .filter(|segment| !matches!(segment, [] | [b'.']))
}

/// The decoded segments with which the paths of a route begin.
#[derive(Debug, PartialEq)]
pub(crate) struct Prefix {
    segments: Vec<Vec<u8>>,
    /// The only text that may follow, if the route has an exact path.
    end: Option<&'static str>,
}

impl Prefix {
    pub(crate) fn new(path: &str) -> Self {
        let segments = path.split('/').filter(|segment| !segment.is_empty());
        Self {
            segments: segments.map(|s| percent_decode_str(s).collect()).collect(),
            end: None,
        }
    }

    pub(crate) fn exact(path: &str) -> Self {
        Self {
            end: Some(if path.ends_with('/') { "/" } else { "" }),
            ..Self::new(path)
        }
    }

    /// Returns a value that is higher for the prefix that wins if two match.
    pub(crate) fn rank(&self) -> (usize, bool) {
        (self.segments.len(), self.end.is_some())
    }

    /// Returns the rest of a resolved path that begins with the prefix. The rest is empty or begins with `/`.
    pub(crate) fn strip<'a>(&self, path: &'a str) -> Option<&'a str> {
        let rest = self.segments.iter().try_fold(path, |rest, expected| {
            let rest = rest.trim_start_matches('/');
            let (segment, rest) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
            let is_equal = percent_decode_str(segment).eq(expected.iter().copied());
            is_equal.then_some(rest)
        });
        rest.filter(|rest| self.end.is_none_or(|end| *rest == end))
    }

    /// Returns whether a lenient service could find the prefix in a resolved path.
    pub(crate) fn resembles(&self, path: &str) -> bool {
        let decoded = Cow::from(percent_decode_str(path));
        let mut found = lenient_segments(&decoded);
        let mut expected = self
            .segments
            .iter()
            .flat_map(|segment| lenient_segments(segment));
        expected.all(|expected| (found.next()).is_some_and(|s| s.eq_ignore_ascii_case(expected)))
            && (self.end.is_none() || found.next().is_none())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_dot_segments_are_rewritten() {
        for (path, expect) in [
            ("/", Some("/")),
            ("/a//b%2fc/.d/...", Some("/a//b%2fc/.d/...")),
            ("/a/./b/../c", Some("/a/c")),
            ("/a/%2e%2E/b", Some("/b")),
            ("/a/b/..", Some("/a/")),
            ("/../..", Some("/")),
            ("/100%", Some("/100%")),
            ("/a/..%2fb", None),
            ("/a/..\\b", None),
            ("/a/..;x/b", None),
            ("/a%00", None),
            ("*", None),
        ] {
            assert_eq!(resolve(path).as_deref(), expect, "{path}");
        }
    }

    #[test]
    fn prefixes_match_whole_segments() {
        let prefix = Prefix::new("/admin/é/");
        for (path, rest, resembles) in [
            ("/admin/%C3%A9", Some(""), true),
            ("//%61dmin//%c3%a9/x/", Some("/x/"), true),
            ("/admin/%C3%A9s", None, false),
            ("/admin", None, false),
            ("/ADMIN/%C3%A9", None, true),
            ("/admin%2F%C3%A9", None, true),
            ("/;x/admin;y\\%C3%A9", None, true),
        ] {
            assert_eq!(prefix.strip(path), rest, "{path}");
            assert_eq!(prefix.resembles(path), resembles, "{path}");
        }
    }

    #[test]
    fn fuzz_resolved_paths_stay_as_they_are() {
        crate::fuzz::text(&["/a/../b/%2e/c;d/..%2f", "/./a//%2E./b/.."], |path| {
            if let Some(resolved) = resolve(path) {
                assert_eq!(resolve(&resolved).as_deref(), Some(&*resolved));
                let prefix = Prefix::new("/b");
                assert!(prefix.strip(&resolved).is_none() || prefix.resembles(&resolved));
            }
        });
    }
}
