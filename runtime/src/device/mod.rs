//! Devices of the host in containers: their nodes, and the rules for using them.

pub(crate) mod block;
pub(crate) mod catalog;
mod cdi;
pub(crate) mod gpus;

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::Path;

use crate::bundle::Failure;
use crate::config::{ContainerConfig, Device};
use crate::confine::caps;
use crate::limits;

/// The type of a device node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Block,
    Character,
}

/// Permissions for a device, as a combination of `BPF_DEVCG_ACC_*` in linux/bpf.h.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Access(pub(crate) u8);

impl Access {
    pub(crate) const MKNOD: Access = Access(1);
    pub(crate) const ALL: Access = Access(7);

    pub(crate) fn parse(text: &str) -> Option<Access> {
        let bit = |letter| match letter {
            'm' => Some(1),
            'r' => Some(2),
            'w' => Some(4),
            _ => None,
        };
        let bits = text
            .chars()
            .try_fold(0, |bits, letter| Some(bits | bit(letter)?))?;
        (bits != 0).then_some(Access(bits))
    }

    /// Returns the letters that the devices cgroup uses, for example `rwm`.
    pub(crate) fn letters(self) -> String {
        [('r', 2), ('w', 4), ('m', 1)]
            .into_iter()
            .filter(|(_, bit)| self.0 & bit != 0)
            .map(|(letter, _)| letter)
            .collect()
    }
}

/// Allows access to matching devices. `None` matches everything.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Rule {
    pub(crate) kind: Option<Kind>,
    pub(crate) major: Option<u32>,
    pub(crate) minor: Option<u32>,
    pub(crate) access: Access,
}

const TUN: Rule = crate::cgroup::device::character(10, Some(200));

/// A device node in a container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Node {
    pub(crate) path: String,
    /// The same device on the host.
    pub(crate) source: std::path::PathBuf,
    pub(crate) kind: Kind,
    pub(crate) major: u32,
    pub(crate) minor: u32,
    /// File permissions, as for chmod.
    pub(crate) mode: u32,
    pub(crate) uid: u32,
    pub(crate) gid: u32,
}

/// Everything that a container's devices add to its configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Devices {
    pub(crate) nodes: Vec<Node>,
    pub(crate) rules: Vec<Rule>,
    /// Whether the container may also create nodes for devices that no rule allows. It cannot open them.
    pub(crate) creates_any: bool,
    /// The `blockIO` section of the OCI configuration.
    pub(crate) block_io: serde_json::Value,
    /// Mounts of CDI devices, in OCI format. CDI devices also add the hooks, variables and groups below.
    pub(crate) mounts: Vec<serde_json::Value>,
    pub(crate) hooks: BTreeMap<String, Vec<serde_json::Value>>,
    pub(crate) env: Vec<(String, String)>,
    pub(crate) groups: Vec<u32>,
}

impl Devices {
    /// Resolves the devices of a container's configuration on this host.
    ///
    /// # Errors
    /// Fails if a path is neither a device nor a directory with devices, or if a rule is invalid.
    pub(crate) fn of(config: &ContainerConfig) -> Result<Devices, Failure> {
        let block_io = block::section(&config.resources.block_io)?;
        let mut all = Devices {
            block_io,
            ..Devices::default()
        };
        if config.privileged {
            add_host_devices(Path::new("/dev"), &mut all.nodes);
        }
        for device in &config.devices {
            all.add(device)?;
        }
        cdi::add(&config.device_names, &mut all)?;
        for rule in &config.device_rules {
            all.rules.push(parse_rule(rule).ok_or_else(|| {
                Failure::new(format!(
                    "invalid device rule `{rule}`: expected the form `c 1:3 rwm`"
                ))
            })?);
        }
        // VPN clients create `/dev/net/tun` themselves.
        all.rules
            .extend(caps::is_requested(config, caps::NET_ADMIN).then_some(TUN));
        let is_wildcard = |rule: &Rule| rule.major.is_none();
        all.creates_any =
            caps::is_requested(config, caps::MKNOD) || all.rules.iter().any(is_wildcard);
        remove_duplicates(&mut all.nodes);
        Ok(all)
    }

    /// Adds one device, or every device in a directory, as Docker does.
    fn add(&mut self, device: &Device) -> Result<(), Failure> {
        let Device {
            source,
            target,
            access,
        } = device;
        let parsed = Access::parse(access).ok_or_else(|| {
            Failure::new(format!(
                "device `{source}`: invalid permissions `{access}`: use `r`, `w` and `m`"
            ))
        })?;
        let before = self.nodes.len();
        let missing = |error| Failure::new(format!("device `{source}` on the host: {error}"));
        if fs::metadata(source).map_err(missing)?.is_dir() {
            add_devices_in(Path::new(source), target, &mut self.nodes);
        } else {
            self.nodes.extend(node(Path::new(source), target.clone()));
        }
        if self.nodes.len() == before {
            return Err(Failure::new(format!(
                "`{source}` on the host is not a device"
            )));
        }
        if self.nodes.len() > limits::DEVICES {
            return Err(Failure::new(format!(
                "a container cannot have more than {} devices",
                limits::DEVICES
            )));
        }
        let rule = |node: &Node| Rule {
            kind: Some(node.kind),
            major: Some(node.major),
            minor: Some(node.minor),
            access: parsed,
        };
        self.rules.extend(self.nodes[before..].iter().map(rule));
        Ok(())
    }
}

fn add_devices_in(directory: &Path, target: &str, nodes: &mut Vec<Node>) {
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        let Some(name) = entry
            .file_name()
            .to_str()
            .map(|name| format!("{target}/{name}"))
        else {
            continue;
        };
        match entry.file_type() {
            Ok(kind) if kind.is_dir() => add_devices_in(&entry.path(), &name, nodes),
            _ => nodes.extend(node(&entry.path(), name)),
        }
    }
}

/// Returns a node at `path` for the device at `source`, or `None` if `source` is not a device.
pub(crate) fn node(source: &Path, path: String) -> Option<Node> {
    let metadata = fs::metadata(source).ok()?;
    let kind = match metadata.file_type() {
        kind if kind.is_char_device() => Kind::Character,
        kind if kind.is_block_device() => Kind::Block,
        _ => return None,
    };
    Some(Node {
        path,
        source: source.to_owned(),
        kind,
        major: rustix::fs::major(metadata.rdev()),
        minor: rustix::fs::minor(metadata.rdev()),
        mode: metadata.mode() & 0o777,
        uid: metadata.uid(),
        gid: metadata.gid(),
    })
}

/// Returns the major and minor number of a block device on the host.
pub(crate) fn block_numbers(path: &Path) -> Option<(u32, u32)> {
    let found = node(path, String::new()).filter(|node| node.kind == Kind::Block)?;
    Some((found.major, found.minor))
}

/// Adds all device nodes below `directory`, for a privileged container. Skips those that every container has anyway,
/// and symbolic links, as Docker does.
fn add_host_devices(directory: &Path, nodes: &mut Vec<Node>) {
    const OWN: [&str; 8] = [
        "null", "zero", "full", "random", "urandom", "tty", "console", "ptmx",
    ];
    const OWN_DIRECTORIES: [&str; 3] = ["pts", "shm", "mqueue"];
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        let (Ok(kind), Ok(name)) = (entry.file_type(), entry.file_name().into_string()) else {
            continue;
        };
        let own: &[&str] = if kind.is_dir() {
            &OWN_DIRECTORIES
        } else {
            &OWN
        };
        if kind.is_symlink() || directory == Path::new("/dev") && own.contains(&name.as_str()) {
            continue;
        }
        match kind.is_dir() {
            true => add_host_devices(&entry.path(), nodes),
            false => nodes.extend(node(
                &entry.path(),
                format!("{}/{name}", directory.display()),
            )),
        }
    }
}

/// Keeps the last node for each path, so that a service can replace a default device.
fn remove_duplicates(nodes: &mut Vec<Node>) {
    let last: BTreeMap<String, usize> = nodes
        .iter()
        .enumerate()
        .map(|(index, node)| (node.path.clone(), index))
        .collect();
    let mut index = 0..;
    nodes.retain(|node| last.get(&node.path).copied() == index.next());
}

/// Parses a rule such as `c 1:3 rwm`. Numbers may be `*`, and `a` means both types. The format is that of the kernel's
/// cgroup-v1/devices.rst, which Docker also uses with cgroup v2.
fn parse_rule(text: &str) -> Option<Rule> {
    let mut words = text.split_whitespace();
    let (kind, numbers, access) = (words.next()?, words.next()?, words.next()?);
    if words.next().is_some() {
        return None;
    }
    let kind = match kind {
        "a" => None,
        "b" => Some(Kind::Block),
        "c" => Some(Kind::Character),
        _ => return None,
    };
    let number = |text: &str| {
        if text == "*" {
            Some(None)
        } else {
            text.parse().ok().map(Some)
        }
    };
    let (major, minor) = numbers.split_once(':')?;
    Some(Rule {
        kind,
        major: number(major)?,
        minor: number(minor)?,
        access: Access::parse(access)?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rules_are_parsed_in_the_kernels_format() {
        let check = |text: &str, expect: Option<&str>| {
            let rule = parse_rule(text);
            let got = rule.map(|r| {
                format!(
                    "{:?} {:?} {:?} {}",
                    r.kind,
                    r.major,
                    r.minor,
                    r.access.letters()
                )
            });
            assert_eq!(got.as_deref(), expect, "{text}");
        };
        check("c 1:3 mr", Some("Some(Character) Some(1) Some(3) rm"));
        check("b 8:* rwm", Some("Some(Block) Some(8) None rwm"));
        check("a *:* r", Some("None None None r"));
        for wrong in [
            "",
            "c",
            "c 1:3",
            "x 1:3 r",
            "c 1 r",
            "c 1:3 rx",
            "c 1:3 r w",
            "c -1:3 r",
            "c 1:3 ",
        ] {
            check(wrong, None);
        }
    }

    #[test]
    fn the_last_device_at_a_path_wins() {
        let device = |source: &str, target: &str| Device {
            source: source.into(),
            target: target.into(),
            access: "r".into(),
        };
        let devices = vec![
            device("/dev/null", "/dev/a"),
            device("/dev/zero", "/dev/b"),
            device("/dev/zero", "/dev/a"),
        ];
        let found = Devices::of(&ContainerConfig {
            devices,
            ..ContainerConfig::default()
        })
        .unwrap();
        let paths: Vec<_> = found
            .nodes
            .iter()
            .map(|node| (node.path.as_str(), node.minor))
            .collect();
        assert_eq!(paths, [("/dev/b", 5), ("/dev/a", 5)]);
        assert_eq!(found.rules.len(), 3);
    }

    #[test]
    fn devices_get_their_numbers_and_a_rule() {
        let of = |source: &str| {
            let device = Device {
                source: source.into(),
                target: "/dev/x".into(),
                access: "rw".into(),
            };
            Devices::of(&ContainerConfig {
                devices: vec![device],
                ..ContainerConfig::default()
            })
        };
        let found = of("/dev/null").unwrap();
        assert_eq!(
            (
                found.nodes[0].path.as_str(),
                found.nodes[0].major,
                found.nodes[0].minor
            ),
            ("/dev/x", 1, 3)
        );
        let access = Access(6);
        assert_eq!(
            found.rules,
            [Rule {
                kind: Some(Kind::Character),
                major: Some(1),
                minor: Some(3),
                access
            }]
        );
        assert!(
            of("/etc/passwd")
                .unwrap_err()
                .reason
                .contains("is not a device")
        );
        assert!(
            of("/dev/no-such")
                .unwrap_err()
                .reason
                .contains("No such file")
        );
    }
}
