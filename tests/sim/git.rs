//! A followed repository in the simulated cluster. The decisions of the sync are real. Its requests arrive late, twice or
//! never, like those of a leader that was replaced.

use std::collections::{BTreeMap, BTreeSet};

use cluster::{
    ApplyStack, ChangeKind, Commit, Definition, FileDigests, Retry, RevisionOrigin, Rollout,
    RolloutPolicy, SourceAction, SourceSettings, StackName, StackSpec, State, SyncState, SyncStep,
    Timestamp,
};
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
}

struct Run {
    world: World,
    /// The stacks of each commit. Each commit changes them all.
    commits: Vec<Vec<Files>>,
    late: Vec<(Timestamp, ChangeKind)>,
    /// The commits at which the first stack was healthy.
    healthy: BTreeSet<usize>,
    has_rolled_back: bool,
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
        use Files::{Good, Mistake, Unplaceable, Unpullable};
        self.world.start_faults();
        for _ in 0..FAULTS_MS / STEP_MS {
            if self.world.rng.percent(3) {
                let kinds = [Good, Good, Good, Mistake, Unplaceable, Unpullable];
                self.commits.push(
                    STACKS
                        .map(|_| kinds[self.world.rng.index(kinds.len())])
                        .into(),
                );
            }
            self.step()?;
        }
        self.world.heal()?;
        // Even a good commit is rolled back while its containers still crash.
        self.world.run_for(
            self.world.agents[0]
                .machine
                .crashes_until
                .ms_since(self.world.now),
        )?;
        self.converge(vec![Good, Good])?;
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
        let mut web = json!({"image": "web:1", "scale": 2, "restart": "always", "environment": {"COMMIT": inputs}});
        match self.commits[inputs.parse::<usize>().expect("a number")]
            [usize::from(stack.0 == STACKS[1])]
        {
            Files::Unplaceable => {
                web["deploy"] = json!({"placement": {"constraints": ["node.hostname == none"]}})
            }
            Files::Unpullable => web["image"] = format!("web{MISSING}").into(),
            Files::Good | Files::Mistake => {}
        }
        let project = serde_json::from_value(json!({"name": stack, "services": {"web": web}}))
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
            let revisions = history.into_iter().flat_map(|history| &history.revisions);
            let revisions: Vec<_> = revisions
                .map(|revision| (revision.note.origin.clone(), revision.rollout.clone()))
                .collect();
            let mut last = None;
            for (origin, rollout) in revisions {
                let is_rolled_back = matches!(rollout, Rollout::RolledBack(_));
                self.has_rolled_back |= is_rolled_back;
                let commit: usize = match origin {
                    RevisionOrigin::Source { commit, .. } => commit.parse().expect("a number"),
                    _ if is_rolled_back => {
                        return Err(format!("a rollback of `{stack}` was rolled back"));
                    }
                    _ => continue,
                };
                let (files, has_succeeded) =
                    (self.commits[commit][index], rollout == Rollout::Succeeded);
                self.healthy
                    .extend((index == 0 && has_succeeded).then_some(commit));
                let rules = [
                    (
                        last.replace(commit) >= Some(commit),
                        "was applied twice, or after a newer one",
                    ),
                    (files == Files::Mistake, "was applied despite its mistake"),
                    (
                        files != Files::Good && has_succeeded,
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
    let rollbacks = crate::run_seeds(4, |seed| {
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
        };
        run.run().map(|()| run.has_rolled_back)
    });
    assert!(
        rollbacks.len() < 8 || rollbacks.contains(&true),
        "no run had a rollback"
    );
}
