//! Properties that hold for every sequence of events: decisions come to an end, nothing is allocated twice, gates
//! are respected, and `decide` finds everything that `decide_all` finds.

mod events;
mod follower;
mod invariants;
mod nodes;
mod simulation;

use cluster::State;
use cluster::rows::Rows;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use scheduler::decide_all;

use events::{Event, ServiceShape, event};
use invariants::check_allocations;
use simulation::Simulation;

/// Uses the same cases in each run, so that a failure can be repeated. `PROPTEST_RNG_SEED` selects others.
fn config() -> ProptestConfig {
    let mut config = ProptestConfig {
        failure_persistence: None,
        ..ProptestConfig::default()
    };
    if matches!(config.rng_seed, RngSeed::Random) {
        config.rng_seed = RngSeed::Fixed(1);
    }
    config
}

proptest! {
    #![proptest_config(config())]

    #[test]
    fn decisions_keep_all_invariants(events in prop::collection::vec(event(), 1..40)) {
        let mut simulation = Simulation::new();
        for event in &events {
            simulation.handle(event);
            check_allocations(&simulation.state);
        }
    }

    #[test]
    #[ignore = "slow"]
    fn stacks_converge_when_nothing_fails(events in prop::collection::vec(event(), 1..25)) {
        let mut simulation = Simulation::new();
        for event in &events {
            simulation.handle(event);
        }
        simulation.handle(&Event::NodeUp(0));
        simulation.handle(&Event::NodeUp(1));
        simulation.handle(&Event::NodeUp(2));
        (0..3).for_each(|node| simulation.handle(&Event::SetNode(node, 0)));
        // A stack may join another stack's `macvlan` network only if it declares that driver, too.
        let has_lan = simulation.state.networks.values().any(|network| network.spec.is_lan());
        for stack in 0..2 {
            let first = ServiceShape { replicas: 2, image: has_lan.into(), port: 0, vip: true, volume: true, extra: true, update: 0, depends: [0; 4] };
            let second = ServiceShape { port: 4, depends: [2; 4], ..first.clone() };
            simulation.handle(&Event::Up { stack, shape: vec![first, second], force: false, orphans: true });
        }
        let mut idle_rounds = 0;
        while idle_rounds < 2 {
            simulation.handle(&Event::Decide);
            let before = simulation.state.index;
            simulation.handle(&Event::AgentsWork);
            idle_rounds = if simulation.state.index == before { idle_rounds + 1 } else { 0 };
            prop_assert!(simulation.state.index.0 < 100_000, "the state keeps changing");
        }
        for (key, service) in simulation.state.services() {
            prop_assert!(!service.removing, "{} was not removed", key);
            let tasks = simulation.state.tasks_of(&key);
            let running = tasks.filter(|task| task.is_running() && service.is_current(task));
            let waits = decide_all(&simulation.state, simulation.now).blocked;
            prop_assert_eq!(running.count(), 2, "{}: {:?}", key, waits);
        }
        prop_assert_eq!(simulation.state.tasks.len(), 8);
    }

    #[test]
    fn a_follower_gets_the_same_state_and_views_from_the_changed_rows(events in prop::collection::vec(event(), 1..25), together in 1..5_usize) {
        let mut simulation = Simulation::new();
        let mut follower = follower::Follower::of(&simulation.state);
        for events in events.chunks(together) {
            events.iter().for_each(|event| simulation.handle(event));
            follower.follow(&mut simulation.state);
        }
        let (read, rows) = (follower.state, follower.rows);
        prop_assert_eq!(&State::from_rows(&rows).unwrap().0, &simulation.state);
        prop_assert_eq!(decide_all(&read, simulation.now), decide_all(&simulation.state, simulation.now));
        prop_assert!(Rows::default().with(&read.into_rows()) == rows);
    }
}
