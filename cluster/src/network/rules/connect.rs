//! Connects a container of a stack to another network, as `docker network connect` does.
//!
//! The connection changes only the container's task, and not the service's spec. It therefore ends when the container
//! is replaced, as in Docker.

use std::sync::Arc;

use crate::apply::{Step, conflict, conflict_with_hint};
use crate::stack::rules::standalone::add_interface;
use crate::task::rules::decision::service_mut;
use crate::{Attachment, NetworkName, Refusal, Service, ServiceKey, TaskId};

impl Step<'_> {
    /// Adds an interface to a task, or without `attachment` removes one that was added this way.
    pub(crate) fn connect_task(
        &mut self,
        id: TaskId,
        network: NetworkName,
        attachment: Option<Attachment>,
    ) -> Result<(), Refusal> {
        let task = self.state.tasks.get(&id);
        let task = task.filter(|task| task.is_wanted() && task.spec.standalone().is_none());
        let task = task.cloned().ok_or_else(|| Refusal::NotFound {
            object: format!("container {id}"),
        })?;
        let service = self.find_active_service(&task.service)?;
        let mut connections = service.connections.get(&id).cloned().unwrap_or_default();
        let name = task.container_name();
        let mut spec = (*task.spec).clone();
        // Interfaces are numbered by position, which must not change for those that exist.
        for (index, (joined, _)) in task.spec.networks_in_order().into_iter().enumerate() {
            if let Some(existing) = spec.networks.get_mut(joined) {
                existing.interface.get_or_insert(format!("eth{index}"));
            }
        }
        match attachment {
            Some(_) if spec.networks.contains_key(&network) => {
                return Err(conflict(format!(
                    "container `{name}` is in network `{network}` already"
                )));
            }
            Some(_) if !service.is_current(&task) || task.is_successor() => {
                return Err(conflict(format!("container `{name}` is being replaced")));
            }
            Some(attachment) => {
                if !self.state.networks.contains_key(&network) {
                    return Err(Refusal::NotFound {
                        object: format!("network `{network}`"),
                    });
                }
                self.check_joinable(&network)?;
                connections.insert(network.clone(), attachment.aliases.clone());
                add_interface(&mut spec, network, attachment);
            }
            None if connections.remove(&network).is_some() => _ = spec.networks.remove(&network),
            None if spec.networks.contains_key(&network) => {
                return Err(conflict_with_hint(
                    format!("the Compose file connects container `{name}` to network `{network}`"),
                    "change `networks` in the Compose file, and run `orc up`",
                ));
            }
            None => {
                return Err(conflict(format!(
                    "container `{name}` is not connected to network `{network}`"
                )));
            }
        }
        self.change_connections(&task.service, |service| {
            service.connections.insert(id, connections);
            service.connections.retain(|_, own| !own.is_empty());
        });
        self.update_interfaces(id, Arc::new(spec));
        Ok(())
    }

    /// Forgets the connections of a task that no longer exists.
    pub(crate) fn end_connections(&mut self, key: &ServiceKey, id: TaskId) {
        let service = self.state.service(key);
        if service.is_some_and(|service| service.connections.contains_key(&id)) {
            self.change_connections(key, |service| _ = service.connections.remove(&id));
        }
    }

    fn change_connections(&mut self, key: &ServiceKey, change: impl FnOnce(&mut Service)) {
        let Some(mut service) = self.state.service(key).cloned() else {
            return;
        };
        let changed_at = service.changed_at;
        let networks = service.networks().cloned();
        self.state.touched.networks.extend(networks);
        change(&mut service);
        self.store_service(key, service);
        // The time of a user's last change tells how long the service has been waiting.
        if let Some(service) = service_mut(self.state, key) {
            service.changed_at = changed_at;
        }
    }
}
