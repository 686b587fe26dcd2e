//! The Compose file and the `.env` files of the walk, and their edits.

use std::collections::BTreeMap;

use super::steps::Command;
use crate::support::Machine;

/// Each service can depend on the one before it.
pub(super) const SERVICES: [&str; 3] = ["db", "web", "tool"];
pub(super) const IMAGE: &str = "localhost/box";

/// The keys of the file's volumes and networks. The last one of each list is external.
pub(super) const VOLUMES: [&str; 3] = ["one", "two", "shared"];
pub(super) const NETWORKS: [&str; 2] = ["inner", "outer"];

/// The project directory and a subdirectory. Each has its own `.env`.
pub(super) const ROOT: &str = ".";
pub(super) const SUBDIRECTORY: &str = "sub";

/// The suffix that lets `.env` choose a volume or network.
pub(super) const VARIABLE_SUFFIX: &str = "${SUFFIX:-}";

/// The part of `db`'s script that records a second replica. `sleep` inherits the lock and holds it until it is killed.
const LOCK: &str =
    "[ -n \"$$ONE_OFF\" ] || { exec 9>/locks/db; /bin/flock -n 9 || : >/locks/overlap; }; ";

/// The part of a script that leaves files which no later container can write again.
const UNIQUE_MARKS: &str = "read id </proc/sys/kernel/random/uuid; : >/data/$$id; : >/own/$$id; ";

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
    pub(super) has_profile: bool,
    link: Link,
    pub(super) version: usize,
    /// The key of the volume at `/data`, or an empty string.
    pub(super) volume: &'static str,
    /// The key of its network, or an empty string.
    pub(super) network: &'static str,
}

/// Everything whose change replaces a container. Names and variables are resolved, and empty if there are none.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Config {
    pub(super) version: String,
    pub(super) volume: String,
    pub(super) network: String,
    /// The environment variable `STAGE`.
    pub(super) stage: String,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum ServiceEdit {
    Version(usize),
    Volume(&'static str),
    Network(&'static str),
    Scale(usize),
    Profile(bool),
    Dependency(Link),
    Present(bool),
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Edit {
    Service {
        index: usize,
        edit: ServiceEdit,
    },
    /// Sets the `name` of a volume or network to its default name with a suffix, which can be a variable.
    Rename {
        key: &'static str,
        suffix: &'static str,
    },
    /// Sets or removes a variable in a `.env` file.
    Variable {
        directory: &'static str,
        name: &'static str,
        value: Option<&'static str>,
    },
}

/// Who reads the file.
#[derive(Clone, Copy)]
pub(super) enum Reader {
    Orc,
    /// Compose on Docker. Raising a service's number makes Compose replace its containers.
    Docker {
        renewals: [usize; 3],
    },
    /// orc and Compose in turns, on one engine.
    Both,
}

#[derive(Clone, Debug)]
pub(super) struct File {
    /// The services, in the order of [`SERVICES`].
    pub(super) services: [Service; 3],
    /// The suffixes of the renamed volumes and networks, by key.
    suffixes: BTreeMap<&'static str, &'static str>,
    /// The values in the `.env` files, by directory and name.
    variables: BTreeMap<(&'static str, &'static str), &'static str>,
}

fn is_external(key: &str) -> bool {
    ["shared", "outer"].contains(&key)
}

fn default_name(key: &str) -> String {
    match is_external(key) {
        true => key.to_owned(),
        false => format!("work_{key}"),
    }
}

impl File {
    /// Returns the first version: `web` depends on `db`, and `tool` has a profile.
    pub(super) fn new() -> Self {
        let service = |link, volume, network, has_profile| Service {
            is_present: true,
            scale: 1,
            has_profile,
            link,
            version: 0,
            volume,
            network,
        };
        Self {
            services: [
                service(Link::None, "one", "inner", false),
                service(Link::Plain, "shared", "", false),
                service(Link::None, "two", "outer", true),
            ],
            suffixes: BTreeMap::from([("shared", VARIABLE_SUFFIX)]),
            variables: BTreeMap::from([
                ((ROOT, "STAGE"), "live"),
                ((SUBDIRECTORY, "STAGE"), "test"),
                ((SUBDIRECTORY, "SUFFIX"), "_b"),
            ]),
        }
    }

    /// Returns the value of a variable for a command. The current directory's `.env` overrides the project's.
    fn variable(&self, name: &'static str, command: &Command) -> &'static str {
        let value = |directory| self.variables.get(&(directory, name)).copied();
        value(command.directory).or(value(ROOT)).unwrap_or_default()
    }

    pub(super) fn suffix(&self, key: &str) -> &'static str {
        self.suffixes.get(key).copied().unwrap_or_default()
    }

    /// Returns the name that a volume or network has for a command.
    fn name(&self, key: &'static str, command: &Command) -> String {
        match self.suffix(key) {
            _ if key.is_empty() => String::new(),
            VARIABLE_SUFFIX => default_name(key) + self.variable("SUFFIX", command),
            suffix => default_name(key) + suffix,
        }
    }

    /// Returns the configuration that a command gives to new replicas of a service.
    pub(super) fn config(&self, index: usize, command: &Command) -> Config {
        let service = self.services[index];
        let stage = match SERVICES[index] {
            "db" => "",
            _ => self.variable("STAGE", command),
        };
        Config {
            version: format!("v{}", service.version),
            volume: self.name(service.volume, command),
            network: self.name(service.network, command),
            stage: stage.to_owned(),
        }
    }

    /// Returns the number of replicas that a command asks for.
    pub(super) fn scale(&self, index: usize, command: &Command) -> usize {
        command.scale(index).unwrap_or(self.services[index].scale)
    }

    /// Returns the dependency of a service, unless that would make the file invalid.
    pub(super) fn link(&self, index: usize) -> Link {
        let service = self.services[index];
        match index.checked_sub(1).map(|before| self.services[before]) {
            Some(other) if other.is_present && (service.has_profile || !other.has_profile) => {
                service.link
            }
            _ => Link::None,
        }
    }

    /// Returns whether the file has all services that a command names. Shrinking can drop the edit that added one.
    pub(super) fn allows(&self, command: &Command) -> bool {
        let mut names = command.names.iter();
        names.all(|index| self.services[*index].is_present)
    }

    /// Returns the named services, or else the enabled ones.
    pub(super) fn meant(&self, command: &Command) -> Vec<usize> {
        let has_profile = command.profile || self.variable("COMPOSE_PROFILES", command) == "extra";
        let is_meant = |index: &usize| {
            let service = self.services[*index];
            match command.names.is_empty() {
                true => service.is_present && (has_profile || !service.has_profile),
                false => command.names.contains(index),
            }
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

    /// Returns the services whose replicas a command creates or updates from the file.
    pub(super) fn applied(&self, command: &Command) -> Vec<usize> {
        let mut applied = self.needed(command);
        applied.retain(|index| match command.verb {
            "run" => !command.names.contains(index),
            _ => command.creates(),
        });
        applied
    }

    pub(super) fn edit(&mut self, edit: Edit) {
        match edit {
            Edit::Service { index, edit } => self.services[index].edit(edit),
            Edit::Rename { key, suffix } => _ = self.suffixes.insert(key, suffix),
            Edit::Variable {
                directory,
                name,
                value,
            } => match value {
                Some(value) => _ = self.variables.insert((directory, name), value),
                None => _ = self.variables.remove(&(directory, name)),
            },
        }
    }

    /// Writes the Compose file and both `.env` files.
    pub(super) fn write(&self, machine: &Machine, reader: Reader) {
        let mut text = format!("volumes:\n{}", self.declarations(&VOLUMES));
        if matches!(reader, Reader::Both) {
            text += "  locks: {external: true}\n";
        }
        text += &format!("networks:\n{}services:\n", self.declarations(&NETWORKS));
        for index in (0..SERVICES.len()).filter(|index| self.services[*index].is_present) {
            text += &self.service_text(index, reader);
        }
        machine.compose(&text);
        for directory in [ROOT, SUBDIRECTORY] {
            let mut text = String::new();
            for ((_, name), value) in self.variables.iter().filter(|(key, _)| key.0 == directory) {
                text += &format!("{name}={value}\n");
            }
            machine.file(&format!("{directory}/.env"), &text);
        }
    }

    fn declarations(&self, keys: &[&'static str]) -> String {
        let mut text = String::new();
        for key in keys {
            text += &format!("  {key}:\n    external: {}\n", is_external(key));
            let suffix = self.suffix(key);
            if !suffix.is_empty() {
                text += &format!("    name: '{}{suffix}'\n", default_name(key));
            }
        }
        text
    }

    /// Returns a service. Each container leaves a mark in its volumes when it starts, and stops at once.
    fn service_text(&self, index: usize, reader: Reader) -> String {
        let service = self.services[index];
        let (name, version, scale) = (SERVICES[index], service.version, service.scale);
        let (mut script, mut volumes) = (String::new(), String::from("/own"));
        let mut labels = format!("version: v{version}");
        if !service.volume.is_empty() {
            volumes += &format!(", '{}:/data'", service.volume);
        }
        match reader {
            Reader::Orc => {}
            Reader::Docker { renewals } => labels += &format!(", renewal: r{}", renewals[index]),
            Reader::Both if name == "db" => {
                script = format!("{LOCK}{UNIQUE_MARKS}");
                volumes += ", 'locks:/locks'";
            }
            Reader::Both => script += UNIQUE_MARKS,
        }
        let mark = format!("v{version}{}-$$STAGE", service.volume);
        script += &format!(": >/data/{name}-{mark}; : >/own/{mark}; echo $$STAGE");
        let mut text = format!(
            "  {name}:
    image: {IMAGE}
    entrypoint: [/bin/sh, -c, '{script}; exec /bin/sleep $$0']
    command: ['9999']
    stop_signal: SIGKILL
    labels: {{{labels}}}
    scale: {scale}
    volumes: [{volumes}]\n"
        );
        match name {
            "web" => text += "    environment: {STAGE: '${STAGE:-}'}\n",
            "tool" => text += "    environment: [STAGE]\n",
            _ => {}
        }
        if !service.network.is_empty() {
            text += &format!("    networks: [{}]\n", service.network);
        } else if matches!(reader, Reader::Docker { .. }) {
            // Docker takes longer to connect a container than for all the rest.
            text += "    network_mode: none\n";
        }
        if service.has_profile {
            text += "    profiles: [extra]\n";
        }
        if self.link(index) != Link::None {
            let (other, restart) = (SERVICES[index - 1], self.link(index) == Link::Restart);
            text += &format!(
                "    depends_on: {{{other}: {{condition: service_started, restart: {restart}}}}}\n"
            );
        }
        text
    }
}

impl Service {
    fn edit(&mut self, edit: ServiceEdit) {
        match edit {
            ServiceEdit::Version(version) => self.version = version,
            ServiceEdit::Volume(volume) => self.volume = volume,
            ServiceEdit::Network(network) => self.network = network,
            ServiceEdit::Scale(scale) => self.scale = scale,
            ServiceEdit::Profile(has_profile) => self.has_profile = has_profile,
            ServiceEdit::Dependency(link) => self.link = link,
            ServiceEdit::Present(is_present) => self.is_present = is_present,
        }
    }
}
