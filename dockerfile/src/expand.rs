//! Expands variables and removes quotes, as the shell does in one word.
//!
//! The rules are those of the Dockerfile reference, section "Environment replacement".

use std::collections::{BTreeMap, BTreeSet};

use crate::limits::{MAX_EXPANSION_DEPTH, MAX_WORD_BYTES};

/// The variables that a word may use.
pub(crate) trait Variables {
    /// The value; `None` if the variable is not set.
    fn get(&self, name: &str) -> Option<&str>;
}

impl Variables for BTreeMap<String, String> {
    fn get(&self, name: &str) -> Option<&str> {
        BTreeMap::get(self, name).map(String::as_str)
    }
}

/// An expanded word.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Expanded {
    pub(crate) text: String,
    /// Variables that are not set and have no default.
    pub(crate) undefined: BTreeSet<String>,
}

/// Expands a word. The error is a sentence for people.
pub(crate) fn expand(
    word: &str,
    escape: char,
    variables: &dyn Variables,
) -> Result<Expanded, String> {
    let mut expander = Expander::new(word, escape, variables, Mode::Word, 0);
    expander.run(&[])?;
    Ok(expander.out)
}

/// Returns the value of a word of the shell; `None` if that needs more than quotes and these variables.
#[must_use]
pub fn expand_word(word: &str, variables: &BTreeMap<String, String>) -> Option<String> {
    let is_plain = !word.contains('`') && !word.contains("$(");
    Some(
        expand(word, '\\', variables)
            .ok()
            .filter(|found| is_plain && found.undefined.is_empty())?
            .text,
    )
}

/// Expands a text in which quotes have no meaning: the content of a heredoc.
pub(crate) fn expand_text(
    text: &str,
    escape: char,
    variables: &dyn Variables,
) -> Result<Expanded, String> {
    let mut expander = Expander::new(text, escape, variables, Mode::Text, 0);
    expander.run(&[])?;
    Ok(expander.out)
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    /// Quotes are removed.
    Word,
    /// Quotes are text.
    Text,
    /// A part of `${name#...}`, `${name%...}` or `${name/.../...}`: quotes are removed, and escapes stay.
    Pattern,
}

struct Expander<'a> {
    rest: &'a str,
    escape: char,
    variables: &'a dyn Variables,
    mode: Mode,
    depth: usize,
    out: Expanded,
}

impl<'a> Expander<'a> {
    fn new(
        rest: &'a str,
        escape: char,
        variables: &'a dyn Variables,
        mode: Mode,
        depth: usize,
    ) -> Self {
        Self {
            rest,
            escape,
            variables,
            mode,
            depth,
            out: Expanded::default(),
        }
    }

    fn next(&mut self) -> Option<char> {
        let character = self.rest.chars().next()?;
        self.rest = &self.rest[character.len_utf8()..];
        Some(character)
    }

    /// Expands up to one of `ends`, which is read and returned. Without any, it expands the whole word.
    fn run(&mut self, ends: &[char]) -> Result<Option<char>, String> {
        while let Some(character) = self.next() {
            match character {
                _ if ends.contains(&character) => return Ok(Some(character)),
                '\'' if self.mode != Mode::Text => self.single_quotes()?,
                '"' if self.mode != Mode::Text => self.double_quotes()?,
                '$' => self.dollar()?,
                _ if character == self.escape => match (self.mode, self.next()) {
                    (Mode::Word, next) => self.out.text.extend(next),
                    (Mode::Text, Some(next)) if next == '$' || next == self.escape => {
                        self.out.text.push(next)
                    }
                    (_, next) => self
                        .out
                        .text
                        .extend([Some(character), next].into_iter().flatten()),
                },
                _ => self.out.text.push(character),
            }
            if self.out.text.len() > MAX_WORD_BYTES {
                return Err(format!(
                    "the expanded text is longer than {MAX_WORD_BYTES} bytes"
                ));
            }
        }
        match ends {
            [] => Ok(None),
            _ => Err("a `${` has no `}`".to_owned()),
        }
    }

    fn single_quotes(&mut self) -> Result<(), String> {
        let (text, rest) = self
            .rest
            .split_once('\'')
            .ok_or("a single quote is not closed")?;
        self.out.text.push_str(text);
        self.rest = rest;
        Ok(())
    }

    fn double_quotes(&mut self) -> Result<(), String> {
        loop {
            match self.next().ok_or("a double quote is not closed")? {
                '"' => return Ok(()),
                '$' => self.dollar()?,
                character if character == self.escape => {
                    let next = self.next().ok_or("a double quote is not closed")?;
                    if !['"', '$', self.escape].contains(&next) {
                        self.out.text.push(character);
                    }
                    self.out.text.push(next);
                }
                character => self.out.text.push(character),
            }
        }
    }

    /// Reads the text after a `$`.
    fn dollar(&mut self) -> Result<(), String> {
        if let Some(rest) = self.rest.strip_prefix('{') {
            self.rest = rest;
            return self.braces();
        }
        let name = self.name();
        if name.is_empty() {
            self.out.text.push('$');
        } else {
            self.insert(name);
        }
        Ok(())
    }

    /// Reads a name, a number or one of the shell's special parameters.
    fn name(&mut self) -> &'a str {
        let is_name: fn(char) -> bool =
            match self.rest.starts_with(|first: char| first.is_ascii_digit()) {
                true => |character| character.is_ascii_digit(),
                false => |character| character == '_' || character.is_alphanumeric(),
            };
        let length = match self.rest.starts_with(['@', '*', '#', '?', '-', '!', '$']) {
            true => 1,
            false => self
                .rest
                .find(|character| !is_name(character))
                .unwrap_or(self.rest.len()),
        };
        let (name, rest) = self.rest.split_at(length);
        self.rest = rest;
        name
    }

    fn insert(&mut self, name: &str) {
        match self.variables.get(name) {
            Some(value) => self.out.text.push_str(value),
            None => _ = self.out.undefined.insert(name.to_owned()),
        }
    }

    /// Reads the text after a `${`.
    fn braces(&mut self) -> Result<(), String> {
        let name = self.name();
        if name.is_empty() {
            return Err("`${` needs the name of a variable".to_owned());
        }
        let value = self.variables.get(name);
        let not_empty = value.filter(|value| !value.is_empty());
        match self.next() {
            Some('}') => self.insert(name),
            Some(':') => match self.next() {
                Some(modifier @ ('-' | '+' | '?')) => {
                    self.alternative(name, modifier, not_empty)?
                }
                _ => return Err(format!("`${{{name}:` needs `-`, `+` or `?` next")),
            },
            Some(modifier @ ('-' | '+' | '?')) => self.alternative(name, modifier, value)?,
            Some(modifier @ ('#' | '%')) => {
                let longest = self.rest.starts_with(modifier);
                self.rest = self.rest.strip_prefix(modifier).unwrap_or(self.rest);
                let (pattern, _) = self.word(Mode::Pattern, &['}'])?;
                let value = value.unwrap_or_default();
                self.out
                    .text
                    .push_str(trim(value, &pattern, modifier == '%', longest));
            }
            Some('/') => {
                let all = self.rest.starts_with('/');
                self.rest = self.rest.strip_prefix('/').unwrap_or(self.rest);
                let (pattern, end) = self.word(Mode::Pattern, &['/', '}'])?;
                let new = match end {
                    Some('/') => self.word(Mode::Pattern, &['}'])?.0,
                    _ => String::new(),
                };
                let text = replace(value.unwrap_or_default(), &pattern, &new, all);
                self.out.text.push_str(&text);
            }
            Some(other) => return Err(format!("`{other}` is not allowed after `${{{name}`")),
            None => return Err(format!("`${{{name}` has no `}}`")),
        }
        Ok(())
    }

    /// `${name-word}`, `${name+word}` and `${name?word}`. `value` is `None` where the word counts.
    fn alternative(
        &mut self,
        name: &str,
        modifier: char,
        value: Option<&str>,
    ) -> Result<(), String> {
        let before = self.out.undefined.clone();
        let (word, _) = self.word(self.mode, &['}'])?;
        match (modifier, value) {
            ('+', Some(_)) | ('-', None) => self.out.text.push_str(&word),
            ('?', None) => {
                let reason = if word.is_empty() { "is not set" } else { &word };
                return Err(format!("variable `{name}`: {reason}"));
            }
            (_, value) => {
                // A word that is not used cannot lack a variable.
                self.out.undefined = before;
                self.out
                    .text
                    .push_str(value.filter(|_| modifier != '+').unwrap_or_default());
            }
        }
        Ok(())
    }

    /// Expands a word in braces. Also returns which of `ends` follows it.
    fn word(&mut self, mode: Mode, ends: &[char]) -> Result<(String, Option<char>), String> {
        if self.depth == MAX_EXPANSION_DEPTH {
            return Err(format!(
                "there are more than {MAX_EXPANSION_DEPTH} `${{` inside each other"
            ));
        }
        let mut inner = Expander::new(self.rest, self.escape, self.variables, mode, self.depth + 1);
        let end = inner.run(ends)?;
        self.rest = inner.rest;
        self.out.undefined.extend(inner.out.undefined);
        Ok((inner.out.text, end))
    }
}

/// Removes a prefix or suffix that matches a shell pattern.
fn trim<'a>(value: &'a str, pattern: &str, from_end: bool, longest: bool) -> &'a str {
    let mut cuts: Vec<usize> = value
        .char_indices()
        .map(|(offset, _)| offset)
        .chain([value.len()])
        .collect();
    // The shortest part comes first.
    if from_end != longest {
        cuts.reverse();
    }
    let parts = cuts.into_iter().map(|cut| value.split_at(cut));
    let found = parts
        .into_iter()
        .find(|(start, end)| matches(pattern, if from_end { end } else { start }));
    found.map_or(value, |(start, end)| if from_end { start } else { end })
}

fn replace(value: &str, pattern: &str, new: &str, all: bool) -> String {
    // As in Docker, empty texts can match.
    if pattern.is_empty() || value.is_empty() && matches(pattern, "") {
        return value.replacen("", new, if all { usize::MAX } else { 1 });
    }
    let (mut out, mut rest) = (String::new(), value);
    while !rest.is_empty() {
        let ends = rest
            .char_indices()
            .map(|(offset, character)| offset + character.len_utf8())
            .rev();
        match ends.into_iter().find(|end| matches(pattern, &rest[..*end])) {
            Some(end) => {
                out.push_str(new);
                rest = &rest[end..];
                if !all {
                    break;
                }
            }
            None => {
                out.extend(rest.chars().next());
                rest = &rest[rest.chars().next().map_or(0, char::len_utf8)..];
            }
        }
    }
    out + rest
}

/// Docker's expansion knows no character classes.
fn matches(pattern: &str, text: &str) -> bool {
    crate::pattern::matches(pattern, text, false)
}

#[cfg(test)]
mod tests;
