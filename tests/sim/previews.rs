//! Previews in the simulated cluster. Branches come and go during the faults, listings fail, and requests arrive late.

use std::collections::{BTreeMap, BTreeSet};

use cluster::compose_spec::Duration;
use cluster::compose_spec::manifest::{PreviewRule, StackEntry};
use cluster::{
    ApplyStack, ChangeKind, Commit, Definition, FileDigests, PreviewEnd, RevisionOrigin,
    RolloutPolicy, Source, SourceAction, SourceSettings, StackName, StackSpec, State, SyncStep,
    Timestamp,
};
use serde_json::json;

use crate::check::Violation;
use crate::phases::{FAULTS_MS, REQUEST_MS};
use crate::world::{Setup, World};

const SOURCE: &str = "infra";
const PRODUCTION: &str = "app";
/// The first two normalize alike.
const BRANCHES: [&str; 4] = ["p/a", "p/A", "p/b", "p/c"];
const MAX: usize = 3;
const STEP_MS: u64 = 200;

struct Run {
    world: World,
    rule: PreviewRule,
    /// The branches on the server. The id of a commit starts with the name of its branch.
    branches: BTreeMap<String, String>,
    pushes: usize,
    deleted: BTreeSet<String>,
    late: Vec<(Timestamp, ChangeKind)>,
    /// The stacks that have had a volume.
    with_data: BTreeSet<StackName>,
}

fn change(name: &str, action: SourceAction) -> ChangeKind {
    let (name, action) = (name.to_owned(), Box::new(action));
    ChangeKind::SetSource { name, action }
}

/// The simulated user has further stacks.
fn stacks_with_data(state: &State) -> impl Iterator<Item = StackName> {
    let stacks = state.volumes.values().map(|volume| volume.stack.clone());
    stacks.filter(|stack| stack.0.starts_with(PRODUCTION))
}

fn load(source: &str, stack: &StackName, inputs: String) -> ChangeKind {
    let data = json!({"type": "volume", "source": "data", "target": "/data"});
    let environment = json!({"SOURCE": source, "COMMIT": inputs});
    let project = json!({
        "name": stack,
        "services": {"web": {"image": "web:1", "restart": "always", "environment": environment, "volumes": [data]}},
        "volumes": {"data": {"name": format!("{stack}_data")}},
    });
    let project = serde_json::from_value(project).expect("a project");
    let spec = StackSpec::from_project(&project, &FileDigests::default()).expect("a spec");
    let mut request = ApplyStack::new(spec);
    request.note.origin = RevisionOrigin::Source {
        source: source.to_owned(),
        commit: inputs.clone(),
    };
    ChangeKind::ApplyStack(Box::new(ApplyStack { inputs, ..request }))
}

impl Run {
    fn run(&mut self) -> Result<(), Violation> {
        self.converge()?;
        self.world.start_faults();
        for _ in 0..FAULTS_MS / STEP_MS {
            let branch = self.world.rng.choose(&BRANCHES);
            match self.world.rng.index(100) {
                0..5 => self.push(branch),
                5..7 => self.delete(branch),
                _ => {}
            }
            self.step()?;
        }
        self.world.heal()?;
        // From now on, the result must not depend on the clocks.
        self.rule.expire = None;
        self.delete(BRANCHES[3]);
        BRANCHES[..3].iter().for_each(|branch| self.push(branch));
        self.converge()?;
        self.expire_by_mistake()?;
        BRANCHES.iter().for_each(|branch| self.delete(branch));
        self.converge()?;
        let state = self.world.leader_state()?;
        let left = BTreeSet::from_iter(stacks_with_data(state));
        let expected = match self.rule.deletes_volumes {
            true => [StackName(PRODUCTION.to_owned())].into(),
            false => self.with_data.clone(),
        };
        match left == expected {
            true => Ok(()),
            false => Err(format!("{left:?} have volumes instead of {expected:?}")),
        }
    }

    /// Adds an `expire` that removes all previews, which must keep their volumes, and takes it back.
    fn expire_by_mistake(&mut self) -> Result<(), Violation> {
        let sources = self.world.leader_state()?.sources.values();
        let mut previews =
            BTreeSet::from_iter(sources.flat_map(|it| &it.preview).map(|it| it.name()));
        self.rule.expire = Some(Duration::from_secs(1));
        self.converge_to(Vec::new())?;
        let volumes = self.world.leader_state()?.volumes.values();
        for volume in volumes.filter(|volume| !volume.removing) {
            previews.remove(&volume.stack);
        }
        if !previews.is_empty() {
            return Err(format!(
                "a new `expire` deletes the volumes of {previews:?}"
            ));
        }
        self.rule.expire = None;
        self.converge()
    }

    fn push(&mut self, branch: &str) {
        self.pushes += 1;
        (self.branches).insert(branch.to_owned(), format!("{branch} {}", self.pushes));
    }

    fn delete(&mut self, branch: &str) {
        let old = self.branches.remove_entry(branch);
        self.deleted.extend(old.map(|(name, _)| name));
    }

    /// Waits until each branch has one container with its newest commit, and nothing else is left.
    fn converge(&mut self) -> Result<(), Violation> {
        self.converge_to(self.branches.values().cloned().collect())
    }

    /// Waits until only production and these commits run.
    fn converge_to(&mut self, previews: Vec<String>) -> Result<(), Violation> {
        let commits = previews.into_iter().chain(["main".to_owned()]);
        let (mut expected, mut found) = (Vec::from_iter(commits), Vec::new());
        expected.sort();
        for _ in 0..2 * REQUEST_MS / STEP_MS {
            self.step()?;
            found = Vec::from_iter(self.containers().map(|(_, commit)| commit.clone()));
            found.sort();
            let is_tidy = self.world.leader_state().is_ok_and(|state| {
                let stacks = state
                    .stacks
                    .keys()
                    .filter(|it| it.0.starts_with(PRODUCTION));
                (state.sources.len(), stacks.count()) == (expected.len(), expected.len())
            });
            if found == expected && is_tidy {
                return Ok(());
            }
        }
        Err(format!(
            "commits {found:?} run instead of {expected:?}, or something is left"
        ))
    }

    /// Returns the source and the commit of each running container.
    fn containers(&self) -> impl Iterator<Item = (&String, &String)> {
        let machines = self.world.agents.iter().map(|agent| &agent.machine);
        let running = machines.flat_map(|it| it.running().map(|task| &it.containers[&task]));
        running.filter_map(|container| {
            let variables = &container.config.env;
            let value = |name: &str| Some(&variables.iter().find(|(key, _)| key == name)?.1);
            value("SOURCE").zip(value("COMMIT"))
        })
    }

    fn step(&mut self) -> Result<(), Violation> {
        let (now, can_list) = (self.world.now, self.world.rng.percent(70));
        let leader = self.world.leader();
        let requests = leader
            .map(|(host, core)| self.requests(core.state(), self.world.clock(host), can_list));
        for kind in requests.unwrap_or_default() {
            // The engine keeps the reads and the listings of a source in order.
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
        if let Ok(state) = self.world.leader_state() {
            self.check(state)?;
            (self.with_data).extend(stacks_with_data(state));
        }
        Ok(())
    }

    /// Returns the requests of the engine for a state.
    fn requests(&self, state: &State, now: Timestamp, can_list: bool) -> Vec<ChangeKind> {
        let Some(main) = state.sources.get(SOURCE) else {
            return vec![change(
                SOURCE,
                SourceAction::Follow(SourceSettings::default()),
            )];
        };
        let mut requests = Vec::new();
        let listing = main.branch_update(&self.branches, now).filter(|_| can_list);
        requests.extend(listing.map(|action| change(SOURCE, action)));
        for (name, source) in &state.sources {
            requests.extend(self.read(source).map(|action| change(name, action)));
            let steps = [
                state.decide_sync(source, now),
                state.decide_previews(name, now),
            ];
            requests.extend(steps.into_iter().flat_map(|it| it.steps).filter_map(
                |step| match step {
                    SyncStep::Apply { stack, inputs } => Some(load(name, &stack, inputs)),
                    other => other.action().map(|action| change(name, action)),
                },
            ));
        }
        requests
    }

    /// Reads the newest commit of a source, unless the state has it.
    fn read(&self, source: &Source) -> Option<SourceAction> {
        let (stack, id, previews) = match &source.preview {
            Some(preview) => (
                preview.name(),
                self.branches.get(&preview.branch)?.clone(),
                None,
            ),
            None => (
                StackName(PRODUCTION.into()),
                "main".into(),
                Some(Box::new(self.rule.clone())),
            ),
        };
        let definition = Definition {
            inputs: id.clone(),
            policy: RolloutPolicy {
                timeout_ms: 4 * REQUEST_MS,
                rolls_back: false,
            },
            previews,
            ..Definition::default()
        };
        let is_known = source
            .stacks
            .get(&stack)
            .is_some_and(|it| it.definition == definition);
        let commit = Commit {
            id,
            ..Commit::default()
        };
        (!is_known).then(|| source.read(commit, Ok(([(stack, definition)].into(), false))))
    }

    fn check(&self, state: &State) -> Result<(), Violation> {
        let previews = Vec::from_iter(state.sources.values().flat_map(|it| &it.preview));
        let production = StackName(PRODUCTION.to_owned());
        let is_foreign = |(source, commit): (&String, &String)| {
            let preview = state.sources.get(source).and_then(|it| it.preview.as_ref());
            preview.is_some_and(|preview| !commit.starts_with(&format!("{} ", preview.branch)))
        };
        let may_delete = |stack: &StackName| {
            !stack.0.starts_with(PRODUCTION) || self.rule.deletes_volumes && *stack != production
        };
        let rules = [
            (
                previews.iter().filter(|it| it.end.is_none()).count() > MAX,
                "there are too many previews",
            ),
            (
                previews.iter().any(|it| {
                    it.end == Some(PreviewEnd::BranchDeleted) && !self.deleted.contains(&it.branch)
                }),
                "a preview is removed although its branch was never deleted",
            ),
            (
                self.containers().any(is_foreign),
                "a preview runs the commit of another branch",
            ),
            (
                state
                    .volumes
                    .values()
                    .any(|it| it.removing && !may_delete(&it.stack)),
                "a volume is deleted",
            ),
            (
                state
                    .histories
                    .get(&production)
                    .is_some_and(|it| it.revisions.len() > 1 || it.removed_at.is_some()),
                "production has changed",
            ),
        ];
        let broken = rules.iter().find(|(is_broken, _)| *is_broken);
        broken.map_or(Ok(()), |(_, text)| Err((*text).to_owned()))
    }
}

#[test]
fn previews_follow_their_branches_despite_faults() {
    crate::run_seeds(2, |seed| {
        let mut rule = PreviewRule::new(vec!["p/*".to_owned()], StackEntry::new("".into()));
        (rule.max, rule.deletes_volumes) = (MAX, seed % 4 == 0);
        rule.expire = Some(Duration::from_secs(20));
        let setup = Setup {
            managers: 3,
            ..Setup::SMALL
        };
        let mut run = Run {
            world: World::new(seed, setup),
            rule,
            branches: BTreeMap::new(),
            pushes: 0,
            deleted: BTreeSet::new(),
            late: Vec::new(),
            with_data: BTreeSet::new(),
        };
        run.run()
    });
}
