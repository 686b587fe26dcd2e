//! The system clock is set while the manager runs.

use cluster::ClockOffset;

use super::*;

const HOUR_MS: i64 = 3_600_000;

impl Bench {
    /// Deploys a stack, and returns the stored time of that.
    fn deploy(&mut self, request: ApplyStack) -> Timestamp {
        let name = request.spec.name.clone();
        self.request(1, ChangeKind::ApplyStack(Box::new(request)));
        self.write_all();
        self.core.state().histories[&name].newest().unwrap().at
    }
}

#[test]
fn stored_times_follow_the_system_clock() {
    for hours in [3, -3] {
        let mut bench = Bench::new();
        bench.now = Timestamp(1 << 40);
        let offset = ClockOffset(hours * HOUR_MS);
        bench.step(Input::ClockSet(offset));
        let deployed_at = bench.deploy(apply_stack("shop", "x"));
        assert_eq!(deployed_at, offset.time_of_day(bench.now));
    }
}

#[test]
fn a_rollout_keeps_its_time_limit_when_the_clock_is_set() {
    let mut bench = Bench::new();
    let mut request = apply_stack("shop", "x");
    request.rollout = Some(Default::default());
    bench.deploy(request);
    bench.step(Input::ClockSet(ClockOffset(3 * HOUR_MS)));
    bench.write_all();
    assert!(bench.core.state().has_timed_rollout());
    assert_eq!(bench.core.time_of_day(bench.now), bench.now);

    bench.now = bench.now.plus_ms(HOUR_MS as u64);
    for _ in 0..2 {
        bench.step(Input::Wake);
        bench.write_all();
    }
    assert_eq!(bench.core.time_of_day(Timestamp(0)).0, 3 * HOUR_MS as u64);
}
