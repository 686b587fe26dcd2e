//! Receivers that refuse notifications.

use super::*;

#[test]
fn a_message_is_retried_for_a_day_and_keeps_its_place_in_the_queue() {
    for (hours, expected) in [(23, vec!["node_lost n1", "node_back n1"]), (25, vec![])] {
        let mut bench = Bench::new();
        bench.refusals = usize::MAX;
        bench.node().state = NodeState::Down { since: bench.now };
        bench.pass(20);
        bench.node().state = NodeState::Ready;
        assert_eq!(bench.pass(300), NOTHING);
        bench.now = bench.now.plus_ms(hours * 3_600_000);
        bench.refusals = 0;
        assert_eq!(bench.pass(70), expected);
    }
}

#[test]
fn a_receiver_is_a_problem_while_its_deliveries_fail() {
    let mut bench = Bench::new();
    for (name, result, expected) in [
        (
            "chat",
            Err(String::new()),
            vec!["warning receiver_failing cluster"],
        ),
        ("chat", Ok(()), vec![]),
        ("removed", Err(String::new()), vec![]),
    ] {
        bench.observed.deliveries.insert(name.to_owned(), result);
        assert_eq!(bench.pass(1), NOTHING);
        assert_eq!(bench.listed(), expected);
    }
}

#[test]
fn notifications_that_expire_are_counted_for_a_day() {
    for (outage_ms, expected) in [(60_000, 0), (crate::limits::REDELIVERY_MS, 1)] {
        let mut bench = Bench::new();
        bench.refusals = usize::MAX;
        let (node, version) = (NodeId(1), bench.state.nodes[&NodeId(1)].version);
        bench.apply(ChangeKind::NodeDown { node, version });
        bench.pass(100);
        bench.now = bench.now.plus_ms(outage_ms);
        bench.refusals = 0;
        bench.pass(1);
        let lost = |bench: &mut Bench| {
            bench.observed.lost_messages = bench.controller.losses.clone();
            bench.pass(1);
            bench
                .listed()
                .iter()
                .filter(|line| line.contains("receiver_failing"))
                .count()
        };
        assert_eq!(lost(&mut bench), expected);
        bench.now = bench.now.plus_ms(25 * 3_600_000);
        assert_eq!(lost(&mut bench), 0);
    }
}
