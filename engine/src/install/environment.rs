//! Saves the engine's environment variables for its service. Only root can read the file, because the address of a
//! proxy may contain a password.

use std::collections::BTreeMap;
use std::path::Path;
use std::{fs, io};

use client::failure::{Context, Failure, Outcome};
use rustix::process::Pid;

/// The variables that configure an engine.
const NAMES: &str = "ORC_LOG ORC_RUNTIME ORC_USERNS ORC_NODE_LABELS HOME DOCKER_CONFIG REGISTRY_AUTH_FILE SSL_CERT_FILE \
    SSL_CERT_DIR HTTP_PROXY HTTPS_PROXY ALL_PROXY NO_PROXY http_proxy https_proxy all_proxy no_proxy";

/// Adds the variables of a running engine to the file, and then those of this process.
pub(super) fn save(file: &Path, engine: Option<Pid>) -> Outcome {
    let mut entries = Vec::new();
    for pid in engine.into_iter().chain([rustix::process::getpid()]) {
        // The engine may have exited.
        entries.extend(fs::read(format!("/proc/{pid}/environ")).unwrap_or_default());
    }
    let old = match fs::read_to_string(file) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
        old => old.doing(|| format!("cannot read `{}`", file.display()))?,
    };
    super::write(
        file,
        &merge(&old, &String::from_utf8_lossy(&entries))?,
        0o600,
    )
}

/// Applies entries in the format of proc_pid_environ(5) to the text of the file. An empty value removes a variable.
fn merge(old: &str, entries: &str) -> Outcome<String> {
    let new: BTreeMap<&str, &str> = entries
        .split('\0')
        .filter_map(|entry| entry.split_once('='))
        .filter(|(name, _)| NAMES.split(' ').any(|known| known == *name))
        .collect();
    let stays = |line: &&str| {
        line.split_once('=')
            .is_none_or(|(name, _)| !new.contains_key(name.trim()))
    };
    let mut text: String = old
        .lines()
        .filter(stays)
        .flat_map(|line| [line, "\n"])
        .collect();
    for (name, value) in new.into_iter().filter(|(_, value)| !value.is_empty()) {
        if value.contains(['\n', '\r']) {
            return Err(Failure::new(format!(
                "cannot save `{name}` for the service: it contains a line break"
            )));
        }
        // Within double quotes, systemd and shells have the same special characters.
        let escape = |value: String, special| value.replace(special, &format!("\\{special}"));
        let value = "\\\"`$".chars().fold(value.to_owned(), escape);
        text.push_str(&format!("{name}=\"{value}\"\n"));
    }
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_variables_replace_only_their_own_lines() {
        for (old, entries, expect) in [
            ("", "TERM=x\0HOME=/a\0HOME=/b\0", Some("HOME=\"/b\"\n")),
            (
                "# mine\nHOME=/a\nPATH=/p",
                "HOME=\0",
                Some("# mine\nPATH=/p\n"),
            ),
            (
                "HOME=/a\n",
                "HOME=\\\"`$'%\0",
                Some("HOME=\"\\\\\\\"\\`\\$'%\"\n"),
            ),
            ("", "HOME=/a\nPATH=/p\0", None),
        ] {
            assert_eq!(merge(old, entries).ok().as_deref(), expect, "{entries:?}");
        }
    }
}
