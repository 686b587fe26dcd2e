//! Finds the files that the paths and patterns of a `COPY` name.

use std::path::Path;

use dockerfile::{Diagnostic, IgnoreFile, Location, Pattern, did_you_mean};
use images::copy::Tree;

use super::copy::Origin;

/// Returns whether a path belongs to the context. A directory that is excluded does if something below it does not.
pub(super) fn is_part(tree: &Tree, ignore: &IgnoreFile, path: &str) -> bool {
    if !ignore.excludes(path) {
        return true;
    }
    ignore.may_include_below(path)
        && tree
            .names(Path::new(path))
            .into_iter()
            .any(|name| is_part(tree, ignore, &join(path, &name)))
}

/// Returns the existing paths that match a pattern, sorted. With `any_depth`, `**` stands for any number of directories.
pub(super) fn expand(
    tree: &Tree,
    pattern: &str,
    ignore: &IgnoreFile,
    any_depth: bool,
) -> Vec<String> {
    let mut found = vec![String::new()];
    for part in pattern.split('/').filter(|part| !part.is_empty()) {
        let pattern = Pattern::new(part);
        let expanded = found.iter().flat_map(|parent| {
            if part == "**" && any_depth {
                return directories(tree, parent, ignore);
            }
            let names = match pattern.has_wildcards() {
                true => tree.names(Path::new(parent)),
                false => vec![part.to_owned()],
            };
            let matches = names
                .into_iter()
                .filter(|name| !pattern.has_wildcards() || pattern.matches(name));
            matches.map(|name| join(parent, &name)).collect()
        });
        found = expanded.collect();
    }
    found.retain(|path| tree.is_directory(Path::new(path)).is_some());
    found
}

/// Returns a directory and all directories below it that may have files of the context.
fn directories(tree: &Tree, top: &str, ignore: &IgnoreFile) -> Vec<String> {
    let mut found = vec![top.to_owned()];
    let mut next = 0;
    while let Some(parent) = found.get(next).cloned() {
        for name in tree.names(Path::new(&parent)) {
            let path = join(&parent, &name);
            let is_hidden = ignore.excludes(&path) && !ignore.may_include_below(&path);
            let is_directory = tree.is_directory(Path::new(&path)) == Some(true);
            if is_directory && !is_hidden && !tree.is_link(Path::new(&path)) {
                found.push(path);
            }
        }
        next += 1;
    }
    found
}

pub(super) fn join(parent: &str, name: &str) -> String {
    match parent {
        "" => name.to_owned(),
        parent => format!("{parent}/{name}"),
    }
}

/// Returns the error for a path that does not exist, or that the ignore file excludes.
pub(super) fn missing(
    origin: &Origin<'_>,
    text: &str,
    matches: &[String],
    location: Location,
) -> Diagnostic {
    if let Some(line) = matches
        .first()
        .and_then(|path| origin.ignore.excluded_by(path))
    {
        let message = format!("`{text}` is excluded by `.dockerignore:{line}`");
        return Diagnostic::error(location, message).hint(format!("add `!{text}` after that line"));
    }
    if text.starts_with("../") {
        let problem = Diagnostic::error(location, format!("`{text}` is outside {}", origin.name));
        return problem.hint("use `context: ..` or `additional_contexts`");
    }
    let message = format!("`{text}` does not exist in {}", origin.name);
    let problem = Diagnostic::error(location, message);
    let names = origin
        .tree
        .names(Path::new(text).parent().unwrap_or(Path::new("")));
    let wanted = Path::new(text)
        .file_name()
        .unwrap_or_default()
        .to_string_lossy();
    match did_you_mean(&wanted, names.iter().map(String::as_str)) {
        Some(hint) => problem.hint(hint),
        None => problem.hint(format!("paths are relative to the root of {}", origin.name)),
    }
}
