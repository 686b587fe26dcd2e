//! Joins the lines of a Dockerfile into instructions: comments, continued lines, heredocs and directives.

use crate::diagnostic::{Diagnostic, Location};
use crate::heredoc::{self, Heredoc};

/// The text of one instruction, on one line. Remembers where each part of it was in the file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Line {
    pub(crate) text: String,
    /// Offset in `text`, line and column from which the text continues.
    parts: Vec<(usize, usize, usize)>,
    pub(crate) heredocs: Vec<Heredoc>,
}

impl Line {
    /// The place of `length` bytes of the text.
    pub(crate) fn locate(&self, offset: usize, length: usize) -> Location {
        let part = self
            .parts
            .iter()
            .rev()
            .find(|part| part.0 <= offset)
            .copied()
            .unwrap_or((0, 1, 1));
        let start = self
            .text
            .get(part.0..offset)
            .map_or(0, |text| text.chars().count());
        let length = self
            .text
            .get(offset..offset + length)
            .map_or(1, |text| text.chars().count());
        Location {
            line: part.1,
            column: part.2 + start,
            length: length.max(1),
        }
    }

    /// The place of a part of the text; the whole text if `part` does not belong to it.
    pub(crate) fn locate_part(&self, part: &str) -> Location {
        let offset = (part.as_ptr() as usize).wrapping_sub(self.text.as_ptr() as usize);
        if offset <= self.text.len() {
            self.locate(offset, part.len())
        } else {
            self.location()
        }
    }

    /// The place of the whole instruction: its first line.
    pub(crate) fn location(&self) -> Location {
        let end = self.parts.get(1).map_or(self.text.len(), |part| part.0);
        self.locate(0, self.text[..end].trim_end().len())
    }
}

/// The comments before the first instruction that change how the file is read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Directives {
    /// `# syntax=`, with its place.
    pub(crate) syntax: Option<(String, Location)>,
    /// `# escape=`; a backslash if not given.
    pub(crate) escape: char,
    /// `# check=`.
    pub(crate) check: String,
}

/// Splits a file into its directives and its instructions.
pub(crate) fn split(text: &str, problems: &mut Vec<Diagnostic>) -> (Directives, Vec<Line>) {
    let lines: Vec<&str> = text.lines().collect();
    let directives = directives(&lines, problems);
    let mut reader = Reader {
        lines,
        next: 0,
        escape: directives.escape,
    };
    let mut instructions = Vec::new();
    while let Some(line) = reader.instruction(problems) {
        instructions.push(line);
    }
    (directives, instructions)
}

/// Directives end at the first line that is not one. Only `#!` may come before them.
fn directives(lines: &[&str], problems: &mut Vec<Diagnostic>) -> Directives {
    let mut directives = Directives {
        syntax: None,
        escape: '\\',
        check: String::new(),
    };
    for (index, line) in lines.iter().enumerate() {
        if index == 0 && line.starts_with("#!") {
            continue;
        }
        let Some((name, value)) = line
            .trim_start()
            .strip_prefix('#')
            .and_then(|line| line.split_once('='))
        else {
            break;
        };
        let (name, value) = (name.trim().to_ascii_lowercase(), value.trim());
        let location = Location {
            line: index + 1,
            column: 1,
            length: line.trim_end().chars().count(),
        };
        match name.as_str() {
            "syntax" => directives.syntax = Some((value.to_owned(), location)),
            "check" => value.clone_into(&mut directives.check),
            "escape" if value == "\\" || value == "`" => {
                directives.escape = value.chars().next().unwrap_or('\\')
            }
            "escape" => problems.push(
                Diagnostic::error(
                    location,
                    format!("`{value}` cannot be the escape character"),
                )
                .hint("use `# escape=\\` or `# escape=` with a backtick"),
            ),
            _ => break,
        }
    }
    directives
}

struct Reader<'a> {
    lines: Vec<&'a str>,
    next: usize,
    escape: char,
}

impl Reader<'_> {
    /// Reads the next instruction with its heredocs.
    fn instruction(&mut self, problems: &mut Vec<Diagnostic>) -> Option<Line> {
        let mut line = Line::default();
        let mut continued = false;
        while let Some(raw) = self.lines.get(self.next).copied() {
            let trimmed = raw.trim_start();
            if trimmed.is_empty() || trimmed.starts_with('#') {
                self.next += 1;
                if continued && trimmed.is_empty() {
                    let location = Location {
                        line: self.next,
                        column: 1,
                        length: 1,
                    };
                    let message = "an empty line inside an instruction is deprecated";
                    problems.push(Diagnostic::warning(
                        "NoEmptyContinuation",
                        location,
                        message,
                    ));
                }
                continue;
            }
            // Only the first line loses its indentation: a continued string keeps its spaces.
            let text = if continued { raw } else { trimmed };
            let column = raw[..raw.len() - text.len()].chars().count() + 1;
            line.parts.push((line.text.len(), self.next + 1, column));
            self.next += 1;
            match self.without_escape(text) {
                Some(text) => line.text.push_str(text),
                None => {
                    line.text.push_str(text);
                    self.heredocs(&mut line, problems);
                    return Some(line);
                }
            }
            continued = true;
        }
        if line.parts.is_empty() {
            None
        } else {
            Some(line)
        }
    }

    /// The text before an escape character that ends the line. Two of them stand for themselves.
    fn without_escape<'t>(&self, text: &'t str) -> Option<&'t str> {
        let text = text
            .trim_end_matches([' ', '\t'])
            .strip_suffix(self.escape)?;
        if text.ends_with(self.escape) {
            None
        } else {
            Some(text)
        }
    }

    fn heredocs(&mut self, line: &mut Line, problems: &mut Vec<Diagnostic>) {
        for mut heredoc in heredoc::starts(&line.text, self.escape) {
            let first = self.next;
            let end = self.lines[first..]
                .iter()
                .position(|text| heredoc.is_end(text));
            let Some(end) = end else {
                let location = line.locate(heredoc.offset, heredoc.length);
                let message = format!("heredoc `{}` is not closed", heredoc.name);
                let hint = format!("add a line with `{}`", heredoc.name);
                problems.push(Diagnostic::error(location, message).hint(hint));
                self.next = self.lines.len();
                return;
            };
            for text in &self.lines[first..first + end] {
                heredoc.push(text);
            }
            self.next = first + end + 1;
            line.heredocs.push(heredoc);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(text: &str) -> Vec<String> {
        let mut problems = Vec::new();
        let (_, lines) = split(text, &mut problems);
        lines.into_iter().map(|line| line.text).collect()
    }

    #[test]
    fn continued_lines_are_joined() {
        assert_eq!(lines("RUN a \\\n  b\nRUN c"), ["RUN a   b", "RUN c"]);
        assert_eq!(lines("RUN a \\  \n# comment\n\n&& b"), ["RUN a && b"]);
        assert_eq!(lines("  # x\n\n  RUN a\\\\\nRUN b"), ["RUN a\\\\", "RUN b"]);
        assert_eq!(
            lines("# escape=`\nRUN a `\nb\\\nRUN c"),
            ["RUN a b\\", "RUN c"]
        );
        assert_eq!(lines("RUN a \\"), ["RUN a "]);
        assert_eq!(
            lines("FROM x\r\nRUN a \\\r\n b\r\n"),
            ["FROM x", "RUN a  b"]
        );
    }

    #[test]
    fn places_are_those_of_the_file() {
        let mut problems = Vec::new();
        let (_, lines) = split("FROM x\n  RUN a \\\n   b c", &mut problems);
        let line = &lines[1];
        assert_eq!(
            line.location(),
            Location {
                line: 2,
                column: 3,
                length: 5
            }
        );
        let word = &line.text[line.text.find("b c").unwrap()..];
        assert_eq!(
            line.locate_part(word),
            Location {
                line: 3,
                column: 4,
                length: 3
            }
        );
    }

    #[test]
    fn directives_come_first() {
        let read = |text: &str| split(text, &mut Vec::new()).0;
        assert_eq!(
            read("#!/x\n# Syntax = a:1\n#check=skip=all\n")
                .syntax
                .unwrap()
                .0,
            "a:1"
        );
        assert_eq!(read("# hello\n# syntax=a\n").syntax, None);
        assert_eq!(read("\n# syntax=a\n").syntax, None);
        assert_eq!(read("# escape=`\n").escape, '`');
        let mut problems = Vec::new();
        split("# escape=x\n", &mut problems);
        assert_eq!(problems.len(), 1);
    }
}
