//! Checks that everything that waits has a reason (I10).

use std::collections::BTreeMap;

use cluster::view::Waits;
use cluster::{Gate, ServiceKey, State, Task, Version};

use super::Violation;

/// The number of checks in a row in which a slot may lack a reason, because the leader is still deciding.
const PATIENCE: u32 = 4;

/// The slots that wait without a reason, with the version of their service and the number of checks that found them.
#[derive(Default)]
pub(crate) struct Reasons(BTreeMap<(ServiceKey, Version, u32), u32>);

impl Reasons {
    /// Checks the slots that have no task, or only one that is prepared and may not start.
    pub(crate) fn check(&mut self, state: &State, waits: &Waits) -> Result<(), Violation> {
        let before = std::mem::take(&mut self.0);
        let is_held =
            |task: &Task| task.is_wanted() && task.gate == Gate::Held && task.is_prepared();
        for (key, service) in state.services() {
            for slot in service
                .started_slots()
                .filter(|slot| state.tasks_in_slot(&key, *slot).all(is_held))
            {
                if waits.of(&key).iter().any(|blocked| blocked.slot == slot) {
                    continue;
                }
                let place = (key.clone(), service.version, slot);
                let count = before.get(&place).map_or(1, |count| count + 1);
                if count > PATIENCE {
                    return Err(format!("{key}.{slot} waits without a reason"));
                }
                self.0.insert(place, count);
            }
        }
        Ok(())
    }
}
