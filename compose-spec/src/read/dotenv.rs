//! Parses environment files, with the syntax of docker compose.

mod escapes;

use std::collections::BTreeMap;

use self::escapes::unescape;
use crate::diagnostic::source::{FileId, Span};
use crate::diagnostic::{Code, Diagnostic};
use crate::limits;
use crate::read::template::{self, Lookup, Use};

/// Maximum number of characters that a diagnostic marks.
const SHOWN: usize = 200;

/// One variable that a file sets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Assignment {
    /// The name of the variable.
    pub(crate) name: String,
    /// The value; `None` inherits the value of the caller's environment.
    pub(crate) value: Option<String>,
    /// The location in the file.
    pub(crate) span: Span,
    /// Whether the value uses a variable that is not set.
    pub(crate) uses_unset: bool,
}

/// Returns the value of a variable.
pub(crate) type Find<'a> = &'a dyn Fn(&str) -> Option<String>;

/// Parses a file. Its values can use variables: those of `outside` take precedence over those set earlier in the file,
/// and these over those of `earlier` files.
///
/// # Errors
/// Returns an error for the first malformed line.
pub(crate) fn parse(
    text: &str,
    file: FileId,
    outside: Find<'_>,
    earlier: Find<'_>,
) -> Result<Vec<Assignment>, Diagnostic> {
    let mut parser = Parser {
        text,
        at: 0,
        line: 1,
        column: 1,
        line_end: None,
        file,
        outside,
        earlier,
        found: Vec::new(),
        known: BTreeMap::new(),
        bytes: 0,
        uses_unset: false,
    };
    while parser.skip_to_statement() {
        parser.statement()?;
    }
    Ok(parser.found)
}

/// Parses a file whose values are literal: without quotes, comments after values, and variables.
///
/// # Errors
/// Returns an error for the first line without a valid name.
pub(crate) fn parse_raw(text: &str, file: FileId) -> Result<Vec<Assignment>, Diagnostic> {
    let mut found = Vec::new();
    let lines = text.lines().enumerate();
    for (index, line) in
        lines.flat_map(|(index, line)| line.split('\r').map(move |line| (index, line)))
    {
        let trimmed = line.trim_start();
        if trimmed.is_empty() || trimmed.starts_with('#') {
            continue;
        }
        let (name, value) = match trimmed.split_once('=') {
            Some((name, value)) => (name, Some(value.to_owned())),
            None => (trimmed, None),
        };
        let span = Span {
            file,
            line: u32::try_from(index + 1).unwrap_or(u32::MAX),
            column: 1,
            length: u32::try_from(line.chars().count()).unwrap_or(u32::MAX),
        };
        if name.is_empty() || name.contains([' ', '\t']) {
            let message = format!("`{name}` is not a valid variable name");
            return Err(Diagnostic::error(Code::Dotenv, span, message)
                .hint("expected `NAME=value` without spaces around the name"));
        }
        add(&mut found, name, value, span, false)?;
    }
    Ok(found)
}

fn add(
    found: &mut Vec<Assignment>,
    name: &str,
    value: Option<String>,
    span: Span,
    uses_unset: bool,
) -> Result<(), Diagnostic> {
    if found.len() == limits::VARIABLES {
        let message = format!("the file sets more than {} variables", limits::VARIABLES);
        return Err(Diagnostic::error(Code::Limit, span, message));
    }
    let name = name.to_owned();
    found.push(Assignment {
        name,
        value,
        span,
        uses_unset,
    });
    Ok(())
}

struct Parser<'a> {
    text: &'a str,
    at: usize,
    line: u32,
    column: u32,
    /// The end of the current line, cached because a line can contain very many variables.
    line_end: Option<usize>,
    file: FileId,
    outside: Find<'a>,
    earlier: Find<'a>,
    found: Vec<Assignment>,
    /// Index of the last assignment of each variable.
    known: BTreeMap<String, usize>,
    /// Size of all values in bytes.
    bytes: usize,
    /// Whether the current value uses a variable that is not set.
    uses_unset: bool,
}

impl<'a> Parser<'a> {
    fn rest(&self) -> &'a str {
        &self.text[self.at..]
    }

    fn advance(&mut self, bytes: usize) {
        let passed = &self.rest()[..bytes];
        let count = |number: usize| u32::try_from(number).unwrap_or(u32::MAX);
        match passed.rfind('\n') {
            Some(newline) => {
                let lines = passed.bytes().filter(|byte| *byte == b'\n').count();
                self.line = self.line.saturating_add(count(lines));
                self.column = count(passed[newline + 1..].chars().count()).saturating_add(1);
            }
            None => self.column = self.column.saturating_add(count(passed.chars().count())),
        }
        self.at += bytes;
        self.line_end = self.line_end.filter(|end| *end >= self.at);
    }

    /// Returns the number of bytes up to the end of the line.
    fn line_end(&mut self) -> usize {
        let (text, at) = (self.text, self.at);
        let end = self.line_end.get_or_insert_with(|| {
            text[at..]
                .find(['\n', '\r'])
                .map_or(text.len(), |end| at + end)
        });
        *end - at
    }

    /// Skips white space and comments. Returns whether any text follows.
    fn skip_to_statement(&mut self) -> bool {
        loop {
            let rest = self.rest();
            let blank = rest.len() - rest.trim_start().len();
            self.advance(blank);
            if self.rest().starts_with('#') {
                let end = self.line_end();
                self.advance(end);
            } else {
                return !self.rest().is_empty();
            }
        }
    }

    /// Parses one assignment. Text after a closing quote on the same line starts the next one.
    fn statement(&mut self) -> Result<(), Diagnostic> {
        if let Some(rest) = self.rest().strip_prefix("export")
            && rest.starts_with([' ', '\t', '\r', '\n', '\u{c}'])
        {
            let blank = rest.len() - rest.trim_start_matches(is_blank).len();
            self.advance("export".len() + blank);
        }
        let end = self.line_end();
        let line = &self.rest()[..end];
        let span = self.span(line);
        let separator = line.find(['=', ':']);
        let name = line[..separator.unwrap_or(line.len())].trim_end();
        let cut_off = separator.is_none() && line.len() == self.rest().len();
        self.check_name(name, cut_off, span)?;
        match separator {
            Some(separator) => {
                self.advance(separator + 1);
                let blank = self.rest().len() - self.rest().trim_start_matches(is_blank).len();
                self.advance(blank);
                let value = self.value(span)?;
                self.store(name, Some(value), span)?;
            }
            // docker compose reads a name in a last line without a line break as a value.
            None if cut_off => {
                self.advance(line.len());
                self.store("", Some(name.to_owned()), span)?;
            }
            None => {
                self.advance(line.len());
                self.store(name, None, span)?;
            }
        }
        Ok(())
    }

    fn span(&self, line: &str) -> Span {
        // Diagnostics show no more than this, and a line can contain very many assignments.
        let length = line.trim_end().chars().take(SHOWN).count();
        Span {
            file: self.file,
            line: self.line,
            column: self.column,
            length: u32::try_from(length).unwrap_or(u32::MAX),
        }
    }

    /// Stores an assignment. Returns an error if all values together exceed the limit.
    fn store(&mut self, name: &str, value: Option<String>, span: Span) -> Result<(), Diagnostic> {
        self.bytes += value.as_ref().map_or(0, String::len);
        if self.bytes > limits::INTERPOLATED_TOTAL {
            let message = format!(
                "the values grow beyond {} bytes",
                limits::INTERPOLATED_TOTAL
            );
            return Err(Diagnostic::error(Code::Limit, span, message));
        }
        self.known.insert(name.to_owned(), self.found.len());
        let uses_unset = std::mem::take(&mut self.uses_unset);
        add(&mut self.found, name, value, span, uses_unset)
    }

    fn check_name(&self, name: &str, spaces: bool, span: Span) -> Result<(), Diagnostic> {
        if name.contains(' ') && !spaces {
            return Err(Diagnostic::error(
                Code::Dotenv,
                span,
                format!("the variable name `{name}` contains a space"),
            )
            .hint("expected `NAME=value`; a comment begins with `#`"));
        }
        let valid = |c: char| {
            c.is_alphanumeric() || matches!(c, '_' | '.' | '-' | '[' | ']') || is_blank(c)
        };
        match name.chars().find(|c| !valid(*c)) {
            Some(c) => {
                let message = format!(
                    "unexpected `{}` in the variable name `{name}`",
                    c.escape_default()
                );
                Err(Diagnostic::error(Code::Dotenv, span, message).hint("expected `NAME=value`"))
            }
            None => Ok(()),
        }
    }

    fn value(&mut self, span: Span) -> Result<String, Diagnostic> {
        match self.rest().chars().next() {
            Some(quote @ ('\'' | '"')) => self.quoted(quote, span),
            _ => {
                let end = self.line_end();
                let line = &self.rest()[..end];
                self.advance(end);
                let value = line.split(" #").next().unwrap_or("");
                self.expand(value.trim_end(), span)
            }
        }
    }

    /// Parses a value in quotes, which can span several lines.
    fn quoted(&mut self, quote: char, span: Span) -> Result<String, Diagnostic> {
        let body = &self.rest()[1..];
        let mut value = String::new();
        let mut escaped = false;
        let mut end = None;
        for (index, c) in body.char_indices() {
            if c == quote && !escaped {
                end = Some(index);
                break;
            }
            if escaped && c != quote {
                value.push('\\');
            }
            escaped = c == '\\' && !escaped;
            if !escaped {
                value.push(c);
            }
        }
        let Some(end) = end else {
            return Err(
                Diagnostic::error(Code::Dotenv, span, "the quoted value is not closed")
                    .hint(format!("add {quote} at the end of the value")),
            );
        };
        self.advance(end + 2);
        if quote == '"' {
            self.expand(&unescape(&value), span)
        } else {
            Ok(value)
        }
    }

    /// Replaces variables with their values from outside or from earlier in the file.
    fn expand(&mut self, value: &str, span: Span) -> Result<String, Diagnostic> {
        if !value.contains('$') {
            return Ok(value.to_owned());
        }
        let mut lookup = Known {
            outside: self.outside,
            found: &self.found,
            known: &self.known,
            earlier: self.earlier,
            uses_unset: &mut self.uses_unset,
        };
        template::substitute(value, &mut lookup).map_err(|error| {
            let mut finding = Diagnostic::error(Code::Interpolation, span, error.message);
            finding.hint = error.hint;
            finding
        })
    }
}

struct Known<'a> {
    outside: Find<'a>,
    found: &'a [Assignment],
    known: &'a BTreeMap<String, usize>,
    earlier: Find<'a>,
    uses_unset: &'a mut bool,
}

impl Lookup for Known<'_> {
    fn value(&mut self, name: &str) -> Option<String> {
        (self.outside)(name)
            .or_else(|| self.found[*self.known.get(name)?].value.clone())
            .or_else(|| (self.earlier)(name))
    }

    fn used(&mut self, _: &str, how: Use<'_>, _: std::ops::Range<usize>, missed: bool) {
        *self.uses_unset |= how == Use::Plain && missed;
    }
}

/// Returns whether a character is white space within a line.
fn is_blank(c: char) -> bool {
    matches!(
        c,
        '\t' | '\u{b}' | '\u{c}' | '\r' | ' ' | '\u{85}' | '\u{a0}'
    )
}

#[cfg(test)]
#[path = "dotenv_tests.rs"]
mod tests;
