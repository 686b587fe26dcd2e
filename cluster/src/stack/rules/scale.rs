//! `orc scale`.

use std::collections::BTreeMap;

use crate::apply::Step;
use crate::{Refusal, RunState, Service, ServiceKey};

impl Step<'_> {
    pub(crate) fn scale(&mut self, replicas: &BTreeMap<ServiceKey, u32>) -> Result<(), Refusal> {
        for (key, replicas) in replicas {
            let service = self.find_active_service(key)?;
            super::conflict::check_replicas(key, &service.spec, *replicas)?;
            super::autoscale::check_range(key, &service.spec, *replicas)?;
            self.state.check_scale(key, *replicas)?;
        }
        let wanted = replicas.iter().filter(|(_, replicas)| **replicas > 0);
        self.check_ports_of_stopped(wanted.map(|(key, _)| key))?;
        for (key, replicas) in replicas {
            self.forget_rollback(key);
            let Some(old) = self.state.service(key).cloned() else {
                continue;
            };
            // As in Docker Compose, `scale` is an `up` of the service with another number of replicas, so it starts
            // stopped containers.
            let mut new = Service {
                replicas: if old.spec.is_global() {
                    old.replicas
                } else {
                    *replicas
                },
                run: RunState::Started,
                stopped_slots: BTreeMap::new(),
                has_migrated: false,
                ..old.clone()
            };
            self.detach_anonymous(key, &new, None);
            new.stopped_slots = self.keep_existing_slots(key, &mut new, false);
            if new != old {
                self.store_service(key, new);
            }
            self.settle_last_slots(key);
            self.request_start(key);
        }
        Ok(())
    }
}
