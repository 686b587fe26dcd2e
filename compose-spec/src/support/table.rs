//! The status of every attribute. Change it here when the engine supports more.

use super::Support::{self, NoEffect, Planned, Refused, Requires, Supported};

/// The status of each attribute by its path, where `*` is a name or a list entry. Attributes that are not listed have
/// the status of their parent, or are supported if they have none. All direct attributes of a service are listed.
pub(super) const TABLE: &[(&str, Support)] = &[
    (
        "configs.*.template_driver",
        Refused("orc does not expand templates in secrets and configs"),
    ),
    ("models", Planned("orc cannot run models")),
    (
        "networks.*.ipam.options",
        Refused("the IPAM driver has no options"),
    ),
    ("secrets.*.driver", Refused("orc has no secret drivers")),
    (
        "secrets.*.driver_opts",
        Refused("orc has no secret drivers"),
    ),
    (
        "secrets.*.template_driver",
        Refused("orc does not expand templates in secrets and configs"),
    ),
    ("services.*.annotations", Supported),
    ("services.*.attach", Supported),
    (
        "services.*.blkio_config",
        Requires("a kernel that supports these limits"),
    ),
    ("services.*.build", Supported),
    (
        "services.*.build.cache_from",
        NoEffect("the build cache is local"),
    ),
    (
        "services.*.build.cache_to",
        NoEffect("the build cache is local"),
    ),
    (
        "services.*.build.isolation",
        Refused("it only applies to Windows"),
    ),
    (
        "services.*.build.provenance",
        Planned("images have no attestations"),
    ),
    (
        "services.*.build.sbom",
        Planned("images have no attestations"),
    ),
    (
        "services.*.build.secrets.*.gid",
        Refused("set it in `RUN --mount`"),
    ),
    (
        "services.*.build.secrets.*.mode",
        Refused("set it in `RUN --mount`"),
    ),
    (
        "services.*.build.secrets.*.uid",
        Refused("set it in `RUN --mount`"),
    ),
    ("services.*.cap_add", Supported),
    ("services.*.cap_drop", Supported),
    ("services.*.cgroup", Supported),
    ("services.*.cgroup_parent", Supported),
    ("services.*.command", Supported),
    ("services.*.configs", Supported),
    ("services.*.container_name", Supported),
    (
        "services.*.cpu_count",
        Refused("it only applies to Windows"),
    ),
    (
        "services.*.cpu_percent",
        Refused("it only applies to Windows"),
    ),
    ("services.*.cpu_period", Supported),
    ("services.*.cpu_quota", Supported),
    ("services.*.cpu_rt_period", Requires("cgroup v1")),
    ("services.*.cpu_rt_runtime", Requires("cgroup v1")),
    ("services.*.cpu_shares", Supported),
    ("services.*.cpus", Supported),
    ("services.*.cpuset", Supported),
    (
        "services.*.credential_spec",
        Refused("it only applies to Windows"),
    ),
    ("services.*.depends_on", Supported),
    ("services.*.deploy", Supported),
    (
        "services.*.deploy.resources.reservations.devices",
        Requires("device descriptions (CDI) in `/etc/cdi` or `/var/run/cdi`"),
    ),
    (
        "services.*.deploy.resources.reservations.devices.*.options",
        Refused(DEVICE_OPTIONS),
    ),
    (
        "services.*.deploy.resources.reservations.generic_resources",
        Requires(
            "a cluster node with these resources (`orc node set NODE --resource NAME=AMOUNT`)",
        ),
    ),
    ("services.*.develop", Supported),
    ("services.*.device_cgroup_rules", Supported),
    ("services.*.devices", Supported),
    ("services.*.dns", Supported),
    ("services.*.dns_opt", Supported),
    ("services.*.dns_search", Supported),
    ("services.*.domainname", Supported),
    ("services.*.entrypoint", Supported),
    ("services.*.env_file", Supported),
    ("services.*.environment", Supported),
    ("services.*.expose", Supported),
    ("services.*.extends", Supported),
    ("services.*.external_links", Supported),
    ("services.*.extra_hosts", Supported),
    (
        "services.*.gpus",
        Requires("device descriptions (CDI) in `/etc/cdi` or `/var/run/cdi`"),
    ),
    ("services.*.gpus.*.options", Refused(DEVICE_OPTIONS)),
    ("services.*.group_add", Supported),
    ("services.*.healthcheck", Supported),
    ("services.*.hostname", Supported),
    ("services.*.image", Supported),
    ("services.*.init", Supported),
    ("services.*.ipc", Supported),
    (
        "services.*.isolation",
        Refused("it only applies to Windows"),
    ),
    ("services.*.label_file", Supported),
    ("services.*.labels", Supported),
    ("services.*.links", Supported),
    ("services.*.logging", Supported),
    ("services.*.mac_address", Supported),
    ("services.*.mem_limit", Supported),
    ("services.*.mem_reservation", Supported),
    ("services.*.mem_swappiness", Requires("cgroup v1")),
    ("services.*.memswap_limit", Supported),
    ("services.*.models", Planned("orc cannot run models")),
    ("services.*.network_mode", Supported),
    ("services.*.networks", Supported),
    ("services.*.oom_kill_disable", Requires("cgroup v1")),
    ("services.*.oom_score_adj", Supported),
    ("services.*.pid", Supported),
    ("services.*.pids_limit", Supported),
    ("services.*.platform", Supported),
    ("services.*.ports", Supported),
    ("services.*.post_start", Supported),
    ("services.*.pre_start", Supported),
    ("services.*.pre_stop", Supported),
    ("services.*.privileged", Supported),
    ("services.*.profiles", Supported),
    ("services.*.provider", Requires("the provider's executable")),
    ("services.*.pull_policy", Supported),
    ("services.*.pull_refresh_after", Supported),
    ("services.*.read_only", Supported),
    ("services.*.restart", Supported),
    ("services.*.runtime", Supported),
    ("services.*.scale", Supported),
    ("services.*.secrets", Supported),
    ("services.*.security_opt", Supported),
    ("services.*.shm_size", Supported),
    ("services.*.stdin_open", Supported),
    ("services.*.stop_grace_period", Supported),
    ("services.*.stop_signal", Supported),
    (
        "services.*.storage_opt",
        Requires("a file system with project quotas for the data directory"),
    ),
    ("services.*.sysctls", Supported),
    ("services.*.tmpfs", Supported),
    ("services.*.tty", Supported),
    ("services.*.ulimits", Supported),
    ("services.*.use_api_socket", Supported),
    ("services.*.user", Supported),
    ("services.*.userns_mode", Supported),
    ("services.*.uts", Supported),
    ("services.*.volumes", Supported),
    (
        "services.*.volumes.*.consistency",
        NoEffect("it only applies to macOS"),
    ),
    ("services.*.volumes_from", Supported),
    ("services.*.working_dir", Supported),
];

/// The reason for rejecting options of device requests.
const DEVICE_OPTIONS: &str = "device descriptions (CDI) have no options";

/// Attributes whose status differs on a cluster.
pub(super) const CLUSTER: &[(&str, Support)] = &[
    (
        "services.*.cgroup_parent",
        Requires("the cgroup on every node that may run the service"),
    ),
    (
        "services.*.cpuset",
        Requires("the CPUs on every node that may run the service"),
    ),
    (
        "services.*.devices",
        Requires("the devices on every node that may run the service"),
    ),
    (
        "services.*.gpus",
        Requires("GPUs on every node that may run the service"),
    ),
    (
        "services.*.provider",
        Refused("providers run on the client, not on the nodes"),
    ),
    (
        "services.*.runtime",
        Requires("the runtime on every node that may run the service"),
    ),
];
