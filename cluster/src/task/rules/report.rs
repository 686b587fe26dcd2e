//! Applies reports of agents, and the gain or loss of nodes.

use std::collections::{BTreeMap, BTreeSet};

use crate::apply::{Step, check_version, conflict};
use crate::{
    Lease, NetworkName, Node, NodeDescription, NodeId, NodeState, Refusal, RemovedResources, Store,
    TaskId, TaskStatus, Timestamp, Version, limits,
};

impl Step<'_> {
    pub(crate) fn put_node(
        &mut self,
        id: NodeId,
        description: NodeDescription,
    ) -> Result<(), Refusal> {
        let old = self.state.nodes.get(&id);
        if old.is_none() && self.state.cluster.is_some() {
            return Err(conflict(format!(
                "node {id} does not belong to this cluster"
            )));
        }
        let new = Node {
            id,
            description,
            state: NodeState::Ready,
            lease: old
                .map(|old| old.lease)
                .filter(|lease| *lease != Lease::Expired)
                .unwrap_or_default(),
            member: old.map(|old| old.member.clone()).unwrap_or_default(),
            version: self.version,
        };
        if old
            .is_some_and(|old| old.description == new.description && old.state == NodeState::Ready)
        {
            return Ok(());
        }
        let former = old.and_then(|old| old.description.control);
        let has_moved = former.is_some() && former != new.description.control;
        if has_moved {
            self.record_move(id);
        }
        self.record_return(id);
        self.state.nodes.insert(id, new);
        self.touch_node(id);
        self.touch_tasks_on(id);
        Ok(())
    }

    pub(crate) fn put_store(&mut self, id: NodeId, store: Store) -> Result<(), Refusal> {
        if !self.state.nodes.contains_key(&id) {
            return Err(Refusal::NotFound {
                object: format!("node {id}"),
            });
        }
        let old = self.state.stores.get(&id).cloned().unwrap_or_default();
        if old == store {
            return Ok(());
        }
        if old.is_full != store.is_full {
            self.touch_node(id);
            self.touch_tasks_on(id);
        }
        match crate::is_default(&store) {
            true => self.state.stores.remove(&id),
            false => self.state.stores.insert(id, store),
        };
        // Tasks may wait for the processor of their image.
        self.state.touched.capacity_freed = true;
        self.events.insert(crate::Event::Store(id));
        Ok(())
    }

    pub(crate) fn node_down(&mut self, id: NodeId, version: Version) -> Result<(), Refusal> {
        let node = self.node(id)?;
        check_version(|| format!("node {id}"), version, node.version)?;
        if !node.state.is_down() {
            let lease = node.lease;
            self.set_liveness(id, NodeState::Down { since: self.at }, lease)?;
        }
        Ok(())
    }

    pub(crate) fn touch_tasks_on(&mut self, node: NodeId) {
        let services: BTreeSet<_> = self
            .state
            .tasks_on(node)
            .map(|task| task.service.clone())
            .collect();
        services
            .iter()
            .for_each(|service| self.touch_related(service));
        let tasks = self.state.tasks_on(node);
        for (stack, id) in Vec::from_iter(tasks.map(|task| (task.service.stack.clone(), task.id))) {
            self.touch_waiters(&stack, id);
        }
        let networks = self
            .state
            .networks
            .iter()
            .filter(|(_, network)| network.nodes.contains(&node));
        self.state
            .touched
            .networks
            .extend(networks.map(|(name, _)| name.clone()));
    }

    pub(crate) fn report(
        &mut self,
        node: NodeId,
        statuses: Vec<(TaskId, TaskStatus)>,
        ended: &RemovedResources,
    ) -> Result<(), Refusal> {
        if !self.state.nodes.contains_key(&node) {
            return Err(Refusal::NotFound {
                object: format!("node {node}"),
            });
        }
        let is_foreign = |id: &TaskId| {
            self.state
                .tasks
                .get(id)
                .is_some_and(|task| task.node != node)
        };
        if let Some((id, _)) = statuses.iter().find(|(id, _)| is_foreign(id)) {
            return Err(conflict(format!(
                "node {node} reported task {id}, which belongs to another node"
            )));
        }
        let mut downtimes = BTreeMap::new();
        for (id, status) in statuses {
            if let Some(since) = self.store_status(id, status) {
                let stack = self.state.tasks[&id].service.stack.clone();
                let earliest = downtimes.entry(stack).or_insert(since);
                *earliest = since.min(*earliest);
            }
        }
        for (stack, since) in downtimes {
            self.excuse_faults(&stack, since);
        }
        for id in &ended.listening {
            self.confirm_listener(*id, node);
        }
        for shared in ended.shared.iter().take(limits::REPORTED_VOLUMES) {
            self.record_shared(node, shared);
        }
        for network in &ended.networks {
            self.remove_network_from_node(node, network);
        }
        // These come before the removals, which may be newer.
        for (name, id) in ended.volume_ids.iter().take(limits::REPORTED_VOLUMES) {
            self.record_volume_id(name, node, id);
        }
        for volume in &ended.volumes {
            self.remove_volume_data(node, volume);
        }
        for found in ended.found.iter().take(limits::REPORTED_VOLUMES) {
            let is_new = !self.state.volumes.contains_key(&found.name);
            self.add_found(node, found);
            if is_new && self.is_newcomer(node) {
                self.change_volume(&found.name, |volume| {
                    volume.tracking.is_foreign = volume.tracking.is_undeclared
                });
            }
        }
        Ok(())
    }

    /// Returns whether the unknown volumes of a node are from before its join. After a restore of the state, they may be
    /// the cluster's own.
    fn is_newcomer(&self, node: NodeId) -> bool {
        let joined_at = self.state.nodes[&node].member.joined_at;
        let restored_at = self.state.managers().and_then(|managers| managers.moved_at);
        self.state.nodes.len() > 1
            && self.at.ms_since(joined_at) < limits::FIRST_REPORT_MS
            && restored_at.is_none_or(|at| at < joined_at)
    }

    /// Stores a task's status. Late reports have no effect, because a status only moves forward. Reports about
    /// deleted tasks are ignored. Returns the start of a new downtime.
    fn store_status(&mut self, id: TaskId, mut status: TaskStatus) -> Option<Timestamp> {
        let task = self.state.tasks.get_mut(&id)?;
        let generation =
            |status: &TaskStatus| status.container.as_ref().map_or(0, |c| c.generation);
        // After a machine was reset to a disk snapshot, a node may lack the container and be unable to create it again.
        let has_lost_container =
            task.is_wanted() && status.problem.is_some() && status.at > task.status.at;
        let is_late = status.phase < task.status.phase
            || (status.phase == task.status.phase
                && generation(&status) < generation(&task.status)
                && !has_lost_container);
        status.shorten();
        if is_late || task.status == status {
            return None;
        }
        let old = std::mem::replace(&mut task.status, status);
        let downtime = self.observe(id, old.container.as_ref());
        let task = &self.state.tasks[&id];
        let is_resting = self.state.replica(task).present() == crate::health::Condition::Resting;
        let task = self.state.tasks.get_mut(&id)?;
        if task.ready_at.is_none() && (task.is_ready_or_completed() || is_resting) {
            task.ready_at = Some(self.at);
        }
        task.version = self.version;
        let (service, node) = (task.service.clone(), task.node);
        self.touch_task(id, &service, node);
        self.pin_image(&service);
        self.add_anonymous(id);
        let started_at = |status: &TaskStatus| status.container.as_ref()?.started_at;
        if started_at(&old) != started_at(&self.state.tasks[&id].status) {
            self.remember_nodes_of(id);
        }
        if self.state.tasks[&id].status.phase == crate::Phase::Removed {
            self.state.touched.capacity_freed = true;
            self.restart_dependents_once(&service);
        }
        self.expire_consent(&service);
        self.expire_skipped_dependencies(&service);
        self.end_one_off(&service);
        self.release_ports(id);
        downtime
    }

    /// See [`crate::State::pin_first_image`]. The service keeps its version, because no decision depends on the id.
    pub(crate) fn pin_image(&mut self, key: &crate::ServiceKey) {
        if self.state.pin_first_image(key) {
            self.events.insert(crate::Event::Service(key.clone()));
            self.touch_stack(&key.stack);
        }
    }

    /// Records that a node has removed a network, unless it was assigned a new task in it since.
    fn remove_network_from_node(&mut self, node: NodeId, name: &NetworkName) {
        let used = self
            .state
            .tasks_on(node)
            .filter(|task| task.holds_slot())
            .flat_map(|task| &task.endpoints)
            .any(|endpoint| endpoint.network == *name);
        let Some(network) = self.state.networks.get_mut(name).filter(|_| !used) else {
            return;
        };
        if network.nodes.remove(&node) {
            network.version = self.version;
            self.state.touched.nodes.insert(node);
            self.touch_bridges(name);
        }
    }
}

impl TaskStatus {
    /// Removes the PID and the results of health checks, which only the leader keeps, and returns them.
    pub fn take_details(&mut self) -> Option<(Option<u32>, Vec<crate::CheckResult>)> {
        self.shorten();
        let container = self.container.as_mut()?;
        // With the default timing, this is the only sign of a failure within the watch period.
        let failed = Vec::from_iter(container.failed_check().cloned());
        let checks = std::mem::replace(&mut container.checks, failed);
        Some((container.pid.take(), checks))
    }

    /// Cuts texts that come from containers to their limit.
    pub fn shorten(&mut self) {
        self.volumes.truncate(limits::REPORTED_VOLUMES);
        self.exposed.truncate(limits::PORTS);
        self.networks.truncate(limits::NETWORKS);
        let refused = self
            .docker_api
            .iter_mut()
            .flat_map(|used| &mut used.refused);
        refused.chain(&mut self.exposed).for_each(cut);
        if let Some(database) = self.data.as_mut().and_then(|facts| facts.database.as_mut()) {
            cut(&mut database.mount);
            cut(&mut database.inner);
        }
        // The limit applies to all warnings together.
        let mut warnings = Option::<String>::from(std::mem::take(&mut self.warnings));
        warnings.iter_mut().for_each(cut);
        self.warnings = warnings.into();
        if let Some(problem) = &mut self.problem {
            cut(&mut problem.message);
        }
        if let Some(container) = &mut self.container {
            if let crate::Health::Unhealthy { output, .. } = &mut container.health {
                cut(output);
            }
            container
                .checks
                .iter_mut()
                .for_each(|check| cut(&mut check.output));
            if let Some(error) = container.exit.as_mut().and_then(|exit| exit.error.as_mut()) {
                cut(error);
            }
        }
    }
}

impl Store {
    /// Cuts a report to its limits.
    pub fn shorten(&mut self) {
        self.shorten_images();
        let disks = std::mem::take(&mut self.full_data_disks).into_iter();
        let disks = disks.filter(|path| path.len() <= limits::REPORTED_TEXT);
        self.full_data_disks = disks.take(limits::REPORTED_VOLUMES).collect();
        self.boot_command.iter_mut().for_each(cut);

        let largest = std::mem::take(&mut self.largest).into_iter();
        let largest = largest.filter(|(name, _)| name.len() <= limits::REPORTED_TEXT);
        self.largest = largest.take(limits::REPORTED_USERS).collect();
        self.oom_kills.truncate(limits::REPORTED_USERS);
        self.log_losses.truncate(limits::REPORTED_USERS);
        self.log_losses.retain_mut(|loss| {
            cut(&mut loss.reason);
            loss.service.to_string().len() <= limits::REPORTED_TEXT
        });
        match &mut self.network_fault {
            Some(crate::NetworkFault::Broken { cause }) => cut(cause),
            Some(crate::NetworkFault::Firewall { name, command }) => {
                cut(name);
                cut(command);
            }
            None => {}
        }
    }

    fn shorten_images(&mut self) {
        let images = std::mem::take(&mut self.images).into_iter();
        let images = images.filter(|(image, _)| image.len() <= limits::REPORTED_TEXT);
        self.images = images.take(limits::REPORTED_IMAGES).collect();
        for presence in self.images.values_mut() {
            match presence {
                crate::Presence::Absent => {}
                crate::Presence::Failed(reason) => cut(reason),
                crate::Presence::Present {
                    architecture,
                    digest,
                } => digest.iter_mut().chain([architecture]).for_each(cut),
            }
        }
    }
}

fn cut(text: &mut String) {
    text.truncate(text.floor_char_boundary(limits::REPORTED_TEXT));
}
