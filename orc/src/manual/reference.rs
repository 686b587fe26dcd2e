//! Generates `docs/reference/cli.md` from the help texts.

use std::fs;

use clap::builder::StyledStr;
use clap::{Arg, Command};

use super::{WIDTH, program, root, words};
use crate::help::GROUPS;

const HEAD: &str = "\
<!-- Generated from the help texts by orc/src/manual/reference.rs. -->

# Command reference

This page lists every command and option. It has the same text as `orc help COMMAND`.

## Conventions

These options and names work the same way in all commands:

- `-p NAME` selects a stack by name. Commands that act on an existing stack, such as `ps`, `logs`
  and `down`, then work without its Compose file.
- You can put `-p` before or after the command. The exceptions are `run`, `commit` and `login`,
  where Docker gives `-p` another meaning, so put it first: `orc -p shop run web`.
- `-f FILE` selects a Compose file, and goes before the command.
- `list` is an alias of `ls`, and `remove` is an alias of `rm` in groups such as `orc volume`.

### Confirmation prompts

These commands ask for confirmation, and fail without a terminal, as in CI or cron:

- `backup rm` and `backup target rm`
- `rm`, `prune`, `volume prune` and `network prune`
- `cluster recover`, `rollback --with-data`, `server setup` and `server remove`
- `publish`, and a remote Compose file that needs access to your host
- `backup restore --node`, if the service's old node does not respond

`git rm`, `image prune`, `leave`, `node rm` and `secret rm` ask only on a terminal. Add `-y` to skip
the question. `--force` skips it too, where a command has that option. `orc down -v` and
`orc volume rm` do not ask, because of the [trash](../concepts/volumes.md#the-trash).

### Output formats

Commands that list or describe things accept these values for `--format`:

| Value | Output |
|---|---|
| `table` | Text for people. This is the default, except for the `inspect` commands. |
| `jsonl` | One JSON object per line, with capitalized keys and RFC 3339 timestamps. |
| `json` | JSON in a shape that depends on the command, and matches Docker where it has the command. |
| A Go template | One line per object, such as `'{{.Name}}'`. Start with `table ` to get column headings. With `ps`, `'{{.Label \"NAME\"}}'` prints one label. |

Use `jsonl` in your own scripts, because all commands follow its conventions, although each has its
own fields. Use `json` with tools that were written for Docker. `orc config` and `orc graph` have
formats of their own.

## Index
";

fn text(text: Option<&StyledStr>) -> String {
    text.map(ToString::to_string).unwrap_or_default()
}

/// Wraps a paragraph. Its first line starts with `prefix`, and the others with as many spaces.
fn wrap(prefix: &str, paragraph: &str) -> String {
    let mut lines = vec![prefix.to_owned()];
    for word in words(paragraph) {
        let line = lines.last_mut().expect("there is a first line");
        if line.len() == prefix.len() {
            line.push_str(&word);
        } else if line.chars().count() + 1 + word.chars().count() <= WIDTH {
            line.push_str(&format!(" {word}"));
        } else {
            lines.push(" ".repeat(prefix.len()) + &word);
        }
    }
    lines.join("\n") + "\n"
}

/// Returns the paragraphs of a help text. clap leaves out the period of the first one.
fn paragraphs(help: &str) -> impl Iterator<Item = String> {
    let paragraphs = help.split("\n\n").filter(|text| !text.trim().is_empty());
    paragraphs.map(|text| format!("{}.", text.trim().trim_end_matches('.')))
}

fn describe_option(arg: &Arg) -> String {
    let short = arg.get_short().filter(|_| arg.get_long().is_some());
    let short = short
        .map(|letter| format!("-{letter}, "))
        .unwrap_or_default();
    let help = text(arg.get_long_help().or(arg.get_help()));
    let mut sentences = Vec::from_iter(paragraphs(&help));
    let choices = arg.get_possible_values().into_iter();
    let choices = choices.filter(|value| !value.is_hide_set());
    let choices = Vec::from_iter(choices.map(|value| value.get_name().to_owned()));
    let defaults = arg
        .get_default_values()
        .iter()
        .filter(|value| !value.is_empty());
    let defaults = Vec::from_iter(defaults.map(|value| value.display().to_string()));
    for (title, values) in [("Values", choices), ("Default", defaults)] {
        if !values.is_empty() && arg.get_action().takes_values() {
            sentences.push(format!("{title}: `{}`.", values.join("`, `")));
        }
    }
    wrap("- ", &format!("`{short}{arg}`: {}", sentences.join(" ")))
}

/// Converts the examples of a help text, in which each command is followed by its description, to a code block.
fn describe_examples(help: &str) -> String {
    let Some(examples) = help.trim_start().strip_prefix("Examples:\n") else {
        return String::new();
    };
    let mut described = Vec::new();
    let examples = examples.replace("\n      ", "  ");
    for line in examples.lines().take_while(|line| !line.is_empty()) {
        let (command, description) = (line.trim().rsplit_once("  "))
            .unwrap_or_else(|| panic!("the example `{line}` has no description"));
        described.push(format!("# {description}\n{}\n", command.trim()));
    }
    format!("\nExamples:\n\n```sh\n{}```\n", described.join("\n"))
}

fn describe(command: &Command, name: &str, page: &mut String) {
    let level = if name.split(' ').count() > 2 {
        "###"
    } else {
        "##"
    };
    *page += &format!("\n{level} {name}\n");
    for paragraph in paragraphs(&text(command.get_long_about().or(command.get_about()))) {
        *page += &format!("\n{}", wrap("", &paragraph));
    }
    let usage = command
        .clone()
        .render_usage()
        .to_string()
        .replace("Usage: ", "");
    let usage = Vec::from_iter(usage.lines().map(str::trim)).join("\n");
    *page += &format!("\n```text\n{usage}\n```\n");
    let is_listed = |arg: &&Arg| {
        !arg.is_hide_set() && arg.get_id() != "help" && (name == "orc" || !arg.is_global_set())
    };
    let options = String::from_iter(
        command
            .get_arguments()
            .filter(is_listed)
            .map(describe_option),
    );
    if !options.is_empty() {
        *page += &format!("\n{options}");
    }
    *page += &describe_examples(&text(command.get_after_help()));
    if name != "orc" {
        for below in command
            .get_subcommands()
            .filter(|below| is_documented(below))
        {
            describe(below, &format!("{name} {}", below.get_name()), page);
        }
    }
}

fn is_documented(command: &Command) -> bool {
    !command.is_hide_set() && command.get_name() != "help"
}

#[test]
fn the_reference_lists_all_commands() {
    let program = program();
    let mut page = HEAD.to_owned();
    let mut sections = String::new();
    describe(&program, "orc", &mut sections);
    for (title, names) in GROUPS {
        page += &format!("\n| {title} | |\n|---|---|\n");
        let commands = names
            .iter()
            .filter_map(|name| program.find_subcommand(name));
        for command in commands.filter(|command| is_documented(command)) {
            let name = command.get_name();
            let about = text(command.get_about());
            page += &format!("| [`orc {name}`](#orc-{name}) | {about} |\n");
            describe(command, &format!("orc {name}"), &mut sections);
        }
    }
    page += &sections;
    let path = root().join("docs/reference/cli.md");
    if std::env::var_os("BLESS").is_some() {
        fs::write(&path, &page).unwrap();
    }
    assert!(
        fs::read_to_string(path).unwrap() == page,
        "the page is out of date: BLESS=1 cargo test --workspace --bin orc manual"
    );
}
