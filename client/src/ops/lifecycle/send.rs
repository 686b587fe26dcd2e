//! Sends an action to the stack that stores each container. Those that Docker Compose created are in the standalone one.

use std::collections::BTreeSet;

use cluster::{RunAction, StackName};

use super::Target;
use crate::failure::Outcome;
use crate::ops::scope;

impl Target {
    /// Applies an action to whole services and to single replicas, and waits until the view shows that.
    pub(super) async fn send(
        &mut self,
        mut services: Vec<String>,
        mut replicas: BTreeSet<(String, u32)>,
        action: &RunAction,
    ) -> Outcome {
        let containers = self.watch.compose_containers();
        let mut handles = Vec::new();
        for container in containers.iter().filter(|found| !found.view.removing) {
            let replica = (container.service().to_owned(), container.slot());
            if services.contains(&replica.0) || replicas.contains(&replica) {
                handles.push(container.handle.clone());
                if matches!(action, RunAction::Remove(_)) {
                    let volumes = container.view.spec.volumes.values().cloned();
                    self.released_volumes.extend(volumes);
                }
            }
        }
        // Of a service that has such containers, the stack itself may store some replicas, or none.
        for name in BTreeSet::from_iter(containers.iter().map(|found| found.service())) {
            let stored = self.watch.stored().and_then(|view| view.services.get(name));
            let slots = stored.map(scope::slots).unwrap_or_default();
            replicas.retain(|(service, slot)| service != name || slots.contains(slot));
            if services.iter().any(|service| service == name) {
                services.retain(|service| service != name);
                replicas.extend(slots.into_iter().map(|slot| (name.to_owned(), slot)));
            }
        }
        let client = &mut self.client;
        let mut version = 0;
        if !handles.is_empty() {
            let standalone = StackName::standalone().0;
            version = client.set_run(&standalone, &handles, action).await?;
        }
        if !services.is_empty() {
            version = client.set_run(&self.stack.name, &services, action).await?;
        }
        if !replicas.is_empty() {
            let sent = client.set_replica_run(&self.stack.name, &replicas, action);
            version = sent.await?;
        }
        self.watch.wait_for_version(version).await
    }
}
