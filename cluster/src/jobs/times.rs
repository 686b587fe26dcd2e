//! Remembers which due times of a job are used up, whatever the clock does.
//!
//! A single "last time" would not do. A clock that was a year ahead for a minute would then stop the job for a year.

use serde::{Deserialize, Serialize};

use crate::Timestamp;
use crate::limits::{REPLACED_MS, USED_SPANS};

/// Spans of time, in their order and apart from each other. A time that is used up stays so.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct UsedTimes(Vec<(Timestamp, Timestamp)>);

impl UsedTimes {
    /// Returns the end of the span that holds a time.
    #[must_use]
    pub fn until(&self, time: Timestamp) -> Option<Timestamp> {
        let mut spans = self.0.iter();
        spans.find_map(|(first, last)| (*first..=*last).contains(&time).then_some(*last))
    }

    /// Returns whether a time lies before all that the job has seen.
    #[must_use]
    pub fn precedes(&self, time: Timestamp) -> bool {
        self.0.first().is_some_and(|(first, _)| time < *first)
    }

    /// Uses up a due time, and the hours before it. So a clock that is set back finds no missed time there.
    pub(crate) fn add(&mut self, due: Timestamp) {
        let spans = &mut self.0;
        spans.push((Timestamp(due.0.saturating_sub(REPLACED_MS)), due));
        spans.sort();
        let gap =
            |spans: &[(Timestamp, Timestamp)], at: usize| spans[at].0.ms_since(spans[at - 1].1);
        while let Some(at) = (1..spans.len()).min_by_key(|at| gap(spans, *at))
            && (gap(spans, at) == 0 || spans.len() > USED_SPANS)
        {
            let (_, last) = spans.remove(at);
            spans[at - 1].1 = last.max(spans[at - 1].1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn used_times_stay_used_and_a_visit_to_the_future_leaves_the_present_free() {
        let day = |number: u64| Timestamp(number * 86_400_000);
        let (mut used, days) = (UsedTimes::default(), (1..50).chain(400..450));
        days.clone().for_each(|number| used.add(day(number)));
        assert_eq!(used.0.len(), USED_SPANS);
        assert!(days.clone().all(|number| used.until(day(number)).is_some()));
        assert!((50..400).all(|number| used.until(day(number)).is_none()));
    }
}
