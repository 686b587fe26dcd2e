//! The random steps of the walk.

use std::fmt;

use super::file::{
    Edit, File, Link, NETWORKS, ROOT, SERVICES, SUBDIRECTORY, ServiceEdit, VARIABLE_SUFFIX, VOLUMES,
};
use crate::support::Random;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Program {
    Orc,
    Compose,
}

#[derive(Clone, Debug)]
pub(super) struct Command {
    /// The program that runs the command, or `None` if both do.
    pub(super) program: Option<Program>,
    pub(super) directory: &'static str,
    pub(super) profile: bool,
    pub(super) verb: &'static str,
    pub(super) flags: Vec<String>,
    /// Indexes of services.
    pub(super) names: Vec<usize>,
    /// The text after the last name.
    pub(super) tail: String,
}

impl Command {
    pub(super) fn has(&self, flag: &str) -> bool {
        self.flags.iter().any(|own| own == flag)
    }

    /// Returns whether the command can create containers.
    pub(super) fn creates(&self) -> bool {
        ["up", "create", "scale", "run"].contains(&self.verb)
    }

    /// Returns whether the command starts no container.
    pub(super) fn only_creates(&self) -> bool {
        self.verb == "create" || self.has("--no-start")
    }

    /// Returns whether the command is `down` without the name of a service.
    pub(super) fn is_whole_down(&self) -> bool {
        self.verb == "down" && self.names.is_empty()
    }

    /// Returns the number of replicas that the command line gives for a service.
    pub(super) fn scale(&self, index: usize) -> Option<usize> {
        let prefix = format!("{}=", SERVICES[index]);
        let line = self.to_string().replace("--scale=", "");
        line.split(' ')
            .find_map(|word| word.strip_prefix(&prefix)?.parse().ok())
    }
}

/// Prints the arguments.
impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let words = self
            .profile
            .then_some("--profile extra")
            .into_iter()
            .chain([self.verb]);
        let words = words.chain(self.flags.iter().map(String::as_str));
        let words = Vec::from_iter(words.chain(self.names.iter().map(|index| SERVICES[*index])));
        write!(f, "{}{}", words.join(" "), self.tail)
    }
}

#[derive(Clone, Debug)]
pub(super) enum Step {
    Edit(Edit),
    Run(Command),
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Edit(Edit::Service { index, edit }) => {
                write!(f, "edit {} {edit:?}", SERVICES[*index])
            }
            Self::Edit(Edit::Rename { key, suffix }) => {
                write!(f, "rename {key} with suffix '{suffix}'")
            }
            Self::Edit(Edit::Variable {
                directory,
                name,
                value,
            }) => match value {
                Some(value) => write!(f, "set {name}={value} in {directory}/.env"),
                None => write!(f, "unset {name} in {directory}/.env"),
            },
            Self::Run(command) => {
                let program = match command.program {
                    Some(Program::Orc) => "orc ",
                    Some(Program::Compose) => "docker compose ",
                    None => "",
                };
                match command.directory {
                    ROOT => write!(f, "{program}{command}"),
                    directory => write!(f, "(cd {directory} && {program}{command})"),
                }
            }
        }
    }
}

/// Each kind of step with its weight, and its flags. `a|b` means one of the two.
const KINDS: [(&str, usize, &str); 15] = [
    (
        "up",
        9,
        "--force-recreate|--no-recreate|--always-recreate-deps|-V --no-deps --remove-orphans --no-start|--wait --scale",
    ),
    (
        "create",
        2,
        "--force-recreate|--no-recreate --remove-orphans --scale",
    ),
    (
        "run",
        4,
        "--no-deps --remove-orphans --env=STAGE --env=STAGE",
    ),
    ("scale", 2, "--no-deps"),
    ("start", 3, ""),
    ("stop", 2, ""),
    ("restart", 3, "--no-deps"),
    ("kill", 1, "--remove-orphans"),
    ("pause", 1, ""),
    ("unpause", 1, ""),
    ("rm", 2, "-s -s -v"),
    ("down", 2, "-v -v --remove-orphans"),
    ("edit", 9, ""),
    ("rename", 5, ""),
    ("variable", 3, ""),
];

/// Chooses the steps of one sequence.
struct Generator {
    random: Random,
    file: File,
    /// Whether orc and Compose take turns. `db` then holds a lock, and so never has a second replica.
    alternates: bool,
}

impl Generator {
    fn scale(&mut self, index: usize, choices: &[usize]) -> usize {
        let scale = self.random.pick(choices);
        match self.alternates && SERVICES[index] == "db" {
            true => scale.min(1),
            false => scale,
        }
    }

    fn service_edit(&mut self) -> Edit {
        let index = self.random.below(SERVICES.len());
        let old = self.file.services[index];
        let links = [Link::None, Link::Plain, Link::Restart, Link::Restart];
        let edit = match self.random.below(10) {
            _ if !old.is_present => ServiceEdit::Present(true),
            0 => ServiceEdit::Volume(self.random.pick(&[&VOLUMES[..], &[""]].concat())),
            1 => ServiceEdit::Scale(self.scale(index, &[0, 1, 2, 2])),
            // `web` stays enabled, so that the file always has something to run.
            2 | 3 if index != 1 => ServiceEdit::Profile(!old.has_profile),
            4 if index != 1 => ServiceEdit::Present(false),
            2 | 5 | 6 if index > 0 => ServiceEdit::Dependency(self.random.pick(&links)),
            7 => ServiceEdit::Network(self.random.pick(&[&NETWORKS[..], &["", ""]].concat())),
            _ => ServiceEdit::Version((old.version + 1 + self.random.below(2)) % 3),
        };
        Edit::Service { index, edit }
    }

    /// Renames a volume or network, preferably one that a service uses.
    fn rename(&mut self) -> Edit {
        let mut keys = [&VOLUMES[..], &NETWORKS[..]].concat();
        for service in self.file.services {
            keys.extend([service.volume, service.network].repeat(2));
        }
        keys.retain(|key| !key.is_empty());
        let key = self.random.pick(&keys);
        let mut suffixes = vec!["", "", "_b", "_b", VARIABLE_SUFFIX];
        suffixes.retain(|suffix| *suffix != self.file.suffix(key));
        let suffix = self.random.pick(&suffixes);
        Edit::Rename { key, suffix }
    }

    fn variable(&mut self) -> Edit {
        let (name, values) = self.random.pick(&[
            ("STAGE", ["live", "test"]),
            ("STAGE", ["demo", "beta"]),
            ("SUFFIX", ["_b", ""]),
            ("SUFFIX", ["_b", "_b"]),
            ("COMPOSE_PROFILES", ["extra", "other"]),
        ]);
        Edit::Variable {
            directory: self.random.pick(&[ROOT, SUBDIRECTORY]),
            name,
            value: values.get(self.random.below(3)).copied(),
        }
    }

    fn command(&mut self, verb: &'static str, choices: &str) -> Command {
        let is_present = |index: &usize| self.file.services[*index].is_present;
        let mut present = Vec::from_iter((0..SERVICES.len()).filter(is_present));
        let count = match verb {
            "run" | "scale" => 1,
            "down" => self.random.below(2),
            _ => self.random.pick(&[0, 0, 0, 1, 1, 2]).min(present.len()),
        };
        let names = (0..count).map(|_| present.remove(self.random.below(present.len())));
        let names = Vec::from_iter(names);
        let scaled = names.first().copied().unwrap_or(1);
        let mut flags = Vec::new();
        for choice in choices.split_whitespace() {
            let choice = self.random.pick(&Vec::from_iter(choice.split('|')));
            // Without names, the command has no dependency to leave out.
            let is_useless = choice == "--no-deps" && names.is_empty();
            if self.random.below(4) == 0 && !is_useless && !flags.iter().any(|flag| flag == choice)
            {
                flags.push(choice.to_owned());
            }
        }
        if let Some(flag) = flags.iter_mut().find(|flag| *flag == "--scale") {
            let scale = self.scale(scaled, &[0, 1, 2]);
            *flag = format!("--scale={}={scale}", SERVICES[scaled]);
        }
        let job = format!("--name=job{}", self.random.below(4));
        let (fixed, tail) = match verb {
            "up" => (vec!["-d"], String::new()),
            "rm" => (vec!["-f"], String::new()),
            "scale" => (vec![], format!("={}", self.scale(scaled, &[0, 1, 2, 3]))),
            "run" => match self.random.below(3) {
                0 => (vec!["-d", &job], String::new()),
                1 => (vec!["-T", &job], " 0".to_owned()),
                _ => (vec!["-T", "--rm"], " 0".to_owned()),
            },
            _ => (vec![], String::new()),
        };
        flags.splice(..0, fixed.into_iter().map(str::to_owned));
        if self.alternates && verb == "run" {
            flags.push("--env=ONE_OFF=1".to_owned());
        }
        let program = self.random.pick(&[Program::Orc, Program::Compose]);
        // `run` handles variables itself, for `--env`.
        let directories: &[&str] = match verb {
            "run" => &[ROOT, SUBDIRECTORY],
            _ => &[ROOT, ROOT, ROOT, SUBDIRECTORY],
        };
        Command {
            program: self.alternates.then_some(program),
            directory: self.random.pick(directories),
            profile: self.random.below(5) == 0,
            verb,
            flags,
            names,
            tail,
        }
    }

    /// Returns the steps of a seed. They do not depend on any result, so each part of them can run again.
    fn steps(&mut self, length: u64) -> Vec<Step> {
        let weighted = KINDS
            .iter()
            .flat_map(|kind| std::iter::repeat_n(kind, kind.1));
        let weighted = Vec::from_iter(weighted);
        let mut steps = Vec::new();
        for _ in 0..length {
            let step = match self.random.pick(&weighted) {
                ("edit", ..) => Step::Edit(self.service_edit()),
                ("rename", ..) => Step::Edit(self.rename()),
                ("variable", ..) => Step::Edit(self.variable()),
                (verb, _, choices) => Step::Run(self.command(verb, choices)),
            };
            if let Step::Edit(edit) = step {
                self.file.edit(edit);
            }
            steps.push(step);
        }
        steps
    }

    fn new(seed: u64, alternates: bool) -> Self {
        Self {
            random: Random::new(seed),
            file: File::new(),
            alternates,
        }
    }
}

/// Returns steps whose commands both programs run.
pub(super) fn for_both(seed: u64, length: u64) -> Vec<Step> {
    Generator::new(seed, false).steps(length)
}

/// Returns steps whose commands one of the programs runs, followed by a `down` of the whole project.
pub(super) fn alternating(seed: u64, length: u64) -> Vec<Step> {
    let mut generator = Generator::new(seed, true);
    let mut steps = generator.steps(length);
    steps.push(Step::Run(Command {
        profile: true,
        flags: vec!["--remove-orphans".to_owned()],
        names: Vec::new(),
        ..generator.command("down", "")
    }));
    steps
}
