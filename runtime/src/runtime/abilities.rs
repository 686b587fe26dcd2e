//! Refuses limits that the engine's user cannot enforce. libcontainer would start the container without them.

use host_ops::abilities::Abilities;

use crate::config::{BlockIo, Resources};
use crate::error::{Error, Result};

pub(super) fn check_limits(limits: &Resources, abilities: &Abilities) -> Result<()> {
    let needed = [
        (
            "memory",
            limits
                .memory_bytes
                .or(limits.memory_reservation_bytes)
                .is_some(),
        ),
        ("cpu", limits.cpu_nanos.or(limits.cpu_shares).is_some()),
        ("cpuset", limits.cpuset.is_some()),
        ("pids", limits.pids.is_some_and(|most| most > 0)),
        ("io", limits.block_io != BlockIo::default()),
    ];
    for (controller, _) in needed.into_iter().filter(|(_, is_needed)| *is_needed) {
        abilities.check_cgroups(Some(controller)).map_err(|remedy| Error::Host {
            reason: format!("its limits need the cgroup controller `{controller}`, which this user lacks; {remedy}"),
        })?;
    }
    Ok(())
}
