//! The usage of a node or a replica over time. Pure.

use std::collections::VecDeque;

use crate::limits::{COARSE_MS, FINE_SAMPLES, PLOT_MS};

/// The processors and the bytes in use.
pub(crate) type Point = [f32; 2];

/// Samples, the oldest first: a time, the sum of some points, and their number.
#[derive(Default)]
pub(crate) struct Series(VecDeque<(u64, Point, f32)>);

fn plus(a: Point, b: Point) -> Point {
    [a[0] + b[0], a[1] + b[1]]
}

impl Series {
    /// Adds a sample, unless the series has a later one.
    pub(crate) fn add(&mut self, at_ms: u64, point: Point) {
        if self.0.back().is_none_or(|last| last.0 < at_ms) {
            self.0.push_back((at_ms, point, 1.0));
        }
        if let Some(old) = self.0.len().checked_sub(FINE_SAMPLES)
            && self.0[old + 1].0 - self.0[old].0 < COARSE_MS * 9 / 10
            && let Some((_, sum, count)) = self.0.remove(old + 1)
        {
            let own = &mut self.0[old];
            (own.1, own.2) = (plus(own.1, sum), own.2 + count);
        }
    }

    /// Drops the samples that no plot shows. Returns whether any are left.
    pub(crate) fn expire(&mut self, now_ms: u64) -> bool {
        self.0
            .drain(..self.0.partition_point(|own| own.0 + PLOT_MS.0 < now_ms));
        !self.0.is_empty()
    }

    pub(crate) fn first_ms(&self) -> Option<u64> {
        Some(self.0.front()?.0)
    }

    /// Returns the mean of the samples after `from` and up to `to`. Without any, a sample holds until the next one is due.
    pub(crate) fn mean(&self, from: u64, to: u64) -> Option<Point> {
        let [start, end] = [from, to].map(|at| self.0.partition_point(|own| own.0 <= at));
        let last = end.checked_sub(1)?;
        let period = (self.0[last].0 - self.0[last.saturating_sub(1)].0)
            .max(self.0.get(end).map_or(0, |next| next.0 - self.0[last].0));
        if start == end && to - self.0[last].0 > period.clamp(COARSE_MS / 5, COARSE_MS) * 3 / 2 {
            return None;
        }
        let samples = self.0.range(start.min(last)..end);
        let (sum, count) = samples.fold(([0.0; 2], 0.0), |(sum, count), own| {
            (plus(sum, own.1), count + own.2)
        });
        Some(sum.map(|value| value / count))
    }
}

/// Returns the sum of those means; `None` if no series has one.
pub(crate) fn total(all: &[&Series], from: u64, to: u64) -> Option<Point> {
    all.iter().filter_map(|own| own.mean(from, to)).reduce(plus)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_hour_stays_small_and_keeps_its_means_and_its_gaps() {
        let mut series = Series::default();
        for second in (2..=3_600)
            .step_by(2)
            .filter(|second| !(1_000..1_100).contains(second))
        {
            series.add(
                second * 1_000,
                [if second == 506 { 50.0 } else { 0.0 }, 7.0],
            );
        }
        assert!(series.0.len() < 500, "{}", series.0.len());
        assert_eq!(series.mean(450_000, 550_000), Some([1.0, 7.0]));
        assert_eq!(series.mean(203_000, 205_000), Some([0.0, 7.0]));
        assert_eq!(series.mean(1_030_000, 1_060_000), None);
        assert_eq!(series.mean(3_604_000, 3_606_000), None);
        assert!(series.expire(7_000_000) && series.first_ms() >= Some(3_400_000));
    }
}
