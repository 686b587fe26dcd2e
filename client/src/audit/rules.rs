//! The rules of the audit.

use std::path::Path;

use compose_spec::{Device, MountKind, Network, ResourceLimits, Service};

use super::Risk::{self, High, Low, Medium};
use super::Volumes;

/// The rules that a Compose file cannot answer.
pub const NOT_CHECKED: [&str; 7] = [
    "whether images have valid signatures",
    "whether images are recent, minimal and free of build tools",
    "whether image layers contain passwords",
    "whether the host network is isolated from container networks",
    "whether the host's operating system and orc are up to date",
    "whether sensitive services run on a dedicated machine",
    "whether SELinux or a similar system is active",
];

/// A container must get nothing in these.
const HOST_PRIVATE: [&str; 12] = [
    "/dev",
    "/proc",
    "/sys",
    "/etc/shadow",
    "/etc/ssh",
    "/root/.ssh",
    "/run/containerd",
    "/run/podman",
    "/var/lib/containerd",
    "/var/lib/docker",
    "/var/lib/orc",
    "/var/run/containerd",
];
/// It may get single files in these.
const HOST_SYSTEM: [&str; 4] = ["/boot", "/run/orc", "/usr/bin", "/var/run/orc"];
/// The last words of names of variables that hold secrets.
const SECRET_WORDS: [&str; 9] = [
    "PASSWORD",
    "PASSWD",
    "PASS",
    "PASSPHRASE",
    "SECRET",
    "TOKEN",
    "KEY",
    "APIKEY",
    "CREDENTIALS",
];

pub(super) struct Subject<'a> {
    pub(super) service: &'a Service,
    pub(super) networks: Vec<&'a Network>,
    pub(super) volume: Volumes<'a>,
}

pub(super) struct Rule {
    pub(super) name: &'static str,
    pub(super) risk: Risk,
    pub(super) message: &'static str,
    pub(super) fix: &'static str,
    /// Returns the attributes that break the rule.
    pub(super) find: fn(&Subject<'_>) -> Vec<String>,
}

pub(super) const RULES: [Rule; 16] = [
    Rule {
        name: "privileged",
        risk: High,
        message: "the container can do everything that root on the host can",
        fix: "privileged: false",
        find: |it| it.with_access(&["privileged", "pre_start", "post_start", "pre_stop"]),
    },
    Rule {
        name: "unconfined",
        risk: High,
        message: "the container can use kernel features that allow container escapes",
        fix: "security_opt: [no-new-privileges]",
        find: |it| {
            // A profile of the user's own may be stricter than the default.
            let removes = |option: &String| {
                option.ends_with("unconfined") || option.starts_with("writable-cgroups")
            };
            it.with_access(if it.service.security_opt.iter().any(removes) {
                &["security_opt"]
            } else {
                &[]
            })
        },
    },
    Rule {
        name: "added-capabilities",
        risk: High,
        message: "the container has capabilities that affect the host",
        fix: "cap_add: []   # or only safe ones, such as CHOWN, SETUID, SETGID, NET_BIND_SERVICE",
        find: |it| it.with_access(&["cap_add"]),
    },
    Rule {
        name: "host-mount",
        risk: High,
        message: "the container can access the host's system files",
        fix: "volumes: [\"/srv/only-what-it-needs:/data:ro\"]",
        find: |it| {
            it.mounts(|source| {
                let is_below = HOST_PRIVATE.iter().any(|path| source.starts_with(path))
                    && source != Path::new("/dev/null");
                is_below
                    || HOST_PRIVATE
                        .iter()
                        .chain(&HOST_SYSTEM)
                        .any(|path| Path::new(path).starts_with(source))
            })
        },
    },
    Rule {
        name: "engine-socket",
        risk: High,
        message: "the container can see all containers; with Docker's own socket or full access, it controls the host",
        fix: "use_api_socket: false   # and remove the socket mount",
        find: |it| {
            [
                it.mounts(|source| compose_spec::is_engine_socket(&source.to_string_lossy())),
                it.with_access(&["use_api_socket"]),
            ]
            .concat()
        },
    },
    Rule {
        name: "host-network",
        risk: High,
        message: "the container can reach every listening port of the host, or of another stack's container",
        fix: "ports: [\"8080:8080\"]   # instead of `network_mode`",
        find: |it| {
            [
                it.with_access(&["network_mode"]),
                when(
                    "networks",
                    it.networks
                        .iter()
                        .any(|network| network.name.as_deref() == Some("host")),
                ),
            ]
            .concat()
        },
    },
    Rule {
        name: "host-namespace",
        risk: High,
        message: "the container shares namespaces or mounts with the host, or with another stack's container",
        fix: "# remove the attribute",
        find: |it| it.with_access(&["pid", "ipc", "uts", "cgroup", "userns_mode", "volumes_from"]),
    },
    Rule {
        name: "password-in-variable",
        risk: High,
        message: "the value is visible to anyone who can inspect the service or its image, and often ends up in logs",
        fix: "secrets: [password]   # and read /run/secrets/password; many images accept NAME_FILE",
        find: |it| {
            let arguments = it
                .service
                .build
                .iter()
                .flat_map(|build| &build.args)
                .map(|pair| ("build.args", pair));
            let all = it
                .service
                .environment
                .iter()
                .map(|pair| ("environment", pair))
                .chain(arguments);
            let secret = all
                .filter(|(_, (name, value))| is_secret(name, value.as_deref().unwrap_or_default()));
            secret
                .map(|(list, (name, _))| format!("{list}.{name}"))
                .collect()
        },
    },
    Rule {
        name: "wide-device",
        risk: Medium,
        message: "the container can access a whole group of devices, or create device files",
        fix: "devices: [\"/dev/ttyUSB0:/dev/ttyUSB0:rw\"]   # one device; `r` for read-only access",
        find: |it| {
            let is_wide = |device: &Device| {
                device.source.starts_with('/')
                    && (Path::new(&device.source).is_dir()
                        || device
                            .permissions
                            .as_ref()
                            .is_none_or(|access| access.contains('m')))
            };
            let rules = it
                .service
                .device_cgroup_rules
                .iter()
                .map(|rule| rule.contains('*') || rule.starts_with('a'));
            [
                items("devices", it.service.devices.iter().map(is_wide)),
                items("device_cgroup_rules", rules),
            ]
            .concat()
        },
    },
    Rule {
        name: "root-user",
        risk: Medium,
        message: "the container runs as root unless its image sets a user; if the engine runs as root, that is the host's root user",
        fix: "userns_mode: auto   # or `user: \"65534:65534\"`; with volumes, use the owner of their files",
        find: |it| {
            let user = it
                .service
                .user
                .as_deref()
                .and_then(|user| user.split(':').next())
                .unwrap_or_default();
            when(
                "user",
                (user.is_empty() || user == "root" || user.parse() == Ok(0_u32))
                    && it.service.userns_mode.as_deref() != Some("auto"),
            )
        },
    },
    Rule {
        name: "default-capabilities",
        risk: Medium,
        message: "the container keeps capabilities that most applications do not need",
        fix: "cap_drop: [ALL]",
        find: |it| {
            when(
                "cap_drop",
                !it.service
                    .cap_drop
                    .iter()
                    .any(|name| name.eq_ignore_ascii_case("all")),
            )
        },
    },
    Rule {
        name: "unpinned-image",
        risk: Medium,
        message: "the tag can be changed to point to a different image",
        fix: "image: NAME@sha256:DIGEST   # `orc config --resolve-image-digests` prints it",
        find: |it| {
            let is_local =
                it.service.build.is_some() || it.service.pull_policy.as_deref() == Some("never");
            when(
                "image",
                !is_local
                    && it.service.image.as_ref().is_some_and(|image| {
                        !image.contains("sha256:") && !units::is_built_in_image(image)
                    }),
            )
        },
    },
    Rule {
        name: "no-limits",
        risk: Medium,
        message: "the container can use all of the host's memory or CPUs",
        fix: "deploy: {resources: {limits: {memory: 256M, cpus: 1}}}",
        find: |it| {
            let limits = it
                .service
                .deploy
                .as_ref()
                .and_then(|deploy| deploy.resources.as_ref()?.limits.as_ref());
            let ResourceLimits { memory, cpus, .. } = limits.cloned().unwrap_or_default();
            let has_cpus = cpus.or(it.service.cpus).is_some_and(|cpus| cpus > 0.0)
                || it.service.cpu_quota > Some(0);
            let has_memory = memory
                .or(it.service.mem_limit)
                .is_some_and(|bytes| bytes.0 > 0);
            when("deploy.resources.limits", !has_memory || !has_cpus)
        },
    },
    Rule {
        name: "writable-root",
        risk: Low,
        message: "an attacker can modify the container's binaries",
        fix: "read_only: true   # with `tmpfs: [/tmp, /run]`, and any other path that the application writes to",
        find: |it| when("read_only", !it.service.read_only),
    },
    Rule {
        name: "open-network",
        risk: Low,
        message: "the service publishes no port, but can connect to other hosts",
        fix: "networks: [back]   # with `internal: true` on that network; or `network_mode: none`",
        find: |it| {
            when(
                "networks",
                it.service.ports.is_empty() && it.networks.iter().any(|network| !network.internal),
            )
        },
    },
    Rule {
        name: "local-logs",
        risk: Low,
        message: "the logs stay on the host, where an attacker can modify them",
        fix: "logging: {driver: syslog, options: {syslog-address: \"udp://logs.example.org:514\"}}",
        find: |it| {
            let is_sent = it.service.logging.as_ref().is_some_and(|logging| {
                match logging.driver.as_deref() {
                    None | Some("json-file" | "local" | "none" | "journald") => false,
                    Some("syslog") => logging
                        .options
                        .get("syslog-address")
                        .is_some_and(|address| !address.starts_with("unix")),
                    Some(_) => true,
                }
            });
            when("logging", !is_sent)
        },
    },
];

impl Subject<'_> {
    /// Returns those of the attributes that give access to the host.
    fn with_access(&self, attributes: &[&str]) -> Vec<String> {
        let used = cluster::attributes::access(self.service);
        let named = attributes.iter().map(ToString::to_string);
        named.filter(|name| used.contains(name)).collect()
    }

    /// Returns the mounts whose path on the host matches.
    fn mounts(&self, matches: impl Fn(&Path) -> bool) -> Vec<String> {
        let sources =
            self.service
                .volumes
                .iter()
                .map(|mount| match (mount.kind, mount.source.as_ref()?) {
                    (MountKind::Bind, source) => Some(source),
                    (MountKind::Volume, key) => (self.volume)(key)?
                        .driver_opts
                        .get("device")
                        .filter(|_| (self.volume)(key).is_some_and(is_bound)),
                    _ => None,
                });
        items(
            "volumes",
            sources.map(|source| {
                source.is_some_and(|source| matches(compose_spec::clean_path(source).as_ref()))
            }),
        )
    }
}

fn is_bound(volume: &compose_spec::Volume) -> bool {
    volume
        .driver_opts
        .get("o")
        .is_some_and(|options| options.contains("bind"))
}

fn when(attribute: &str, is_broken: bool) -> Vec<String> {
    Vec::from_iter(is_broken.then(|| attribute.to_owned()))
}

fn items(list: &str, are_broken: impl Iterator<Item = bool>) -> Vec<String> {
    are_broken
        .enumerate()
        .filter(|(_, is_broken)| *is_broken)
        .map(|(index, _)| format!("{list}.{index}"))
        .collect()
}

fn is_secret(name: &str, value: &str) -> bool {
    let name = name.to_uppercase();
    let last = name.rsplit(['_', '-', '.']).next().unwrap_or_default();
    let is_named = (SECRET_WORDS.contains(&last)
        || last.ends_with("PASSWORD")
        || name.contains("SECRET_KEY_B")
        || name.ends_with("_PWD"))
        && !name.contains("PUBLIC");
    // An empty value counts, because CI often lacks the variable that sets it.
    let is_setting = value.starts_with('/')
        || ["0", "1", "yes", "no", "true", "false"].contains(&value.to_lowercase().as_str());
    let login = value
        .split_once("://")
        .and_then(|(_, rest)| rest.split('/').next()?.rsplit_once('@'));
    is_named && !is_setting || login.is_some_and(|(login, _)| login.contains(':'))
}
