//! Reads options of the form `NAME=VALUE`.

use std::collections::BTreeMap;

use client::build::absolute_context;
use client::failure::{Context, Failure, Outcome};

/// Reads `NAME=VALUE`. A name alone has the value of the caller's variable, if that is set.
pub(super) fn variables(lines: &[String]) -> BTreeMap<String, String> {
    let pair = |line: &String| match line.split_once('=') {
        Some((name, value)) => Some((name.to_owned(), value.to_owned())),
        None => Some((line.clone(), std::env::var(line).ok()?)),
    };
    lines.iter().filter_map(pair).collect()
}

/// Reads additional contexts, and makes their directories absolute.
pub(super) fn contexts(lines: &[String], directory: &std::path::Path) -> BTreeMap<String, String> {
    let contexts = variables(lines).into_iter();
    contexts
        .map(|(name, value)| (name, absolute_context(&value, directory)))
        .collect()
}

/// Accepts only the value that switches attestations off.
pub(super) fn no_attestation(value: &str) -> Result<String, &'static str> {
    (value == "false")
        .then(String::new)
        .ok_or("orc creates no attestations; use `false`, or remove the flag")
}

pub(super) fn default_builder(value: &str) -> Result<String, &'static str> {
    (value == "default")
        .then(String::new)
        .ok_or("orc has one builder; use `default`, or remove the flag")
}

/// Reads `--ssh`: `default`, or `ID=SOCKET`.
pub(super) fn given_agents(lines: &[String]) -> BTreeMap<String, Option<String>> {
    let pair = |line: &String| match line.split_once('=') {
        Some((id, socket)) => (id.to_owned(), Some(socket.to_owned())),
        None => (line.clone(), None),
    };
    lines.iter().map(pair).collect()
}

/// Reads secrets given as `id=NAME,src=FILE` or `id=NAME,env=VARIABLE`.
pub(super) fn secrets(lines: &[String]) -> Outcome<BTreeMap<String, Vec<u8>>> {
    let mut secrets = BTreeMap::new();
    for line in lines {
        let fields: BTreeMap<&str, &str> = line
            .split(',')
            .filter_map(|field| field.split_once('='))
            .collect();
        let Some(id) = fields.get("id") else {
            return Err(Failure::new(format!("`--secret {line}` has no id"))
                .hint("use `--secret id=NAME,src=FILE`"));
        };
        let file = fields.get("src").or_else(|| fields.get("source"));
        let variable = match fields.get("type") {
            Some(&"env") => fields.get("env").or(file).or(Some(id)),
            // An id alone names a variable if that is set, and otherwise a file.
            _ => fields
                .get("env")
                .or(Some(id).filter(|id| file.is_none() && std::env::var_os(id).is_some())),
        };
        let file = file.unwrap_or(id);
        let content = match variable {
            Some(name) => std::env::var(name).unwrap_or_default().into_bytes(),
            None => {
                std::fs::read(file).doing(|| format!("cannot read secret `{id}` from `{file}`"))?
            }
        };
        secrets.insert((*id).to_owned(), content);
    }
    Ok(secrets)
}
