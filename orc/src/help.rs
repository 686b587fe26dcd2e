//! The help of `orc` itself, and advice for command lines that clap cannot read.

use std::ffi::OsString;
use std::process::ExitCode;

use clap::builder::StyledStr;
use clap::error::{ContextKind, ContextValue, ErrorKind};

use crate::cli;
use crate::output::error;
use crate::output::raw;
use crate::suggest;

/// Exit code for a command line that cannot be read.
pub(crate) const USAGE: u8 = 2;

/// The commands by topic; clap cannot group them.
pub(crate) const GROUPS: [(&str, &[&str]); 11] = [
    (
        "Run a stack",
        &[
            "up", "watch", "down", "ps", "logs", "why", "plan", "diff", "history", "rollback",
        ],
    ),
    (
        "Manage services",
        &[
            "start",
            "stop",
            "restart",
            "scale",
            "pause",
            "unpause",
            "kill",
            "wait",
            "create",
            "rm",
            "maintenance",
        ],
    ),
    (
        "Work with containers",
        &[
            "exec", "run", "attach", "cp", "top", "inspect", "stats", "port", "forward", "events",
        ],
    ),
    (
        "Compose file",
        &["config", "graph", "audit", "bundle", "publish"],
    ),
    (
        "Images, volumes and networks",
        &[
            "build", "pull", "push", "login", "logout", "images", "volumes", "image", "volume",
            "trash", "network", "route", "df", "prune", "commit", "export",
        ],
    ),
    (
        "Cluster",
        &[
            "server",
            "cluster",
            "context",
            "join",
            "leave",
            "node",
            "rebalance",
            "secret",
            "registry",
            "trust",
            "access",
        ],
    ),
    ("Jobs and backups", &["job", "backup"]),
    ("Monitoring", &["status", "ui", "notify"]),
    ("GitOps", &["git"]),
    ("Docker", &["docker", "import"]),
    (
        "System",
        &[
            "ls",
            "doctor",
            "engine",
            "unshare",
            "completion",
            "man",
            "version",
            "help",
        ],
    ),
];

/// The text after the options.
const EXAMPLES: &str = "
Examples:
  orc up -d          Start the stack in the background
  orc logs -f web    Follow the logs of `web`
  orc why web        Find out why `web` is not running

Run `orc help <COMMAND>` for more about a command.
";

/// Returns the template of `orc --help`: the commands by topic, with the descriptions that clap knows.
pub(crate) fn template(command: &clap::Command) -> String {
    let mut text = "{about}\n\n{usage-heading} {usage}\n".to_owned();
    for (title, names) in GROUPS {
        text.push_str(&format!("\n{title}:\n"));
        for name in names {
            let about = match command.find_subcommand(name) {
                Some(command) => command.get_about().map(ToString::to_string),
                // clap adds this command automatically.
                None => Some("Show help for a command".to_owned()),
            };
            text.push_str(&format!("  {name:<12}{}\n", about.unwrap_or_default()));
        }
    }
    text + "\nOptions:\n{options}\n" + EXAMPLES
}

/// Prints the help for a command line without a command.
pub(crate) fn print_short() {
    // With `arg_required_else_help`, clap would not do this if a variable such as `ORC_DATA_DIR` sets an option.
    // Nothing can be done if standard error is closed.
    let _ = cli::command().print_help();
}

/// Prints the top-level help in place of Docker Compose. Tools detect Compose by its usage line.
pub(crate) fn print_for_compose() {
    let mut command = with_all_options().override_usage("docker compose [OPTIONS] COMMAND");
    // As in `print_short`, nothing can be done about an error.
    let _ = command.print_long_help();
}

/// Returns whether the words ask for `--help` without naming a command.
pub(crate) fn asks_for_long_help_of_orc(words: &[OsString]) -> bool {
    match words.split_last() {
        Some((last, options)) if last == "--help" || last == "help" => {
            suggest::command_path(options).is_empty()
        }
        _ => false,
    }
}

/// Returns the command with the rare global options, which would crowd out each subcommand's own.
fn with_all_options() -> clap::Command {
    cli::command().mut_args(|arg| arg.hide_long_help(false))
}

/// Prints what clap answers to a command line: help and version on standard output, errors on standard error.
pub(crate) fn report(mut error: clap::Error, words: &[OsString]) -> ExitCode {
    match (
        error.kind(),
        text(&error, ContextKind::InvalidSubcommand),
        text(&error, ContextKind::InvalidArg),
    ) {
        (ErrorKind::DisplayHelp, ..) if asks_for_long_help_of_orc(words) => {
            // As in `print_short`, nothing can be done about an error.
            let _ = with_all_options().print_long_help();
            return ExitCode::SUCCESS;
        }
        (ErrorKind::InvalidSubcommand, Some(name), _) => {
            raw::stderr(&error::render(&suggest::unknown_command(words, &name)));
            return ExitCode::from(USAGE);
        }
        (ErrorKind::UnknownArgument, _, Some(flag)) => {
            let path = suggest::command_path(words);
            // After `secret rm` and the like, `-f` is meant as `--force`.
            let means_force = path.len() > 1 && path.last().is_some_and(|verb| verb == "rm");
            if matches!(flag.as_str(), "-f" | "--file") && !means_force {
                let command = path.join(" ");
                let tip = format!("put the file before the command: orc -f FILE {command}");
                error.remove(ContextKind::SuggestedArg);
                let tip = ContextValue::StyledStrs(vec![StyledStr::from(tip)]);
                error.insert(ContextKind::Suggested, tip);
            }
        }
        _ => {}
    }
    // If nobody can read the message, the exit code is all there is.
    let _ = error.print();
    crate::exit_code(error.exit_code())
}

fn text(error: &clap::Error, kind: ContextKind) -> Option<String> {
    match error.get(kind) {
        Some(ContextValue::String(text)) => Some(text.clone()),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_help_lists_each_command_once() {
        let mut listed: Vec<&str> = GROUPS
            .iter()
            .flat_map(|(_, names)| names.iter().copied())
            .collect();
        listed.sort_unstable();
        let command = cli::command();
        let mut commands: Vec<&str> = command
            .get_subcommands()
            .filter(|command| !command.is_hide_set())
            .map(clap::Command::get_name)
            .chain(["help"])
            .collect();
        commands.sort_unstable();
        assert_eq!(listed, commands);
    }

    #[test]
    fn only_the_help_of_orc_itself_lists_the_rare_global_options() {
        for (line, is_root) in [
            ("help", true),
            ("-p a --help", true),
            ("-h", false),
            ("node --help", false),
            ("help node", false),
        ] {
            let words = Vec::from_iter(line.split(' ').map(OsString::from));
            assert_eq!(asks_for_long_help_of_orc(&words), is_root, "{line}");
        }
        let all = with_all_options().render_long_help().to_string();
        assert!(all.contains("--data-dir") && all.contains("--progress"));
        let short = cli::command().render_help().to_string();
        assert!(short.contains("--host") && short.contains("--context"));
        let mut program = crate::manual::program();
        for command in program.get_subcommands_mut() {
            let help = command.render_long_help().to_string();
            let Some((own, global)) = help.split_once("Global options") else {
                continue;
            };
            let global = global.split("Examples:").next().unwrap();
            assert!(
                own.contains("--help") && global.contains("--context"),
                "{help}"
            );
            assert!(global.lines().count() <= 17, "{help}");
        }
    }

    #[test]
    fn the_help_fits_into_80_columns() {
        let help = cli::command().render_help().to_string();
        let long = help.lines().find(|line| line.chars().count() > 80);
        assert_eq!(long, None);
    }
}
