//! The results of commits that are deployed while the leader changes.

use cluster::{Commit, Definition, RevisionOrigin, StackName};

use super::*;

impl Bench {
    /// Applies a change without the scheduler's decisions.
    pub(super) fn change(&mut self, kind: ChangeKind) {
        self.state.apply(Change { at: self.now, kind }).unwrap();
    }

    pub(super) fn act(&mut self, action: SourceAction) {
        self.change(ChangeKind::SetSource {
            name: "infra".to_owned(),
            action: Box::new(action),
        });
    }

    /// Reads a commit that changes the stacks `a` and `b`.
    pub(super) fn push(&mut self, id: &str) {
        if self.state.sources.is_empty() {
            self.act(SourceAction::Follow(SourceSettings::default()));
        }
        let definition = Definition {
            inputs: id.to_owned(),
            policy: cluster::RolloutPolicy {
                timeout_ms: 300_000,
                rolls_back: true,
            },
            ..Definition::default()
        };
        let stacks = ["a", "b"].map(|name| (StackName(name.to_owned()), definition.clone()));
        let commit = Commit {
            id: id.to_owned(),
            ..Commit::default()
        };
        self.act(self.state.sources["infra"].read(commit, Ok((stacks.into(), true))));
    }

    pub(super) fn deploy(&mut self, stack: &str, id: &str) {
        let web = json!({"image": id, "scale": 0, "network_mode": "none"});
        let project = json!({"name": stack, "services": {"web": web}});
        let project = serde_json::from_value(project).unwrap();
        let spec = StackSpec::from_project(&project, &FileDigests::default());
        let mut request = ApplyStack::new(spec.unwrap());
        request.inputs = id.to_owned();
        request.note.origin = RevisionOrigin::Source {
            source: "infra".to_owned(),
            commit: id.to_owned(),
        };
        self.apply(ChangeKind::ApplyStack(Box::new(request)));
    }

    /// Makes this the first manager of a group.
    fn elect(&mut self, leader: u64) {
        self.silence_managers(1, 0);
        self.controller.group.as_mut().unwrap().1.leader = Some(NodeId(leader));
        self.controller.list = None;
        self.notify();
    }
}

#[test]
fn a_new_leader_reports_the_commits_that_the_last_one_has_not() {
    let mut bench = Bench::new();
    bench.elect(2);
    bench.push("one");
    bench.deploy("a", "one");
    bench.deploy("b", "one");
    assert_eq!(bench.pass(2), NOTHING);
    bench.elect(1);
    assert_eq!(bench.delivered.len(), 1);

    bench.elect(2);
    bench.push("two");
    bench.deploy("a", "two");
    bench.elect(1);
    // The commit ends before the new leader has its first list of problems.
    bench.deploy("b", "two");
    assert_eq!(bench.pass(2), ["commit_applied infra"]);
    assert_eq!(bench.delivered.len(), 2);
}

#[test]
fn a_restart_during_a_commit_loses_the_result_of_none_of_its_stacks() {
    let mut bench = Bench::new();
    bench.push("one");
    bench.deploy("a", "one");
    bench.controller = NotifyController::default();
    assert_eq!(bench.pass(2), NOTHING);
    bench.deploy("b", "one");
    assert_eq!(bench.pass(2), ["commit_applied infra"]);
    let text = bench.delivered[0]["text"].as_str().unwrap();
    assert!(text.ends_with("is applied: a; b"), "{text}");

    bench.controller = NotifyController::default();
    assert_eq!(bench.pass(2), NOTHING);
}
