//! Recognizes the ways in which orc is called in place of Docker Compose: as `docker-compose`, as `orc compose`, and by
//! `docker` as its `compose` plugin.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::process::CommandExt;

use client::failure::{Failure, Outcome};
use client::project::variable;
use client::remote::contexts::Contexts;

use crate::cli::{Cli, Command};
use crate::command::docker::contexts;

/// `docker` sets this variable for its plugins.
const DOCKER_COMMAND: &str = "DOCKER_CLI_PLUGIN_ORIGINAL_CLI_COMMAND";

/// The environment variables that options stand for.
pub(super) type Variables = BTreeMap<OsString, OsString>;

/// A command line of Compose, without the name of the program.
pub(crate) struct Call {
    pub(super) words: Vec<OsString>,
    pub(super) variables: Variables,
    /// Whether the caller may believe that it runs Docker Compose, which `orc compose` does not suggest.
    replaces_compose: bool,
    is_plugin: bool,
}

impl Call {
    /// Returns `None` for a command line of `orc` itself.
    pub(crate) fn of(program: &OsStr, words: &[OsString]) -> Option<Self> {
        let has_compose_name = program.as_bytes().ends_with(b"docker-compose");
        let is_plugin = has_compose_name && variable(DOCKER_COMMAND).is_some();
        Self::parse(has_compose_name, is_plugin, words)
    }

    fn parse(has_compose_name: bool, is_plugin: bool, words: &[OsString]) -> Option<Self> {
        // `docker` passes its own options too, before the name of the plugin.
        let position = words.iter().position(|word| word == "compose");
        let (options, rest) = match position.filter(|position| *position == 0 || is_plugin) {
            Some(position) => (&words[..position], &words[position + 1..]),
            None if has_compose_name => (&[][..], words),
            None => return None,
        };
        let mut call = Self {
            words: Vec::new(),
            variables: Variables::new(),
            replaces_compose: has_compose_name,
            is_plugin,
        };
        call.add_docker_options(options);
        match rest.split_first() {
            Some((first, rest)) if first == "--version" || first == "-v" => {
                call.words.push("version".into());
                call.words.extend_from_slice(rest);
            }
            _ => call.words.extend_from_slice(rest),
        }
        Some(call)
    }

    /// Translates the options of `docker`. Those that orc does not know stay, so that it rejects them.
    fn add_docker_options(&mut self, options: &[OsString]) {
        let mut options = options.iter();
        while let Some(option) = options.next() {
            let (name, value) = super::flags::split_value(option);
            let mut value = || value.or_else(|| options.next().map(OsString::as_os_str));
            let mut value = || value().unwrap_or_default().to_owned();
            match name.as_bytes() {
                b"-D" | b"--debug" => {}
                b"-l" | b"--log-level" => _ = value(),
                b"--config" => _ = self.variables.insert("DOCKER_CONFIG".into(), value()),
                b"-H" | b"--host" => match value() {
                    host if host.as_bytes().starts_with(b"ssh://") => {
                        self.words.extend(["-H".into(), host]);
                    }
                    host => _ = self.variables.insert("DOCKER_HOST".into(), host),
                },
                b"-c" | b"--context" => match value() {
                    name if is_local_docker_context(&name.to_string_lossy()) => {
                        self.variables.insert("DOCKER_CONTEXT".into(), name);
                        self.variables.insert("DOCKER_HOST".into(), OsString::new());
                    }
                    name => self.words.extend(["--context".into(), name]),
                },
                _ => self.words.push(option.clone()),
            }
        }
    }

    /// Returns whether `docker` asks which plugin this is.
    pub(super) fn is_metadata_request(&self) -> bool {
        self.words == ["docker-cli-plugin-metadata"]
    }

    /// Starts this program again with the variables of its options, unless it has them. A running process cannot safely
    /// change its own environment.
    pub(super) fn apply_variables(&self) -> Outcome {
        let is_set = |(name, value): (&OsString, &OsString)| {
            std::env::var_os(name).unwrap_or_default() == *value
        };
        if self.variables.iter().all(is_set) {
            return Ok(());
        }
        let mut words = std::env::args_os();
        let error = std::env::current_exe().map_or_else(
            |error| error,
            |program| {
                let mut command = std::process::Command::new(program);
                command.arg0(words.next().unwrap_or_default()).args(words);
                command.envs(&self.variables).exec()
            },
        );
        Err(Failure::new("cannot start orc with Docker's options").because(&error))
    }

    /// Fails if `docker` is set up for another host. orc would otherwise run `down -v`, for example, on the wrong one.
    pub(super) fn check_target(&self, cli: &Cli) -> Outcome {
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
            None => contexts::current().filter(|name| self.is_plugin && !contexts::is_orc(name)),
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

/// Returns whether a name means the context that `orc docker link` has created, and not one of `orc context ls`.
fn is_local_docker_context(name: &str) -> bool {
    contexts::is_orc(name) && !Contexts::read().is_ok_and(|known| known.address(name).is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_words_of_docker_are_removed_or_become_variables() {
        for (has_compose_name, is_plugin, line, expect) in [
            (false, false, "compose ps", "ps"),
            (false, false, "logs compose", "not Compose"),
            (false, false, "-v", "not Compose"),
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
            (
                true,
                true,
                "--host unix:///s compose up",
                "DOCKER_HOST=unix:///s up",
            ),
            (
                true,
                true,
                "-H=tcp://a compose up",
                "DOCKER_HOST=tcp://a up",
            ),
            (true, true, "--config /c compose up", "DOCKER_CONFIG=/c up"),
        ] {
            let words = Vec::from_iter(line.split(' ').map(OsString::from));
            let found = Call::parse(has_compose_name, is_plugin, &words).map(|call| {
                let variables = call.variables.iter();
                let variables = variables.map(|(name, value)| [&**name, value].join("=".as_ref()));
                Vec::from_iter(variables.chain(call.words)).join(OsStr::new(" "))
            });
            assert_eq!(found.unwrap_or("not Compose".into()), expect, "{line}");
        }
    }
}
