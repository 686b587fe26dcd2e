//! Capabilities: their names, the default set, and the effect of `cap_add` and `cap_drop`.

use rustix::thread::CapabilitySet;
use units::CAPABILITIES;

/// Docker's default set. With NET_RAW a container can send any packet, but its interface drops those with a foreign
/// address. With MKNOD it can create device nodes, but its cgroup allows only those of devices that it may use.
const DEFAULT: [&str; 14] = [
    "AUDIT_WRITE",
    "CHOWN",
    "DAC_OVERRIDE",
    "FOWNER",
    "FSETID",
    "KILL",
    "MKNOD",
    "NET_BIND_SERVICE",
    "NET_RAW",
    "SETFCAP",
    "SETGID",
    "SETPCAP",
    "SETUID",
    "SYS_CHROOT",
];

pub(crate) const NET_ADMIN: Caps = Caps(1 << 12);
pub(crate) const SYS_ADMIN: Caps = Caps(1 << 21);
pub(crate) const MKNOD: Caps = Caps(1 << 27);

/// A set of capabilities, with one bit for each.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Caps(pub(crate) u64);

impl Caps {
    pub(crate) const fn all() -> Caps {
        Caps((1 << CAPABILITIES.len()) - 1)
    }

    fn default_set() -> Caps {
        Caps(
            DEFAULT
                .iter()
                .filter_map(|name| number(name))
                .fold(0, |bits, number| bits | 1 << number),
        )
    }

    pub(crate) fn contains(self, other: Caps) -> bool {
        self.0 & other.0 == other.0
    }

    pub(crate) fn and(self, other: Caps) -> Caps {
        Caps(self.0 & other.0)
    }

    pub(crate) fn minus(self, other: Caps) -> Caps {
        Caps(self.0 & !other.0)
    }

    pub(crate) fn set(self) -> CapabilitySet {
        CapabilitySet::from_bits_retain(self.0)
    }

    /// Returns the names without `CAP_`, in the kernel's order, and numbers for unknown capabilities.
    pub(crate) fn names(self) -> Vec<String> {
        (0..u64::BITS as usize)
            .filter(|bit| self.0 & (1 << bit) != 0)
            .map(|bit| {
                CAPABILITIES
                    .get(bit)
                    .map_or_else(|| bit.to_string(), |name| (*name).to_owned())
            })
            .collect()
    }
}

/// Returns the bounding set of a service. Handles `ALL` before single capabilities, as Docker does.
///
/// # Errors
/// Fails for the first entry that is not a capability.
pub(crate) fn resolve(privileged: bool, add: &[String], drop: &[String]) -> Result<Caps, String> {
    if privileged {
        return Ok(Caps::all());
    }
    let (add_all, added) = read(add)?;
    let (drop_all, dropped) = read(drop)?;
    let start = match (add_all, drop_all) {
        (true, _) => Caps::all(),
        (false, true) => Caps(0),
        (false, false) => Caps::default_set(),
    };
    // After `drop: [ALL]`, all additions remain. Otherwise, dropping a capability takes precedence over adding it.
    Ok(if drop_all {
        Caps(start.0 | added.0)
    } else {
        Caps(start.0 | added.0).minus(dropped)
    })
}

/// Returns whether a container has asked for a capability, and does not just have it by default.
pub(crate) fn is_requested(config: &crate::ContainerConfig, capability: Caps) -> bool {
    let added = read(&config.cap_add);
    config.privileged || added.is_ok_and(|(all, added)| all || added.contains(capability))
}

fn read(names: &[String]) -> Result<(bool, Caps), String> {
    let mut all = false;
    let mut caps = Caps(0);
    for name in names {
        let upper = name.to_ascii_uppercase();
        match upper.strip_prefix("CAP_").unwrap_or(&upper) {
            "ALL" => all = true,
            short => {
                let number =
                    number(short).ok_or_else(|| format!("`{name}` is not a capability"))?;
                caps.0 |= 1 << number;
            }
        }
    }
    Ok((all, caps))
}

fn number(name: &str) -> Option<usize> {
    CAPABILITIES.iter().position(|known| *known == name)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(add: &[&str], drop: &[&str], expect: Result<&[&str], &str>) {
        let own = |names: &[&str]| names.iter().map(|n| (*n).to_owned()).collect::<Vec<_>>();
        let got = resolve(false, &own(add), &own(drop)).map(Caps::names);
        assert_eq!(
            got,
            expect.map(own).map_err(str::to_owned),
            "add {add:?} drop {drop:?}"
        );
    }

    #[test]
    fn capabilities_are_added_to_and_dropped_from_the_default() {
        let default = [
            "CHOWN",
            "DAC_OVERRIDE",
            "FOWNER",
            "FSETID",
            "KILL",
            "SETGID",
            "SETUID",
            "SETPCAP",
            "NET_BIND_SERVICE",
            "NET_RAW",
            "SYS_CHROOT",
            "MKNOD",
            "AUDIT_WRITE",
            "SETFCAP",
        ];
        check(&[], &[], Ok(&default));
        check(&[], &["ALL"], Ok(&[]));
        check(&["NET_RAW"], &["all"], Ok(&["NET_RAW"]));
        check(
            &["cap_net_raw", "CHOWN"],
            &["CAP_ALL"],
            Ok(&["CHOWN", "NET_RAW"]),
        );
        check(
            &[],
            &["CHOWN", "KILL", "SETPCAP", "SETFCAP"],
            Ok(&[
                "DAC_OVERRIDE",
                "FOWNER",
                "FSETID",
                "SETGID",
                "SETUID",
                "NET_BIND_SERVICE",
                "NET_RAW",
                "SYS_CHROOT",
                "MKNOD",
                "AUDIT_WRITE",
            ]),
        );
        check(&["NET_RAWW"], &[], Err("`NET_RAWW` is not a capability"));
        assert_eq!(
            resolve(false, &["ALL".into()], &["SYS_ADMIN".into()])
                .unwrap()
                .names()
                .len(),
            40
        );
    }

    #[test]
    fn names_are_at_the_position_of_their_number() {
        assert_eq!(CapabilitySet::NET_ADMIN, NET_ADMIN.set());
        assert_eq!(CapabilitySet::SYS_ADMIN, SYS_ADMIN.set());
        assert_eq!(CapabilitySet::MKNOD, MKNOD.set());
        assert_eq!(
            CapabilitySet::CHECKPOINT_RESTORE.bits(),
            1 << (CAPABILITIES.len() - 1)
        );
    }
}
