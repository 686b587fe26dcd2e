//! The decisions of a sync. Services have no replicas unless a test scales them, so they need no agents.

use serde_json::json;

use super::*;
use crate::{
    ApplyStack, Change, ChangeKind, ClusterVersion, FileDigests, Forgotten, Refusal,
    RevisionOrigin, RolloutStep, RunAction, RunState, ServiceKey, StackSpec, State, StopOptions,
    limits,
};

struct Bench {
    state: State,
    now: Timestamp,
    allow_manual: BTreeSet<ManualCommand>,
    timeout_ms: u64,
}

fn name(text: &str) -> StackName {
    StackName(text.to_owned())
}

/// Versions that differ only in their case have the same spec.
fn request(stack: &str, version: &str) -> ApplyStack {
    let project = json!({"name": stack, "services": {"web": {"image": version.to_lowercase(), "scale": 0, "network_mode": "none"}}});
    let spec = StackSpec::from_project(
        &serde_json::from_value(project).unwrap(),
        &FileDigests::default(),
    );
    ApplyStack::new(spec.unwrap())
}

impl Bench {
    /// Follows a source whose stacks are all healthy.
    fn new(stacks: &str) -> Self {
        let mut bench = Self {
            state: State::new(),
            now: Timestamp(0),
            allow_manual: BTreeSet::new(),
            timeout_ms: 1_000,
        };
        bench.act(SourceAction::Follow(SourceSettings::default()));
        bench.push(stacks);
        bench.converge();
        bench
    }

    fn change(&mut self, kind: ChangeKind) -> Result<(), Refusal> {
        self.state.apply(Change { at: self.now, kind }).map(drop)
    }

    fn act(&mut self, action: SourceAction) {
        self.change(ChangeKind::SetSource {
            name: "infra".into(),
            action: Box::new(action),
        })
        .unwrap();
    }

    /// Reads a commit with `prune`. `b2a` is stack `b` in version 2, which depends on `a`. Version `!` has a mistake.
    fn push(&mut self, stacks: &str) {
        let stacks = stacks.split_whitespace().map(|word| {
            let definition = Definition {
                files: String::new(),
                inputs: word[1..2].to_owned(),
                mistake: word.contains('!').then(|| "typo".to_owned()),
                depends_on: word[2..]
                    .chars()
                    .map(|other| StackName(other.into()))
                    .collect(),
                policy: RolloutPolicy {
                    timeout_ms: self.timeout_ms,
                    rolls_back: true,
                },
                allow_manual: self.allow_manual.clone(),
                previews: None,
            };
            (name(&word[..1]), definition)
        });
        self.act(self.state.sources["infra"].read(Commit::default(), Ok((stacks.collect(), true))));
    }

    fn decide(&self) -> SyncDecision {
        self.state
            .decide_sync(&self.state.sources["infra"], self.now)
    }

    fn apply(&mut self, stack: &str, inputs: &str) -> Result<(), Refusal> {
        let mut request = request(stack, inputs);
        request.inputs = inputs.to_owned();
        request.note.origin = RevisionOrigin::Source {
            source: "infra".into(),
            commit: inputs.into(),
        };
        self.change(ChangeKind::ApplyStack(Box::new(request)))
    }

    fn roll_back(&mut self, stack: &str) {
        let history = &self.state.histories[&name(stack)];
        let note = crate::RevisionNote {
            origin: RevisionOrigin::Rollback,
            ..Default::default()
        };
        let request = history.restore(&name(stack), history.rollback_target().unwrap(), note);
        self.change(ChangeKind::ApplyStack(Box::new(request)))
            .unwrap();
    }

    fn revision(&self, stack: &StackName) -> u64 {
        self.state.histories[stack].newest().unwrap().number
    }

    /// Performs all steps, and lets all rollouts succeed. Returns the rounds: `+a` applies a stack, `-a` takes it down.
    fn converge(&mut self) -> String {
        let mut rounds = Vec::new();
        while let steps @ [_, ..] = self.decide().steps.as_slice() {
            rounds.push(
                steps
                    .iter()
                    .map(|step| self.perform(step))
                    .collect::<String>(),
            );
            assert!(rounds.len() < 100, "{rounds:?}");
        }
        rounds.retain(|round| !round.is_empty());
        rounds.join(" ")
    }

    fn perform(&mut self, step: &SyncStep) -> String {
        step.action()
            .into_iter()
            .for_each(|action| self.act(action));
        match step.clone() {
            SyncStep::Apply { stack, inputs } => {
                self.apply(&stack.0, &inputs).unwrap();
                // Without a new revision, there is no rollout.
                let _ = self.change(ChangeKind::FinishRollout {
                    revision: self.revision(&stack),
                    stack: stack.clone(),
                });
                format!("+{stack}")
            }
            SyncStep::Prune(stack) if self.state.stacks.contains_key(&stack) => {
                self.change(ChangeKind::Forget(Forgotten::Service(ServiceKey::new(
                    &stack, "web",
                ))))
                .unwrap();
                self.change(ChangeKind::Forget(Forgotten::Stack(stack.clone())))
                    .unwrap();
                format!("-{stack}")
            }
            _ => String::new(),
        }
    }

    fn fail(&mut self, stack: &str) {
        let revision = self.revision(&name(stack));
        for step in [
            RolloutStep::Fail("exited".into()),
            RolloutStep::End { output: None },
        ] {
            self.change(ChangeKind::FailRollout {
                stack: name(stack),
                revision,
                step,
            })
            .unwrap();
        }
    }

    /// Returns the stacks that are not healthy.
    fn problems(&self) -> String {
        let stacks = self
            .state
            .source_view("infra", self.now)
            .unwrap()
            .stacks
            .into_iter();
        let others = stacks.filter(|(_, stack)| stack.state != SyncState::Healthy);
        others
            .map(|(name, stack)| format!("{name} {}", stack.state))
            .collect::<Vec<_>>()
            .join(", ")
    }
}

#[test]
fn commits_lead_to_steps_in_order() {
    let check = |before: &str, commits: &[&str], steps: &str, problems: &str| {
        let mut bench = Bench::new(before);
        commits.iter().for_each(|commit| bench.push(commit));
        assert_eq!(
            [bench.converge(), bench.problems()],
            [steps, problems],
            "{before} {commits:?}"
        );
    };
    check("", &["a1b b1 c1"], "+b+c +a", "");
    check("a1 b1", &["a1 b2"], "+b", "");
    check("a1", &["a2", "a3", "a4"], "+a", "");
    check("a1", &["a!", "a1"], "", "");
    check("a1 b1a c1", &["a! b2a c2"], "+c", "a rejected, b waiting");
    check("a1 b1a", &["a! b1a"], "", "a rejected");
    check("a1 b1a c1b", &["a2 b1a c2b"], "+a +c", "");
    check("a1 b1", &["a1"], "-b", "");
    check("a1 b1a c1 d1", &["c1 d1"], "-b -a", "");
    check("a1 b1a c1 d1", &["a1 c1 d1", "c1 d1"], "-b -a", "");
    check("a1", &[""], "", "a needs confirmation");
    check("a1", &["b1"], "+b", "a needs confirmation");
    check(
        "a1 b1 c1",
        &["c1"],
        "",
        "a needs confirmation, b needs confirmation",
    );
    check("a1 b1 c1", &["c1", "b1 c1"], "", "a needs confirmation");
    check("a1 b1 c1", &["", "a1 b1 c1"], "", "");
}

#[test]
fn rolled_back_content_returns_only_on_request() {
    let mut bench = Bench::new("a1 b1a");
    bench.push("a2 b2a c1");
    for (stack, inputs) in [("a", "2"), ("c", "1")] {
        bench.apply(stack, inputs).unwrap();
        bench.fail(stack);
    }
    bench.push("a2 b2a c1 d1");
    assert_eq!(
        [bench.converge(), bench.problems()],
        ["+d", "a rolled back, b waiting, c failed"]
    );
    bench.act(SourceAction::Retry(Retry::default()));
    assert_eq!([bench.converge(), bench.problems()], ["+a+c +b", ""]);
}

#[test]
fn other_inputs_with_the_same_spec_do_not_end_a_rollback() {
    for (commit, timeout_ms, is_requested, problems) in [
        ("aX", 1_000, false, "a rolled back"),
        ("aX", 1_000, true, ""),
        ("aX", 2_000, false, ""),
        ("ay", 1_000, false, ""),
    ] {
        let mut bench = Bench::new("a1");
        bench.push("ax");
        bench.apply("a", "x").unwrap();
        bench.fail("a");
        bench.timeout_ms = timeout_ms;
        bench.push(commit);
        if is_requested {
            bench.act(SourceAction::Retry(Retry::default()));
        }
        assert_eq!(
            [bench.converge(), bench.problems()],
            ["+a", problems],
            "{commit}"
        );
    }
}

#[test]
fn late_and_repeated_requests_are_refused() {
    let mut bench = Bench::new("a1 b1a");
    bench.push("a3 b3a");
    bench.apply("a", "2").expect_err("an older commit");
    bench.apply("b", "3").expect_err("before its dependency");
    bench.apply("a", "3").unwrap();
    bench.fail("a");
    bench.apply("a", "3").expect_err("a second time");
}

#[test]
fn a_refused_stack_is_retried_with_back_off() {
    let mut bench = Bench::new("a1");
    bench.push("a2");
    for factor in [1, 2, 4] {
        bench.act(SourceAction::Reject {
            stack: name("a"),
            inputs: "2".into(),
            reason: "port in use".into(),
        });
        let due = bench.now.plus_ms(factor * limits::APPLY_RETRY_MS);
        assert_eq!(
            bench.decide(),
            SyncDecision {
                steps: Vec::new(),
                wake_at: Some(due)
            }
        );
        bench.now = due;
    }
    assert_eq!(bench.converge(), "+a");
}

#[test]
fn a_suspension_holds_up_updates_and_pruning_until_its_end() {
    let mut bench = Bench::new("a1 b1");
    let until = Some(Timestamp(500));
    bench.act(SourceAction::Suspend(
        None,
        Suspension {
            until,
            ..Suspension::default()
        },
    ));
    bench.push("a2");
    assert_eq!(
        bench.decide(),
        SyncDecision {
            steps: Vec::new(),
            wake_at: until
        }
    );
    bench.now = Timestamp(500);
    assert_eq!(bench.converge(), "+a-b");
}

#[test]
fn syncs_and_rollbacks_keep_allowed_manual_changes() {
    let mut bench = Bench::new("a1");
    let web = ServiceKey::new(&name("a"), "web");
    let scale = ChangeKind::Scale {
        replicas: [(web.clone(), 3)].into(),
    };
    let stop = |signal| ChangeKind::SetRun {
        services: vec![web.clone()],
        action: RunAction::Stop(StopOptions {
            signal,
            grace_ms: None,
        }),
    };
    assert!(bench.change(scale.clone()).is_err() && bench.change(stop(None)).is_err());
    bench.allow_manual = [ManualCommand::Scale, ManualCommand::Stop].into();
    bench.push("a2");
    bench.change(scale).unwrap();
    bench.change(stop(None)).unwrap();
    bench
        .change(stop(Some("9".into())))
        .expect_err("`kill` is not `stop`");
    bench.apply("a", "2").unwrap();
    bench.fail("a");
    let service = bench.state.service(&web).unwrap();
    assert_eq!(
        (service.replicas, &service.run),
        (3, &RunState::Stopped(StopOptions::default()))
    );
}

/// Returns each kind of request that makes stack `a` differ from its commit, as a follower forwards it.
fn forwarded_manual_changes() -> Vec<ChangeKind> {
    let (stack, web) = (name("a"), ServiceKey::new(&name("a"), "web"));
    let requests = [
        ChangeKind::ApplyStack(Box::new(ApplyStack::empty(&stack))),
        ChangeKind::Scale {
            replicas: [(web.clone(), 3)].into(),
        },
        ChangeKind::SetRun {
            services: vec![web.clone()],
            action: RunAction::Stop(StopOptions::default()),
        },
        ChangeKind::RemoveStack {
            stack,
            volumes: true,
            only: None,
            stop_options: StopOptions::default(),
        },
    ];
    let forward = |kind| ChangeKind::Once(1, Box::new(kind));
    requests.map(forward).into()
}

#[test]
fn a_forwarded_manual_change_needs_a_suspension() {
    for request in forwarded_manual_changes() {
        let mut bench = Bench::new("a1");
        let refusal = bench.change(request.clone()).unwrap_err();
        assert!(refusal.hint().unwrap().contains("--override"), "{refusal}");
        bench.act(SourceAction::Suspend(None, Suspension::default()));
        bench.change(request).unwrap();
        bench.act(SourceAction::Resume(None));
        assert_eq!(bench.converge(), "+a", "the commit returns");
    }
}

#[test]
fn resuming_keeps_only_a_rollback_of_the_commit() {
    for (manual_versions, steps) in [("", ""), ("3", "+a"), ("3 4", "+a")] {
        let mut bench = Bench::new("a1");
        bench.push("a2");
        bench.converge();
        bench.act(SourceAction::Suspend(None, Suspension::default()));
        for version in manual_versions.split_whitespace() {
            let request = Box::new(request("a", version));
            bench.change(ChangeKind::ApplyStack(request)).unwrap();
            let (stack, revision) = (name("a"), bench.revision(&name("a")));
            let finish = ChangeKind::FinishRollout { stack, revision };
            bench.change(finish).unwrap();
        }
        bench.roll_back("a");
        bench.act(SourceAction::Resume(None));
        assert_eq!(bench.converge(), steps, "{manual_versions}");
    }
}

#[test]
fn resuming_applies_a_revocation_even_after_a_rollback() {
    for (is_revoked, steps) in [(false, ""), (true, "+a")] {
        let mut bench = Bench::new("");
        bench.act(SourceAction::Follow(SourceSettings {
            restricted: true,
            ..SourceSettings::default()
        }));
        bench.act(SourceAction::Permit([Permit::host()].into(), true));
        for commit in ["a1", "a2"] {
            bench.push(commit);
            bench.converge();
        }
        bench.act(SourceAction::Suspend(None, Suspension::default()));
        bench.roll_back("a");
        bench.act(SourceAction::Permit([Permit::host()].into(), !is_revoked));
        bench.act(SourceAction::Resume(None));
        assert_eq!(bench.converge(), steps);
    }
}

#[test]
fn a_new_cluster_version_applies_the_commit_again() {
    let mut bench = Bench::new("a1");
    bench.state.cluster_version = ClusterVersion::PREVIOUS;
    assert_eq!(bench.converge(), "");
    bench
        .change(ChangeKind::RaiseVersion(ClusterVersion::CURRENT))
        .unwrap();
    assert_eq!(bench.converge(), "+a");
}

#[test]
fn only_the_changed_stacks_of_a_source_are_written() {
    let mut bench = Bench::new("a1 b1 c1 d1");
    let (mut stored, mut known) = State::from_rows(&bench.state.clone().into_rows()).unwrap();
    bench.state = stored.clone();
    let mut written = |bench: &mut Bench| {
        let rows = known.changes(&stored, &mut bench.state).unwrap();
        known.read_changes(&mut stored, &rows).unwrap();
        assert_eq!(stored.sources, bench.state.sources);
        let keys = rows.iter().map(|(key, _)| String::from_utf8_lossy(key));
        keys.filter(|key| key.contains("followed")).count()
    };
    bench.push("a1 b2 c1 d1 e1");
    assert_eq!(written(&mut bench), 2);
    bench.push("a1 b2 c1 d1");
    assert_eq!(written(&mut bench), 1);
    bench.act(SourceAction::Rename("other".into()));
    assert_eq!(written(&mut bench), 8);
}

#[test]
fn a_scheduled_update_gives_way_to_a_rollback_and_to_its_own_failure() {
    for is_rollback in [true, false] {
        let mut bench = Bench::new("a1");
        bench.push("a2");
        bench.converge();
        let source = bench.state.sources.get_mut("infra").unwrap();
        source.stacks.get_mut(&name("a")).unwrap().update = Some(Box::new(ImageUpdate {
            automatic: Some(RolloutPolicy::default()),
            ..ImageUpdate::default()
        }));
        assert_eq!(bench.problems(), "a applying");
        if is_rollback {
            bench.roll_back("a");
        } else {
            bench.act(SourceAction::Reject {
                stack: name("a"),
                inputs: "2".to_owned(),
                reason: "the build has failed".to_owned(),
            });
        }
        assert_eq!(bench.converge(), "");
        assert_eq!(bench.problems().is_empty(), !is_rollback);
    }
}

#[test]
fn the_command_for_an_image_update_first_ends_a_suspension() {
    for (suspended, resume) in [
        (Some(name("a")), "orc git resume infra/a && "),
        (Some(name("b")), ""),
        (None, "orc git resume infra && "),
    ] {
        let mut bench = Bench::new("a1 b1");
        bench.act(SourceAction::Suspend(suspended, Suspension::default()));
        assert_eq!(
            bench.state.update_command(&name("a"), &[]),
            format!("{resume}orc git sync --pull infra/a")
        );
    }
}
