//! Translates Compose's flag syntax into what orc's parser accepts.
//!
//! In Compose, any switch takes a value (`-T=true`), a repeated flag replaces the earlier one, and a value can begin with a
//! dash. Compose also has hidden flags, which old scripts still pass.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;

use clap::{Arg, ArgAction};

use super::call::Variables;
use crate::cli;

/// A command, a flag, and the flags that take its place. A flag that ends with `=` passes its value on.
const REPLACED: [(&str, &str, &[&str]); 22] = [
    ("orc", "--no-ansi", &["--ansi=never"]),
    ("orc", "--workdir=", &["--project-directory="]),
    // Docker's `insecure-registries` setting has the same effect.
    ("publish", "--insecure-registry", &[]),
    ("orc", "--insecure-registry=", &[]),
    ("build", "--compress", &[]),
    ("build", "--force-rm", &[]),
    ("build", "--no-rm", &[]),
    ("build", "--parallel", &[]),
    ("pull", "--no-parallel", &[]),
    ("pull", "--parallel", &[]),
    ("rm", "--all", &[]),
    ("rm", "-a", &[]),
    ("exec", "--tty=false", &["-T"]),
    ("run", "--tty=false", &["-T"]),
    ("logs", "--tail=-1", &["--tail=all"]),
    ("up", "--pull=policy", &[]),
    ("create", "--pull=policy", &[]),
    ("run", "--pull=policy", &[]),
    ("up", "--pull=if_not_present", &["--pull=missing"]),
    ("create", "--pull=if_not_present", &["--pull=missing"]),
    ("run", "--pull=if_not_present", &["--pull=missing"]),
    ("down", "--volume", &["--volumes"]),
];

/// Returns the words for orc's parser. A switch that is turned off also overrides its environment variable.
pub(crate) fn translate(words: &[OsString], variables: &mut Variables) -> Vec<OsString> {
    // Building the whole program would define the flags of all commands, which takes longer than most commands do.
    let program = cli::command_for(words);
    let named = (program.get_subcommands()).filter(|command| cli::is_among(command, words));
    let mut root = clap::Command::new("orc")
        .version(env!("CARGO_PKG_VERSION"))
        .args(program.get_arguments())
        .subcommands(named);
    root.build();
    let mut line = Line {
        command: &root,
        words: Vec::new(),
        variables,
    };
    let mut rest = words.iter().map(OsString::as_os_str);
    while let Some(word) = rest.next() {
        match word.as_bytes() {
            b"--" => return line.finish(word, rest),
            [b'-', b'-', ..] => line.add_long(word, &mut rest),
            [b'-', letters @ ..] if !letters.is_empty() => line.add_shorts(letters, &mut rest),
            _ => match line.command.find_subcommand(word) {
                Some(below) => {
                    line.command = below;
                    line.words.push((None, word.to_owned()));
                }
                // The remaining words belong to the command in the container.
                None if matches!(line.command.get_name(), "exec" | "run") => {
                    return line.finish(word, rest);
                }
                None => line.words.push((None, word.to_owned())),
            },
        }
    }
    line.words.into_iter().map(|(_, word)| word).collect()
}

/// Splits `--name=value`.
pub(super) fn split_value(word: &OsStr) -> (&OsStr, Option<&OsStr>) {
    let mut parts = word.as_bytes().splitn(2, |byte| *byte == b'=');
    let name = parts.next().unwrap_or_default();
    (OsStr::from_bytes(name), parts.next().map(OsStr::from_bytes))
}

struct Line<'a> {
    command: &'a clap::Command,
    /// Each word, with its flag if a repetition replaces it.
    words: Vec<(Option<&'a Arg>, OsString)>,
    variables: &'a mut Variables,
}

impl<'a> Line<'a> {
    fn finish<'w>(self, word: &'w OsStr, rest: impl Iterator<Item = &'w OsStr>) -> Vec<OsString> {
        let words = self.words.into_iter().map(|(_, word)| word);
        let rest = std::iter::once(word).chain(rest);
        words.chain(rest.map(OsStr::to_owned)).collect()
    }

    fn find(&self, name: &str) -> Option<&'a Arg> {
        let has_name = |arg: &&Arg| match name.strip_prefix("--") {
            Some(long) => {
                let aliases = arg.get_all_aliases().unwrap_or_default();
                arg.get_long() == Some(long) || aliases.contains(&long)
            }
            None => arg.get_short() == name.chars().nth(1),
        };
        self.command.get_arguments().find(has_name)
    }

    /// Returns the flags that take the place of a flag in this command.
    fn replacement(&self, flag: &str) -> Option<&'static [&'static str]> {
        let wanted = (self.command.get_name(), flag);
        let found = (REPLACED.iter()).find(|(command, old, _)| (*command, *old) == wanted);
        found.map(|(.., new)| *new)
    }

    fn needs_value(&self, name: &str) -> bool {
        let is_required = |arg: &Arg| {
            arg.get_num_args()
                .is_some_and(|count| count.min_values() > 0)
        };
        self.replacement(name).is_none()
            && (self.replacement(&format!("{name}=")).is_some()
                || self.find(name).is_some_and(is_required))
    }

    fn add_long<'w>(&mut self, word: &'w OsStr, rest: &mut impl Iterator<Item = &'w OsStr>) {
        let (name, value) = split_value(word);
        let name = name.to_string_lossy();
        let value = value.or_else(|| self.needs_value(&name).then(|| rest.next())?);
        self.add(&name, value);
    }

    /// Adds a group such as `-dT`, `-T=true` or `-n5`.
    fn add_shorts<'w>(&mut self, letters: &'w [u8], rest: &mut impl Iterator<Item = &'w OsStr>) {
        for (position, letter) in letters.iter().enumerate() {
            let name = format!("-{}", char::from(*letter));
            let value = match (&letters[position + 1..], self.needs_value(&name)) {
                ([b'=', value @ ..], _) => Some(OsStr::from_bytes(value)),
                ([], true) => rest.next(),
                (value, true) => Some(OsStr::from_bytes(value)),
                (_, false) => {
                    self.add(&name, None);
                    continue;
                }
            };
            return self.add(&name, value);
        }
    }

    fn add(&mut self, name: &str, value: Option<&OsStr>) {
        let arg = self.find(name);
        let long = arg.and_then(Arg::get_long).map(|long| format!("--{long}"));
        let name = long.as_deref().unwrap_or(name);
        let is_switch = !self.needs_value(name);
        let state = value.filter(|_| is_switch).and_then(parse_bool);
        let value = state.map_or(value, |on| Some(if on { "true" } else { "false" }.as_ref()));
        let with_value =
            |prefix: &str| [prefix.as_ref(), value.unwrap_or_default()].join(OsStr::new(""));
        let whole = with_value(&format!("{name}="));
        self.words.retain(|(other, _)| {
            other.is_none_or(|other| arg.is_none_or(|arg| arg.get_id() != other.get_id()))
        });
        if let Some(new) = self.replacement(&whole.to_string_lossy()) {
            return new.iter().for_each(|flag| self.add_word(flag.as_ref()));
        } else if let Some(new) = self.replacement(name) {
            let new = new.iter().filter(|_| state != Some(false));
            return new.for_each(|flag| self.add_word(flag.as_ref()));
        } else if let Some(new) = self.replacement(&format!("{name}=")) {
            return new.iter().for_each(|flag| self.add_word(&with_value(flag)));
        }
        let takes_value = arg.is_none_or(|arg| arg.get_action().takes_values());
        let is_replaceable = |arg: &&Arg| !matches!(arg.get_action(), ArgAction::Append);
        let word = match (value, state) {
            (_, Some(false)) if !takes_value => {
                let variable = arg.and_then(Arg::get_env);
                let off = variable.map(|name| (name.to_owned(), "false".into()));
                return self.variables.extend(off);
            }
            (_, Some(true)) if !takes_value => name.into(),
            (None, _) => name.into(),
            (Some(_), _) => whole,
        };
        self.words.push((arg.filter(is_replaceable), word));
    }

    fn add_word(&mut self, word: &OsStr) {
        let (name, value) = split_value(word);
        self.add(&name.to_string_lossy(), value);
    }
}

fn parse_bool(text: &OsStr) -> Option<bool> {
    match text.to_ascii_lowercase().as_bytes() {
        b"1" | b"t" | b"true" => Some(true),
        b"0" | b"f" | b"false" => Some(false),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn command_lines_of_compose_become_valid_ones_of_orc() {
        for (line, expect) in [
            ("up -d -d", "up --detach"),
            ("up -d --detach=false web", "up web"),
            (
                "up --remove-orphans=True -dV",
                "up --remove-orphans --detach --renew-anon-volumes",
            ),
            ("up --pull always --pull policy", "up"),
            ("up --scale a=1 --scale=b=2", "up --scale=a=1 --scale=b=2"),
            ("-f a -fb -p=c ps", "--file=a --file=b --project-name=c ps"),
            ("ps --format table --format json", "ps --format=json"),
            (
                "--no-ansi --workdir /a config",
                "--ansi=never --project-directory=/a config",
            ),
            ("--no-ansi=false --insecure-registry a:1 config", "config"),
            ("build --force-rm --parallel web", "build web"),
            ("--parallel -1 ps", "--parallel=-1 ps"),
            ("pull --parallel db", "pull db"),
            ("run --workdir /a web", "run --workdir=/a web"),
            ("rm -fa", "rm --force"),
            ("logs -n -1 -f", "logs --tail=all --follow"),
            (
                "exec -T=1 web ls -l -l --all=true",
                "exec --no-tty web ls -l -l --all=true",
            ),
            ("exec --tty=false web ls", "exec --no-tty web ls"),
            (
                "run -i=0 -p 80 --rm -- web -d",
                "run --interactive=false --publish=80 --rm -- web -d",
            ),
        ] {
            let words = Vec::from_iter(line.split(' ').map(OsString::from));
            let found = translate(&words, &mut Variables::new());
            assert_eq!(found.join(OsStr::new(" ")), expect, "{line}");
            let parsed = crate::cli::parse(["orc".into()].into_iter().chain(found));
            assert!(parsed.is_ok(), "{line}: {}", parsed.unwrap_err());
        }
    }

    #[test]
    fn mistakes_are_left_for_the_parser_to_reject() {
        for line in ["up --detach=maybe", "up --detahc", "up -dZ", "up --timeout"] {
            let words = Vec::from_iter(line.split(' ').map(OsString::from));
            let found = translate(&words, &mut Variables::new());
            let parsed = crate::cli::parse(["orc".into()].into_iter().chain(found));
            assert!(parsed.is_err(), "{line}");
        }
    }

    #[test]
    fn a_switch_that_is_turned_off_overrides_its_variable() {
        let mut variables = Variables::new();
        translate(
            &["up".into(), "--remove-orphans=false".into()],
            &mut variables,
        );
        assert_eq!(variables[OsStr::new("COMPOSE_REMOVE_ORPHANS")], "false");
    }
}
