//! Runs a step on both sides and compares them.
//!
//! Where orc differs on purpose, further commands bring one side to the result that the manual promises. So both stay
//! comparable, and the promise is checked, too.

use std::collections::BTreeSet;
use std::time::Instant;

use super::file::{File, Link, Reader, SERVICES};
use super::side::{Container, DELAY, Side, State};
use super::steps::{Command, Step};
use crate::support::{Machine, Outcome, eventually_some};

/// Checks that the table of differences in the manual has a row with this phrase, and a reason in it.
pub(super) fn tolerate(phrase: &str) {
    let manual = include_str!("../../../docs/getting-started/migrate-from-docker-compose.md");
    let is_explained = |row: &str| match Vec::from_iter(row.split('|')).as_slice() {
        ["", orc, _compose, reason, ""] => orc.contains(phrase) && !reason.trim().is_empty(),
        _ => false,
    };
    assert!(
        manual.lines().any(is_explained),
        "docs/getting-started/migrate-from-docker-compose.md does not explain: {phrase}"
    );
}

pub(super) struct Pair<'a> {
    orc: Side<'a>,
    docker: Side<'a>,
    file: File,
    /// The states of orc and of Docker after the last step.
    before: [State; 2],
    /// The services that had `restart: true` when they were last applied.
    restarts: [bool; 3],
    /// How often Compose had to be made to replace each service's containers.
    renewals: [usize; 3],
    /// The replicas whose anonymous volume only orc has kept, and that have not run since.
    vacated: BTreeSet<String>,
}

impl<'a> Pair<'a> {
    pub(super) fn new(orc: &'a Machine, docker: &'a Machine) -> Self {
        let (orc, docker) = (Side::orc(orc), Side::compose(docker, "/run/docker.sock"));
        std::thread::scope(|threads| {
            threads.spawn(|| orc.prepare(""));
            // Compose would reconnect containers to a renamed network of its own, and remove the old one although
            // stopped containers need it. With networks that it has not created, it replaces containers, as orc does.
            tolerate("After a network's `name` has changed");
            docker.prepare("docker network create work_inner; docker network create work_inner_b");
        });
        Self {
            orc,
            docker,
            file: File::new(),
            before: Default::default(),
            restarts: Default::default(),
            renewals: Default::default(),
            vacated: BTreeSet::new(),
        }
    }

    /// Removes all containers and volumes, and restores the first file.
    pub(super) fn reset(&mut self) {
        self.orc.run("-p work down -v").ok();
        let state = self.docker.state();
        self.docker.each("remove", &state.names(|_| true));
        self.orc.delete_data();
        self.docker.delete_data();
        (self.file, self.before, self.restarts) = (File::new(), Default::default(), [false; 3]);
        self.vacated.clear();
        self.write_file();
    }

    fn write_file(&self) {
        self.file.write(self.orc.machine, Reader::Orc);
        let renewals = self.renewals;
        self.file
            .write(self.docker.machine, Reader::Docker { renewals });
    }

    /// Takes steps from the beginning. Returns the index of the first one with a difference, and that difference.
    pub(super) fn walk(&mut self, steps: &[Step]) -> Result<(), (usize, String)> {
        self.reset();
        for (number, step) in steps.iter().enumerate() {
            match step {
                Step::Edit(edit) => self.file.edit(*edit),
                Step::Run(command) if self.file.allows(command) => {
                    self.step(command.clone()).map_err(|text| (number, text))?;
                }
                Step::Run(_) => {}
            }
        }
        Ok(())
    }

    fn step(&mut self, mut command: Command) -> Result<(), String> {
        self.adapt_flags(&mut command);
        self.renew_stopped_containers(&command);
        self.write_file();
        let of_orphans = self.volumes_of_orphans(&command);
        let mut outcomes = self.run(&command);
        let mut report = format!("{}\n{}", outcomes[0], outcomes[1]);
        if outcomes[1]
            .stderr
            .contains("cannot start a paused container")
        {
            tolerate("refuse a paused container before they change anything");
            let is_refused = outcomes[0].code == 1 && outcomes[0].stderr.contains("orc unpause");
            if is_refused == command.only_creates() {
                return Err(format!(
                    "a paused container was treated differently\n{report}"
                ));
            }
            self.orc.run("-p work unpause");
            self.docker
                .each("unpause", &self.docker.state().names(Container::is_paused));
            outcomes = self.run(&command);
            report += &format!("\nafter `unpause`:\n{}\n{}", outcomes[0], outcomes[1]);
        }
        let succeeds = outcomes[1].code == 0 && !self.starts_nothing(&command);
        if (outcomes[0].code == 0) != succeeds || outcomes[0].code == 124 {
            return Err(format!("only one side succeeds\n{report}"));
        }
        // A mistake in the file would make all steps fail on both sides, and prove nothing.
        if !succeeds && command.verb != "start" && !outcomes[1].stderr.contains("already in use") {
            return Err(format!("both sides fail\n{report}"));
        }
        if command.has("-T") && outcomes[0].stdout != outcomes[1].stdout {
            return Err(format!("`run` sees different variables\n{report}"));
        }
        if !of_orphans.is_subset(&self.volumes_of_orphans(&command)) {
            return Err(format!("an orphan has lost its anonymous volume\n{report}"));
        }
        self.remove_exited_one_offs(&command);
        self.restart_dependents(&command);
        if ["scale", "run"].contains(&command.verb) {
            tolerate("`scale` and `run` keep the anonymous volumes");
            let now = self.docker.state().containers;
            let is_replaced = |old: &Container| now.values().all(|it| it.id != old.id);
            self.vacated.extend(self.before[1].names(is_replaced));
        }
        self.compare(&command)
            .map_err(|text| format!("{text}\n{report}"))
    }

    /// Returns whether a command must keep the anonymous volumes of a service, although it has `-v`. Docker Compose would
    /// leave its containers alone.
    fn spares(&self, command: &Command, service: usize) -> bool {
        let deletes_all = command.is_whole_down() && command.has("--remove-orphans");
        !self.file.services[service].is_present && !deletes_all
    }

    /// Returns orc's anonymous volumes that a command with `-v` must keep.
    fn volumes_of_orphans(&self, command: &Command) -> BTreeSet<String> {
        let spared =
            (0..SERVICES.len()).filter(|index| command.has("-v") && self.spares(command, *index));
        let mut names = BTreeSet::new();
        for index in spared {
            let prefix = format!("work.{}.", SERVICES[index]);
            let listed = self.orc.run("volume ls -q");
            let own = listed.ok().lines().filter(|name| name.starts_with(&prefix));
            names.extend(own.map(str::to_owned));
        }
        names
    }

    /// Avoids the uses of flags with which only Docker Compose would remove containers.
    fn adapt_flags(&self, command: &mut Command) {
        if command.has("-V") {
            tolerate("`orc up -V` renews only");
            command.flags.push("--force-recreate".to_owned());
        }
        let differs = |index: usize| {
            let existing = self.before[1].replicas(index);
            let (size, config) = (
                self.file.scale(index, command),
                self.file.config(index, command),
            );
            let is_given = command.scale(index).is_some();
            let is_outdated = existing.iter().any(|replica| replica.config != config);
            existing.len() > size && !is_given || existing.len() < size && is_outdated
        };
        if command.has("--no-recreate") && self.file.needed(command).into_iter().any(differs) {
            tolerate("`--no-recreate` never removes replicas");
            command.flags.retain(|flag| flag != "--no-recreate");
        }
        let mut names = self.before[1].containers.keys();
        if names.any(|name| command.has(&format!("--name={name}"))) {
            tolerate("`--remove-orphans` keeps");
            command.flags.retain(|flag| flag != "--remove-orphans");
        }
    }

    /// Makes Compose replace the containers that are on a renamed network and do not run.
    fn renew_stopped_containers(&mut self, command: &Command) {
        for index in self.file.applied(command) {
            let network = self.file.config(index, command).network;
            let mut replicas = self.before[1].replicas(index).into_iter();
            if !command.has("--no-recreate")
                && replicas
                    .any(|replica| replica.state != "running" && replica.config.network != network)
            {
                tolerate("After a network's `name` has changed");
                self.renewals[index] += 1;
            }
        }
    }

    fn starts_nothing(&self, command: &Command) -> bool {
        let mut meant = self.file.meant(command).into_iter();
        command.verb == "start" && meant.all(|index| self.before[1].replicas(index).is_empty())
    }

    fn run(&self, command: &Command) -> [Outcome; 2] {
        let orc = &self.orc;
        std::thread::scope(|threads| {
            let own = threads.spawn(|| orc.execute(command));
            let other = self.run_compose(command.clone());
            [own.join().expect("orc runs"), other]
        })
    }

    /// Runs the commands that do in Docker what this one should do in orc.
    fn run_compose(&self, mut command: Command) -> Outcome {
        let (docker, before) = (&self.docker, &self.before[1]);
        let meant = self.file.meant(&command);
        let one_offs = before.names(|it| it.is_one_off && meant.contains(&it.service));
        match command.verb {
            "start" if self.starts_nothing(&command) => {
                tolerate("`start` fails if none");
                command.verb = "ps";
            }
            "stop" => {
                tolerate("`stop` and `down SERVICE` also stop");
                docker.each("stop", &one_offs);
            }
            "down" if command.names.is_empty() => {
                tolerate("`down` always removes orphans");
                if command.has("-v") && !command.has("--remove-orphans") {
                    // The volumes that orphans mount must stay, so the orphans go last.
                    let is_removed = |it: &Container| {
                        it.is_one_off
                            && self.file.services[it.service].is_present
                            && (meant.contains(&it.service) || it.pid.is_none())
                    };
                    docker.each("remove", &before.names(is_removed));
                    docker.execute(&command);
                    command.flags.retain(|flag| flag != "-v");
                }
                command.flags.push("--remove-orphans".to_owned());
                let is_of_orphan =
                    |it: &Container| it.is_one_off && !self.file.services[it.service].is_present;
                docker.each("remove", &before.names(is_of_orphan));
            }
            "down" => {
                docker.each("remove", &one_offs);
                if command.has("-v") {
                    tolerate("`down -v SERVICE` deletes only anonymous volumes");
                    docker.run(&format!("rm -sfv {}", SERVICES[command.names[0]]));
                    command.flags.retain(|flag| flag != "-v");
                }
            }
            "scale" => {
                tolerate("`scale` leaves the replica count of dependencies");
                for index in self.file.needed(&command) {
                    let size = before.replicas(index).len();
                    if size > 0 && !meant.contains(&index) {
                        command.tail += &format!(" {}={size}", SERVICES[index]);
                    }
                }
            }
            "pause" | "unpause" => {
                tolerate("`pause` and `unpause` skip");
                let pauses = command.verb == "pause";
                let done = before.names(|it| it.pid.is_some() && it.is_paused() == pauses);
                docker.each(if pauses { "unpause" } else { "pause" }, &done);
                let outcome = docker.execute(&command);
                docker.each(command.verb, &done);
                return outcome;
            }
            _ => {}
        }
        docker.execute(&command)
    }

    fn remove_exited_one_offs(&self, command: &Command) {
        if command.has("--remove-orphans") && command.verb != "kill" && !command.is_whole_down() {
            tolerate("`--remove-orphans` keeps");
            let exited = self.before[0].names(|it| it.is_one_off && it.state == "exited");
            let own = self.orc.state().containers;
            for name in exited.iter().filter(|name| own.contains_key(*name)) {
                self.orc.run(&format!("down {name}")).ok();
            }
        }
    }

    /// Restarts in Docker the dependents of replaced services that the command was not about.
    fn restart_dependents(&mut self, command: &Command) {
        if !command.creates() {
            return;
        }
        for index in self.file.applied(command) {
            self.restarts[index] =
                self.file.link(index) == Link::Restart && !command.has("--no-deps");
        }
        if command.only_creates() || !self.restarts.contains(&true) {
            return;
        }
        let (before, now) = (&self.before[1].containers, self.docker.state());
        let mut has_restarted = false;
        for index in 1..SERVICES.len() {
            let is_replaced = |name: &String| {
                before
                    .get(name)
                    .is_some_and(|old| old.id != now.containers[name].id)
            };
            let needed = now.names(|it| it.service == index - 1 && !it.is_one_off);
            let own = now.names(|it| it.service == index && !it.is_one_off && it.pid.is_some());
            has_restarted = self.restarts[index]
                && !own.is_empty()
                && (has_restarted || needed.iter().any(is_replaced));
            let is_untouched = |name: &String| {
                before
                    .get(name)
                    .is_some_and(|old| old.pid == now.containers[name].pid)
            };
            if has_restarted {
                tolerate("restarts whenever its dependency is replaced");
                self.docker.each(
                    "restart",
                    &Vec::from_iter(own.into_iter().filter(is_untouched)),
                );
            }
        }
    }

    fn compare(&mut self, command: &Command) -> Result<(), String> {
        let start = Instant::now();
        let (states, texts) = eventually_some("both sides are compared", || {
            let mut states = [self.orc.state(), self.docker.state()];
            self.drop_inherited_files(&mut states);
            let texts = [0, 1].map(|side| states[side].describe(&self.before[side]));
            (texts[0] == texts[1] || start.elapsed() > DELAY).then_some((states, texts))
        });
        if texts[0] != texts[1] {
            return Err(format!("orc has:\n{}Docker has:\n{}", texts[0], texts[1]));
        }
        for (name, old) in &self.before[0].containers {
            match states[0].containers.contains_key(name) {
                false if command.has("-v") && !self.spares(command, old.service) => {
                    _ = self.vacated.remove(name)
                }
                false => _ = self.vacated.insert(name.clone()),
                true => {}
            }
        }
        let runs = |name: &String| {
            states[0]
                .containers
                .get(name)
                .is_some_and(|it| it.pid.is_some())
        };
        self.vacated.retain(|name| !runs(name));
        self.before = states;
        Ok(())
    }

    /// Deletes the files that new containers of orc have inherited from removed ones.
    fn drop_inherited_files(&self, [own, other]: &mut [State; 2]) {
        for name in &self.vacated {
            let both = own.containers.get_mut(name).zip(other.containers.get(name));
            let Some((own, other)) =
                both.filter(|(own, other)| !own.is_one_off && other.pid.is_some())
            else {
                continue;
            };
            tolerate("Anonymous volumes survive");
            for (pid, file) in own.pid.into_iter().cycle().zip(&own.own - &other.own) {
                let _ = std::fs::remove_file(self.orc.own_volume(pid).join(&file));
                own.own.remove(&file);
            }
        }
    }
}
