//! Moves processes out of the systemd unit that has started them.
//!
//! When a login or a service ends, systemd stops all processes in its cgroup, and waits for them.

use std::path::Path;
use std::{fs, io};

use host_ops::abilities::Abilities;

use super::Cgroup;

/// The cgroup of all shims, and of engines that commands have started. It stays until the next boot, because its last
/// process cannot remove it.
const BACKGROUND: &str = "/orc-background";

/// Lets a process outlive its login or service. Does nothing on a host without systemd.
pub fn leave_unit(pid: u32, abilities: &Abilities) {
    if Path::new("/run/systemd/system").is_dir()
        && let Err(error) = move_to_background(pid, abilities)
    {
        tracing::warn!("cannot move process {pid} out of its systemd unit: {error}");
    }
}

fn move_to_background(pid: u32, abilities: &Abilities) -> io::Result<()> {
    let background = Cgroup::within(abilities, BACKGROUND)?;
    // Each line is `ID:CONTROLLERS:PATH`, see cgroups(7).
    let memberships = fs::read_to_string(format!("/proc/{pid}/cgroup"))?;
    for line in memberships.lines().filter(|line| line.contains(".slice/")) {
        let controller = line.split([':', ',']).nth(1).unwrap_or_default();
        let hierarchy = background
            .hierarchies
            .iter()
            .find(|hierarchy| match controller {
                "" => hierarchy.controllers.is_empty(),
                name => hierarchy.controllers.iter().any(|own| own == name),
            });
        if let Some(hierarchy) = hierarchy {
            fs::create_dir_all(&hierarchy.directory)?;
            fs::write(hierarchy.directory.join("cgroup.procs"), pid.to_string())?;
        }
    }
    Ok(())
}
