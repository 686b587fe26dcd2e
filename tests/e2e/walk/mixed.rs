//! Lets orc and Docker Compose take turns on one orc engine, and checks after each command that the project still has
//! one set of containers and all its data.

use std::collections::BTreeSet;
use std::time::Instant;

use super::file::{Config, File, Reader, SERVICES};
use super::side::{Container, DELAY, Side, State};
use super::steps::{Command, Program, Step};
use crate::support::{Machine, Outcome, eventually_some};

type Check = Result<(), String>;

fn check(holds: bool, problem: impl FnOnce() -> String) -> Check {
    if holds { Ok(()) } else { Err(problem()) }
}

struct Mixed<'a> {
    orc: Side<'a>,
    compose: Side<'a>,
    file: File,
    /// The state after the last step.
    before: State,
    /// The number of replicas that the commands so far allow for each service.
    scales: [usize; 3],
}

/// Takes steps on a new engine. Returns the index of the first one that breaks a rule, and the problem.
pub(super) fn walk(steps: &[Step]) -> Result<(), (usize, String)> {
    let machine = Machine::new("walk-mixed");
    let orc = Side::orc(&machine);
    orc.prepare("docker volume create locks");
    let mut mixed = Mixed {
        compose: Side::compose(&machine, &orc.socket),
        before: orc.state(),
        orc,
        file: File::new(),
        scales: [0; 3],
    };
    for (number, step) in steps.iter().enumerate() {
        match step {
            Step::Edit(edit) => mixed.file.edit(*edit),
            Step::Run(command) if mixed.file.allows(command) => {
                mixed.step(command).map_err(|text| (number, text))?;
            }
            Step::Run(_) => {}
        }
    }
    let is_down = mixed.before.containers.is_empty();
    drop(mixed);
    if is_down {
        let remove = "orc -p work down -v; docker volume ls -q | xargs docker volume rm
            docker network ls --format {{.Name}} | grep -E '^(work_|outer)' | xargs docker network rm";
        machine.docker(&format!("{remove}; orc engine stop")).ok();
        machine.shows_nothing_left();
    }
    Ok(())
}

fn is_by_orc(command: &Command) -> bool {
    command.program == Some(Program::Orc)
}

fn network_of(config: &Config) -> &str {
    match config.network.as_str() {
        "" => "work_default",
        network => network,
    }
}

impl Mixed<'_> {
    fn step(&mut self, command: &Command) -> Check {
        self.file.write(self.orc.machine, Reader::Both);
        let outcome = match is_by_orc(command) {
            true => self.orc.execute(command),
            false => self.compose.execute(command),
        };
        let succeeds = outcome.code == 0;
        for index in self.file.applied(command) {
            // In these cases, a service can keep the replicas that it had.
            let may_keep = !succeeds
                || command.has("--no-recreate")
                || command.verb == "scale" && !command.names.contains(&index);
            let kept = if may_keep { self.scales[index] } else { 0 };
            self.scales[index] = self.file.scale(index, command).max(kept);
        }
        let start = Instant::now();
        let (state, result) = eventually_some("the rules are checked", || {
            let state = self.orc.state();
            let result = self.check_all(command, &outcome, &state);
            (result.is_ok() || start.elapsed() > DELAY).then_some((state, result))
        });
        result.map_err(|problem| {
            let before = self.before.describe(&self.before);
            let after = state.describe(&self.before);
            format!("{problem}\nbefore:\n{before}after:\n{after}{outcome}")
        })?;
        self.before = state;
        Ok(())
    }

    fn check_all(&self, command: &Command, outcome: &Outcome, state: &State) -> Check {
        self.nothing_runs_twice(command, state)?;
        self.data_survives(command, state)?;
        match (outcome.code, command.verb) {
            (0, "up") => self.services_are_up(command, state)?,
            (0, "down") => self.nothing_is_left(command, state)?,
            (0, _) => {}
            _ => check(self.may_fail(command, outcome), || {
                "the command fails".to_owned()
            })?,
        }
        self.listings_agree(command, state)
    }

    /// Returns whether a program on its own would refuse the command too.
    fn may_fail(&self, command: &Command, outcome: &Outcome) -> bool {
        let says = |text: &str| outcome.stderr.contains(text);
        let mut names = self.before.containers.keys();
        let is_name_taken = names.any(|name| command.has(&format!("--name={name}")));
        let mut needed = self.file.needed(command).into_iter();
        let lacks_container = needed.any(|index| self.before.replicas(index).is_empty());
        let has_paused = !self.before.names(Container::is_paused).is_empty();
        // Compose removes a network even if stopped containers still need it.
        let lacks_network = self.before.containers.values().any(|container| {
            let network = network_of(&container.config);
            !self.before.networks.contains_key(network)
        });
        // Compose creates a renamed network only if the old one has its own checksum as a label.
        let misses_rename = (0..SERVICES.len()).any(|index| {
            let config = self.file.config(index, command);
            let network = network_of(&config);
            !self.before.networks.contains_key(network)
                && says(&format!("network {network} not found"))
        });
        let is_explained = is_name_taken
            || !is_by_orc(command) && misses_rename
            || command.has("--no-recreate") && says("cannot keep container")
            || command.verb == "start" && lacks_container
            || command.verb == "unpause" && says("is not paused")
            || has_paused && says("paused")
            || !is_by_orc(command) && lacks_network && says("network");
        outcome.code == 1 && is_explained
    }

    fn nothing_runs_twice(&self, command: &Command, state: &State) -> Check {
        let has_overlap = state.volumes["locks"].contains("overlap");
        check(!has_overlap, || {
            "`db` has started while another `db` held the lock".to_owned()
        })?;
        check(state.duplicates.is_empty(), || {
            format!("two containers have one name: {:?}", state.duplicates)
        })?;
        for (index, service) in SERVICES.iter().enumerate() {
            let replicas = state.replicas(index);
            let numbers = BTreeSet::from_iter(replicas.iter().map(|replica| &replica.number));
            check(numbers.len() == replicas.len(), || {
                format!("two replicas of `{service}` have one number")
            })?;
            let (running, scale) = (state.running(index), self.scales[index]);
            check(running <= scale, || {
                format!("`{service}` runs {running} times, but its scale is {scale}")
            })?;
        }
        let processes = self.orc.machine.pids_of("/bin/sleep 9999").len();
        let listed = state.names(|container| container.pid.is_some()).len();
        check(processes == listed, || {
            format!("{processes} containers run, but the API lists {listed}")
        })?;
        // The engine must not bring back what Compose has removed.
        let mut names = state.containers.keys();
        let has_new = names.any(|name| !self.before.containers.contains_key(name));
        check(command.creates() || !has_new, || {
            "a container has appeared without a command that creates one".to_owned()
        })
    }

    fn data_survives(&self, command: &Command, state: &State) -> Check {
        for (name, files) in &self.before.volumes {
            let may_delete = command.verb == "down" && command.has("-v");
            let survives = match state.volumes.get(name) {
                Some(now) => files.is_subset(now),
                None => may_delete && name.starts_with("work_"),
            };
            check(survives, || format!("the volume {name} has lost data"))?;
        }
        // Compose's `scale` and `run` give new anonymous volumes to the containers that they replace.
        if command.has("-V") || !is_by_orc(command) && ["scale", "run"].contains(&command.verb) {
            return Ok(());
        }
        for (name, old) in &self.before.containers {
            let now = state.containers.get(name);
            let now = now.filter(|now| now.pid.is_some() && !now.is_one_off);
            check(now.is_none_or(|now| old.own.is_subset(&now.own)), || {
                format!("{name} has lost the data in its anonymous volume")
            })?;
        }
        Ok(())
    }

    /// Checks the effect of `up`, because a project in which nothing runs would keep all other rules.
    fn services_are_up(&self, command: &Command, state: &State) -> Check {
        if command.has("--no-recreate") {
            return Ok(());
        }
        for index in self.file.applied(command) {
            let (service, scale) = (SERVICES[index], self.scales[index]);
            let replicas = state.replicas(index);
            let runs = command.only_creates() || state.running(index) == scale;
            check(replicas.len() == scale && runs, || {
                format!("`{service}` should have {scale} replicas")
            })?;
            for replica in replicas {
                let mut config = self.file.config(index, command);
                // Compose notices a new name only if it has created the old volume or network itself.
                if !is_by_orc(command) {
                    config.volume.clone_from(&replica.config.volume);
                    config.network.clone_from(&replica.config.network);
                }
                check(replica.config == config, || {
                    format!("`{service}` should have {config:?}")
                })?;
            }
        }
        Ok(())
    }

    fn nothing_is_left(&self, command: &Command, state: &State) -> Check {
        let meant = self.file.meant(command);
        let removes_orphans = command.has("--remove-orphans");
        let left = state.names(|container| {
            let is_orphan = !self.file.services[container.service].is_present;
            match (meant.contains(&container.service), container.is_one_off) {
                (true, false) => true,
                (true, true) => removes_orphans,
                (false, false) => is_orphan && removes_orphans,
                (false, true) => removes_orphans && container.state == "exited" && is_orphan,
            }
        });
        check(left.is_empty(), || format!("`down` has left {left:?}"))?;
        if !command.is_whole_down() || !state.containers.is_empty() {
            return Ok(());
        }
        for index in meant {
            let config = self.file.config(index, command);
            let network = network_of(&config);
            let has_network = network.starts_with("work_") && state.networks.contains_key(network);
            // Compose finds a network by its key in the file, which orc can only tell from a default name.
            let is_unknown = !is_by_orc(command) && network.ends_with("_b");
            check(!has_network || is_unknown, || {
                format!("`down` has left the network {network}")
            })?;
            let volume = config.volume;
            let has_volume = volume.starts_with("work_") && state.volumes.contains_key(&volume);
            let is_of_orphan = self.before.containers.values().any(|container| {
                !self.file.services[container.service].is_present
                    && container.config.volume == volume
            });
            let stays = !command.has("-v") || is_of_orphan && !command.has("--remove-orphans");
            check(stays || !has_volume, || {
                format!("`down -v` has left the volume {volume}")
            })?;
        }
        Ok(())
    }

    fn listings_agree(&self, command: &Command, state: &State) -> Check {
        let list = |side: &Side| {
            let outcome = side.run_in(command.directory, "ps -a --format {{.Name}}={{.State}}");
            check(outcome.code == 0, || outcome.to_string())?;
            Ok::<_, String>(sorted(outcome.stdout.lines().map(str::to_owned)))
        };
        let (of_orc, of_compose) = std::thread::scope(|threads| {
            let of_orc = threads.spawn(|| list(&self.orc));
            let of_compose = list(&self.compose);
            (of_orc.join().expect("orc runs"), of_compose)
        });
        let (of_orc, of_compose) = (of_orc?, of_compose?);
        let containers = state.containers.iter();
        let all = sorted(containers.map(|(name, container)| format!("{name}={}", container.state)));
        check(of_orc == all && of_compose == all, || {
            format!("`orc ps` lists {of_orc:?}, `docker compose ps` {of_compose:?}")
        })
    }
}

fn sorted(lines: impl Iterator<Item = String>) -> Vec<String> {
    let mut lines = Vec::from_iter(lines);
    lines.sort();
    lines
}
