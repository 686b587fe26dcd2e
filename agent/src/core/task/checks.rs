//! Health checks and hooks of a task.

use ::core::net::{IpAddr, Ipv4Addr};
use cluster::compose_spec::Hook;
use cluster::{Health, OnUnhealthy, PreStopReport, Task, Timestamp};
use runtime::ExecConfig;

use super::LocalTask;
use super::health::CheckKind;
use super::restart::Policy;
use super::stop::SIGKILL;
use crate::core::action::{
    Action, ActionId, CheckOutput, Failure, FailureKind, Outcome, ProbeRequest,
};

impl LocalTask {
    /// Returns the health check that is due, if there is one.
    pub(crate) fn next_probe(&mut self, now: Timestamp) -> Option<Action> {
        if !self.is_alive() || self.is_paused() || self.stop.is_some() {
            return None;
        }
        let monitor = self.health.monitor.as_mut()?;
        let check = monitor.begin(now);
        if let Some(due) = monitor.due() {
            self.wake_at(due);
        }
        let check = check?;
        Some(match check.kind {
            CheckKind::Run(args) => Action::RunCheck(
                self.id,
                Box::new(ExecConfig {
                    args,
                    timeout_ms: Some(check.timeout_ms),
                    ..ExecConfig::default()
                }),
            ),
            CheckKind::Probe(probe) => Action::Probe(
                self.id,
                Box::new(ProbeRequest {
                    address: self.address(),
                    probe,
                    timeout_ms: check.timeout_ms,
                }),
            ),
        })
    }

    /// Returns the address at which this node reaches the container.
    pub(crate) fn address(&self) -> IpAddr {
        let first = self.task.as_ref().and_then(|task| task.endpoints.first());
        let shared = self
            .join_state
            .as_ref()
            .and_then(|join_state| join_state.address);
        first
            .and_then(|endpoint| endpoint.addresses().each().next())
            .or(shared)
            .unwrap_or(IpAddr::V4(Ipv4Addr::LOCALHOST))
    }

    /// Returns the next `post_start` hook to run.
    pub(crate) fn next_hook(&self) -> Option<&Hook> {
        self.origin
            .as_ref()?
            .post_start
            .get(self.hooks.post_start_done)
    }

    pub(crate) fn post_start_ended(&mut self, result: &CheckOutput) {
        if result.code == 0 {
            self.hooks.post_start_done = self.hooks.post_start_done.saturating_add(1);
        } else {
            let output = result.output.trim();
            self.post_start_failed(format!("it exited with code {}: {output}", result.code));
        }
    }

    /// Skips the remaining hooks, because each may depend on the earlier ones.
    pub(crate) fn post_start_failed(&mut self, reason: String) {
        let command = self
            .next_hook()
            .and_then(|hook| hook.command.clone())
            .unwrap_or_default();
        self.hooks.post_start_failure = Some(format!(
            "`post_start` hook `{}`: {reason}",
            command.join(" ")
        ));
        self.hooks.post_start_done = usize::MAX;
    }

    /// Records the result of a `pre_stop` hook for the user. The stop continues in any case.
    pub(crate) fn pre_stop_ended(&mut self, result: Result<&CheckOutput, &Failure>) {
        let Some(stop) = &mut self.stop else {
            return;
        };
        let number = stop.hook_ended();
        let report = &mut self.hooks.pre_stop;
        if number == 1 {
            *report = PreStopReport::default();
        }
        match result {
            Ok(result) => {
                report.add_output(&result.output);
                // A hook that shuts down the main process is killed together with the container.
                let was_killed = result.code == 128 + SIGKILL;
                if result.timed_out {
                    report.add_timeout(number);
                } else if result.code != 0 && !was_killed {
                    report.add_failure(number, &format!("it exited with code {}", result.code));
                }
            }
            // The container has exited, or is exiting and has dropped the connection to its shim.
            Err(failure) if matches!(failure.kind, FailureKind::Gone | FailureKind::Transient) => {}
            Err(failure) => report.add_failure(number, &failure.message),
        }
    }

    /// Handles the result of a health check.
    pub(crate) fn probed(
        &mut self,
        id: ActionId,
        result: Result<Outcome, Failure>,
        now: Timestamp,
    ) {
        let Some((_, began)) = self.health.probe.take_if(|(probe, _)| *probe == id) else {
            return;
        };
        let Some(monitor) = &mut self.health.monitor else {
            return;
        };
        let result = match result {
            Ok(Outcome::Probed(result)) => result,
            Ok(other) => failed_probe(format!("unexpected outcome: {other:?}")),
            Err(failure) => failed_probe(failure.message),
        };
        monitor.record(&result, began, now);
        let unhealthy = matches!(monitor.state(), Health::Unhealthy { .. });
        let was_healthy = monitor.was_healthy();
        let is_database = self
            .origin
            .as_ref()
            .is_some_and(|origin| origin.database.is_some());
        let restarts = self.task.as_ref().is_some_and(|task| {
            let is_asked = match task.spec.on_unhealthy() {
                Ok(OnUnhealthy::Restart) => true,
                Ok(OnUnhealthy::Nothing) | Err(_) => false,
                // A check that has never passed may be wrong itself. A database that fails its checks is usually
                // overloaded, and a kill would add a recovery to its work.
                Ok(OnUnhealthy::Default) => was_healthy && !is_database && heals_by_default(task),
            };
            is_asked && Policy::of(&task.spec).ever_restarts()
        });
        self.health.is_restarting = unhealthy && restarts;
    }
}

/// Returns whether a task restarts when it is unhealthy, as in Swarm. In Docker Compose, `restart` only acts on exits.
fn heals_by_default(task: &Task) -> bool {
    let deploy = task.spec.compose.deploy.as_ref();
    deploy.is_some_and(|deploy| deploy.restart_policy.is_some()) || task.service.stack.is_system()
}

fn failed_probe(output: String) -> CheckOutput {
    CheckOutput {
        code: 1,
        timed_out: false,
        output,
    }
}
