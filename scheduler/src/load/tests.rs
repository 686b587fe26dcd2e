//! Simulates loads against the real state and scheduler.

use cluster::load::{PERIOD_MS, Reading};
use serde_json::json;

use super::*;
use crate::testing::{Bench, key, one};

/// A service that wants 10 jobs for each replica.
struct Simulation {
    bench: Bench,
    follower: Follower,
    now_ms: u64,
    /// Each number of replicas that the service has had.
    counts: Vec<u32>,
    last: Decisions,
}

fn service(min: u32, max: u32) -> cluster::ApplyStack {
    let metric = json!({"port": 80, "name": "jobs"});
    one(
        json!({"image": "a", "deploy": {"x-autoscale": {"min": min, "max": max, "metric": metric, "target": 10}, "x-balance": {"metric": metric}}}),
    )
}

fn gauge(value: f64) -> Result<Reading, String> {
    Ok(Reading {
        value,
        is_counter: false,
        at_ms: 0,
    })
}

impl Simulation {
    fn new(min: u32) -> Self {
        let mut bench = Bench::with_nodes(3);
        bench.up(service(min, 20)).unwrap();
        bench.converge();
        Self {
            bench,
            follower: Follower::default(),
            now_ms: 0,
            counts: vec![min],
            last: Decisions::default(),
        }
    }

    fn replicas(&self) -> u32 {
        self.bench.state.service(&key("web")).unwrap().replicas
    }

    /// Runs a round. `read` gets the index of a task.
    fn round(&mut self, read: impl Fn(usize) -> Result<Reading, String>) {
        self.now_ms += PERIOD_MS;
        let services = Watched::all(&self.bench.state);
        let queries = services.iter().flat_map(Watched::queries).enumerate();
        let readings = queries
            .map(|(index, (_, task, metric))| (task, metric, read(index)))
            .collect();
        self.last = self.follower.decide(&services, readings, self.now_ms);
        for change in self.last.changes.clone() {
            self.bench.apply(change).unwrap();
            self.bench.converge();
            self.counts.push(self.replicas());
        }
    }

    /// Spreads a total over the replicas, for some seconds. `load` gets the seconds since the call.
    fn run(&mut self, seconds: u32, mut load: impl FnMut(f64) -> f64) {
        for second in (0..seconds).step_by(2) {
            let each = load(second.into()) / f64::from(self.replicas());
            self.round(|_| gauge(each));
        }
    }

    /// Returns how often the number has changed its direction.
    fn turns(&self) -> usize {
        self.counts
            .windows(3)
            .filter(|three| (three[0] < three[1]) != (three[1] < three[2]))
            .count()
    }

    fn weights(&self) -> Vec<u8> {
        let tasks = &Watched::all(&self.bench.state)[0].tasks;
        tasks
            .iter()
            .filter_map(|(task, _)| self.last.weights.get(task).copied())
            .collect()
    }

    fn text(&self) -> &str {
        &self.last.view.scaling[&key("web")]
    }
}

/// Returns numbers from -1 to 1.
fn noise(seed: u64) -> impl FnMut() -> f64 {
    let mut state = seed;
    move || {
        state = state
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        (state >> 11) as f64 / (1_u64 << 52) as f64 - 1.0
    }
}

#[test]
fn a_service_does_not_shrink_in_maintenance_mode() {
    let mut simulation = Simulation::new(2);
    simulation.run(4, |_| 51.0);
    let set = |simulation: &mut Simulation, mode| {
        let stack = simulation.bench.state.stacks.get_mut(&key("web").stack);
        stack.unwrap().maintenance = mode;
    };
    set(&mut simulation, Some(Default::default()));
    simulation.run(120, |_| 0.0);
    assert!(
        simulation
            .text()
            .ends_with("does not shrink in maintenance mode")
    );
    set(&mut simulation, None);
    simulation.run(58, |_| 0.0);
    assert_eq!(simulation.counts, [2, 6]);
    simulation.run(6, |_| 0.0);
    assert_eq!(simulation.counts, [2, 6, 2]);
}

#[test]
fn a_step_grows_at_once_and_shrinks_after_the_delay() {
    let mut simulation = Simulation::new(2);
    simulation.run(4, |_| 51.0);
    assert_eq!(simulation.counts, [2, 6]);
    simulation.run(2, |_| 51.0);
    assert_eq!(simulation.text(), "6 replicas: jobs is 8.5, the target 10");
    simulation.run(60, |_| 0.0);
    assert_eq!(
        simulation.text(),
        "6 replicas: jobs is 0, the target 10; shrinks to 2 in 2s"
    );
    simulation.run(2, |_| 0.0);
    assert_eq!(simulation.counts, [2, 6, 2]);
    simulation.run(6, |_| 1e6);
    assert!(
        simulation.text().starts_with("20 replicas")
            && simulation.text().ends_with("this is the maximum")
    );
    assert_eq!(
        simulation
            .bench
            .state
            .histories
            .values()
            .flat_map(|history| &history.revisions)
            .count(),
        1
    );
}

#[test]
fn spikes_and_waves_cause_no_flapping() {
    let mut simulation = Simulation::new(2);
    simulation.run(
        600,
        |second| if second % 20.0 == 0.0 { 500.0 } else { 15.0 },
    );
    assert_eq!(simulation.counts, [2]);
    simulation.run(600, |second| if second % 50.0 < 10.0 { 80.0 } else { 0.0 });
    assert_eq!(simulation.counts, [2, 8]);
}

#[test]
#[ignore = "slow"]
fn a_noisy_load_finds_a_number_and_keeps_it() {
    for seed in 0..40 {
        let (mut simulation, mut noise) = (Simulation::new(2), noise(seed));
        let level = 20.0 + 2.5 * seed as f64;
        simulation.run(3_600, |_| level * (1.0 + 0.2 * noise()));
        assert!(
            simulation.turns() <= 1,
            "seed {seed}: {:?}",
            simulation.counts
        );
        assert!(
            (level / 1.1..level * 1.2 + 10.0).contains(&f64::from(simulation.replicas() * 10)),
            "seed {seed}"
        );
    }
}

#[test]
fn a_noisy_ramp_changes_direction_once() {
    for seed in 0..10 {
        let (mut simulation, mut noise) = (Simulation::new(2), noise(seed));
        simulation.run(1_400, |second| {
            (150.0 - (second - 600.0).abs() / 4.0).max(0.0) * (1.0 + 0.1 * noise())
        });
        let counts = &simulation.counts;
        let turns = simulation.turns();
        assert_eq!(
            (turns, counts.last()),
            (1, Some(&2)),
            "seed {seed}: {counts:?}"
        );
    }
}

#[test]
fn missing_and_absurd_values_never_shrink() {
    for bad in [
        Err("refused".to_owned()),
        gauge(-1.0),
        gauge(f64::NAN),
        gauge(f64::INFINITY),
        gauge(1e300),
    ] {
        let mut simulation = Simulation::new(2);
        simulation.run(4, |_| 50.0);
        (0..100).for_each(|_| {
            simulation.round(|index| if index == 0 { bad.clone() } else { gauge(0.0) })
        });
        assert_eq!(simulation.counts, [2, 5], "{bad:?}");
        assert!(simulation.text().contains("a value is missing"));
    }
}

#[test]
fn a_counter_counts_as_its_rate_and_may_begin_again() {
    let mut simulation = Simulation::new(2);
    for (round, value) in (1..).zip([9_000.0, 9_016.0, 9_032.0, 3.0, 19.0]) {
        simulation.round(|_| {
            Ok(Reading {
                value,
                is_counter: true,
                at_ms: round * PERIOD_MS,
            })
        });
        let mean = if round == 1 { "unknown" } else { "8" };
        assert!(
            simulation
                .text()
                .starts_with(&format!("2 replicas: jobs is {mean},")),
            "{}",
            simulation.text()
        );
    }
}

#[test]
fn up_and_a_new_leader_keep_the_number() {
    let mut simulation = Simulation::new(2);
    simulation.run(50, |second| if second < 4.0 { 90.0 } else { 0.0 });
    simulation.follower = Follower::default();
    simulation.run(50, |_| 0.0);
    simulation.bench.up(service(2, 20)).unwrap();
    assert_eq!(simulation.replicas(), 9);
    simulation.bench.up(service(2, 4)).unwrap();
    assert_eq!(simulation.replicas(), 4);
    let scale = |replicas| ChangeKind::Scale {
        replicas: [(key("web"), replicas)].into(),
    };
    assert!(simulation.bench.apply(scale(5)).is_err());
    simulation.bench.apply(scale(0)).unwrap();
    assert_eq!(Watched::all(&simulation.bench.state), []);
}

#[test]
fn lower_values_get_more_but_no_replica_starves() {
    for (values, expect) in [
        ([5.0, 5.0, 5.0], [32, 32, 32]),
        ([0.0, 0.0, 0.0], [32, 32, 32]),
        ([1.0, 2.0, 4.0], [32, 7, 1]),
        ([0.0, 0.0, 9.0], [32, 32, 1]),
    ] {
        let mut simulation = Simulation::new(3);
        (0..100).for_each(|_| simulation.round(|index| gauge(values[index])));
        assert_eq!(simulation.weights(), expect, "{values:?}");
        (0..3).for_each(|_| simulation.round(|_| Err("refused".to_owned())));
        assert_eq!(simulation.weights(), [0_u8; 0]);
    }
}

#[test]
fn a_slow_replica_gets_what_it_can_do() {
    // Three queues share 60 requests per second. Equal shares would overload the last.
    let (mut simulation, speeds) = (Simulation::new(3), [50.0, 50.0, 10.0]);
    let mut weights = vec![1.0; 3];
    for round in 0..100 {
        let busy =
            |index: usize| 60.0 * weights[index] / weights.iter().sum::<f64>() / speeds[index];
        assert!(
            round < 5 || (0..3).all(|index| busy(index) < 0.9),
            "round {round}: {weights:?}"
        );
        simulation.round(|index| gauge((busy(index) / (1.0 - busy(index)).max(0.0)).min(20.0)));
        weights = simulation.weights().into_iter().map(f64::from).collect();
    }
}
