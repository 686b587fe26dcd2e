//! Turns the counters of two samples into the usage between them.

use std::collections::BTreeMap;

use crate::node::StatsReply;

impl StatsReply {
    /// Returns the processors and the bytes in use, added up for each group of tasks. `None` stands for the whole machine.
    pub fn usage_since<K: Ord>(
        &self,
        before: &Self,
        group: impl Fn(&str) -> Option<K>,
    ) -> BTreeMap<Option<K>, (f32, f32)> {
        let rate = |busy_ms: f32, (from, to): (u64, u64)| {
            if from < to {
                busy_ms / (to - from) as f32
            } else {
                0.0
            }
        };
        let busy_ms = self.machine_busy_ms.saturating_sub(before.machine_busy_ms) as f32;
        let machine = (
            rate(busy_ms, (before.at_ms, self.at_ms)),
            self.machine_used_bytes as f32,
        );
        let mut usage = BTreeMap::from([(None, machine)]);
        let earlier = BTreeMap::from_iter(before.tasks.iter().map(|own| (&own.task, own)));
        for (key, now) in self
            .tasks
            .iter()
            .filter_map(|own| Some((group(&own.task)?, own)))
        {
            // The counter of a container that has started meanwhile began at 0.
            let earlier = earlier
                .get(&now.task)
                .filter(|own| own.cpu_nanos <= now.cpu_nanos);
            let (from, nanos) = earlier.map_or((before.at_ms, 0), |own| (own.at_ms, own.cpu_nanos));
            let sum = usage.entry(Some(key)).or_default();
            sum.0 += rate((now.cpu_nanos - nanos) as f32 / 1e6, (from, now.at_ms));
            sum.1 += now.memory_bytes as f32;
        }
        usage
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::Usage;

    #[test]
    fn containers_that_continue_start_and_restart_add_up() {
        let sample = |at_ms, tasks: &[(&str, u64)]| StatsReply {
            at_ms,
            machine_busy_ms: 2 * at_ms,
            tasks: Vec::from_iter(tasks.iter().map(|(task, ms)| Usage {
                task: (*task).into(),
                at_ms,
                cpu_nanos: ms * 1_000_000,
                memory_bytes: 10,
                ..Usage::default()
            })),
            ..StatsReply::default()
        };
        let before = sample(1_000, &[("a1", 100), ("b1", 900)]);
        let now = sample(2_000, &[("a1", 600), ("a2", 250), ("b1", 125)]);
        let expect = [
            (None, (2.0, 0.0)),
            (Some('a'), (0.75, 20.0)),
            (Some('b'), (0.125, 10.0)),
        ];
        assert_eq!(
            now.usage_since(&before, |task| task.chars().next()),
            expect.into()
        );
    }
}
