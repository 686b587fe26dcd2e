//! Revisions whose nodes the leader does not hear for a while.

use cluster::{Lease, MembershipAction, NodeId, NodeState};

use super::*;

/// Deploys a release of `web` to the second of two nodes.
fn released(image: &str, update: &Value) -> Shop {
    let services = |image: &str| {
        let mut deploy = placed("==b");
        deploy["update_config"] = update.clone();
        json!({"web": {"image": image, "deploy": deploy}})
    };
    let mut shop = Shop::new(2);
    shop.deploy(services("one"));
    shop.run_for(70_000);
    shop.deploy(services(image));
    shop
}

impl Shop {
    /// Lets time pass without a leader, and makes the first decisions of the next one.
    pub(super) fn lose_leader_for(&mut self, ms: u64) {
        self.bench.now = self.bench.now.plus_ms(ms);
        for kind in self.bench.state.begin_silences() {
            self.bench.apply(kind).unwrap();
        }
    }

    fn set_liveness(&mut self, state: NodeState) {
        let (node, lease) = (NodeId(2), Lease::Normal);
        let action = MembershipAction::SetLiveness { node, state, lease };
        self.bench.apply(ChangeKind::Membership(action)).unwrap();
    }

    /// Lets time pass without reports. The second node becomes suspect after two seconds, and then returns.
    fn cut_off_for(&mut self, ms: u64) {
        let since = self.bench.now;
        for elapsed_ms in (0..ms).step_by(500) {
            if elapsed_ms == 2_000 {
                self.set_liveness(NodeState::Suspect {
                    since,
                    port_answers: true,
                });
            }
            self.decide();
            self.bench.now = self.bench.now.plus_ms(500);
        }
        self.set_liveness(NodeState::Ready);
    }
}

#[test]
fn the_time_in_which_a_node_is_unheard_does_not_count() {
    for (update, crashing, heard_ms) in [
        (Value::Null, "crash-55000", 50_000),
        (json!({"monitor": "10s"}), "crash-6000", 2_000),
        // The update ends before the node is suspect.
        (json!({"monitor": "10s"}), "crash-9500", 9_000),
    ] {
        for (image, result) in [(crashing, "rolled back"), ("two", "succeeded")] {
            let mut shop = released(image, &update);
            shop.run_for(heard_ms);
            shop.cut_off_for(25_000);
            assert_eq!(shop.results()[1], "watched", "{image} {update}");
            shop.run_for(200_000);
            assert_eq!(shop.results()[1], result, "{image} {update}");
        }
    }
}

#[test]
fn a_node_that_keeps_missing_heartbeats_only_delays_the_end_of_a_watch() {
    let mut shop = released("two", &Value::Null);
    for result in ["watched", "watched", "succeeded"] {
        shop.cut_off_for(3_000);
        shop.run_for(30_000);
        assert_eq!(shop.results()[1], result);
    }
}

#[test]
fn a_new_leader_trusts_no_node_that_it_has_not_heard() {
    for (image, result) in [("crash-6000", "rolled back"), ("two", "succeeded")] {
        let mut shop = released(image, &json!({"monitor": "10s"}));
        shop.run_for(2_000);
        shop.lose_leader_for(20_000);
        shop.cut_off_for(25_000);
        assert_eq!(shop.results()[1], "watched");
        shop.run_for(200_000);
        assert_eq!(shop.results()[1], result);
    }
}
