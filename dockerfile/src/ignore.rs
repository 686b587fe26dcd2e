//! `.dockerignore`: the files of a context that a build must not see.
//!
//! It differs from `.gitignore`: patterns are relative to the context, and the last pattern that matches decides.

use crate::limits::MAX_IGNORE_PATTERNS;
use crate::pattern::{clean, matches_name};

/// The patterns of an ignore file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct IgnoreFile {
    rules: Vec<Rule>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Rule {
    /// The parts of the pattern; `**` stands for any number of directories.
    parts: Vec<String>,
    /// A `!` pattern brings files back.
    include: bool,
    line: usize,
}

impl IgnoreFile {
    /// Has no patterns.
    pub const EMPTY: Self = Self { rules: Vec::new() };

    /// Reads the text of an ignore file. Patterns beyond the limit do not count.
    #[must_use]
    pub fn parse(text: &str) -> Self {
        let rules = text.lines().enumerate().filter_map(|(index, line)| {
            if line.starts_with('#') {
                return None;
            }
            let line = line.trim();
            let (include, pattern) = line
                .strip_prefix('!')
                .map_or((false, line), |line| (true, line.trim()));
            let mut pattern = clean(pattern);
            // Docker takes `**.env` for a suffix of the whole path, and `**.env*` for `**/.env*`.
            if let Some(suffix) = pattern.strip_prefix("**")
                && !suffix.is_empty()
                && !suffix.starts_with('/')
            {
                pattern = match suffix.contains(['*', '?', '[', '\\']) {
                    true => format!("**/{suffix}"),
                    false => format!("**/*{suffix}"),
                };
            }
            let parts = pattern.split('/').map(str::to_owned).collect();
            (!pattern.is_empty()).then_some(Rule {
                parts,
                include,
                line: index + 1,
            })
        });
        Self {
            rules: rules.take(MAX_IGNORE_PATTERNS).collect(),
        }
    }

    /// Creates an ignore file from the patterns of `--exclude`.
    #[must_use]
    pub fn from_patterns(patterns: &[crate::Pattern]) -> Self {
        let lines: Vec<&str> = patterns.iter().map(crate::Pattern::as_str).collect();
        Self::parse(&lines.join("\n"))
    }

    /// Whether a path stays out of the context. The path is relative to the context and clean.
    #[must_use]
    pub fn excludes(&self, path: &str) -> bool {
        is_in_restore_directory(path) || self.excluded_by(path).is_some()
    }

    /// The line of the pattern that excludes such a path, if there is one.
    #[must_use]
    pub fn excluded_by(&self, path: &str) -> Option<usize> {
        if self.rules.is_empty() {
            return None;
        }
        let names: Vec<&str> = path.split('/').filter(|name| !name.is_empty()).collect();
        let mut excluded = None;
        for rule in &self.rules {
            if excluded.is_some() == rule.include && rule.matches(&names) {
                excluded = (!rule.include).then_some(rule.line);
            }
        }
        excluded
    }

    /// Whether something below an excluded directory can still be part of the context, so that it must be read.
    #[must_use]
    pub fn may_include_below(&self, directory: &str) -> bool {
        let names: Vec<&str> = directory
            .split('/')
            .filter(|name| !name.is_empty())
            .collect();
        let includes = |rule: &Rule| rule.include && begins_like(&rule.parts, &names);
        !is_in_restore_directory(directory) && self.rules.iter().any(includes)
    }
}

fn is_in_restore_directory(path: &str) -> bool {
    path.split('/').any(|name| name == units::RESTORE_DIRECTORY)
}

impl Rule {
    /// Whether the pattern matches the path or one of its parents.
    fn matches(&self, names: &[&str]) -> bool {
        let mut rest = names;
        for (index, parts) in self.parts.split(|part| part == "**").enumerate() {
            let fits = |start: &usize| {
                let names = rest.get(*start..start + parts.len());
                names.is_some_and(|names| {
                    parts
                        .iter()
                        .zip(names)
                        .all(|(part, name)| matches_name(part, name))
                })
            };
            // The earliest match after a `**` leaves the most names for later parts, so no other one needs to be tried.
            let latest = if index == 0 { 0 } else { rest.len() };
            let Some(start) = (0..=latest).find(fits) else {
                return false;
            };
            rest = &rest[start + parts.len()..];
        }
        // At the end, `**` needs at least one name.
        !rest.is_empty() || self.parts.last().is_some_and(|part| part != "**")
    }
}

/// Whether the pattern can match something below the directory `names`.
fn begins_like(parts: &[String], names: &[&str]) -> bool {
    match (parts.split_first(), names.split_first()) {
        (Some((part, _)), _) if part == "**" => true,
        (Some((part, parts)), Some((name, names))) => {
            matches_name(part, name) && begins_like(parts, names)
        }
        (_, None) => true,
        (None, Some(_)) => true,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn excluded(file: &str, paths: &[&str]) -> Vec<bool> {
        let file = IgnoreFile::parse(file);
        paths.iter().map(|path| file.excludes(path)).collect()
    }

    #[test]
    fn the_last_match_decides() {
        let paths = ["a", "b/a", "b/c/x.md", "README.md"];
        assert_eq!(excluded("a", &paths), [true, false, false, false]);
        assert_eq!(excluded("**/a\n#x", &paths), [true, true, false, false]);
        assert_eq!(excluded("*\n!b\nb/c", &paths), [true, false, true, true]);
        assert_eq!(
            excluded("**/*.md\n!README.md", &paths),
            [false, false, true, false]
        );
        assert_eq!(excluded(" /b/ \r\n", &paths), [false, true, true, false]);
        assert_eq!(excluded("b/**", &["b", "b/c"]), [false, true]);
        assert_eq!(excluded("!a", &paths), [false; 4]);
        let secrets = [".env", "a/b.env", "a/b/.env", "a/b.envy"];
        assert_eq!(excluded("**.env", &secrets), [true, true, true, false]);
        assert_eq!(excluded("**.env*", &secrets), [true, false, true, false]);
        assert_eq!(excluded("**/.env", &secrets), [true, false, true, false]);
        assert_eq!(excluded("*.env", &secrets), [true, false, false, false]);
        // The context itself is never excluded.
        assert_eq!(excluded("*\n!a", &["", "a", "b"]), [false, false, true]);
    }

    #[test]
    fn no_pattern_includes_the_files_that_a_restore_keeps() {
        let paths = [".orc-restore", "a/.orc-restore/b/c", "a.orc-restore"];
        for file in ["", "*\n!**"] {
            assert_eq!(excluded(file, &paths), [true, true, false]);
            assert!(!IgnoreFile::parse(file).may_include_below(paths[0]));
        }
    }

    #[test]
    fn the_line_of_the_pattern_is_known() {
        let file = IgnoreFile::parse("# comment\n\ndist\n");
        assert_eq!(file.excluded_by("dist/app.js"), Some(3));
        assert_eq!(file.excluded_by("src"), None);
    }

    #[test]
    fn excluded_directories_are_read_if_something_in_them_is_included() {
        let file = IgnoreFile::parse("*\n!a/b/*.js\n");
        assert!(file.may_include_below("a"));
        assert!(file.may_include_below("a/b"));
        assert!(!file.may_include_below("c"));
    }

    #[test]
    fn many_double_stars_do_not_take_exponential_time() {
        let (pattern, path) = ("**/a/".repeat(30) + "b", "a/".repeat(60));
        assert_eq!(
            excluded(&pattern, &[&path, &format!("{path}b")]),
            [false, true]
        );
    }
}
