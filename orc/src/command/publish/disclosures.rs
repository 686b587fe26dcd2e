//! Lists the values in a published project that may be secret, and its paths of the host.

use std::collections::BTreeSet;
use std::path::Path;

use client::project::files::relative;
use compose_spec::{LoadRequest, Loaded, MountKind};
use serde_json::Value;

use super::contents::Contents;

pub(super) fn list(contents: &Contents, loaded: &Loaded) -> Vec<String> {
    let mut lines = BTreeSet::new();
    // Each file counts by itself, because a value that a later file overrides is still in the text.
    for part in &contents.compose {
        let (request, mut files) = contents.in_memory();
        let path = request.working_dir.join("part.yaml");
        files.insert(&path, part.text.clone());
        let request = LoadRequest {
            files: vec![path],
            no_interpolate: true,
            ..request
        };
        match compose_spec::load(&request, &files).document {
            Some(document) => lines.extend(values(&document)),
            None => _ = lines.insert(format!("all values in `{}`", part.shown)),
        }
    }
    let mut lines = Vec::from_iter(lines);
    for part in &contents.variables {
        let settings = part.text.lines().filter(|line| !line.trim().is_empty());
        lines.extend(settings.map(|line| format!("{}: {line}", part.shown)));
    }
    lines.extend(paths(loaded));
    lines
}

/// Returns the variables, build arguments, contents and options of mounts that have a value in the text.
fn values(document: &Value) -> Vec<String> {
    let section = |name: &str| document[name].as_object().into_iter().flatten();
    let mut lines = Vec::new();
    for (name, service) in section("services") {
        for list in [&service["environment"], &service["build"]["args"]] {
            let pairs = list.as_array().into_iter().flatten().filter_map(|item| {
                let (variable, value) = item.as_str()?.split_once('=')?;
                Some((variable, value.to_owned()))
            });
            let entries = list
                .as_object()
                .into_iter()
                .flatten()
                .filter(|(_, value)| !value.is_null());
            let entries = entries.map(|(variable, value)| {
                (
                    variable.as_str(),
                    value
                        .as_str()
                        .map_or_else(|| value.to_string(), str::to_owned),
                )
            });
            for (variable, value) in pairs
                .chain(entries)
                .filter(|(_, value)| !is_only_variable(value))
            {
                lines.push(format!(
                    "service `{name}`: {variable}={}",
                    value.replace('\n', " ")
                ));
            }
        }
    }
    for kind in ["volume", "config"] {
        for (name, object) in section(&format!("{kind}s")) {
            let text = object["content"]
                .as_str()
                .or(object["driver_opts"]["o"].as_str());
            lines.extend(text.map(|text| format!("{kind} `{name}`: {}", text.replace('\n', " "))));
        }
    }
    lines
}

/// Returns whether a text is `$NAME`, `${NAME}` or `${NAME:?message}`. A default would be a value.
fn is_only_variable(text: &str) -> bool {
    let inner = text
        .strip_prefix("${")
        .and_then(|rest| rest.strip_suffix('}'));
    let name = inner
        .filter(|inner| !inner.contains('}'))
        .and_then(|inner| inner.split('?').next());
    let name = name
        .map(|name| name.trim_end_matches(':'))
        .or(text.strip_prefix('$'));
    name.is_some_and(|name| name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_'))
}

fn paths(loaded: &Loaded) -> Vec<String> {
    let mut found = Vec::new();
    if let Some(project) = &loaded.project {
        for (name, service) in &project.services {
            let binds = service
                .volumes
                .iter()
                .filter(|mount| mount.kind == MountKind::Bind);
            found.extend(binds.map(|mount| ("service", name, mount.source.as_ref())));
        }
        found.extend(
            project
                .volumes
                .iter()
                .map(|(name, it)| ("volume", name, it.driver_opts.get("device"))),
        );
        found.extend(
            project
                .configs
                .iter()
                .map(|(name, it)| ("config", name, it.file.as_ref())),
        );
        found.extend(
            project
                .secrets
                .iter()
                .map(|(name, it)| ("secret", name, it.file.as_ref())),
        );
    }
    let directory = &loaded.project_directory;
    let lines = found.into_iter().filter_map(|(kind, name, path)| {
        let path = match Path::new(path?) {
            path if path.starts_with(directory) => format!("./{}", relative(path, directory)),
            path => path.display().to_string(),
        };
        Some(format!(
            "{kind} `{name}`: the path {path}, without its content"
        ))
    });
    lines.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_variable_without_a_default_hides_its_value() {
        for text in ["$A", "${A_1}", "${A:?set it}", "${A?}"] {
            assert!(is_only_variable(text), "{text}");
        }
        for text in [
            "a",
            "$$A",
            "${A:-b}",
            "${A-b?}",
            "${A?}b${C}",
            "a${B}",
            "$A/b",
        ] {
            assert!(!is_only_variable(text), "{text}");
        }
    }
}
