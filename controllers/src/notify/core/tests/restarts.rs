//! Engines that restart, and leaders that change, while messages are due.

use super::*;

impl Bench {
    fn restart(&mut self) {
        self.controller = NotifyController::default();
    }

    /// Begins or ends a problem, or deploys or rejects a commit.
    fn cause_event(&mut self, choice: u64, step: u64) {
        let id = format!("commit-{step}");
        match choice % 4 {
            0 if self.state.stores.is_empty() => self.fill_disk(),
            0 => _ = self.state.stores.remove(&NodeId(1)),
            1 if self.state.is_up(NodeId(1)) => {
                self.node().state = NodeState::Down { since: self.now };
            }
            1 => self.node().state = NodeState::Ready,
            2 if !self.state.sources.is_empty() => {
                let commit = cluster::Commit {
                    id,
                    ..Default::default()
                };
                self.act(self.state.sources["infra"].read(commit, Err("invalid".to_owned())));
            }
            _ => {
                self.push(&id);
                self.deploy("a", &id);
                self.deploy("b", &id);
            }
        }
    }
}

/// Returns the messages of random events. The seed decides when the receiver is down, and when the engine could restart.
fn messages_of(seed: u64, has_restarts: bool) -> Vec<String> {
    let mut bench = Bench::new();
    let mut events = Vec::new();
    for step in 0..12 {
        let random =
            |name: &str| cluster::stable_hash(format!("{seed} {step} {name}").bytes()) >> 20;
        bench.refusals = [0, usize::MAX][usize::from(random("receiver") % 3 > 0)];
        bench.cause_event(random("event"), step);
        events.extend(bench.pass(random("delay") % 3));
        if has_restarts && random("restart") % 3 > 0 {
            bench.restart();
        }
        events.extend(bench.pass(1));
        // This outlasts the delay of each alert.
        bench.now = bench.now.plus_ms(100_000);
        events.extend(bench.pass(2));
    }
    bench.refusals = 0;
    bench.now = bench.now.plus_ms(100_000);
    events.extend(bench.pass(20));
    events
}

#[test]
fn restarts_neither_lose_nor_repeat_a_message() {
    for seed in 0..4 {
        let expected = messages_of(seed, false);
        assert!(expected.len() > 5, "seed {seed}: {expected:?}");
        assert_eq!(messages_of(seed, true), expected, "seed {seed}");
    }
}

#[test]
fn a_message_is_sent_while_the_log_is_full_and_again_if_its_delivery_was_not_stored() {
    let mut bench = Bench::new();
    bench.is_log_full = true;
    bench.fill_disk();
    assert_eq!(bench.pass(5), ["disk_low n1"]);
    bench.is_log_full = false;
    bench.restart();
    assert_eq!(bench.pass(5), ["disk_low n1"]);
    bench.restart();
    assert_eq!(bench.pass(5), NOTHING);
}

#[test]
fn a_new_leader_fetches_a_source_before_it_reports_its_recovery() {
    let mut bench = Bench::new();
    bench.act(SourceAction::Follow(SourceSettings::default()));
    let fetch = |bench: &mut Bench, error: &str| {
        let check = SourceCheck {
            at_ms: bench.now.0,
            error: error.to_owned(),
            ..SourceCheck::default()
        };
        bench.observed.sources.insert("infra".to_owned(), check);
        bench.pass(40)
    };
    assert_eq!(fetch(&mut bench, "timed out"), ["source_unreachable infra"]);
    for (error, expected) in [("timed out", vec![]), ("", vec!["source_reachable infra"])] {
        bench.restart();
        bench.observed.sources.clear();
        assert_eq!(bench.pass(5), NOTHING);
        assert_eq!(fetch(&mut bench, error), expected);
    }
}

#[test]
fn a_receiver_hears_of_no_commit_from_before_it_was_added() {
    let mut bench = Bench::new();
    let key = FileKind::Receiver.key("chat");
    bench.refusals = usize::MAX;
    bench.cause_event(3, 1);
    bench.pass(1);
    let receiver = bench.state.files.remove(&key).unwrap();
    bench.cause_event(3, 2);
    bench.pass(1);
    assert!(bench.state.notifications.is_empty());
    bench.refusals = 0;
    bench.state.files.insert(key, receiver);
    assert_eq!(bench.pass(5), NOTHING);
    bench.cause_event(3, 3);
    assert_eq!(bench.pass(5), ["commit_applied infra"]);
}

#[test]
fn a_receiver_that_is_added_during_a_commit_hears_only_of_the_remaining_stacks() {
    let mut bench = Bench::new();
    let key = FileKind::Receiver.key("chat");
    let receiver = bench.state.files.remove(&key).unwrap();
    bench.push("one");
    bench.deploy("a", "one");
    bench.pass(1);
    bench.state.files.insert(key, receiver);
    assert_eq!(bench.pass(2), NOTHING);
    bench.deploy("b", "one");
    assert_eq!(bench.pass(2), ["commit_applied infra"]);
    let text = bench.delivered[0]["text"].as_str().unwrap();
    assert!(text.ends_with("is applied: b"), "{text}");
}

#[test]
fn a_restart_does_not_extend_the_life_of_a_message() {
    let day_ms = crate::limits::REDELIVERY_MS;
    for (age_ms, is_sent) in [(day_ms - 60_000, true), (day_ms, false)] {
        let mut bench = Bench::new();
        bench.refusals = usize::MAX;
        bench.cause_event(3, 1);
        bench.pass(1);
        bench.now = bench.now.plus_ms(age_ms);
        bench.refusals = 0;
        bench.restart();
        let events = bench.pass(2);
        let commit = "commit_applied infra".to_owned();
        assert_eq!(events.contains(&commit), is_sent, "{events:?}");
    }
}
