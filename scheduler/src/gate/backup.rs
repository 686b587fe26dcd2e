//! Describes the wait for a backup with `before_update`.

use cluster::State;
use cluster::jobs::{Job, JobKey, Run};

use super::{Awaited, Blocker};

impl Blocker {
    pub(crate) fn backup(state: &State, job: &JobKey, has_failed: bool) -> Self {
        let name = &job.service.service;
        let failure = state
            .jobs
            .get(job)
            .filter(|_| has_failed)
            .and_then(Job::failure);
        let advice = |run: &Run| format!("{}; {}", run.detail, job.waiting_update_advice());
        Self {
            service: name.clone(),
            awaited: Awaited::Backup,
            is_stopped: false,
            detail: failure.map(advice).unwrap_or_default(),
            permanent: has_failed,
        }
    }
}
