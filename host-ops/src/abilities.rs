//! The ids, cgroups and ports that the engine of this user can give to containers, and how to get more.
//!
//! The engine of an ordinary user runs in a user namespace, where [`Abilities::detect`] finds facts. Outside, it predicts them.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use rustix::fs::{Access, access, statfs};
use serde::{Deserialize, Serialize};

use crate::user_namespace::{Ids, Ranges};

const CGROUPS: &str = "/sys/fs/cgroup";
/// `CGROUP2_SUPER_MAGIC` of statfs(2).
const CGROUP_V2: u64 = 0x6367_7270;

/// The abilities of an engine. The default is those of root.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Abilities {
    /// The ids that containers can use; `None` means all.
    pub ids: Option<Ids>,
    pub cgroups: Cgroups,
    /// The lowest port that can be published.
    pub lowest_port: u16,
}

/// The cgroups that an engine may create.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Cgroups {
    #[default]
    Anywhere,
    /// Those below `top` in the hierarchy of version 2.
    Delegated {
        top: String,
        controllers: Vec<String>,
    },
    Unavailable,
}

impl Abilities {
    pub fn detect() -> Self {
        let ids = match rustix::process::geteuid().is_root() {
            true => Ids::of_process(),
            false => Some(Ranges::of_user().ids()),
        };
        if ids.is_none() {
            return Self::default();
        }
        let is_denied = std::net::UdpSocket::bind(("0.0.0.0", 1))
            .is_err_and(|error| error.kind() == ErrorKind::PermissionDenied);
        let lowest_port = read("/proc/sys/net/ipv4/ip_unprivileged_port_start");
        let top = own_delegation().or_else(cgroup_of_user_manager);
        Self {
            ids,
            cgroups: top.map_or(Cgroups::Unavailable, |top| Cgroups::Delegated {
                controllers: controllers_below(&top),
                top,
            }),
            lowest_port: lowest_port
                .trim()
                .parse()
                .ok()
                .filter(|_| is_denied)
                .unwrap_or(0),
        }
    }

    /// Returns whether the engine has all rights on the host.
    pub fn is_root(&self) -> bool {
        self.ids.is_none()
    }

    /// Returns where the engine keeps the cgroup that root has at `path`.
    pub fn cgroup(&self, path: &str) -> Option<String> {
        match &self.cgroups {
            Cgroups::Anywhere => Some(path.to_owned()),
            Cgroups::Delegated { top, .. } => Some(format!("{}{path}", top.trim_end_matches('/'))),
            Cgroups::Unavailable => None,
        }
    }

    /// Checks for a controller, or with `None` for cgroups at all. The error is the remedy.
    pub fn check_cgroups(&self, controller: Option<&str>) -> Result<(), String> {
        match (&self.cgroups, controller) {
            (Cgroups::Delegated { controllers, .. }, Some(name)) if !controllers.iter().any(|has| has == name) => Err(format!(
                "run `sudo systemctl edit user@.service`, add `Delegate={name}` below `[Service]`, and restart the machine"
            )),
            (Cgroups::Unavailable, _) if !has_cgroup_v2() => {
                Err("boot with `systemd.unified_cgroup_hierarchy=1`, or run orc with `sudo`".to_owned())
            }
            (Cgroups::Unavailable, _) => Err(
                "run `orc engine shutdown`, and start again in a login with `systemd --user`; or run orc with `sudo`".to_owned(),
            ),
            _ => Ok(()),
        }
    }

    /// Checks that a port can be published. The error is the remedy.
    pub fn check_port(&self, port: u16) -> Result<(), String> {
        match port == 0 || port >= self.lowest_port {
            true => Ok(()),
            false => Err(format!(
                "publish port {} or higher, or run `{}`",
                self.lowest_port,
                sysctl_command("net.ipv4.ip_unprivileged_port_start", port)
            )),
        }
    }
}

/// Returns a command that changes a kernel setting now and after each reboot. `sysctl` prints the setting in the format
/// of its configuration files.
pub(crate) fn sysctl_command(name: &str, value: u16) -> String {
    format!("sudo sh -c 'sysctl {name}={value} >>/etc/sysctl.d/90-orc.conf'")
}

/// Returns whether a new engine must get into the cgroup of `systemd --user` to have any. A login is outside of it.
pub fn needs_user_manager() -> bool {
    own_delegation().is_none() && cgroup_of_user_manager().is_some()
}

fn read(path: impl AsRef<Path>) -> String {
    fs::read_to_string(path).unwrap_or_default()
}

/// Returns whether this host uses only cgroup v2.
pub fn has_cgroup_v2() -> bool {
    statfs(CGROUPS).is_ok_and(|found| u64::try_from(found.f_type) == Ok(CGROUP_V2))
}

fn file_of(cgroup: &str, name: &str) -> PathBuf {
    Path::new(CGROUPS)
        .join(cgroup.trim_start_matches('/'))
        .join(name)
}

fn is_delegated(cgroup: &str) -> bool {
    let is_writable = |name| access(file_of(cgroup, name), Access::WRITE_OK).is_ok();
    has_cgroup_v2() && is_writable("") && is_writable("cgroup.procs")
}

/// Returns the highest cgroup around this process that it may change. Processes can move only within that one.
fn own_delegation() -> Option<String> {
    let memberships = read("/proc/self/cgroup");
    let own = memberships
        .lines()
        .find_map(|line| line.strip_prefix("0::"))?;
    let around = Path::new(own).ancestors().filter_map(Path::to_str);
    around
        .filter(|cgroup| is_delegated(cgroup))
        .last()
        .map(str::to_owned)
}

fn cgroup_of_user_manager() -> Option<String> {
    let uid = rustix::process::geteuid().as_raw();
    let cgroup = format!("/user.slice/user-{uid}.slice/user@{uid}.service");
    (uid != 0 && is_delegated(&cgroup)).then_some(cgroup)
}

fn controllers_below(cgroup: &str) -> Vec<String> {
    // A cgroup with processes cannot pass on further controllers.
    let list = match read(file_of(cgroup, "cgroup.procs")).is_empty() {
        true => "cgroup.controllers",
        false => "cgroup.subtree_control",
    };
    Vec::from_iter(
        read(file_of(cgroup, list))
            .split_whitespace()
            .map(str::to_owned),
    )
}
