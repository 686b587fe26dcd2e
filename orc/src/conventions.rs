//! Walks all commands, and checks that `-p`, `-y`, `--format` and the names of listings work the same in each.

use std::ffi::OsString;

use clap::error::ErrorKind;
use clap::{Arg, Command};

use crate::cli::{self, Cli};
use crate::manual::program;

/// A command without required subcommands.
struct Leaf {
    /// The words after `orc`.
    name: String,
    command: Command,
}

fn leaves() -> Vec<Leaf> {
    fn collect(command: &Command, name: &str, found: &mut Vec<Leaf>) {
        for below in command
            .get_subcommands()
            .filter(|below| below.get_name() != "help")
        {
            let name = format!("{name} {}", below.get_name()).trim().to_owned();
            collect(below, &name, found);
            if !below.is_subcommand_required_set() {
                found.push(Leaf {
                    name,
                    command: below.clone(),
                });
            }
        }
    }
    let mut found = Vec::new();
    collect(&program(), "", &mut found);
    assert!(found.len() > 150, "the walk has missed commands");
    found
}

fn parse(line: &str) -> Result<Cli, clap::Error> {
    cli::parse(format!("orc {line}").split(' ').map(OsString::from))
}

impl Leaf {
    fn verb(&self) -> &str {
        self.command.get_name()
    }

    fn flag(&self, long: &str) -> Option<&Arg> {
        (self.command.get_arguments()).find(|arg| arg.get_long() == Some(long))
    }

    /// Returns whether the command accepts these flags. Its required arguments may be missing.
    fn accepts(&self, flags: &str) -> bool {
        match parse(&format!("{} {flags}", self.name)) {
            Ok(_) => true,
            Err(error) => error.kind() == ErrorKind::MissingRequiredArgument,
        }
    }
}

#[test]
fn each_command_takes_the_stack_name_and_yes() {
    for leaf in leaves() {
        let name = &leaf.name;
        assert_eq!(
            leaf.flag("yes").and_then(Arg::get_short),
            Some('y'),
            "{name}"
        );
        // Docker gives `-p` another meaning after these.
        if matches!(name.as_str(), "run" | "commit" | "login") {
            continue;
        }
        assert!(leaf.accepts("--project-name shop --yes"), "{name}");
        assert!(leaf.accepts("-p shop -y"), "{name}");
        if let Ok(cli) = parse(&format!("{name} -p shop -y")) {
            assert_eq!(cli.global.project_name.as_deref(), Some("shop"), "{name}");
            assert!(cli.global.yes, "{name}");
        }
    }
}

#[test]
fn the_stack_name_is_found_before_and_after_the_command() {
    for (line, expect) in [
        ("-p shop down", Some("shop")),
        ("backup -p shop ls", Some("shop")),
        ("backup restore db -p shop", Some("shop")),
        ("-p old history -p shop", Some("shop")),
        ("-p shop run -p 80:80 web", Some("shop")),
        ("run -it tool --project-name other", None),
        ("-p shop commit -p=false web", Some("shop")),
        ("exec -p shop db mysql -p secret", Some("shop")),
        ("exec db mysql -p secret", None),
        ("run db mysql --project-name other", None),
    ] {
        let global = parse(line).unwrap().global;
        assert_eq!(global.project_name.as_deref(), expect, "{line}");
    }
}

#[test]
fn options_end_at_the_service_whose_container_gets_a_command() {
    let program = program();
    for name in ["run", "exec"] {
        let command = program.find_subcommand(name).unwrap();
        let mut flags = Vec::from(["--", "-", "--unknown", "-dT", "help", ""].map(str::to_owned));
        for arg in command.get_arguments().chain(program.get_arguments()) {
            flags.extend(arg.get_short().map(|short| format!("-{short}")));
            flags.extend(arg.get_long().map(|long| format!("--{long}")));
            flags.extend(arg.get_long().map(|long| format!("--{long}=false")));
        }
        assert!(flags.contains(&"--help".to_owned()) && flags.contains(&"-H".to_owned()));
        for flag in &flags {
            for rest in [vec!["web", flag], vec!["web", flag, "x", "--", flag]] {
                let typed = [name, "-u", "root"].into_iter().chain(rest.clone());
                let typed = Vec::from_iter(typed.map(OsString::from));
                let translated = crate::compose::translate(&typed, &mut Default::default());
                for words in [typed, translated] {
                    let line = std::iter::once("orc".into()).chain(words);
                    let matches = program.clone().try_get_matches_from(line).unwrap();
                    let own = matches.subcommand_matches(name).unwrap();
                    let found = Vec::from_iter(own.get_raw("service").unwrap());
                    assert_eq!(found, rest, "{name}");
                    assert_eq!(own.get_one::<String>("user").unwrap(), "root");
                }
            }
        }
    }
    for line in ["run", "run --unknown web", "exec web"] {
        assert!(parse(line).unwrap_err().use_stderr(), "{line}");
    }
}

#[test]
fn flags_that_replace_a_global_flag_set_its_value() {
    let global = parse("backup target add a /b --env-file keys.env")
        .unwrap()
        .global;
    assert_eq!(global.env_files, [std::path::Path::new("keys.env")]);
    assert!(parse("-y volume rm a").unwrap().global.yes);
    assert!(parse("volume rm -y a").unwrap().global.yes);
}

#[test]
fn each_listing_has_all_formats() {
    // These print a Compose file or a diagram, or choose the format of notifications.
    let other_formats = ["config", "graph", "notify add"];
    for leaf in leaves() {
        let name = &leaf.name;
        let is_listing = matches!(leaf.verb(), "ls" | "history" | "inspect" | "status");
        if !is_listing && leaf.flag("format").is_none() || other_formats.contains(&name.as_str()) {
            continue;
        }
        for format in ["table", "json", "jsonl", "{{.Name}}"] {
            assert!(
                leaf.accepts(&format!("--format {format}")),
                "{name}: {format}"
            );
        }
        assert!(!leaf.accepts("--format xml"), "{name}");
    }
}

#[test]
fn ls_and_rm_can_be_spelled_out() {
    for leaf in leaves() {
        let alias = match leaf.verb() {
            "ls" => "list",
            // Compose's `rm` removes stopped containers, but someone who types `orc remove` means `down`.
            "rm" if leaf.name != "rm" => "remove",
            // It is the counterpart of `server setup`, and does more than delete a record.
            "remove" if leaf.name == "server remove" => "rm",
            "list" | "remove" | "delete" => panic!("name `{}` `ls` or `rm`", leaf.name),
            _ => continue,
        };
        assert!(
            leaf.command.get_all_aliases().any(|known| known == alias),
            "{}",
            leaf.name
        );
    }
}

/// The scenario `confirmations` checks that the commands really ask.
#[test]
fn each_command_that_destroys_something_shows_yes_in_its_short_help() {
    // These delete no data, and one command brings back what they remove. `cluster restore` needs an empty machine.
    let harmless = [
        "cluster restore",
        "context rm",
        "image rm",
        "network rm",
        "notify rm",
        "registry rm",
        "trust rm",
        "volume forget",
    ];
    let uses_trash = [
        "import docker",
        "trash restore",
        "volume import",
        "volume restore",
        "volume rm",
    ];
    for leaf in leaves() {
        let verbs = ["forget", "leave", "prune", "recover", "restore", "rm"];
        let replaces_data = leaf.flag("replace").is_some();
        if (verbs.contains(&leaf.verb()) || replaces_data)
            && !harmless.contains(&leaf.name.as_str())
            && !uses_trash.contains(&leaf.name.as_str())
        {
            let help = leaf.command.clone().render_help().to_string();
            assert!(help.contains("-y, --yes"), "{}", leaf.name);
        }
    }
}
