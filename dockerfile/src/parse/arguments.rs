//! Reads the flags and arguments of single instructions.

use super::INSTRUCTIONS;
use crate::diagnostic::{Diagnostic, Location, did_you_mean};
use crate::heredoc::Heredoc;
use crate::instruction::{CopyArguments, Flag, Form, HealthcheckArguments};
use crate::lines::Line;
use crate::words;

const COPY_FLAGS: [&str; 6] = ["chmod", "chown", "exclude", "from", "link", "parents"];
const ADD_FLAGS: [&str; 7] = [
    "checksum",
    "chmod",
    "chown",
    "exclude",
    "keep-git-dir",
    "link",
    "unpack",
];
const HEALTHCHECK_FLAGS: [&str; 5] = [
    "interval",
    "retries",
    "start-interval",
    "start-period",
    "timeout",
];

pub(super) fn form(text: &str) -> Form {
    words::json_array(text).map_or_else(|| Form::Shell(text.to_owned()), Form::Exec)
}

pub(super) fn arg(arguments: &str, escape: char) -> Vec<(String, Option<String>)> {
    let words = words::list(arguments, escape).into_iter();
    let pair = |word: &str| match word.split_once('=') {
        Some((name, value)) => (name.to_owned(), Some(value.to_owned())),
        None => (word.to_owned(), None),
    };
    words.map(pair).collect()
}

pub(super) fn pairs(
    line: &Line,
    name: &str,
    arguments: &str,
    escape: char,
    problems: &mut Vec<Diagnostic>,
) -> Result<Vec<(String, String)>, Diagnostic> {
    let (pairs, is_old_form) = words::pairs(arguments, escape).map_err(|word| {
        let problem = Diagnostic::error(line.locate_part(word), format!("`{word}` has no `=`"));
        problem.hint(format!(
            "write `{name} NAME=VALUE`; put a value with spaces into quotes"
        ))
    })?;
    if is_old_form {
        let message = format!("`{name} NAME VALUE` is deprecated; write `{name} NAME=VALUE`");
        problems.push(Diagnostic::warning(
            "LegacyKeyValueFormat",
            line.location(),
            message,
        ));
    }
    if let Some((_, value)) = pairs.iter().find(|(name, _)| name.is_empty()) {
        return Err(Diagnostic::error(
            line.locate_part(value),
            format!("`={value}` has no name"),
        ));
    }
    Ok(pairs
        .into_iter()
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .collect())
}

pub(super) fn copy(
    line: &Line,
    name: &str,
    arguments: &str,
    escape: char,
) -> Result<CopyArguments, Diagnostic> {
    let known: &[&str] = if name == "ADD" {
        &ADD_FLAGS
    } else {
        &COPY_FLAGS
    };
    let (flags, rest) = flags(line, arguments, name, known, escape)?;
    let mut paths: Vec<(String, Location)> = match words::json_array(rest) {
        Some(paths) => paths
            .into_iter()
            .map(|path| (path, line.location()))
            .collect(),
        None => words::list(rest, escape)
            .into_iter()
            .map(|word| (word.to_owned(), line.locate_part(word)))
            .collect(),
    };
    let too_few = || {
        Diagnostic::error(
            line.location(),
            format!("`{name}` needs a source and a destination"),
        )
    };
    let (destination, _) = paths.pop().ok_or_else(too_few)?;
    if paths.is_empty() {
        return Err(too_few());
    }
    let is_heredoc =
        |path: &str, heredoc: &Heredoc| path.contains("<<") && path.contains(&heredoc.name);
    paths.retain(|(path, _)| {
        !line
            .heredocs
            .iter()
            .any(|heredoc| is_heredoc(path, heredoc))
    });
    Ok(CopyArguments {
        add: name == "ADD",
        flags,
        sources: paths,
        destination,
        heredocs: line.heredocs.clone(),
    })
}

pub(super) fn healthcheck(
    line: &Line,
    arguments: &str,
    escape: char,
) -> Result<Option<HealthcheckArguments>, Diagnostic> {
    let (flags, rest) = flags(line, arguments, "HEALTHCHECK", &HEALTHCHECK_FLAGS, escape)?;
    let (kind, command) = rest.split_once(char::is_whitespace).unwrap_or((rest, ""));
    match kind.to_ascii_uppercase().as_str() {
        "NONE" if command.is_empty() => Ok(None),
        "CMD" if !command.trim().is_empty() => Ok(Some(HealthcheckArguments {
            flags,
            command: form(command.trim()),
        })),
        _ => Err(Diagnostic::error(
            line.location(),
            "`HEALTHCHECK` needs `NONE` or `CMD COMMAND`",
        )),
    }
}

/// The triggered instruction is stored as text, with its heredocs.
pub(super) fn on_build(line: &Line, arguments: &str) -> Result<String, Diagnostic> {
    let name = arguments
        .split_whitespace()
        .next()
        .unwrap_or_default()
        .to_ascii_uppercase();
    if ["ONBUILD", "FROM", "MAINTAINER"].contains(&name.as_str()) {
        return Err(Diagnostic::error(
            line.location(),
            format!("`ONBUILD` cannot trigger `{name}`"),
        ));
    }
    if !INSTRUCTIONS.contains(&name.as_str()) {
        return Err(Diagnostic::error(
            line.location(),
            format!("unknown instruction `{name}`"),
        ));
    }
    let heredocs = line
        .heredocs
        .iter()
        .map(|heredoc| format!("\n{}{}", heredoc.content, heredoc.name));
    Ok(arguments.to_owned() + &heredocs.collect::<String>())
}

/// Reads the flags before the arguments, and refuses unknown ones.
pub(super) fn flags<'a>(
    line: &Line,
    arguments: &'a str,
    instruction: &str,
    known: &[&str],
    escape: char,
) -> Result<(Vec<Flag>, &'a str), Diagnostic> {
    let (words, rest) = words::split_flags(arguments, escape);
    let mut flags = Vec::new();
    for (word, unquoted) in words {
        let text = unquoted.trim_start_matches('-');
        let (name, value) = text
            .split_once('=')
            .map_or((text, None), |(name, value)| (name, Some(value)));
        let location = line.locate_part(word);
        if !known.contains(&name) {
            let names: Vec<String> = known.iter().map(|name| format!("--{name}")).collect();
            let problem = Diagnostic::error(location, format!("unknown flag `--{name}`"));
            let hint = did_you_mean(&format!("--{name}"), names.iter().map(String::as_str));
            return Err(problem.hint(
                hint.unwrap_or_else(|| {
                    format!("flags of `{instruction}` are {}", names.join(", "))
                }),
            ));
        }
        flags.push(Flag {
            name: name.to_owned(),
            value: value.map(str::to_owned),
            location,
        });
    }
    Ok((flags, rest))
}
