//! Reconciles everything that was touched, then reports to the manager and sets the timer.

use std::collections::BTreeSet;

use cluster::{NetworkName, Problem, TaskId, TaskStatus, Timestamp};

use super::action::{Action, ActionId, Output, Report};
use super::endpoints::{self, LocalStatus};
use super::shared::{Operation, Step};
use super::task::{Container, LocalTask};
use super::translate::network_spec;
use super::{AgentCore, Key, Owner};

impl AgentCore {
    pub(super) fn reconcile(&mut self, now: Timestamp, outputs: &mut Vec<Output>) {
        loop {
            if let Some(id) = self.touched.tasks.pop_first() {
                self.reconcile_task(id, now, outputs);
            } else if let Some(name) = self.touched.networks.pop_first() {
                self.reconcile_network(&name, now, outputs);
            } else if let Some(name) = self.touched.volumes.pop_first() {
                self.reconcile_volume(&name, now, outputs);
            } else if let Some(plan) = self.endpoint_sync.take_routes() {
                outputs.push(Output::Routes(plan));
            } else if self.assigned.is_some()
                && self.adopting.is_empty()
                && self.endpoint_sync.is_due()
            {
                self.sync_endpoints(outputs);
            } else if !self.advance_shutdown() {
                break;
            }
        }
        self.send_report(now, outputs);
        self.timers
            .set(&Key::Endpoints, self.endpoint_sync.retry_at());
        let first = self.timers.first();
        if first != self.next_wake {
            self.next_wake = first;
            outputs.extend(first.map(Output::WakeAt));
        }
    }

    pub(super) fn begin(
        &mut self,
        owner: Owner,
        action: Action,
        outputs: &mut Vec<Output>,
    ) -> ActionId {
        self.actions += 1;
        let id = ActionId(self.actions);
        self.owners.insert(id, owner);
        outputs.push(Output::Do(id, action));
        id
    }

    fn reconcile_task(&mut self, id: TaskId, now: Timestamp, outputs: &mut Vec<Output>) {
        // The task leaves the map meanwhile, because its context borrows everything else.
        let Some(mut local) = self.tasks.remove(&id) else {
            return;
        };
        let context = self.context(&local);
        if let Some((step, action)) = local.next(&context, now) {
            match &action {
                Action::ServeDns { .. } => {
                    let task = local.task.as_ref().zip(self.assigned.as_ref());
                    let view =
                        task.map(|(task, assigned)| endpoints::dns_view(task, &assigned.networks));
                    outputs.push(Output::View(id, view));
                }
                Action::RemoveNetns(_) => outputs.push(Output::View(id, None)),
                _ => {}
            }
            let action_id = self.begin(Owner::Lane(id), action, outputs);
            local.begin(action_id, step);
        }
        if local.needs_watch() {
            let action = match local.origin.as_ref().map(|origin| &origin.service) {
                Some(service) if service.is_proxy() => Action::WatchProxy(id),
                Some(service) if service.stack.is_dashboard() => Action::WatchDashboard(id),
                _ => Action::Watch(id),
            };
            local.watch = Some(self.begin(Owner::Watch(id), action, outputs));
        }
        if let Some(action) = local.next_probe(now) {
            local.health.probe = Some((self.begin(Owner::Probe(id), action, outputs), now));
        }
        if let Some(action) = local.next_scan(self.assigned.as_ref(), now) {
            self.begin(Owner::Scan(id), action, outputs);
        }
        if let Some(action) = local.next_write_watch() {
            self.begin(Owner::WriteWatch(id), action, outputs);
        }
        self.timers.set(&Key::Task(id), local.lane.wake);
        self.note_endpoint_status(&local);
        self.note_endpoint_wait(&local);
        self.note_recovery(&local);
        self.note_sharing(&local);
        self.note_pre_start(&local);
        self.touched.reports.insert(id);
        if local.is_gone() {
            self.remove_user(id);
            self.release_volumes(&mut local);
            if local.task.is_none() {
                return;
            }
        }
        self.tasks.insert(id, local);
    }

    /// Updates names and ports if a task started, became ready, or stopped.
    fn note_endpoint_status(&mut self, local: &LocalTask) {
        let status = local.endpoint_status();
        let before = match status == LocalStatus::default() {
            true => self.local.remove(&local.id),
            false => self.local.insert(local.id, status),
        };
        if before.unwrap_or_default() != status {
            // The manager knows already that an adopted task runs.
            if status.running && !self.adopting.contains(&local.id) {
                self.held_reports
                    .insert(local.id, self.endpoint_sync.next());
            } else {
                self.held_reports.remove(&local.id);
            }
            match &local.task {
                Some(task) => self.endpoint_sync.request_update([&task.service]),
                None => self.endpoint_sync.request_full_update(),
            }
        }
        if !local.is_being_adopted(self.synced) && self.assigned.is_some() {
            self.adopting.remove(&local.id);
        }
    }

    /// Notes whether a task waits for an update of names and ports: a stopping task for the first one without it,
    /// a successor for the first one with its host ports.
    fn note_endpoint_wait(&mut self, local: &LocalTask) {
        let next = self.endpoint_sync.next();
        let needs_next = match (&local.stop, local.preparation.reservation_update) {
            (Some(stop), _) => Some(stop.waits_for(next)),
            (None, update) => update.map(|update| update >= next),
        };
        match needs_next {
            Some(needs_next) => {
                self.awaiting_endpoints.insert(local.id);
                // A task that must stop as soon as it runs was in no update yet, so nothing else causes the next.
                if needs_next {
                    self.endpoint_sync.request_update([]);
                }
            }
            None => drop(self.awaiting_endpoints.remove(&local.id)),
        }
    }

    /// Removes a task from the users of networks and volumes.
    fn remove_user(&mut self, id: TaskId) {
        for (name, network) in &mut self.networks {
            if network.remove_user(id) {
                self.touched.networks.insert(name.clone());
            }
        }
        for (name, volume) in &mut self.volumes {
            if volume.remove_user(id) {
                self.touched.volumes.insert(name.clone());
            }
        }
    }

    fn reconcile_network(&mut self, name: &NetworkName, now: Timestamp, outputs: &mut Vec<Output>) {
        let assigned = self
            .assigned
            .as_ref()
            .and_then(|assigned| assigned.networks.get(name));
        let is_assigned = assigned.is_some();
        let removing = match assigned {
            Some(network) => network.removing,
            None => self.synced,
        };
        let spec = assigned
            .filter(|network| !network.removing)
            .map(network_spec);
        let Some(shared) = self.networks.get_mut(name) else {
            return;
        };
        let step = shared.next(removing, spec.is_some(), now);
        let mut wake = None;
        match step {
            Step::Nothing => {}
            Step::Wait(at) => wake = Some(at),
            Step::Report => {
                if is_assigned {
                    self.removed.networks.push(name.clone());
                }
            }
            Step::Do(operation) => {
                let action = match (&spec, operation) {
                    (Some(spec), Operation::Create) => {
                        Action::EnsureNetwork(Box::new(spec.clone()))
                    }
                    _ => Action::RemoveNetwork(name.clone()),
                };
                self.begin(Owner::Network(name.clone(), spec), action, outputs);
            }
        }
        self.timers.set(&Key::Network(name.clone()), wake);
        let shared = self.networks.get(name);
        if !is_assigned && shared.is_some_and(|shared| shared.is_absent_and_unused()) {
            self.networks.remove(name);
            self.left_networks.remove(name);
        }
    }

    fn sync_endpoints(&mut self, outputs: &mut Vec<Output>) {
        let mut sync = std::mem::take(&mut self.endpoint_sync);
        let changes = self.with_view(|view| sync.update(view)).unwrap_or_default();
        self.endpoint_sync = sync;
        if self.endpoint_sync.is_first() {
            // No DNS server starts before the first names are known.
            self.touched.tasks.extend(self.tasks.keys());
        }
        let zones = changes.zones.into_iter();
        outputs.extend(zones.map(|(network, zone)| Output::Zone(network, zone)));
        match changes.balancer {
            Some(balancer) => {
                let action = Action::SetBalance(Box::new(balancer));
                self.begin(Owner::Endpoints, action, outputs);
            }
            None => self.touched.tasks.extend(&self.awaiting_endpoints),
        }
    }

    /// Wakes the tasks that waited for an update of names and ports, and notes port conflicts for reports.
    pub(super) fn endpoints_applied(&mut self) {
        self.touched.tasks.extend(&self.awaiting_endpoints);
        let problems = self
            .with_view(|view| self.endpoint_sync.problems(view))
            .unwrap_or_default();
        let before = std::mem::replace(&mut self.port_problems, problems);
        let Some(assigned) = &self.assigned else {
            return;
        };
        for service in before.keys().chain(self.port_problems.keys()) {
            let tasks = assigned
                .services
                .get(service)
                .into_iter()
                .flat_map(|service| service.tasks.keys());
            self.touched.reports.extend(tasks);
        }
    }

    /// Returns the conflict of a task's host ports.
    fn port_problem(&self, local: &LocalTask) -> Option<&Problem> {
        let task = local.task.as_ref()?;
        let conflict = self.port_problems.get(&task.service)?;
        conflict.affects(task).then_some(&conflict.problem)
    }

    /// Returns the current status of a task.
    pub(super) fn status_of(&self, local: &LocalTask) -> Option<TaskStatus> {
        local.status(self.port_problem(local), self.synced)
    }

    fn send_report(&mut self, now: Timestamp, outputs: &mut Vec<Output>) {
        // Stored assignments may be older than the manager's, so a comparison with them would report too much.
        if !self.synced {
            return;
        }
        let applied = self.endpoint_sync.applied();
        self.held_reports.retain(|_, update| *update > applied);
        let mut report = Report {
            ended: std::mem::take(&mut self.removed),
            ..Report::default()
        };
        let touched = std::mem::take(&mut self.touched.reports);
        let (held, due): (BTreeSet<TaskId>, BTreeSet<TaskId>) = touched
            .into_iter()
            .partition(|id| self.held_reports.contains_key(id));
        self.touched.reports = held;
        for id in due {
            let Some(local) = self.tasks.get(&id) else {
                continue;
            };
            if self.shutdown.is_some() && matches!(local.container, Container::Ended(_)) {
                continue;
            }
            let problem = self.port_problem(local).cloned();
            let Some(local) = self.tasks.get_mut(&id) else {
                continue;
            };
            if let Some(status) = local.report(problem.as_ref(), self.synced, now) {
                report.statuses.push((id, status));
            }
            let shared = local.data.shared.drain(..);
            report
                .ended
                .shared
                .extend(shared.map(|(path, directory)| (id, path, directory)));
            if local.health.listening.set_reported(true) {
                report.ended.listening.push(id);
            }
        }
        if !report.is_empty() {
            outputs.push(Output::Report(report));
        }
    }
}
