//! The permissions of `--chmod`: octal, or letters as in chmod(1).

/// Permissions that replace or change those of copied files.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mode(String);

impl Mode {
    /// Reads `755`, or changes such as `u=rwX,go-w`. Returns `None` for other texts.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let mode = Self(text.to_owned());
        let is_octal = !text.is_empty() && text.len() <= 5 && u32::from_str_radix(text, 8).is_ok();
        (is_octal || text.split(',').all(|change| parse_change(change).is_some())).then_some(mode)
    }

    /// Returns the permissions if they are given as a number.
    #[must_use]
    pub fn octal(&self) -> Option<u32> {
        Some(u32::from_str_radix(&self.0, 8).ok()? & 0o7777)
    }

    /// Returns the permissions of a copy whose source has the permissions `old`.
    #[must_use]
    pub fn apply(&self, old: u32, is_directory: bool) -> u32 {
        if let Some(mode) = self.octal() {
            return mode;
        }
        let changes = self.0.split(',').filter_map(parse_change);
        changes.fold(old, |mode, change| change.apply(mode, is_directory))
    }
}

struct Change<'a> {
    /// Bits of the classes that the change is about.
    classes: u32,
    operator: char,
    permissions: &'a str,
}

fn parse_change(text: &str) -> Option<Change<'_>> {
    let at = text.find(['+', '-', '='])?;
    let (who, rest) = text.split_at(at);
    let mut classes = 0;
    for class in who.chars() {
        classes |= match class {
            'u' => 0o4700,
            'g' => 0o2070,
            'o' => 0o1007,
            'a' => 0o7777,
            _ => return None,
        };
    }
    let (operator, permissions) = (rest.chars().next()?, &rest[1..]);
    let is_known = permissions.chars().all(|letter| "rwxXst".contains(letter));
    let classes = if classes == 0 { 0o7777 } else { classes };
    is_known.then_some(Change {
        classes,
        operator,
        permissions,
    })
}

impl Change<'_> {
    fn apply(&self, mode: u32, is_directory: bool) -> u32 {
        let bits = self.permissions.chars().fold(0, |bits, letter| {
            bits | match letter {
                'r' => 0o444,
                'w' => 0o222,
                'x' => 0o111,
                'X' if is_directory || mode & 0o111 != 0 => 0o111,
                's' => 0o6000,
                't' => 0o1000,
                _ => 0,
            }
        }) & self.classes;
        match self.operator {
            '+' => mode | bits,
            '-' => mode & !bits,
            _ => mode & !(self.classes & 0o777) | bits,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn permissions_change_as_with_chmod() {
        for (text, old, is_directory, expected) in [
            ("755", 0o600, false, 0o755),
            ("a+rX", 0o600, false, 0o644),
            ("a+rX", 0o700, true, 0o755),
            ("u=rwx,go=rx", 0o666, false, 0o755),
            ("go-w", 0o666, false, 0o644),
            ("u+s", 0o755, false, 0o4755),
            ("+x", 0o644, false, 0o755),
        ] {
            let mode = Mode::parse(text).expect(text);
            assert_eq!(mode.apply(old, is_directory), expected, "{text}");
        }
        for text in ["", "888", "u", "z+x", "u+q"] {
            assert_eq!(Mode::parse(text), None, "{text}");
        }
    }
}
