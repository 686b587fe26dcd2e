//! Path patterns of `COPY`, as Go's `filepath.Match` defines them: `*` and `?` stop at a slash.

/// A path that may contain wildcards.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pattern(String);

impl Pattern {
    /// A pattern without a leading slash and without `.` and `..`.
    #[must_use]
    pub fn new(text: &str) -> Self {
        Self(clean(text))
    }

    /// The text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Whether it can match more than one path.
    #[must_use]
    pub fn has_wildcards(&self) -> bool {
        self.0.contains(['*', '?', '[', '\\'])
    }

    /// Whether a clean, relative path matches.
    #[must_use]
    pub fn matches(&self, path: &str) -> bool {
        let (mut pattern, mut path) = (self.0.split('/'), path.split('/'));
        loop {
            match (pattern.next(), path.next()) {
                (None, None) => return true,
                (Some(pattern), Some(name)) if matches_name(pattern, name) => {}
                _ => return false,
            }
        }
    }
}

/// Removes empty parts, `.` and `..` from a path. `..` never leaves the root.
pub(crate) fn clean(path: &str) -> String {
    units::below_root(path.as_ref()).display().to_string()
}

/// Whether one name matches one part of a pattern.
pub(crate) fn matches_name(pattern: &str, name: &str) -> bool {
    matches(pattern, name, true)
}

/// Whether a text matches a pattern with `*` and `?`. Without `has_classes`, `[` is an ordinary character.
pub(crate) fn matches(pattern: &str, name: &str, has_classes: bool) -> bool {
    let (mut pattern, mut name) = (pattern, name);
    // The pattern after the last star, and the name that the star has not taken yet.
    let mut star: Option<(&str, &str)> = None;
    loop {
        if let Some(rest) = pattern.strip_prefix('*') {
            star = Some((rest, name));
            pattern = rest;
            continue;
        }
        if pattern.is_empty() && name.is_empty() {
            return true;
        }
        if let Some((rest_of_pattern, rest_of_name)) = match_one(pattern, name, has_classes) {
            (pattern, name) = (rest_of_pattern, rest_of_name);
            continue;
        }
        let Some((after_star, taken)) = star else {
            return false;
        };
        let Some(next) = taken.chars().next() else {
            return false;
        };
        let taken = &taken[next.len_utf8()..];
        star = Some((after_star, taken));
        (pattern, name) = (after_star, taken);
    }
}

/// Matches one character; returns what is left of both.
fn match_one<'p, 'n>(
    pattern: &'p str,
    name: &'n str,
    has_classes: bool,
) -> Option<(&'p str, &'n str)> {
    let character = name.chars().next()?;
    let rest_of_name = &name[character.len_utf8()..];
    let first = pattern.chars().next()?;
    let rest = &pattern[first.len_utf8()..];
    match first {
        '?' => Some((rest, rest_of_name)),
        '[' if has_classes => {
            let (matched, rest) = match_class(rest, character)?;
            matched.then_some((rest, rest_of_name))
        }
        '\\' => {
            let escaped = rest.chars().next()?;
            (escaped == character).then(|| (&rest[escaped.len_utf8()..], rest_of_name))
        }
        _ => (first == character).then_some((rest, rest_of_name)),
    }
}

/// Matches `a-z]` or `^a]` after a `[`; `None` if the class is not closed.
fn match_class(class: &str, character: char) -> Option<(bool, &str)> {
    let (negated, mut rest) = class
        .strip_prefix('^')
        .map_or((false, class), |rest| (true, rest));
    let mut matched = false;
    let mut first = true;
    loop {
        if let Some(rest) = rest.strip_prefix(']').filter(|_| !first) {
            return Some((matched != negated, rest));
        }
        first = false;
        let low = class_character(&mut rest)?;
        let mut high = low;
        if let Some(after) = rest.strip_prefix('-') {
            rest = after;
            high = class_character(&mut rest)?;
        }
        matched |= (low..=high).contains(&character);
    }
}

fn class_character(rest: &mut &str) -> Option<char> {
    *rest = rest.strip_prefix('\\').unwrap_or(rest);
    let character = rest.chars().next()?;
    *rest = &rest[character.len_utf8()..];
    Some(character)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wildcards_stop_at_slashes() {
        let check = |pattern, path, expect| {
            assert_eq!(
                Pattern::new(pattern).matches(path),
                expect,
                "{pattern} {path}"
            )
        };
        check("*.txt", "a.txt", true);
        check("*.txt", "b/a.txt", false);
        check("/a/*/c?", "a/b/cd", true);
        check("a*b*c", "aXbYbZc", true);
        check("a*b*c", "aXbY", false);
        check("[[]x", "[x", true);
        check("[a-c]x", "bx", true);
        check("[^a-c]x", "bx", false);
        check("[ab", "a", false);
        check("\\*", "*", true);
        check("\\*", "a", false);
        check("../a", "a", true);
        check(".", "", true);
    }
}
