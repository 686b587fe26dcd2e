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
    /// The replicas whose anonymous volume only orc has kept in a replacement, and that have not run since.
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
        self.orc.run("-p work down -v --remove-orphans").ok();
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
            // The failure may have left a replacement with its temporary name, such as `1f0c_work-db-1`.
            for name in self.docker.state().names(|_| true) {
                if let Some((_, rest)) = name.split_once("_work-") {
                    self.docker.each(
                        &format!("rename?name=work-{rest}"),
                        std::slice::from_ref(&name),
                    );
                }
            }
            report += &format!("\nafter `unpause`:\n{}\n{}", outcomes[0], outcomes[1]);
        }
        let succeeds = outcomes[1].code == 0;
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

    /// Avoids replicas that could not work beside the existing ones.
    fn adapt_flags(&self, command: &mut Command) {
        let differs = |index: usize| {
            let existing = self.before[1].replicas(index);
            let config = self.file.config(index, command);
            let is_apart = |replica: &&Container| {
                (&replica.config.volume, &replica.config.network)
                    != (&config.volume, &config.network)
            };
            existing.len() < self.file.scale(index, command) && existing.iter().any(is_apart)
        };
        if command.has("--no-recreate") && self.file.needed(command).into_iter().any(differs) {
            tolerate("`--no-recreate` refuses to add replicas");
            command.flags.retain(|flag| flag != "--no-recreate");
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

    fn run(&self, command: &Command) -> [Outcome; 2] {
        let orc = &self.orc;
        std::thread::scope(|threads| {
            let own = threads.spawn(|| orc.execute(command));
            let other = self.run_compose(command);
            [own.join().expect("orc runs"), other]
        })
    }

    /// Runs the commands that do in Docker what this one should do in orc.
    fn run_compose(&self, command: &Command) -> Outcome {
        if !["pause", "unpause"].contains(&command.verb) {
            return self.docker.execute(command);
        }
        tolerate("`pause` and `unpause` skip");
        let pauses = command.verb == "pause";
        let done = self.before[1].names(|it| it.pid.is_some() && it.is_paused() == pauses);
        self.docker
            .each(if pauses { "unpause" } else { "pause" }, &done);
        let outcome = self.docker.execute(command);
        self.docker.each(command.verb, &done);
        outcome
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
        let deleted = [0, 1].map(|side| {
            self.before[side]
                .anonymous
                .difference(&states[side].anonymous)
                .count()
        });
        let is_removed = |old: &Container| states[1].containers.values().all(|it| it.id != old.id);
        let inherited = self.before[1]
            .names(|old| command.has("-v") && old.is_replacement && is_removed(old))
            .len();
        if command.has("-V") || deleted[0] > deleted[1] && deleted[0] <= deleted[1] + inherited {
            tolerate("`-v` and `up -V` also move inherited ones to the trash");
        } else if deleted[0] != deleted[1] {
            return Err(format!(
                "orc and Docker have deleted {deleted:?} anonymous volumes"
            ));
        }
        let waits = |name: &String| {
            states[0]
                .containers
                .get(name)
                .is_some_and(|it| it.pid.is_none())
        };
        self.vacated.retain(waits);
        self.before = states;
        Ok(())
    }

    /// Deletes the files that only the new containers of orc have inherited.
    fn drop_inherited_files(&self, [own, other]: &mut [State; 2]) {
        for name in &self.vacated {
            let both = own.containers.get_mut(name).zip(other.containers.get(name));
            let Some((own, other)) =
                both.filter(|(own, other)| !own.is_one_off && other.pid.is_some())
            else {
                continue;
            };
            for (pid, file) in own.pid.into_iter().cycle().zip(&own.own - &other.own) {
                let _ = std::fs::remove_file(self.orc.own_volume(pid).join(&file));
                own.own.remove(&file);
            }
        }
    }
}
