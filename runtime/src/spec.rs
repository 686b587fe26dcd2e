//! Creates a container's OCI configuration (`config.json`).
//!
//! With the built-in runtime, the process has no restrictions here, because [`crate::confine`] applies them as the
//! last step. `crun` and `runc` get everything from this file.

mod init;
pub(crate) mod mounts;
mod resources;
mod unprivileged;

use serde_json::{Value, json};

pub(crate) use init::args;

use crate::bundle::{Bundle, Kind};
use crate::config::{ContainerConfig, Seccomp};
use crate::confine::profile::Profile;
use crate::confine::{Process, seccomp};
use crate::device::Devices;
use crate::limits;
use resources::{device_nodes, resources};

/// Paths that could harm the host or reveal information about it. Combines the lists of Docker and Podman.
const MASKED: [&str; 14] = [
    "/proc/acpi",
    "/proc/asound",
    "/proc/interrupts",
    "/proc/kcore",
    "/proc/keys",
    "/proc/latency_stats",
    "/proc/sched_debug",
    "/proc/scsi",
    "/proc/timer_list",
    "/proc/timer_stats",
    "/sys/dev/block",
    "/sys/devices/virtual/powercap",
    "/sys/firmware",
    "/sys/fs/selinux",
];
const READ_ONLY: [&str; 5] = [
    "/proc/bus",
    "/proc/fs",
    "/proc/irq",
    "/proc/sys",
    "/proc/sysrq-trigger",
];

/// Returns the configuration. `external` means that another runtime than the built-in one applies the restrictions.
pub(crate) fn oci(bundle: &Bundle, process: &Process, devices: &Devices, external: bool) -> Value {
    let config = &bundle.config;
    let directories = bundle.directories();
    let mut linux = json!({
        "namespaces": namespaces(bundle),
        "sysctl": sysctls(bundle),
        "rootfsPropagation": mounts::propagation(config),
    });
    // A runtime works without a cgroup only if it gets neither a path nor limits.
    if let Some(cgroup) = bundle.abilities.cgroup(&bundle.cgroup) {
        linux["cgroupsPath"] = cgroup.into();
        linux["resources"] = resources(config, devices);
    }
    if !config.privileged && !config.unmasked {
        linux["maskedPaths"] = json!(MASKED);
        linux["readonlyPaths"] = json!(READ_ONLY);
    }
    if external && process.filter.is_some() {
        linux["seccomp"] = match &config.seccomp {
            // The filter was compiled from the same text.
            Seccomp::Profile(text) => json!(Profile::parse(text, process.caps).ok()),
            _ => seccomp::as_oci(process.caps),
        };
    }
    if !devices.nodes.is_empty() {
        linux["devices"] = device_nodes(devices);
    }
    let mut spec = json!({
        "ociVersion": "1.0.2",
        "root": { "path": directories.rootfs(), "readonly": config.read_only },
        "mounts": mounts::all(bundle, devices),
        "process": process_section(config, process, external),
        "linux": linux,
        "annotations": config.annotations,
    });
    if !devices.hooks.is_empty() {
        spec["hooks"] = json!(devices.hooks);
    }
    // With the host's UTS namespace, the container must not change the host's name.
    if !config.host.uts {
        spec["hostname"] = json!(config.hostname);
        if let Some(domain) = &config.domainname {
            spec["domainname"] = json!(domain);
        }
    }
    if !bundle.abilities.is_root() {
        unprivileged::adjust(&mut spec, bundle, devices);
    }
    spec
}

fn process_section(config: &ContainerConfig, process: &Process, external: bool) -> Value {
    let env: Vec<String> = process
        .env
        .iter()
        .map(|(name, value)| format!("{name}={value}"))
        .collect();
    let mut section = json!({
        "terminal": config.tty,
        "user": { "uid": 0, "gid": 0 },
        "args": process.args,
        "env": env,
        "cwd": "/",
    });
    if external {
        let caps: Vec<String> = process
            .caps
            .names()
            .iter()
            .map(|name| format!("CAP_{name}"))
            .collect();
        let effective = if process.user.uid == 0 {
            caps.clone()
        } else {
            Vec::new()
        };
        section["user"] = json!({
            "uid": process.user.uid, "gid": process.user.gid, "additionalGids": process.user.groups,
        });
        section["cwd"] = json!(process.cwd);
        section["capabilities"] =
            json!({ "bounding": caps, "effective": effective, "permitted": effective });
        section["oomScoreAdj"] = json!(process.oom_score_adj);
        let rlimit = |u: &crate::config::Ulimit| json!({ "type": format!("RLIMIT_{}", u.name.to_uppercase()), "soft": u.soft, "hard": u.hard });
        section["rlimits"] = process.ulimits.iter().map(rlimit).collect();
        if let Some(profile) = &process.apparmor {
            section["apparmorProfile"] = json!(profile);
        }
        // Omitted if false, because libcontainer only checks whether it is present, and then loads the filter too late.
        if process.no_new_privileges {
            section["noNewPrivileges"] = json!(true);
        }
    }
    section
}

fn namespaces(bundle: &Bundle) -> Value {
    let config = &bundle.config;
    let host = config.host;
    let network = config
        .netns
        .clone()
        .or_else(|| bundle.joined(Kind::Network));
    let all = [
        ("pid", host.pid, bundle.joined(Kind::Pid)),
        ("ipc", host.ipc, bundle.joined(Kind::Ipc)),
        ("uts", host.uts, None),
        ("mount", false, None),
        ("cgroup", host.cgroup, None),
        ("network", config.host_network, network),
    ];
    let separate = all.into_iter().filter(|(_, host, _)| !host);
    separate
        .map(|(kind, _, path)| match path {
            Some(path) => json!({ "type": kind, "path": path }),
            None => json!({ "type": kind }),
        })
        .collect()
}

/// Returns the kernel parameters. A new network namespace also gets settings that allow ping, and ports below 1024,
/// without capabilities. An existing one has them already.
fn sysctls(bundle: &Bundle) -> Value {
    let config = &bundle.config;
    let mut all = config.sysctls.clone();
    if config.netns.is_none() && !config.host_network && bundle.joined(Kind::Network).is_none() {
        let groups = format!(
            "0 {}",
            bundle
                .abilities
                .ids
                .map_or(limits::USER_ID, |ids| ids.highest.1)
        );
        for (name, value) in [
            ("net.ipv4.ip_unprivileged_port_start", "0"),
            ("net.ipv4.ping_group_range", groups.as_str()),
        ] {
            all.entry(name.to_owned())
                .or_insert_with(|| value.to_owned());
        }
    }
    json!(all)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Tmpfs;
    use crate::config::{Mount, MountSource, Propagation, Recursive};
    use crate::confine::caps;
    use crate::user::Ids;
    use images::snapshot::OverlayMount;

    fn spec(external: bool, change: impl Fn(&mut ContainerConfig)) -> Value {
        let mut config = ContainerConfig {
            id: "c".into(),
            args: vec!["run".into()],
            hostname: "box".into(),
            ..ContainerConfig::default()
        };
        change(&mut config);
        let caps = caps::resolve(config.privileged, &config.cap_add, &config.cap_drop).unwrap();
        let process = Process {
            args: args(&config, &[]),
            env: vec![("A".into(), "1".into())],
            cwd: "/srv".into(),
            creates_cwd: true,
            user: Ids {
                uid: 7,
                gid: 8,
                groups: vec![8],
                home: "/".into(),
            },
            own_ids: None,
            users: None,
            apparmor: None,
            caps,
            filter: Some(seccomp::Filter::default()),
            no_new_privileges: config.no_new_privileges,
            ulimits: Vec::new(),
            oom_score_adj: 100,
            init: None,
        };
        let bundle = Bundle {
            config,
            joined: Vec::new(),
            root: OverlayMount {
                volatile: false,
                lower: Vec::new(),
                upper: "/u".into(),
                work: "/w".into(),
            },
            kept_root: None,
            durable: "/data/c".into(),
            logs: "/data/c/log".into(),
            run: "/run/c".into(),
            cgroup: "/orc/e/c".into(),
            program: "/bin/orc".into(),
            images: Vec::new(),
            libraries: Vec::new(),
            oci_runtime: None,
            abilities: Default::default(),
        };
        oci(&bundle, &process, &Devices::default(), external)
    }

    #[test]
    fn the_built_in_runtime_gets_no_restrictions_that_the_last_step_applies() {
        let spec = spec(false, |c| c.no_new_privileges = true);
        for absent in ["capabilities", "rlimits", "noNewPrivileges", "oomScoreAdj"] {
            assert_eq!(spec["process"][absent], Value::Null, "{absent}");
        }
        assert_eq!(spec["linux"]["seccomp"], Value::Null);
        assert_eq!(
            (&spec["process"]["user"]["uid"], &spec["process"]["cwd"]),
            (&json!(0), &json!("/"))
        );
        assert_eq!(spec["linux"]["cgroupsPath"], "/orc/e/c");
    }

    #[test]
    fn external_runtimes_get_all_restrictions() {
        let all = spec(true, |_| {});
        assert_eq!(
            all["process"]["user"],
            json!({ "uid": 7, "gid": 8, "additionalGids": [8] })
        );
        assert_eq!(
            all["process"]["capabilities"]["bounding"]
                .as_array()
                .unwrap()
                .len(),
            14
        );
        assert_eq!(all["process"]["capabilities"]["effective"], json!([]));
        assert_eq!(all["linux"]["seccomp"]["defaultAction"], "SCMP_ACT_ERRNO");
        // Never written as false, because libcontainer only checks whether the field is present.
        assert_eq!(all["process"]["noNewPrivileges"], Value::Null);
        assert_eq!(
            spec(true, |c| c.no_new_privileges = true)["process"]["noNewPrivileges"],
            true
        );
    }

    #[test]
    fn mounts_are_private_and_follow_their_parents() {
        let tmpfs = || {
            let options = vec!["noatime".into()];
            MountSource::Tmpfs(Tmpfs {
                size_bytes: Some(5),
                options,
                ..Tmpfs::default()
            })
        };
        let spec = spec(false, |c| {
            let bind = MountSource::Bind {
                path: "/x".into(),
                create: false,
                propagation: Propagation::RPrivate,
                recursive: Recursive::All,
            };
            c.mounts = vec![
                Mount {
                    source: tmpfs(),
                    target: "/a/b/c".into(),
                    read_only: false,
                },
                Mount {
                    source: bind,
                    target: "/a".into(),
                    read_only: true,
                },
            ];
            c.init = true;
        });
        let mounts = spec["mounts"].as_array().unwrap();
        let last: Vec<_> = mounts[7..]
            .iter()
            .map(|m| (&m["destination"], &m["options"]))
            .collect();
        assert_eq!(
            last,
            [
                (
                    &json!(init::INIT_PATH),
                    &json!(["rbind", "rprivate", "ro", "rro"])
                ),
                (&json!("/a"), &json!(["rbind", "rprivate", "ro", "rro"])),
                (
                    &json!("/a/b/c"),
                    &json!([
                        "noexec",
                        "nosuid",
                        "nodev",
                        "rw",
                        "mode=1777",
                        "size=5",
                        "noatime"
                    ])
                ),
            ]
        );
        assert_eq!(
            spec["process"]["args"],
            json!([init::INIT_PATH, "init", "--", "run"])
        );
    }

    #[test]
    fn limits_and_namespaces_are_as_configured() {
        let spec = spec(false, |c| {
            c.resources.memory_bytes = Some(1000);
            c.resources.cpu_nanos = Some(500_000_000);
            c.netns = Some("/run/netns/x".into());
        });
        let resources = &spec["linux"]["resources"];
        assert_eq!(resources["memory"], json!({ "limit": 1000, "swap": 2000 }));
        assert_eq!(
            resources["cpu"],
            json!({ "period": 100_000, "quota": 50_000 })
        );
        assert!(resources["pids"]["limit"].as_i64() >= Some(4096));
        assert_eq!(
            resources["devices"],
            json!([{ "allow": false, "access": "rwm" }])
        );
        assert_eq!(
            spec["linux"]["sysctl"],
            json!({}),
            "that namespace has its settings already"
        );
        let namespaces = spec["linux"]["namespaces"].as_array().unwrap();
        assert_eq!(
            namespaces.last(),
            Some(&json!({ "type": "network", "path": "/run/netns/x" }))
        );
        assert_eq!(namespaces.len(), 6);
    }
}
