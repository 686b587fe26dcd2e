//! The Compose file of the walk, and its random steps.

use std::fmt;

use crate::support::Random;

/// Each service can depend on the one before it.
pub(super) const SERVICES: [&str; 3] = ["db", "web", "tool"];
pub(super) const IMAGE: &str = "localhost/box";

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Link {
    None,
    Plain,
    Restart,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Service {
    pub(super) is_present: bool,
    pub(super) scale: usize,
    has_profile: bool,
    link: Link,
    version: usize,
    volume: &'static str,
}

impl Service {
    /// Returns everything whose change replaces a container.
    pub(super) fn config(&self) -> String {
        format!("v{}{}", self.version, self.volume)
    }
}

/// The services, in the order of [`SERVICES`].
#[derive(Clone, Debug)]
pub(super) struct File(pub(super) [Service; 3]);

impl File {
    /// Returns the first version: `web` depends on `db`, and `tool` has a profile.
    pub(super) fn new() -> Self {
        let service = |link, volume, has_profile| Service {
            is_present: true,
            scale: 1,
            has_profile,
            link,
            version: 0,
            volume,
        };
        Self([
            service(Link::None, "one", false),
            service(Link::Plain, "", false),
            service(Link::None, "two", true),
        ])
    }

    /// Returns the dependency of a service, unless that would make the file invalid.
    pub(super) fn link(&self, index: usize) -> Link {
        let (own, before) = (self.0[index], index.checked_sub(1).map(|at| self.0[at]));
        match before {
            Some(it) if it.is_present && (own.has_profile || !it.has_profile) => own.link,
            _ => Link::None,
        }
    }

    /// Returns the named services, or else the enabled ones.
    pub(super) fn meant(&self, command: &Command) -> Vec<usize> {
        let is_meant = |index: &usize| match command.names.is_empty() {
            true => self.0[*index].is_present && (command.profile || !self.0[*index].has_profile),
            false => command.names.contains(index),
        };
        (0..SERVICES.len()).filter(is_meant).collect()
    }

    /// Adds the dependencies, unless the command excludes them.
    pub(super) fn needed(&self, command: &Command) -> Vec<usize> {
        let mut needed = self.meant(command);
        for index in (1..SERVICES.len())
            .rev()
            .filter(|_| !command.has("--no-deps"))
        {
            if needed.contains(&index) && self.link(index) != Link::None {
                needed.push(index - 1);
            }
        }
        needed.sort_unstable();
        needed.dedup();
        needed
    }

    pub(super) fn edit(&mut self, index: usize, edit: Edit) {
        let service = &mut self.0[index];
        match edit {
            Edit::Version(version) => service.version = version,
            Edit::Volume(volume) => service.volume = volume,
            Edit::Scale(scale) => service.scale = scale,
            Edit::Profile(has_profile) => service.has_profile = has_profile,
            Edit::Dependency(link) => service.link = link,
            Edit::Present(is_present) => service.is_present = is_present,
        }
    }

    /// Returns the file. Each container leaves a mark in its volumes when it starts, and stops at once.
    pub(super) fn text(&self, more: &str) -> String {
        let mut text = "volumes: {one: {}, two: {}}\nservices:\n".to_owned();
        for (index, service) in self.0.iter().enumerate().filter(|(_, it)| it.is_present) {
            let (name, config, scale) = (SERVICES[index], service.config(), service.scale);
            let volume = match service.volume {
                "" => String::new(),
                volume => format!(", '{volume}:/data'"),
            };
            text += &format!(
                "  {name}:
    image: {IMAGE}
    entrypoint: [/bin/sh, -c, ': >/data/{name}-{config}; : >/own/{config}; exec /bin/sleep $$0']
    command: ['9999']
    stop_signal: SIGKILL
    labels: {{config: {config}}}
    scale: {scale}
    volumes: [/own{volume}]
{more}"
            );
            if service.has_profile {
                text += "    profiles: [extra]\n";
            }
            if self.link(index) != Link::None {
                let (other, restart) = (SERVICES[index - 1], self.link(index) == Link::Restart);
                text += &format!(
                    "    depends_on: {{{other}: {{condition: service_started, restart: {restart}}}}}\n"
                );
            }
        }
        text
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Edit {
    Version(usize),
    Volume(&'static str),
    Scale(usize),
    Profile(bool),
    Dependency(Link),
    Present(bool),
}

#[derive(Clone, Debug)]
pub(super) struct Command {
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

    /// Returns whether the command starts no container.
    pub(super) fn only_creates(&self) -> bool {
        self.verb == "create" || self.has("--no-start")
    }
}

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
    Edit(usize, Edit),
    Run(Command),
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Edit(index, edit) => write!(f, "edit {} {edit:?}", SERVICES[*index]),
            Self::Run(command) => command.fmt(f),
        }
    }
}

/// Each command with its weight, and its flags. `a|b` means one of the two.
const COMMANDS: [(&str, usize, &str); 13] = [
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
    ("run", 3, "--no-deps --remove-orphans"),
    ("scale", 2, "--no-deps"),
    ("start", 3, ""),
    ("stop", 2, ""),
    ("restart", 3, "--no-deps"),
    ("kill", 1, "--remove-orphans"),
    ("pause", 1, ""),
    ("unpause", 1, ""),
    ("rm", 2, "-s -s -v"),
    ("down", 2, "-v -v --remove-orphans"),
    ("edit", 10, ""),
];

impl Random {
    fn edit(&mut self, file: &File) -> Step {
        let index = self.below(SERVICES.len());
        let old = file.0[index];
        let edit = match self.below(10) {
            _ if !old.is_present => Edit::Present(true),
            0 => Edit::Volume(self.pick(&["", "one", "two"])),
            1 => Edit::Scale(self.pick(&[0, 1, 2, 2])),
            // `web` stays enabled, so that the file always has something to run.
            2 | 3 if index != 1 => Edit::Profile(!old.has_profile),
            4 if index != 1 => Edit::Present(false),
            2 | 5 | 6 if index > 0 => Edit::Dependency(self.pick(&[
                Link::None,
                Link::Plain,
                Link::Restart,
                Link::Restart,
            ])),
            _ => Edit::Version((old.version + 1 + self.below(2)) % 3),
        };
        Step::Edit(index, edit)
    }

    fn command(&mut self, file: &File, verb: &'static str, choices: &str) -> Command {
        let mut present = Vec::from_iter((0..SERVICES.len()).filter(|at| file.0[*at].is_present));
        let count = match verb {
            "run" | "scale" => 1,
            "down" => self.below(2),
            _ => self.pick(&[0, 0, 0, 1, 1, 2]).min(present.len()),
        };
        let names = Vec::from_iter((0..count).map(|_| present.remove(self.below(present.len()))));
        let mut flags = Vec::new();
        for choice in choices.split_whitespace() {
            let choice = self.pick(&Vec::from_iter(choice.split('|')));
            if self.below(4) == 0 && !flags.iter().any(|flag| flag == choice) {
                flags.push(choice.to_owned());
            }
        }
        if let Some(flag) = flags.iter_mut().find(|flag| *flag == "--scale") {
            let name = SERVICES[names.first().copied().unwrap_or(1)];
            *flag = format!("--scale={name}={}", self.below(3));
        }
        let job = format!("--name=job{}", self.below(4));
        let (fixed, tail) = match verb {
            "up" => (vec!["-d"], String::new()),
            "rm" => (vec!["-f"], String::new()),
            "scale" => (vec![], format!("={}", self.below(4))),
            "run" => match self.below(3) {
                0 => (vec!["-d", &job], String::new()),
                1 => (vec!["-T", &job], " 0".to_owned()),
                _ => (vec!["-T", "--rm"], " 0".to_owned()),
            },
            _ => (vec![], String::new()),
        };
        flags.splice(..0, fixed.into_iter().map(str::to_owned));
        Command {
            profile: self.below(5) == 0,
            verb,
            flags,
            names,
            tail,
        }
    }
}

/// Returns the steps of a seed. They do not depend on any result, so each part of them can run again.
pub(super) fn random(seed: u64, length: u64) -> Vec<Step> {
    let (mut random, mut file) = (Random::new(seed), File::new());
    let weighted = COMMANDS.iter().flat_map(|it| std::iter::repeat_n(it, it.1));
    let weighted = Vec::from_iter(weighted);
    let step = |_| {
        let step = match random.pick(&weighted) {
            ("edit", ..) => random.edit(&file),
            (verb, _, choices) => Step::Run(random.command(&file, verb, choices)),
        };
        if let Step::Edit(index, edit) = step {
            file.edit(index, edit);
        }
        step
    };
    (0..length).map(step).collect()
}
