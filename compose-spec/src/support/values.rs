//! The status of single values and of free keys, where it differs from that of their attribute.

use super::Support::{self, Planned, Refused, Requires};
use crate::project::log_driver;

/// Values whose status differs from that of their attribute.
pub(super) const VALUES: &[(&str, &str, Support)] = &[
    (
        "services.*.volumes.*.type",
        "cluster",
        Planned("orc has no cluster volumes"),
    ),
    (
        "services.*.volumes.*.type",
        "npipe",
        Refused("it only applies to Windows"),
    ),
    (
        "services.*.volumes.*.bind.propagation",
        "shared",
        Requires("a shared mount on the host"),
    ),
    (
        "services.*.volumes.*.bind.propagation",
        "rshared",
        Requires("a shared mount on the host"),
    ),
];

/// Attributes for which the format allows any text, the values that orc knows, and the status of all other values. A
/// value is compared up to its first `:`, and `every_...` by its prefix.
pub(super) const ALLOWED: &[(&str, &[&str], Support)] = &[
    (
        "networks.*.driver",
        &["bridge", "overlay", "macvlan", "ipvlan"],
        Planned("the network drivers are `bridge`, `overlay`, `macvlan` and `ipvlan`"),
    ),
    (
        "networks.*.ipam.driver",
        &["default"],
        Planned("`default` is the only IPAM driver"),
    ),
    (
        "services.*.build.entitlements.*",
        &["network.host", "security.insecure"],
        Refused("unknown entitlement"),
    ),
    (
        "services.*.cgroup",
        &["host", "private"],
        Refused("unknown mode"),
    ),
    (
        "services.*.deploy.endpoint_mode",
        &["vip", "dnsrr"],
        Refused("unknown mode"),
    ),
    (
        "services.*.deploy.mode",
        &["replicated", "global", "replicated-job", "global-job"],
        Refused("unknown mode"),
    ),
    (
        "services.*.deploy.restart_policy.condition",
        crate::check::lint::RESTART_CONDITIONS,
        Refused("unknown condition"),
    ),
    (
        "services.*.ipc",
        &[
            "host",
            "private",
            "shareable",
            "none",
            "service",
            "container",
        ],
        Refused("unknown mode"),
    ),
    (
        "services.*.logging.driver",
        log_driver::DRIVERS,
        Planned("orc does not have this log driver"),
    ),
    (
        "services.*.pid",
        &["host", "service", "container"],
        Refused("unknown mode"),
    ),
    (
        "services.*.ports.*.mode",
        &["ingress", "host"],
        Refused("unknown mode"),
    ),
    (
        "services.*.ports.*.protocol",
        &["tcp", "udp"],
        Planned("ports can only use TCP and UDP"),
    ),
    (
        "services.*.pull_policy",
        &[
            "always",
            "never",
            "missing",
            "if_not_present",
            "refresh",
            "daily",
            "weekly",
            "build",
            "every_",
        ],
        Refused("unknown pull policy"),
    ),
    (
        "services.*.runtime",
        &["orc", "crun", "runc", "youki", "nvidia"],
        Refused("unknown runtime; use `orc`, `crun`, `runc`, `youki` or `nvidia`"),
    ),
    (
        "services.*.restart",
        &["no", "always", "on-failure", "unless-stopped"],
        Refused("unknown restart policy"),
    ),
    (
        "services.*.userns_mode",
        &["auto", "host"],
        Refused(
            "unknown mode; use `auto`, `auto:optional` or `host`; instead of `keep-id`, set `user` to your own ID",
        ),
    ),
    ("services.*.uts", &["host"], Refused("unknown mode")),
    (
        "services.*.volumes.*.bind.recursive",
        &["enabled", "disabled", "writable", "readonly"],
        Refused("unknown mode"),
    ),
    (
        "services.*.volumes.*.bind.propagation",
        &[
            "private", "rprivate", "shared", "rshared", "slave", "rslave",
        ],
        Refused("unknown propagation"),
    ),
    (
        "volumes.*.driver",
        &["local"],
        Planned("`local` is the only volume driver"),
    ),
];

/// Attributes that allow any key, the keys that orc knows, and the status of all other keys.
pub(super) const KEYS: &[(&str, &[&str], Support)] = &[
    (
        "networks.*.driver_opts",
        &[
            "encrypted",
            "parent",
            "macvlan_mode",
            "ipvlan_mode",
            "ipvlan_flag",
            "com.docker.network.driver.mtu",
            "com.docker.network.enable_ipv6",
            "com.docker.network.bridge.enable_icc",
            "com.docker.network.bridge.enable_ip_masquerade",
            "com.docker.network.bridge.gateway_mode_ipv4",
            "com.docker.network.bridge.gateway_mode_ipv6",
            "com.docker.network.bridge.host_binding_ipv4",
        ],
        Refused(
            "a network accepts `encrypted`, `parent`, `macvlan_mode`, `ipvlan_mode`, `ipvlan_flag`, \
             `com.docker.network.driver.mtu`, `com.docker.network.enable_ipv6` and, with the prefix \
             `com.docker.network.bridge.`, `enable_icc`, `enable_ip_masquerade`, `gateway_mode_ipv4`, `gateway_mode_ipv6` \
             and `host_binding_ipv4`; its name cannot be changed",
        ),
    ),
    (
        "services.*.logging.options",
        log_driver::OPTIONS,
        Refused("no log driver has such an option"),
    ),
    (
        "services.*.networks.*.driver_opts",
        &[
            "com.docker.network.endpoint.ifname",
            "com.docker.network.endpoint.sysctls",
        ],
        Refused(
            "an interface accepts `com.docker.network.endpoint.ifname` and `com.docker.network.endpoint.sysctls`",
        ),
    ),
    (
        "services.*.storage_opt",
        &["size"],
        Refused("`size` is the only storage option"),
    ),
    (
        "volumes.*.driver_opts",
        &["type", "o", "device"],
        Refused("the `local` driver accepts `type`, `o` and `device`"),
    ),
];

/// Values of rejected attributes that are accepted, because they are the default.
pub(super) const SAME_AS_UNSET: &[(&str, &str)] = &[
    ("services.*.build.isolation", "default"),
    ("services.*.build.provenance", "false"),
    ("services.*.build.sbom", "false"),
    ("services.*.cpu_count", "0"),
    ("services.*.cpu_percent", "0"),
    ("services.*.isolation", "default"),
    ("services.*.oom_kill_disable", "false"),
];
