//! The problem of a task whose node lacks a volume.

use crate::{Task, VolumeName};

impl VolumeName {
    /// Returns the beginning of a task's problem if its node lacks the expected volume. The state recognizes this
    /// text, because a task's status is released and cannot gain a field. So it must stay the same in later releases.
    #[must_use]
    pub fn missing_message(&self) -> String {
        format!("volume `{self}` is missing on its node")
    }
}

impl Task {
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
    let (before, after) = problem.split_once(crate::MISSING_VOLUME_ADVICE)?;
    Some([before, after].concat())
}
