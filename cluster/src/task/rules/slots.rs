//! Applies decisions about the slots of a service: which nodes have one, and whose tasks must be replaced.

use std::collections::{BTreeMap, BTreeSet};

use super::decision::{find_service, find_task, service_mut};
use crate::apply::{Step, check_version, conflict};
use crate::view::host_port_slot;
use crate::{NodeId, Refusal, ServiceKey, TaskId, Version};

impl Step<'_> {
    pub(crate) fn assign_slots(
        &mut self,
        key: &ServiceKey,
        version: Version,
        nodes: &BTreeMap<u32, NodeId>,
        skipped: BTreeSet<u32>,
    ) -> Result<(), Refusal> {
        let service = find_service(self.state, key)?;
        check_version(|| format!("service {key}"), version, service.version)?;
        let unique: BTreeSet<&NodeId> = nodes.values().collect();
        if !service.spec.is_global() || unique.len() != nodes.len() {
            return Err(conflict(format!("{key} does not run once on each node")));
        }
        let Some(service) = service_mut(self.state, key) else {
            return Ok(());
        };
        for slot in service.slots.values_mut() {
            slot.node = None;
        }
        for (slot, node) in nodes {
            service.slots.entry(*slot).or_default().node = Some(*node);
        }
        service.replicas = nodes.keys().copied().max().unwrap_or(1);
        service.skipped = skipped;
        let last = service.replicas;
        service
            .host_ports
            .retain(|key, _| host_port_slot(key) <= last);
        self.state.touched.capacity_freed = true;
        self.touch_service(key);
        Ok(())
    }

    pub(crate) fn set_outdated(
        &mut self,
        id: TaskId,
        version: Version,
        outdated: bool,
    ) -> Result<(), Refusal> {
        let task = find_task(self.state, id, version)?;
        if task.outdated != outdated {
            task.outdated = outdated;
            self.mark_task_changed(id);
        }
        Ok(())
    }
}
