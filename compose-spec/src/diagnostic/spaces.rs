//! Names the characters that look like a space, but that YAML reads as text. Copies from web pages contain them.

use crate::diagnostic::source::Sources;
use crate::diagnostic::{Code, Diagnostic};

/// Replaces the hint of an error if such a character is its likely cause.
pub(crate) fn explain(finding: &mut Diagnostic, sources: &Sources) {
    let is_about_structure = matches!(finding.code, Code::Yaml | Code::Schema);
    let Some(span) = finding.span.filter(|_| is_about_structure) else {
        return;
    };
    // The parser often notices a mistake only in the next line.
    let first = span
        .line
        .saturating_sub(u32::from(finding.code == Code::Yaml));
    for number in first..=span.line {
        if let Some((column, found)) = sources.line(span.file, number).and_then(misplaced) {
            let name = match found {
                '\u{a0}' => "a no-break space",
                _ => "a special space",
            };
            finding.hint = Some(format!(
                "line {number} has {name} (U+{:04X}) in column {column}; replace it with an ordinary space",
                u32::from(found)
            ));
            return;
        }
    }
}

/// Returns the first such character, with its column, that is in the indentation or follows the `-` or the key.
fn misplaced(line: &str) -> Option<(usize, char)> {
    let is_special = |c: char| c.is_whitespace() && !c.is_ascii();
    let (before, rest) = line.split_at(line.find(is_special)?);
    let start = before.trim_matches([' ', '-']);
    let follows_key = start.ends_with(':') && !start.contains([' ', '"', '\'', '#']);
    let found = rest.chars().next()?;
    (start.is_empty() || follows_key).then(|| (before.chars().count() + 1, found))
}
