//! Asks all living nodes which of the devices, paths and runtimes they have that services need.

use std::collections::{BTreeMap, BTreeSet};

use cluster::{HostNeed, Notice, ServiceKey, State};

use super::Liveness;

/// The needs of all services that have any.
#[derive(Default)]
pub(super) struct Needs(BTreeMap<ServiceKey, BTreeSet<HostNeed>>);

impl Needs {
    pub(super) fn question(&self) -> Notice {
        Notice::Needs(self.0.values().flatten().cloned().collect())
    }
}

impl Liveness {
    /// Asks the nodes again if the needs of one of these services have changed.
    pub(in crate::core) fn ask_for_needs(&mut self, state: &State, touched: &BTreeSet<ServiceKey>) {
        let mut has_changed = false;
        for key in touched {
            let needs = state.service(key).map(|service| {
                let mut needs = service.spec.host_needs();
                needs.extend(state.parent_needs(&key.stack, &service.spec));
                // A service needs no emulator while one node, such as this one, is of its kind.
                needs.extend(scheduler::emulator_need(
                    &service.spec,
                    scheduler::PROCESSOR,
                ));
                needs.extend(
                    service
                        .spec
                        .counted_gpus()
                        .into_iter()
                        .flat_map(|(_, cards)| cards),
                );
                needs
            });
            let needs = needs.filter(|needs| !needs.is_empty());
            has_changed |= self.needs.0.remove(key) != needs;
            self.needs.0.extend(needs.map(|needs| (key.clone(), needs)));
        }
        if has_changed {
            let question = self.needs.question();
            let sessions = self.contacts.values().filter_map(|contact| contact.session);
            self.notices
                .extend(sessions.map(|session| (session, question.clone())));
        }
    }
}
