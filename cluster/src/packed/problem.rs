//! The data that a task waits for, in the message of its [`crate::Problem`].
//!
//! `State::apply` acts on these texts, also on managers of 0.5, so their wording must not change.

use crate::{Place, Task, VolumeName};

/// Follows the place that has lost its data.
const LOSS: &str = "`, which was mounted on `";
/// The end of a task's problem if its node lacks a volume. `orc why` replaces it with the options.
pub const MISSING_VOLUME_ADVICE: &str = "; mount its disk, or see `orc why` for other options";

impl Place {
    /// Describes what has happened to the data in this place.
    #[must_use]
    pub fn describe_loss(&self, target: &str, what: &str) -> String {
        format!("`{self}{LOSS}{target}`, {what}")
    }
}

impl VolumeName {
    /// Returns the beginning of a task's problem if its node lacks the expected volume.
    #[must_use]
    pub fn missing_message(&self) -> String {
        format!("volume `{self}` is missing on its node")
    }
}

impl Task {
    /// Returns the place whose data the task waits for.
    #[must_use]
    pub fn lost_place(&self) -> Option<Place> {
        let message = &self.status.problem.as_ref()?.message;
        let (place, _) = message.strip_prefix('`')?.split_once(LOSS)?;
        Some(Place::parse(place))
    }

    /// Returns whether the task waits because its node lacks a volume.
    #[must_use]
    pub fn lacks_volume(&self, name: &VolumeName) -> bool {
        self.problem()
            .is_some_and(|problem| problem.message.contains(&name.missing_message()))
    }
}

/// Returns a task's problem without its advice to run `orc why`, if the problem is a missing volume.
#[must_use]
pub fn without_volume_advice(problem: &str) -> Option<String> {
    let (before, after) = problem.split_once(MISSING_VOLUME_ADVICE)?;
    Some([before, after].concat())
}
