//! Reports the status of a task.

use cluster::{
    CheckResult, ContainerState, ContainerStatus, Health, NetworkName, Phase, Problem, TaskStatus,
    Timestamp,
};

use super::health::Monitor;
use super::restart::RestartDecision;
use super::stop::Stop;
use super::{Container, Goal, LocalTask, NetnsState, Step};
use crate::core::shared::RetryState;

impl LocalTask {
    /// Returns the status if the manager does not have it yet. `conflict` is a host port of the
    /// service that is in use.
    pub(crate) fn report(
        &mut self,
        conflict: Option<&Problem>,
        synced: bool,
        now: Timestamp,
    ) -> Option<TaskStatus> {
        let status = self.status(conflict, synced, now)?;
        if status == self.reported {
            return None;
        }
        self.reported = TaskStatus { at: now, ..status };
        Some(self.reported.clone())
    }

    /// Returns the current status with the time of the last report, or `None` if the task is not assigned.
    pub(crate) fn status(
        &self,
        conflict: Option<&Problem>,
        synced: bool,
        now: Timestamp,
    ) -> Option<TaskStatus> {
        let generation = self.task.as_ref()?.generation;
        let problem = self
            .problem(now)
            .or_else(|| conflict.filter(|_| !self.is_gone()).cloned());
        Some(TaskStatus {
            phase: self.phase.max(self.reported.phase),
            at: self.reported.at,
            container: self.container_status(synced),
            // The generation shows which start the problem belongs to. Without a problem, a report
            // is not worthwhile.
            generation: if problem.is_some() {
                generation
            } else {
                self.reported.generation
            },
            is_pulling: self.is_pulling(),
            volumes: self.kept_volumes(),
            warning: self
                .warning
                .clone()
                .or_else(|| self.reported.warning.clone()),
            exposed: self
                .origin
                .as_ref()
                .map(|origin| origin.exposed.clone())
                .unwrap_or_default(),
            networks: self.joined_networks(),
            docker_api: self.docker_api.clone(),
            problem,
            stopped_generation: if self.is_fully_stopped(synced) {
                Some(generation)
            } else {
                self.reported.stopped_generation
            },
        })
    }

    /// Returns the networks of a standalone container. They change when its interfaces and names are ready.
    fn joined_networks(&self) -> Vec<NetworkName> {
        match self
            .task
            .as_ref()
            .filter(|task| task.spec.standalone().is_some())
        {
            Some(task)
                if matches!(self.netns, NetnsState::Served(_)) && !self.has_new_endpoints =>
            {
                crate::core::translate::networks(task)
            }
            _ => self.reported.networks.clone(),
        }
    }

    fn is_pulling(&self) -> bool {
        let lacks_image =
            self.image.is_none() && !self.retry.as_ref().is_some_and(|retry| retry.is_missing);
        // The end of a pull needs no report of its own while the preparation continues.
        let continues =
            self.reported.is_pulling && self.retry.is_none() && self.in_progress.is_some();
        self.phase == Phase::Preparing && (lacks_image || continues)
    }

    /// Returns whether the task should be stopped, and nothing runs or is about to start.
    fn is_fully_stopped(&self, synced: bool) -> bool {
        let starts = matches!(
            self.in_progress,
            Some((_, Step::Start | Step::PreStart | Step::StopPreStart))
        );
        let runs = matches!(self.container, Container::Running { .. });
        matches!(self.goal(synced), Goal::Stopped(_)) && !runs && !starts
    }

    fn problem(&self, now: Timestamp) -> Option<Problem> {
        let overdue = self.stop.as_ref().is_some_and(|stop| stop.is_overdue(now));
        let stuck = overdue.then(|| Problem {
            message: "killed, but a process is stuck in the kernel".to_owned(),
            retry_at: self.wake,
        });
        let hook = self.hook_failure.clone().map(|message| Problem {
            message,
            retry_at: None,
        });
        stuck
            .or_else(|| self.retry.as_ref().map(RetryState::problem))
            .or_else(|| self.blocked.clone())
            .or(hook)
    }

    fn container_status(&self, synced: bool) -> Option<ContainerStatus> {
        let origin = self.origin.as_ref()?;
        if self.container == Container::Absent {
            // The exit code remains visible while the container is being removed.
            return self.reported.container.clone();
        }
        let (pid, started_at) = match self.container {
            Container::Running { pid, started, .. } => (Some(pid), Some(started)),
            // The time of the last start remains visible after the exit.
            _ => (
                None,
                self.reported
                    .container
                    .as_ref()
                    .and_then(|container| container.started_at),
            ),
        };
        let before = self
            .reported
            .container
            .as_ref()
            .and_then(|container| container.exit.clone());
        let exit = match &self.container {
            Container::Ended(ended) => Some(ended.exit.clone()),
            _ => before,
        };
        let signal = self.signal.or(self
            .reported
            .container
            .as_ref()
            .and_then(|container| container.signal));
        Some(ContainerStatus {
            state: self.container_state(synced),
            generation: self.answered_generation(),
            pid,
            started_at,
            restarts: self.record.restarts,
            exit,
            signal,
            health: self
                .monitor
                .as_ref()
                .map_or(Health::None, |monitor| monitor.state().clone()),
            checks: self.checks(),
            image: origin.image.clone(),
        })
    }

    /// Returns the generation of the last start whose `post_start` hooks have finished. Dependents
    /// do not start before.
    fn answered_generation(&self) -> u64 {
        let running = matches!(self.container, Container::Running { .. });
        self.started_generation
            .saturating_sub(u64::from(running && self.next_hook().is_some()))
    }

    /// Returns the last health checks. Those of the previous run are kept until there are new ones.
    fn checks(&self) -> Vec<CheckResult> {
        let checks = self
            .monitor
            .as_ref()
            .map(Monitor::checks)
            .unwrap_or_default();
        match (checks, &self.reported.container) {
            ([], Some(before)) => before.checks.clone(),
            (checks, _) => checks.to_vec(),
        }
    }

    fn container_state(&self, synced: bool) -> ContainerState {
        match &self.container {
            Container::Absent | Container::Created => ContainerState::Created,
            Container::Running { .. } if self.stop.as_ref().is_some_and(Stop::is_final) => {
                ContainerState::Stopping
            }
            Container::Running { paused: true, .. } => ContainerState::Paused,
            Container::Running { .. } => ContainerState::Running,
            Container::Ended(ended) => match ended.decision {
                Some(RestartDecision::Again { at, .. }) if self.goal(synced) == Goal::Running => {
                    ContainerState::Restarting { at }
                }
                _ => ContainerState::Exited,
            },
        }
    }
}
