//! Nodes fall silent and return.

use cluster::{ApplyStack, Change, NodeDescription, StackSpec};

use super::*;

/// A leader on node 1, and three other nodes. Node 2 runs an exclusive task.
struct Bench {
    state: State,
    liveness: Liveness,
    now: Timestamp,
    /// The nodes whose probes get an answer.
    reaching: Vec<u64>,
    /// The changes of nodes, with their time in seconds.
    log: Vec<String>,
    /// The end of node 2's lease.
    lease_ms: u64,
}

impl Bench {
    fn new() -> Self {
        let mut state = State::new();
        let at = Timestamp(0);
        let project = serde_json::json!({"name": "shop", "services": {"db": {"image": "x"}}});
        let project = serde_json::from_value(project).unwrap();
        let spec = StackSpec::from_project(&project, &Default::default()).unwrap();
        let kind = ChangeKind::ApplyStack(Box::new(ApplyStack::new(spec)));
        state.apply(Change { at, kind }).unwrap();
        for node in [2, 1, 3, 4].map(NodeId) {
            let control = "10.0.0.1:4790".parse().ok();
            let description = NodeDescription {
                control,
                ..NodeDescription::default()
            };
            let kind = ChangeKind::PutNode { node, description };
            state.apply(Change { at, kind }).unwrap();
            for kind in scheduler::decide_all(&state, at).changes {
                state.apply(Change { at, kind }).unwrap();
            }
        }
        state
            .tasks
            .values_mut()
            .for_each(|task| task.exclusive = true);
        // This builds the lookup tables again.
        let (state, _) = State::from_rows(&state.into_rows()).unwrap();
        let (liveness, reaching, log) = Default::default();
        let mut bench = Self {
            state,
            liveness,
            now: at,
            reaching,
            log,
            lease_ms: 0,
        };
        bench.elect();
        bench.run(1, &[1, 2, 3, 4]);
        bench
    }

    /// Turns the nodes into a cluster, as `orc cluster init` does.
    fn new_cluster() -> Self {
        let mut bench = Self::new();
        let cluster = serde_json::json!({
            "id": "7c1f", "authority": {"certificate": "", "key": ""}, "node_subnet": "10.255.0.0/24",
            "tokens": {}, "created_at": 0,
        });
        bench.apply(ChangeKind::Membership(MembershipAction::Create {
            cluster: serde_json::from_value(cluster).unwrap(),
            node: NodeId(1),
            name: "n1".to_owned(),
            key: String::new(),
        }));
        bench
    }

    fn apply(&mut self, kind: ChangeKind) {
        self.state.apply(Change { at: self.now, kind }).unwrap();
    }

    fn set_timeout(&mut self, seconds: u64) {
        let timeout = cluster::NodeTimeout(seconds * 1_000);
        let action = cluster::ManagersAction::SetNodeTimeout(timeout);
        self.apply(ChangeKind::Managers(action));
    }

    fn elect(&mut self) {
        self.liveness = Liveness::new(NodeId(1));
        self.liveness.start_grace_period(&self.state, self.now);
    }

    /// Lets time pass, in which these nodes send heartbeats. Returns the changes.
    fn run(&mut self, seconds: u64, alive: &[u64]) -> String {
        for _ in 0..seconds * 2 {
            self.now = self.now.plus_ms(500);
            alive.iter().for_each(|node| self.beat(*node, &|_| {}));
        }
        std::mem::take(&mut self.log).join(", ")
    }

    fn beat(&mut self, node: u64, change: &dyn Fn(&mut Heartbeat)) {
        let at = self.now;
        let mut heartbeat = Heartbeat {
            uptime_ms: at.0,
            ..Heartbeat::default()
        };
        change(&mut heartbeat);
        self.liveness.hear(
            &self.state,
            (NodeId(node), SessionId(node)),
            Some(heartbeat),
            at,
        );
        for kind in self.liveness.decide(&self.state, at) {
            if let ChangeKind::Membership(MembershipAction::SetLiveness { state, lease, .. }) =
                &kind
            {
                let state = match state {
                    NodeState::Ready => "ready",
                    NodeState::Suspect {
                        port_answers: true, ..
                    } => "answers",
                    NodeState::Suspect { .. } => "suspect",
                    NodeState::Down { .. } => "down",
                };
                self.log
                    .push(format!("{} {state} {lease:?}", at.0 / 1_000).replace(" Normal", ""));
            }
            self.state.apply(Change { at, kind }).unwrap();
        }
        self.liveness.confirm_stops(&self.state, at);
        for (SessionId(to), notice) in std::mem::take(&mut self.liveness.notices) {
            match notice {
                Notice::Probe(suspect, _) => {
                    let probed = Some((suspect, self.reaching.contains(&to)));
                    self.beat(to, &|heartbeat| heartbeat.probed = probed);
                }
                Notice::Heard {
                    lease: Some(lease), ..
                } if to == 2 => self.lease_ms = lease.until_ms,
                _ => {}
            }
        }
    }
}

#[test]
fn heartbeats_and_new_leaders_write_nothing() {
    let mut bench = Bench::new();
    assert_eq!(bench.run(60, &[1, 2, 3, 4]), "");
    bench.elect();
    assert_eq!(bench.run(2, &[1]) + &bench.run(60, &[1, 2, 3, 4]), "");
}

#[test]
fn a_node_that_nobody_reaches_is_down_at_once() {
    let mut bench = Bench::new();
    assert_eq!(bench.run(60, &[1, 2, 3]), "3 suspect, 3 down");
    assert_eq!(bench.run(1, &[1, 2, 3, 4]), "61 ready");
}

#[test]
fn a_new_cluster_outlasts_a_short_outage() {
    let mut bench = Bench::new_cluster();
    assert_eq!(bench.run(9, &[1, 2, 3]), "3 suspect");
    assert_eq!(bench.run(1, &[1, 2, 3, 4]), "10 ready");
    assert_eq!(bench.run(60, &[1, 2, 3]), "13 suspect, 21 down");
}

#[test]
fn the_node_timeout_scales_all_limits() {
    for (seconds, reaching, expect) in [
        (2, vec![], "4 suspect, 4 down, 36 down Expired"),
        (30, vec![], "8 suspect, 32 down, 104 down Expired"),
        (
            30,
            vec![3],
            "8 suspect, 8 answers, 92 down, 104 down Expired",
        ),
    ] {
        let mut bench = Bench::new_cluster();
        bench.set_timeout(seconds);
        bench.reaching = reaching;
        bench.run(1, &[1, 2, 3, 4]);
        assert_eq!(bench.run(200, &[1, 3, 4]), expect);
        assert_eq!(bench.lease_ms, 2_000 + seconds.max(10) * 3_000);
    }
}

#[test]
fn the_election_timeout_follows_the_node_timeout_until_it_is_set() {
    let election_ms = |bench: &Bench| bench.state.managers().unwrap().election_ms;
    let mut bench = Bench::new_cluster();
    assert_eq!(election_ms(&bench), 2_000);
    for (seconds, expect) in [(30, 6_000), (180, 10_000), (2, 1_000), (10, 2_000)] {
        bench.set_timeout(seconds);
        assert_eq!(election_ms(&bench), expect);
    }
    let action = cluster::ManagersAction::SetElection(1_000);
    bench.apply(ChangeKind::Managers(action));
    bench.set_timeout(30);
    assert_eq!(election_ms(&bench), 1_000);
}

#[test]
fn a_lowered_timeout_waits_for_the_leases_of_the_higher_one() {
    let mut bench = Bench::new_cluster();
    bench.set_timeout(60);
    bench.run(1, &[1, 2, 3, 4]);
    assert_eq!(bench.lease_ms, 182_000);
    bench.set_timeout(30);
    bench.set_timeout(10);
    bench.elect();
    let log = bench.run(220, &[1, 3, 4]);
    assert_eq!(log, "5 suspect, 12 down, 202 down Expired");

    // By now, no node can have a long lease.
    bench.run(1, &[1, 2, 3, 4]);
    let log = bench.run(200, &[1, 3, 4]);
    assert_eq!(log, "225 suspect, 233 down, 257 down Expired");
}

#[test]
fn a_lowered_timeout_stops_delaying_a_failover_when_its_leases_have_ended() {
    let mut bench = Bench::new_cluster();
    bench.set_timeout(60);
    bench.set_timeout(10);
    bench.run(150, &[1, 2, 3, 4]);
    let log = bench.run(200, &[1, 3, 4]);
    assert_eq!(log, "153 suspect, 161 down, 202 down Expired");
}

#[test]
fn a_frozen_leader_renews_no_lease_beyond_the_margin_of_its_successor() {
    for timeout in [10, 60] {
        for frozen in 1..20 {
            let mut former = Bench::new_cluster();
            former.set_timeout(timeout);
            former.run(1, &[1, 2, 3, 4]);
            let mut next = Bench::new_cluster();
            next.set_timeout(timeout);
            next.run(1, &[1, 2, 3, 4]);
            // The others elect a leader half a second after the freeze has begun.
            next.now = next.now.plus_ms(500);
            next.elect();
            former.now = former.now.plus_ms(frozen * 1_000);
            former.beat(2, &|_| {});
            while next.state.nodes[&NodeId(2)].lease != Lease::Expired {
                next.run(1, &[1, 3, 4]);
            }
            assert!(former.lease_ms <= next.now.0, "{timeout} s, {frozen} s");
        }
    }
}

#[test]
fn one_answer_gives_an_engine_thirty_seconds() {
    let mut bench = Bench::new();
    bench.reaching = vec![3];
    assert_eq!(bench.run(60, &[1, 2, 3]), "3 suspect, 3 answers, 31 down");
}

#[test]
fn a_frozen_leader_blames_nobody() {
    let mut bench = Bench::new();
    bench.run(60, &[]);
    assert_eq!(bench.run(1, &[1, 2]), "");
    assert_eq!(bench.lease_ms, 31_000, "it may have a successor");
    assert_eq!(bench.run(9, &[1, 2, 3, 4]), "");
}

#[test]
fn a_lease_ends_on_its_node_first() {
    let mut bench = Bench::new();
    assert_eq!(
        bench.run(60, &[1, 3, 4]),
        "3 suspect, 3 down, 33 down Expired"
    );
    bench.beat(2, &|_| {});
    assert_eq!(bench.lease_ms, 31_000, "the log did not show it as ready");
}

#[test]
fn the_next_leader_respects_an_extended_lease() {
    let mut bench = Bench::new();
    bench.beat(1, &|heartbeat| heartbeat.is_stopping = true);
    assert_eq!(bench.lease_ms, 601_000);
    bench.elect();
    assert!(
        bench
            .run(700, &[1, 3, 4])
            .ends_with("4 down Extended, 603 down Expired")
    );
}

#[test]
fn an_extension_ends_when_the_node_has_a_normal_lease_again() {
    let mut bench = Bench::new();
    bench.beat(2, &|heartbeat| heartbeat.is_stopping = true);
    bench.elect();
    assert_eq!(bench.run(1, &[1, 2, 3, 4]), "1 ready Extended");
    bench.beat(2, &|heartbeat| heartbeat.has_normal_lease = true);
    assert_eq!((bench.lease_ms, &*bench.log[0]), (32_000, "2 ready"));
}

#[test]
fn a_new_leader_waits_while_nodes_keep_arriving() {
    let mut bench = Bench::new();
    bench.elect();
    assert_eq!(bench.run(2, &[1]), "");
    assert_eq!(bench.run(1, &[1, 2]), "");
    assert!(bench.run(2, &[1, 2]).contains("down"));
}

#[test]
fn a_node_that_falls_silent_before_the_first_heartbeat_of_a_session_is_suspected() {
    let mut bench = Bench::new();
    bench
        .state
        .nodes
        .get_mut(&NodeId(4))
        .unwrap()
        .member
        .overlay = "10.255.0.4".parse().ok();
    bench
        .liveness
        .hear(&bench.state, (NodeId(4), SessionId(9)), None, bench.now);
    assert_eq!(bench.run(3, &[1, 2, 3]), "3 suspect, 3 down");
}

#[test]
fn the_probes_of_many_silent_nodes_are_spread_over_time() {
    let mut bench = Bench::new();
    let description = bench.state.nodes[&NodeId(1)].description.clone();
    for node in (5..=500).map(NodeId) {
        let kind = ChangeKind::PutNode {
            node,
            description: description.clone(),
        };
        bench
            .state
            .apply(Change {
                at: bench.now,
                kind,
            })
            .unwrap();
    }
    bench.elect();
    for _ in 0..500 / MAX_PROBES {
        let at = bench.liveness.next_deadline().unwrap();
        assert_eq!(bench.liveness.decide(&bench.state, at).len(), MAX_PROBES);
    }
}
