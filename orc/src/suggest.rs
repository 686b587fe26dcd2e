//! Leads from a command that a user has guessed to the right one.

use std::ffi::OsString;

use client::failure::Failure;

use crate::cli;

/// Commands that other tools have, each with orc's command, or with a whole hint if that contains backticks.
#[rustfmt::skip]
const GUESSES: &[(&[&str], &str)] = &[
    (&["init", "new", "setup"], "a stack needs only a `compose.yaml` and `orc up -d`; to prepare servers, run `orc server setup`, or `orc cluster init` on one of them"),
    (&["deploy", "apply", "stack deploy"], "`orc up -d` deploys a Compose file, and `orc git add URL` deploys from a repository"),
    (&["install", "enable"], "`orc up -d` deploys a stack, and `orc engine install` starts stacks at boot"),
    (&["destroy", "remove", "delete", "uninstall", "stack rm"], "`orc down SERVICE` removes a service, and `orc down` the whole stack"),
    (&["port-forward", "tunnel"], "forward"),
    (&["dashboard", "web", "gui"], "ui"),
    (&["shell", "sh", "bash", "ssh"], "exec SERVICE sh"),
    (&["describe", "explain", "debug"], "why"),
    (&["validate", "lint", "check"], "config --check"),
    (&["template", "render"], "config"),
    (&["schema"], "config --schema"),
    (&["update", "upgrade", "redeploy"], "up -d --pull always"),
    (&["reload", "service update"], "up -d"),
    (&["undo", "revert", "rollout undo"], "rollback"),
    (&["rollout", "revisions", "releases"], "history"),
    (&["get", "service", "services", "container", "containers", "tasks"], "ps"),
    (&["stack", "stacks", "projects"], "ls"),
    (&["swarm"], "cluster"),
    (&["swarm init"], "cluster init"),
    (&["gitops", "repo", "source", "sources"], "git"),
    (&["cron", "schedule"], "job"),
    (&["job add", "job create"], "define the job with `x-jobs` in the Compose file, and run `orc up -d`"),
    (&["route add", "route create"], "define the route with `x-routes` in the Compose file, and run `orc up -d`"),
    (&["proxy", "ingress", "certs", "domains"], "route"),
    (&["maintenance enable", "maintenance start"], "maintenance on"),
    (&["live", "maintenance disable", "maintenance end", "maintenance stop"], "maintenance off"),
    (&["maintenance status"], "maintenance ls"),
    (&["backup create"], "backup run"),
    (&["restore"], "backup restore"),
    (&["health"], "status"),
    (&["info"], "engine status"),
    (&["daemon"], "engine"),
    (&["engine start"], "the engine starts automatically when needed; `orc engine install` starts it at boot"),
    (&["system"], "df"),
    (&["clean", "system prune"], "prune"),
    (&["builder", "buildx"], "image prune --cache"),
    (&["rmi"], "image rm"),
    (&["tail"], "logs -f"),
    (&["cluster join"], "join"),
    (&["cluster leave"], "leave"),
    (&["cluster ls", "cluster list", "cluster nodes"], "node ls"),
    (&["node add", "node create", "node join"], "cluster token worker"),
];

/// Groups of other tools whose subcommands are commands of orc: `container logs` is `logs`.
const OTHER_GROUPS: [&str; 5] = ["app", "container", "rollout", "service", "stack"];

/// Verbs with the same meaning. A guess in a group of commands leads to the first one that the group has.
const SYNONYMS: [&[&str]; 5] = [
    &["add", "create", "init", "new"],
    &["rm", "revoke", "delete", "del"],
    &["update", "set", "edit"],
    &["inspect", "status", "ls", "get", "show", "describe", "info"],
    &["run", "start", "trigger"],
];

/// Returns the names of the commands in a command line, such as `git` and `ls`, up to the first unknown one.
pub(crate) fn command_path(words: &[OsString]) -> Vec<String> {
    let program = std::iter::once(OsString::from("orc"));
    let matches = (cli::command().ignore_errors(true))
        .try_get_matches_from(program.chain(words.iter().cloned()))
        .unwrap_or_default();
    let commands = std::iter::successors(matches.subcommand(), |(_, below)| below.subcommand());
    commands.map(|(name, _)| name.to_owned()).collect()
}

/// Returns the error for a command line in which `name` is not a command.
pub(crate) fn unknown_command(words: &[OsString], name: &str) -> Failure {
    let path = command_path(words);
    let prefix = String::from_iter(path.iter().map(|word| format!("{word} ")));
    let typed = format!("{prefix}{name}");
    let mut program = cli::command();
    program.build();
    let group = (path.iter()).fold(&program, |group, word| {
        group.find_subcommand(word).unwrap_or(group)
    });
    let following = words.iter().skip_while(|word| *word != name).nth(1);
    let following = following.and_then(|word| word.to_str()).unwrap_or_default();
    let guess = |text: &str| GUESSES.iter().find(|(guesses, _)| guesses.contains(&text));
    let is_below_other_group =
        OTHER_GROUPS.contains(&typed.as_str()) && program.find_subcommand(following).is_some();
    let known = match guess(&format!("{typed} {following}")) {
        None if is_below_other_group => Some(following),
        both_words => both_words.or(guess(&typed)).map(|(_, advice)| *advice),
    };
    let hint = match known {
        Some(advice) if advice.contains('`') => advice.to_owned(),
        Some(command) => format!("did you mean `orc {command}`?"),
        None => match similar(group, name) {
            Some(command) => format!("did you mean `orc {prefix}{command}`?"),
            None if path.is_empty() => "`orc help` lists all commands".to_owned(),
            None => format!(
                "the commands of `orc {}` are `{}`",
                path.join(" "),
                names(group).join("`, `")
            ),
        },
    };
    Failure::new(format!("there is no command `{typed}`")).hint(hint)
}

fn names(group: &clap::Command) -> Vec<&str> {
    let visible = group
        .get_subcommands()
        .filter(|command| !command.is_hide_set());
    visible
        .map(clap::Command::get_name)
        .filter(|name| *name != "help")
        .collect()
}

/// Returns the command below `group` that a name most likely means.
fn similar(group: &clap::Command, name: &str) -> Option<String> {
    let names = names(group);
    let mut synonyms = SYNONYMS
        .iter()
        .filter(|verbs| group.get_name() != "orc" && verbs.contains(&name))
        .copied()
        .flatten();
    let synonym = synonyms
        .find(|verb| names.contains(verb))
        .map(|verb| (*verb).to_owned());
    let has = |parent: &str, child: &str| {
        (group.find_subcommand(parent))
            .is_some_and(|parent| parent.find_subcommand(child).is_some())
    };
    // `orc nodes` means `orc node ls`, and `orc drain` means `orc node drain`.
    let listing = name
        .strip_suffix('s')
        .filter(|singular| has(singular, "ls"));
    let parent = names.iter().find(|parent| has(parent, name));
    synonym
        .or(listing.map(|singular| format!("{singular} ls")))
        .or(parent.map(|parent| format!("{parent} {name}")))
        .or_else(|| compose_spec::nearest(name, names.iter().copied()).map(str::to_owned))
}

#[cfg(test)]
mod tests {
    use clap::error::{ContextKind, ErrorKind};

    use super::*;

    /// Returns the hint for a command line that has an unknown command.
    fn hint(line: &str) -> String {
        let words = Vec::from_iter(format!("orc {line}").split(' ').map(OsString::from));
        let error = cli::parse(words.clone()).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::InvalidSubcommand, "{line}");
        let name = error
            .get(ContextKind::InvalidSubcommand)
            .unwrap()
            .to_string();
        unknown_command(&words[1..], &name).in_one_line()
    }

    #[test]
    fn a_guess_leads_to_the_right_command() {
        for (line, expect) in [
            ("init", "`orc cluster init`"),
            ("init --help", "`orc up -d`"),
            ("-p shop deploy", "`orc up -d`"),
            ("port-forward db 5432", "`orc forward`"),
            ("dashboard", "`orc ui`"),
            ("destroy", "`orc down`"),
            ("stack deploy -c a.yaml", "`orc up -d`"),
            ("rollout undo", "`orc rollback`"),
            ("rollout restart web", "`orc restart`"),
            ("job add", "`x-jobs`"),
            ("rmi", "`orc image rm`"),
            ("strat", "`orc start`"),
            ("nodes", "`orc node ls`"),
            ("drain n1", "`orc node drain`"),
            ("secret add key", "`orc secret create`"),
            ("secret --config delete key", "`orc secret rm`"),
            ("backup create", "`orc backup run`"),
            ("backup target create", "`orc backup target add`"),
            ("git status", "`orc git ls`"),
            ("git snyc", "`orc git sync`"),
            ("cluster join", "`orc join`"),
            (
                "job frobnicate",
                "the commands of `orc job` are `ls`, `run`",
            ),
            ("frobnicate", "`orc help`"),
        ] {
            assert!(hint(line).contains(expect), "{line}: {}", hint(line));
        }
    }

    #[test]
    fn each_listed_guess_is_unknown_and_its_advice_names_real_commands() {
        let program = crate::manual::program();
        for (guesses, _) in GUESSES {
            for guess in *guesses {
                let hint = hint(guess);
                let mut commands = hint.split("`orc ").skip(1).peekable();
                assert!(commands.peek().is_some(), "{guess}: {hint}");
                for command in commands.filter_map(|rest| rest.split('`').next()) {
                    assert_eq!(
                        crate::manual::unknown_word(&program, command),
                        None,
                        "{hint}"
                    );
                }
            }
        }
    }
}
