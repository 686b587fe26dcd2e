//! A stack whose newest commit does not run still follows its variables, and loses its manual changes.

use super::*;

/// A source whose commits are named after their images. Commit `typo` has a mistake in a stack, and `broken` in
/// `orc.yaml`. A release fails if its image or its password contains `bad`.
struct Shop {
    bench: Bench,
    commit: String,
    password: String,
}

impl Shop {
    fn new() -> Self {
        let mut shop = Self {
            bench: Bench::new(""),
            commit: String::new(),
            password: "first".to_owned(),
        };
        shop.run("push one");
        shop
    }

    fn read(&mut self) {
        // Stack `b` depends on `a`, and has the same files in all commits.
        let stacks = [("a", self.commit.as_str()), ("b", "same")].map(|(stack, files)| {
            let definition = Definition {
                inputs: format!("{files} {}", self.password),
                files: files.to_owned(),
                mistake: (files == "typo").then(|| "a typo".to_owned()),
                depends_on: (stack == "b").then(|| name("a")).into_iter().collect(),
                policy: RolloutPolicy::new(std::time::Duration::from_secs(1), true),
                ..Definition::default()
            };
            (name(stack), definition)
        });
        let commit = Commit {
            id: self.commit.clone(),
            ..Commit::default()
        };
        let stacks = match self.commit.as_str() {
            "broken" => Err("a typo in `orc.yaml`".to_owned()),
            _ => Ok((stacks.into(), false)),
        };
        let read = self.bench.state.sources["infra"].read(commit, stacks);
        self.bench.act(read);
    }

    fn request(&self, stack: &StackName, commit: &str) -> ApplyStack {
        let image = if stack.0 == "a" { commit } else { "same" };
        let web =
            json!({"image": image, "scale": 0, "network_mode": "none", "hostname": self.password});
        let mut request = crate::apply::fixtures::one_service(&stack.0, web);
        request.note.origin = RevisionOrigin::Source {
            source: "infra".into(),
            commit: commit.into(),
        };
        request
    }

    fn submit(&mut self, request: ApplyStack) {
        let change = ChangeKind::ApplyStack(Box::new(request));
        self.bench.change(change).unwrap();
    }

    fn web(&self, stack: &str) -> &crate::Service {
        let key = ServiceKey::new(&name(stack), "web");
        self.bench.state.service(&key).unwrap()
    }

    /// Returns the image and the password of a stack.
    fn release(&self, stack: &str) -> String {
        let compose = &self.web(stack).spec.compose;
        [
            compose.image.clone().unwrap(),
            compose.hostname.clone().unwrap(),
        ]
        .join(" ")
    }

    /// Ends the rollouts, and performs the steps of the sync until there are none.
    fn settle(&mut self) {
        for _ in 0..20 {
            for stack in Vec::from_iter(self.bench.state.stacks_rolling_out().cloned()) {
                if self.release(&stack.0).contains("bad") {
                    self.bench.fail(&stack.0);
                }
                let revision = self.bench.revision(&stack);
                let finish = ChangeKind::FinishRollout { stack, revision };
                self.bench.change(finish).unwrap();
            }
            match self.bench.decide().steps.pop() {
                None => return,
                Some(SyncStep::Apply { stack, inputs }) => {
                    let request = self.request(&stack, &self.commit);
                    self.submit(ApplyStack { inputs, ..request });
                }
                Some(SyncStep::ApplyVariables {
                    stack,
                    commit,
                    version,
                }) => {
                    let mut request = self.request(&stack, &commit);
                    request.refresh = Some(version);
                    self.submit(request);
                }
                Some(step) => self.bench.act(step.action().unwrap()),
            }
        }
        panic!("the sync does not end: {:?}", self.bench.decide());
    }

    fn run(&mut self, command: &str) {
        let stack = name("a");
        match command.split_once(' ').unwrap_or((command, "")) {
            ("push", commit) => self.commit = commit.to_owned(),
            ("set", password) => {
                self.password = password.to_owned();
                self.bench.act(SourceAction::Follow(SourceSettings {
                    env: [("PASSWORD".to_owned(), password.to_owned())].into(),
                    ..SourceSettings::default()
                }));
            }
            ("sync", _) => self.bench.act(SourceAction::Retry(Retry::default())),
            ("suspend", _) => self
                .bench
                .act(SourceAction::Suspend(None, Suspension::default())),
            ("resume", _) => self.bench.act(SourceAction::Resume(None)),
            ("stop", _) => {
                let services = vec![ServiceKey::new(&stack, "web")];
                let action = RunAction::Stop(StopOptions::default());
                self.bench
                    .change(ChangeKind::SetRun { services, action })
                    .unwrap();
            }
            ("up", image) => {
                let mut request = self.request(&stack, image);
                request.note.origin = RevisionOrigin::Up;
                self.submit(request);
            }
            ("rollback", _) => {
                let history = &self.bench.state.histories[&stack];
                let target = history.rollback_target().unwrap();
                let mut request = history.restore(&stack, target, Default::default());
                request.note.origin = RevisionOrigin::Rollback;
                self.submit(request);
            }
            _ => panic!("{command}"),
        }
        self.read();
        self.settle();
    }
}

fn after(commands: &str) -> Shop {
    let mut shop = Shop::new();
    for command in commands.split(", ") {
        shop.run(command);
    }
    shop
}

#[test]
fn resuming_returns_to_the_commit_that_was_running() {
    for (commands, image, revisions) in [
        ("push bad, suspend, stop, resume", "one", 3),
        ("push bad, suspend, up mine, resume", "one", 5),
        ("push bad, suspend, stop, push two, resume", "two", 4),
        ("push two, rollback, suspend, stop, resume", "one", 3),
        ("push two, rollback, suspend, stop, resume, sync", "two", 4),
        ("push two, suspend, stop, rollback, resume", "one", 3),
        ("push two, suspend, up one, resume", "two", 4),
        ("suspend, up mine, up yours, rollback, resume", "one", 5),
        ("suspend, up mine, push two, resume", "two", 3),
        ("push typo, suspend, up mine, resume, push two", "two", 3),
    ] {
        let shop = after(commands);
        assert_eq!(shop.release("a"), format!("{image} first"), "{commands}");
        assert_eq!(shop.web("a").run, RunState::Started, "{commands}");
        assert_eq!(shop.bench.revision(&name("a")), revisions, "{commands}");
    }
}

#[test]
fn manual_changes_stay_while_a_commit_that_they_may_prepare_is_rejected() {
    let shop = after("push bad, suspend, stop, push typo, resume");
    assert_ne!(shop.web("a").run, RunState::Started);
}

#[test]
fn a_failure_of_new_variables_is_shown_and_keeps_them_from_dependents() {
    let shop = after("push two, rollback, set bad");
    assert_eq!(
        [shop.release("a"), shop.release("b")],
        ["one first", "same first"]
    );
    let view = shop
        .bench
        .state
        .source_view("infra", shop.bench.now)
        .unwrap();
    let details = Vec::from_iter(view.stacks.values().map(|stack| &stack.detail));
    assert!(
        details[0].ends_with("the changed variables failed: exited"),
        "{details:?}"
    );
    assert!(
        details[1].ends_with("the changed variables wait for `a`"),
        "{details:?}"
    );
}

/// Whatever came before, a new password reaches the commit that runs, and a commit that was rolled back stays out.
#[test]
fn random_commands_never_retry_a_commit_or_lose_a_variable() {
    for seed in 0..40 {
        let (mut shop, mut log, mut running) = (Shop::new(), Vec::new(), "one".to_owned());
        for step in 0..7 {
            let (commit, password) = (format!("push v{step}"), format!("set p{step}"));
            let choices = [
                commit.clone(),
                format!("push bad{step}"),
                "push typo".to_owned(),
                "push broken".to_owned(),
                password.clone(),
                "suspend, stop, resume".to_owned(),
                format!("suspend, up mine, {password}, resume"),
            ];
            let lot = crate::stable_hash(format!("{step} {seed} lot").bytes()) >> 8;
            // The last two choices would last until the next valid commit.
            let is_rejected = matches!(shop.commit.as_str(), "typo" | "broken");
            let count = choices.len() - if is_rejected { 2 } else { 0 };
            let commands = &choices[lot as usize % count];
            log.push(commands.clone());
            for command in commands.split(", ") {
                shop.run(command);
            }
            if *commands == commit {
                running = shop.commit.clone();
            }
            let releases =
                [running.as_str(), "same"].map(|image| format!("{image} {}", shop.password));
            assert_eq!([shop.release("a"), shop.release("b")], releases, "{log:?}");
            assert_eq!(shop.web("a").run, RunState::Started, "{log:?}");
            let revisions = shop.bench.state.histories[&name("a")].revisions.iter();
            let failures = revisions.filter(|revision| revision.note.failure.is_some());
            let bad_commits = log.iter().filter(|command| command.contains("bad"));
            assert!(failures.count() <= bad_commits.count(), "{log:?}");
        }
        shop.run(&format!("push {running}"));
        assert_eq!(shop.bench.problems(), "", "{log:?}");
    }
}
