//! A followed repository in the simulated cluster. The decisions of the sync are real. Its requests arrive late, twice or
//! never, like those of a leader that was replaced.

use std::collections::{BTreeMap, BTreeSet};

use cluster::{
    ApplyStack, ChangeKind, Commit, Definition, FileDigests, Retry, Revision, RevisionOrigin,
    Rollout, RolloutPolicy, SourceAction, SourceSettings, StackName, StackSpec, State, SyncState,
    SyncStep, Timestamp,
};
use runtime::FoundState;
use serde_json::json;

use crate::check::Violation;
use crate::phases::{FAULTS_MS, REQUEST_MS};
use crate::user::MISSING;
use crate::world::{Setup, World};

const SOURCE: &str = "infra";
/// The second stack depends on the first.
const STACKS: [&str; 2] = ["db", "app"];
const STEP_MS: u64 = 200;

/// The files of a stack in a commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Files {
    Good,
    Mistake,
    /// The service fits no node.
    Unplaceable,
    /// The image cannot be pulled.
    Unpullable,
    /// The service is ready, and crashes after some seconds.
    Crashing,
    /// The service becomes healthy after the timeout that applies during the faults.
    Slow,
}

impl Files {
    fn works(self) -> bool {
        matches!(self, Self::Good | Self::Slow)
    }
}

struct Run {
    world: World,
    /// The stacks of each commit. Each commit changes them all.
    commits: Vec<Vec<Files>>,
    late: Vec<(Timestamp, ChangeKind)>,
    /// The commits at which the first stack was healthy.
    healthy: BTreeSet<usize>,
    has_rolled_back: bool,
    /// The newest commit whose migration has completed, for each stack.
    schemas: BTreeMap<String, usize>,
    /// The newest commit that works, and with which the second stack has succeeded.
    newest_working: usize,
}

/// A container of a followed stack.
struct Found {
    stack: String,
    commit: usize,
    is_running: bool,
    has_completed: bool,
}

fn change(action: SourceAction) -> ChangeKind {
    ChangeKind::SetSource {
        name: SOURCE.to_owned(),
        action: Box::new(action),
    }
}

impl Run {
    fn state(&self) -> Option<&State> {
        self.world.leader().map(|(_, core)| core.state())
    }

    /// Returns the time according to the leader.
    fn now(&self) -> Timestamp {
        self.world
            .clock(self.world.leader().map_or(0, |(host, _)| host))
    }

    /// Pushes during the faults. Afterwards a good commit must become healthy, and an empty one must remove everything.
    fn run(&mut self) -> Result<(), Violation> {
        use Files::{Crashing, Good, Mistake, Slow, Unplaceable, Unpullable};
        self.world.start_faults();
        for _ in 0..FAULTS_MS / STEP_MS {
            if self.world.rng.percent(3) {
                let kinds = [
                    Good,
                    Good,
                    Good,
                    Good,
                    Mistake,
                    Unplaceable,
                    Unpullable,
                    Crashing,
                    Slow,
                ];
                self.commits.push(
                    STACKS
                        .map(|_| kinds[self.world.rng.index(kinds.len())])
                        .into(),
                );
            }
            self.step()?;
        }
        self.world.heal()?;
        // orc can tell how recent a crash was only if the clocks roughly agree.
        for host in 0..self.world.agents.len() {
            if std::mem::take(&mut self.world.agents[host].machine.clock_error_ms) != 0 {
                self.world.kill_engine(host, 1);
            }
        }
        // Even a good commit is rolled back while its containers still crash.
        self.world.run_for(
            self.world.agents[0]
                .machine
                .crashes_until
                .ms_since(self.world.now),
        )?;
        self.converge(vec![Good, Good])?;
        self.settle()?;
        if self.world.rng.percent(50) {
            self.break_mailer()?;
        }
        for _ in 0..4 {
            let files = self
                .world
                .rng
                .choose(&[Good, Slow, Crashing, Crashing, Unplaceable]);
            self.commits.push(vec![Good, files]);
            for _ in 0..self.world.rng.range(1, 30_000 / STEP_MS) {
                self.step()?;
            }
        }
        self.settle()?;
        self.check_newest_working_commit_runs()?;
        self.converge(Vec::new())?;
        let runs = |state: &State| {
            state
                .stacks
                .keys()
                .any(|name| STACKS.contains(&name.0.as_str()))
        };
        match self.state().is_none_or(runs) {
            true => Err("a pruned stack still exists".to_owned()),
            false => Ok(()),
        }
    }

    /// Waits until all stacks have the result of the newest commit, and that result is final.
    fn settle(&mut self) -> Result<(), Violation> {
        let (newest, mut view) = ((self.commits.len() - 1).to_string(), None);
        for _ in 0..4 * REQUEST_MS / STEP_MS {
            self.step()?;
            view = self
                .state()
                .and_then(|state| state.source_view(SOURCE, self.now()));
            if view.as_ref().is_some_and(|view| {
                view.commit
                    .as_ref()
                    .is_some_and(|commit| commit.id == newest)
                    && view.stacks.values().all(|stack| {
                        !stack.is_progressing && !stack.is_watched && stack.deadline.is_none()
                    })
            }) {
                return Ok(());
            }
        }
        Err(format!("the stacks do not settle: {view:?}"))
    }

    /// Makes a service of the second stack crash from now on, without a commit.
    fn break_mailer(&mut self) -> Result<(), Violation> {
        for host in 0..self.world.agents.len() {
            let machine = &mut self.world.agents[host].machine;
            machine.breaks_mailer = true;
            let mailers = machine
                .running()
                .filter(|task| machine.containers[task].config.image.contains("mailer"));
            Vec::from_iter(mailers)
                .into_iter()
                .for_each(|task| machine.plan_exit(task, 0, 1));
            self.world.follow_machine(host);
        }
        self.world.run_for(1_000)
    }

    fn check_newest_working_commit_runs(&self) -> Result<(), Violation> {
        let last = self.commits.len() - 1;
        let expected = if self.commits[last][1].works() {
            last
        } else {
            self.newest_working
        };
        let running = BTreeSet::from_iter(
            self.containers("web")
                .filter(|it| it.stack == STACKS[1] && it.is_running)
                .map(|it| it.commit),
        );
        match running == [expected].into() {
            true => Ok(()),
            false => Err(format!(
                "commits {running:?} run instead of {expected}: {:?} {:?}",
                self.commits,
                self.state().map(|state| Vec::from_iter(
                    state.histories[&StackName(STACKS[1].into())]
                        .revisions
                        .iter()
                        .map(|it| (&it.note.origin, &it.rollout))
                ))
            )),
        }
    }

    /// Returns the containers of a service of both stacks, as the machines have them.
    fn containers(&self, service: &str) -> impl Iterator<Item = Found> {
        let machines = self.world.agents.iter().map(|agent| &agent.machine);
        let containers = machines.flat_map(|machine| machine.containers.values());
        containers.filter_map(move |container| {
            let variable = |name: &str| Some(container.config.env.iter().find(|(key, _)| key == name)?.1.clone());
            variable("SERVICE").filter(|name| name == service)?;
            Some(Found {
                stack: variable("STACK")?,
                commit: variable("COMMIT")?.parse().ok()?,
                is_running: matches!(container.state, FoundState::Running(_)),
                has_completed: matches!(&container.state, FoundState::Exited(exit) if exit.code == 0),
            })
        })
    }

    /// Checks that migrations are not interrupted, do not overlap, and never meet a schema that is as new as they are.
    fn check_migrations(&mut self) -> Result<(), Violation> {
        if self
            .world
            .agents
            .iter()
            .any(|agent| agent.machine.has_interrupted_migration)
        {
            return Err("a migration was interrupted".to_owned());
        }
        let mut migrating = BTreeSet::new();
        for Found {
            stack,
            commit,
            is_running,
            has_completed,
        } in Vec::from_iter(self.containers("migrate"))
        {
            if is_running && self.schemas.get(&stack) >= Some(&commit) {
                return Err(format!(
                    "the migration of commit {commit} of `{stack}` runs again"
                ));
            }
            if is_running && !migrating.insert(stack.clone()) {
                return Err(format!("two migrations of `{stack}` run at the same time"));
            }
            if has_completed {
                let schema = self.schemas.entry(stack).or_default();
                *schema = commit.max(*schema);
            }
        }
        Ok(())
    }

    fn converge(&mut self, stacks: Vec<Files>) -> Result<(), Violation> {
        let (id, mut view) = (self.commits.len().to_string(), None);
        self.commits.push(stacks);
        for _ in 0..REQUEST_MS / STEP_MS {
            self.step()?;
            view = self
                .state()
                .and_then(|state| state.source_view(SOURCE, self.now()));
            if view.as_ref().is_some_and(|view| {
                view.stacks.values().all(|stack| {
                    stack.state == SyncState::Healthy
                        && stack
                            .running
                            .as_ref()
                            .is_some_and(|(commit, _)| *commit == id)
                })
            }) {
                return Ok(());
            }
        }
        Err(format!(
            "commit {id} was not reached: {:?}",
            view.map(|view| view.stacks)
        ))
    }

    fn step(&mut self) -> Result<(), Violation> {
        let now = self.world.now;
        for kind in self
            .state()
            .map(|state| self.requests(state))
            .unwrap_or_default()
        {
            // The engine keeps the reads of a source in order.
            let is_late = matches!(kind, ChangeKind::ApplyStack(_)) && self.world.rng.percent(60);
            let delay = if is_late {
                self.world.rng.range(0, 15_000)
            } else {
                0
            };
            self.late.push((now.plus_ms(delay), kind));
        }
        for (_, kind) in self.late.extract_if(.., |(at, _)| *at <= now) {
            self.world.submit(&kind);
        }
        self.world.run_for(STEP_MS)?;
        self.check_migrations()?;
        self.check()
    }

    /// Returns the requests of the engine and of the user for a state.
    fn requests(&self, state: &State) -> Vec<ChangeKind> {
        let Some(source) = state.sources.get(SOURCE) else {
            return vec![change(SourceAction::Follow(SourceSettings::default()))];
        };
        let newest = self.commits.len() - 1;
        let commit = Commit {
            id: newest.to_string(),
            ..Commit::default()
        };
        if source.commit.as_ref() != Some(&commit) {
            return vec![change(
                source.read(commit, Ok((self.definitions(newest), true))),
            )];
        }
        let steps = state.decide_sync(source, self.now()).steps.into_iter();
        let steps = steps.filter_map(|step| match step {
            SyncStep::Apply { stack, inputs } => Some(self.load(&stack, inputs)),
            other => other.action().map(change),
        });
        let confirmation = SourceAction::Retry(Retry {
            prune: true,
            ..Retry::default()
        });
        steps
            .chain(
                self.commits[newest]
                    .is_empty()
                    .then(|| change(confirmation)),
            )
            .collect()
    }

    fn definitions(&self, commit: usize) -> BTreeMap<StackName, Definition> {
        let name = |index: usize| StackName(STACKS[index].to_owned());
        let timeout_ms = if self.world.faults { 8_000 } else { REQUEST_MS };
        let stacks = self.commits[commit]
            .iter()
            .enumerate()
            .map(|(index, files)| {
                let definition = Definition {
                    inputs: commit.to_string(),
                    mistake: (*files == Files::Mistake).then(|| "a typo".to_owned()),
                    depends_on: (0..index).map(name).collect(),
                    policy: RolloutPolicy {
                        timeout_ms,
                        rolls_back: true,
                    },
                    ..Definition::default()
                };
                (name(index), definition)
            });
        stacks.collect()
    }

    fn load(&self, stack: &StackName, inputs: String) -> ChangeKind {
        let environment =
            |service: &str| json!({"STACK": stack, "SERVICE": service, "COMMIT": inputs});
        let mut web = json!({
            "image": "web:1", "scale": 2, "restart": "always", "environment": environment("web"),
            "depends_on": {"migrate": {"condition": "service_completed_successfully"}},
        });
        match self.commits[inputs.parse::<usize>().expect("a number")]
            [usize::from(stack.0 == STACKS[1])]
        {
            Files::Unplaceable => {
                web["deploy"] = json!({"placement": {"constraints": ["node.hostname == none"]}})
            }
            Files::Unpullable => web["image"] = format!("web{MISSING}").into(),
            Files::Crashing => web["image"] = "crashing".into(),
            Files::Slow => {
                web["image"] = "slow".into();
                web["healthcheck"] =
                    json!({"test": ["CMD", "check"], "start_period": "1m", "start_interval": "1s"});
            }
            Files::Good | Files::Mistake => {}
        }
        let mut services = json!({"web": web, "migrate": {"image": "migration", "environment": environment("migrate")}});
        if stack.0 == STACKS[1] {
            services["mailer"] = json!({"image": "mailer", "restart": "always"});
        }
        let project = serde_json::from_value(json!({"name": stack, "services": services}))
            .expect("a project");
        let mut request = ApplyStack::new(
            StackSpec::from_project(&project, &FileDigests::default()).expect("a spec"),
        );
        request.note.origin = RevisionOrigin::Source {
            source: SOURCE.to_owned(),
            commit: inputs.clone(),
        };
        ChangeKind::ApplyStack(Box::new(ApplyStack { inputs, ..request }))
    }

    /// Checks the histories of both stacks.
    fn check(&mut self) -> Result<(), Violation> {
        for (index, stack) in STACKS.into_iter().enumerate() {
            let history = self
                .state()
                .and_then(|state| state.histories.get(&StackName(stack.to_owned())));
            let Some(history) = history.cloned() else {
                continue;
            };
            let mut last = None;
            for revision in &history.revisions {
                let rollout = revision.rollout.clone();
                let is_rolled_back = matches!(rollout, Rollout::RolledBack(_));
                self.has_rolled_back |= is_rolled_back;
                let has_failed_too = |other: &Revision| {
                    matches!(other.rollout, Rollout::Failed(_))
                        && history.has_same_content(other, revision)
                };
                let commit: usize = match &revision.note.origin {
                    RevisionOrigin::Source { commit, .. } => commit.parse().expect("a number"),
                    // The limit of the history may have removed what it restored.
                    _ if is_rolled_back
                        && history.revisions[0].number == 1
                        && !history.revisions.iter().any(has_failed_too) =>
                    {
                        return Err(format!(
                            "a rollback of `{stack}` to a good revision was rolled back"
                        ));
                    }
                    _ => continue,
                };
                let (files, has_succeeded) =
                    (self.commits[commit][index], rollout == Rollout::Succeeded);
                self.healthy
                    .extend((index == 0 && has_succeeded).then_some(commit));
                if index == 1 && has_succeeded && files.works() {
                    self.newest_working = self.newest_working.max(commit);
                }
                let rules = [
                    (
                        last.replace(commit) >= Some(commit),
                        "was applied twice, or after a newer one",
                    ),
                    (files == Files::Mistake, "was applied despite its mistake"),
                    (
                        !files.works() && files != Files::Crashing && has_succeeded,
                        "has succeeded although it cannot run",
                    ),
                    (
                        index > 0 && !self.healthy.contains(&commit),
                        "was applied before its dependency was healthy",
                    ),
                ];
                if let Some((_, text)) = rules.iter().find(|(is_broken, _)| *is_broken) {
                    return Err(format!("commit {commit} of `{stack}` {text}"));
                }
            }
        }
        Ok(())
    }
}

#[test]
fn followed_stacks_reach_the_newest_good_commit_despite_faults() {
    let rollbacks = crate::run_seeds(2, |seed| {
        let mut run = Run {
            world: World::new(
                seed,
                Setup {
                    managers: 3,
                    ..Setup::SMALL
                },
            ),
            commits: vec![vec![Files::Good; 2]],
            late: Vec::new(),
            healthy: BTreeSet::new(),
            has_rolled_back: false,
            schemas: BTreeMap::new(),
            newest_working: 0,
        };
        run.run().map(|()| run.has_rolled_back)
    });
    assert!(
        rollbacks.contains(&true) || !crate::expects_rare_events(),
        "no run had a rollback"
    );
}
