//! Chooses host ports where the Compose file leaves the choice to the engine.

use std::collections::BTreeMap;

use cluster::Service;
use cluster::view::{PortChoice, PublishedPort, host_port_key, port_choice};

use crate::decide::Round;
use crate::limits::FREE_PORTS;
use crate::wait::WaitReason;

/// Chooses the host ports that a slot still needs. `allocated` holds those that its service got in
/// this round. The keys are those of [`Service::host_ports`].
pub(crate) fn choose(
    round: &mut Round<'_>,
    service: &Service,
    slot: u32,
    allocated: &BTreeMap<String, PublishedPort>,
) -> Result<BTreeMap<String, PublishedPort>, WaitReason> {
    let mut chosen: BTreeMap<String, PublishedPort> = BTreeMap::new();
    for (entry, port) in service.spec.compose.ports.iter().enumerate() {
        let (range, slot, what) = match port_choice(port) {
            PortChoice::Fixed(_) => continue,
            PortChoice::Any => (FREE_PORTS, 0, "host port".to_owned()),
            PortChoice::Range(from, to) => (from..=to, slot, format!("host port of {from}-{to}")),
        };
        let key = host_port_key(entry, slot);
        if service.host_ports.contains_key(&key) || allocated.contains_key(&key) {
            continue;
        }
        // The former version, which still runs, passes its ports on to the current one.
        let (former, current) = match service.former {
            Some(_) => (service.published_ports(), service.declared_ports()),
            None => Default::default(),
        };
        let of_slot = (slot > 0).then_some(slot);
        let mut candidates =
            range.filter_map(|host_port| PublishedPort::of(port, host_port, of_slot));
        let free = candidates.find(|candidate| {
            let collides = |other: &PublishedPort| other.collides_with(candidate);
            let is_inherited = former.iter().any(collides)
                && !current.iter().chain(allocated.values()).any(collides);
            (is_inherited || round.allocations.is_port_free(candidate))
                && !chosen.values().any(collides)
        });
        match free {
            Some(port) => {
                chosen.insert(key, port);
            }
            None => {
                return Err(WaitReason::transient(format!("waiting for a free {what}")));
            }
        }
    }
    Ok(chosen)
}
