//! Recognizes the ways in which orc is called in place of Docker Compose: as `docker-compose`, as `orc compose`, and by
//! `docker` as its `compose` plugin.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;

use client::failure::{Failure, Outcome};
use client::project::{docker_config, variable};
use serde_json::{Value, json};

use crate::cli::{Cli, Command};
use crate::command::version;

/// `docker` sets this variable for its plugins.
const DOCKER_COMMAND: &str = "DOCKER_CLI_PLUGIN_ORIGINAL_CLI_COMMAND";

/// A command line, without the name of the program.
pub(crate) struct Call {
    pub(crate) words: Vec<OsString>,
    pub(crate) as_compose: bool,
    /// Whether the caller may believe that it runs Docker Compose, which `orc compose` does not suggest.
    replaces_compose: bool,
    is_plugin: bool,
}

impl Call {
    pub(crate) fn of(program: &OsStr, words: Vec<OsString>) -> Self {
        let has_compose_name = program.as_bytes().ends_with(b"docker-compose");
        let is_plugin = has_compose_name && variable(DOCKER_COMMAND).is_some();
        Self::parse(has_compose_name, is_plugin, words)
    }

    fn parse(has_compose_name: bool, is_plugin: bool, mut words: Vec<OsString>) -> Self {
        // `docker` passes its own options too, before the name of the plugin.
        let position = words.iter().position(|word| word == "compose");
        let position = position.filter(|position| *position == 0 || is_plugin);
        if let Some(position) = position {
            let rest = words.split_off(position + 1);
            words = [translate_docker_options(&words[..position]), rest].concat();
        }
        let as_compose = has_compose_name || position.is_some();
        let asks_for_version = |word: &OsString| word == "--version" || word == "-v";
        if as_compose && words.first().is_some_and(asks_for_version) {
            words[0] = "version".into();
        }
        Self {
            words,
            as_compose,
            replaces_compose: has_compose_name,
            is_plugin,
        }
    }

    /// Returns whether `docker` asks which plugin this is.
    pub(crate) fn is_metadata_request(&self) -> bool {
        self.as_compose && self.words == ["docker-cli-plugin-metadata"]
    }

    /// Fails if `docker` is set up for another host. orc would otherwise run `down -v`, for example, on the wrong one.
    pub(crate) fn check_target(&self, cli: &Cli) -> Outcome {
        let has_target = cli.global.host.is_some()
            || cli.global.context.is_some()
            || ["ORC_HOST", "ORC_CONTEXT"]
                .into_iter()
                .any(|name| variable(name).is_some());
        let needs_engine = !matches!(cli.command, Command::Version(_) | Command::Config(_));
        if !self.replaces_compose || has_target || !needs_engine {
            return Ok(());
        }
        let target = match variable("DOCKER_HOST") {
            Some(host) => Some(host).filter(|host| !host.starts_with("unix://")),
            None => docker_context().filter(|name| self.is_plugin && name != "default"),
        };
        match target {
            None => Ok(()),
            Some(target) => Err(Failure::new(format!(
                "`docker` is set up to use `{target}`, but this Compose command is orc, which does not connect to Docker"
            ))
            .hint("choose orc's engine with `--context default` or `-H ssh://HOST`, or get Docker Compose back with `orc docker unlink`")),
        }
    }
}

/// Returns the name of Docker's current context, if one is selected.
fn docker_context() -> Option<String> {
    variable("DOCKER_CONTEXT").or_else(|| {
        let config: Value = serde_json::from_slice(&std::fs::read(docker_config()?).ok()?).ok()?;
        let name = config["currentContext"].as_str()?;
        (!name.is_empty()).then(|| name.to_owned())
    })
}

/// Drops the options that only affect Docker's log. All others stay, so that orc applies or rejects them.
fn translate_docker_options(options: &[OsString]) -> Vec<OsString> {
    let mut translated = Vec::new();
    let mut options = options.iter();
    while let Some(option) = options.next() {
        match option.as_bytes() {
            b"-D" | b"--debug" => {}
            b"-l" | b"--log-level" => _ = options.next(),
            text if text.starts_with(b"--log-level=") => {}
            b"-c" => translated.push("--context".into()),
            _ => translated.push(option.clone()),
        }
    }
    translated
}

/// Returns the description that `docker` requires from a plugin.
pub(crate) fn metadata() -> String {
    let metadata = json!({
        "SchemaVersion": "0.1.0",
        "Vendor": "orc",
        "Version": format!("v{}", version::as_compose()),
        "ShortDescription": "Run Compose files with orc",
    });
    format!("{metadata}\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_words_of_docker_are_removed() {
        for (has_compose_name, is_plugin, line, expect) in [
            (false, false, "compose ps", "ps"),
            (false, false, "logs compose", "logs compose"),
            (false, false, "-v", "-v"),
            (true, false, "-v", "version"),
            (true, false, "--version --short", "version --short"),
            (true, false, "logs compose", "logs compose"),
            (true, true, "compose logs compose", "logs compose"),
            (true, true, "compose --version", "version"),
            (
                true,
                true,
                "-D -l warn -c prod compose up",
                "--context prod up",
            ),
            (
                true,
                true,
                "-H ssh://a compose -f x up",
                "-H ssh://a -f x up",
            ),
        ] {
            let words = Vec::from_iter(line.split(' ').map(OsString::from));
            let call = Call::parse(has_compose_name, is_plugin, words);
            assert_eq!(call.words.join(OsStr::new(" ")), expect, "{line}");
        }
    }
}
