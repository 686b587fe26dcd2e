//! Classifies every attribute for the sites that cannot run all of them. A new attribute does not compile until it is here.
//!
//! An attribute is allowed `everywhere`, has `nested` attributes with their own entry, or is `limited` by three lists of
//! rules: for an ordinary user, for the Docker back end, and for a restricted source. The last list must name everything that
//! can give access to the host; `orc audit` uses it, too.

use std::path::{Component, Path};

use compose_spec::{
    BindOptions, Build, Bytes, Config, Deploy, Device, FileReference, Healthcheck, Hook,
    ImageOptions, Logging, Mount, MountKind, Network, Port, ResourceLimits, Resources, Secret,
    SecurityOption, Service, ServiceNetwork, TmpfsOptions, Volume, VolumeOptions,
};

use super::{Attributes, Kind, Limit, Rule, Step, Walk, classify};
use crate::limits::CONFINED_PIDS;
use crate::view::{PortChoice, port_choice};

classify! { |at|
    Service {
        everywhere: annotations, attach, cap_drop, command, container_name, cpu_count, cpu_percent, cpu_period, credential_spec,
            depends_on, develop, dns, dns_opt, dns_search, domainname, entrypoint, env_file, environment, expose, extends,
            extensions, external_links, extra_hosts, hostname, image, init, isolation, label_file, labels, links, mac_address,
            memswap_limit, models, platform, profiles, provider, pull_policy, pull_refresh_after, read_only, restart, scale,
            shm_size, stdin_open, stop_grace_period, stop_signal, tmpfs, tty, working_dir;
        nested: build, configs, deploy, healthcheck, logging, networks, ports, post_start, pre_stop, secrets, volumes;
        limited_and_nested: pre_start;
        limited:
        blkio_config => [controller("io", blkio_config.is_some())] [] [];
        cap_add => [] [] [values("capabilities that reach beyond the container", !cap_add.iter().all(|name| is_harmless(name)))];
        cgroup => [Some((Limit::Cgroup(None), is(cgroup, "host")))] [] [foreign(cgroup)];
        cgroup_parent =>
            [
                Some((Limit::Cgroup(None), cgroup_parent.is_some())),
                values("an absolute `cgroup_parent`", cgroup_parent.as_ref().is_some_and(|path| path.starts_with('/'))),
            ]
            []
            [whole(cgroup_parent.is_some())];
        cpu_quota => [controller("cpu", is_positive(*cpu_quota))] [] [];
        cpu_rt_period => [whole(cpu_rt_period.is_some())] [] [whole(cpu_rt_period.is_some())];
        cpu_rt_runtime => [whole(cpu_rt_runtime.is_some())] [] [whole(cpu_rt_runtime.is_some())];
        cpu_shares => [controller("cpu", is_positive(*cpu_shares))] [] [];
        cpus => [controller("cpu", is_positive(*cpus))] [] [];
        cpuset => [controller("cpuset", cpuset.as_ref().is_some_and(|set| !set.is_empty()))] [] [];
        device_cgroup_rules => [whole(!device_cgroup_rules.is_empty())] [] [whole(!device_cgroup_rules.is_empty())];
        devices => [values("device permissions", devices.iter().any(has_permissions))] [] [whole(!devices.is_empty())];
        gpus => [] [] [whole(!gpus.is_empty())];
        group_add => [missing_group(at, user, group_add.iter().map(String::as_str))] [] [];
        ipc => [] [values("another container's shared memory", is_shared(ipc))] [foreign(ipc)];
        mem_limit => [controller("memory", has_bytes(*mem_limit))] [] [];
        mem_reservation => [controller("memory", has_bytes(*mem_reservation))] [] [];
        mem_swappiness => [whole(mem_swappiness.is_some())] [] [];
        network_mode => [] [values("another container's network", is_shared(network_mode))] [foreign(network_mode)];
        oom_kill_disable => [whole(*oom_kill_disable)] [] [whole(*oom_kill_disable)];
        oom_score_adj => [negative_score(*oom_score_adj)] [] [negative_score(*oom_score_adj)];
        pid => [] [values("another container's processes", is_shared(pid))] [foreign(pid)];
        pids_limit => [controller("pids", is_positive(*pids_limit))] [] [more_processes(*pids_limit)];
        pre_start => [] [whole(!pre_start.is_empty())] [];
        privileged => [] [] [whole(*privileged)];
        runtime => [values("another runtime", runtime.is_some() && !is(runtime, "orc") && !is(runtime, "nvidia"))] [] [whole(runtime.is_some())];
        security_opt =>
            []
            [values("`writable-cgroups`", security_opt.iter().any(|option| option.starts_with("writable-cgroups")))]
            [values("options that remove a protection", security_opt.iter().any(|option| weakens(option)))];
        storage_opt => [whole(!storage_opt.is_empty())] [] [];
        sysctls => [] [values("network `sysctls`", sysctls.keys().any(|name| name.starts_with("net.")))] [];
        ulimits => [] [] [values(PRIORITIES, ulimits.keys().any(|name| is_priority(name)))];
        use_api_socket => [] [whole(*use_api_socket)] [whole(*use_api_socket)];
        user => [missing_user(at, user)] [] [];
        userns_mode =>
            [values("`userns_mode: auto`", is(userns_mode, "auto"))]
            [values("`userns_mode: auto`", is(userns_mode, "auto"))]
            [foreign(userns_mode)];
        uts => [] [] [foreign(uts)];
        volumes_from =>
            []
            [whole(!volumes_from.is_empty())]
            [values("`container:NAME`", volumes_from.iter().any(|name| name.starts_with("container:")))];
    }
    Build {
        everywhere: args, dockerfile, dockerfile_inline, extra_hosts, isolation, labels, no_cache, no_cache_filter, platforms,
            provenance, pull, sbom, shm_size, target;
        nested: secrets;
        limited:
        additional_contexts => [] [] [values(OUTSIDE, additional_contexts.values().any(|path| is_foreign_context(at, path)))];
        cache_from => [] [] [values("`type=local`", cache_from.iter().any(|cache| cache.contains("type=local")))];
        cache_to => [] [] [whole(!cache_to.is_empty())];
        context => [] [] [values(OUTSIDE, context.iter().any(|path| is_foreign_context(at, path)))];
        entitlements => [] [] [whole(!entitlements.is_empty())];
        network => [] [] [values("all but `none`", network.is_some() && !is(network, "none") && !is(network, "default"))];
        privileged => [] [] [whole(*privileged)];
        ssh => [] [] [whole(!ssh.is_empty())];
        // They could replace the image of a privileged service.
        tags => [] [] [whole(!tags.is_empty())];
        ulimits => [] [] [values(PRIORITIES, ulimits.keys().any(|name| is_priority(name)))];
    }
    Deploy {
        everywhere: autoscale, balance, endpoint_mode, labels, mode, placement, replicas, restart_policy, rollback_config,
            update_config;
        nested: resources;
    }
    Resources {
        everywhere:;
        nested: limits, reservations;
    }
    ResourceLimits {
        everywhere: generic_resources;
        limited:
        // Only the scheduler reads a reservation of CPUs.
        cpus => [controller("cpu", is_positive(*cpus)).filter(|_| at.is_below("limits"))] [] [];
        devices => [] [] [whole(!devices.is_empty())];
        memory => [controller("memory", has_bytes(*memory))] [] [];
        pids => [controller("pids", is_positive(*pids))] [] [more_processes(*pids)];
    }
    FileReference {
        everywhere: gid, mode, source, target, uid;
    }
    Healthcheck {
        everywhere: disable, interval, retries, start_interval, start_period, test, timeout;
    }
    Hook {
        everywhere: command, environment, image, per_replica, user, working_dir;
        limited:
        privileged => [] [] [whole(*privileged)];
    }
    Logging {
        everywhere: ;
        limited:
        driver => [] [] [values("`gelf`, `fluentd` and `loki`", connects_from_host(driver))];
        options => [] [] [Some((Limit::Key("syslog-address"), options.contains_key("syslog-address")))];
    }
    Port {
        everywhere: app_protocol, host_ip, mode, name, protocol, target;
        limited:
        published => [lowest_port(published)] [] [];
    }
    ServiceNetwork {
        everywhere: aliases, driver_opts, gw_priority, interface_name, ipv4_address, ipv6_address, mac_address, priority;
        limited:
        link_local_ips => [] [] [whole(!link_local_ips.is_empty())];
    }
    Mount {
        everywhere: consistency, kind, read_only, target;
        nested: bind, image, tmpfs, volume;
        limited:
        source =>
            []
            [values("image mounts", *kind == MountKind::Image), values("orc's socket", is(source, crate::OWN_SOCKET))]
            [values(OUTSIDE, *kind == MountKind::Bind && source.iter().any(|path| is_outside(at, path)))];
    }
    BindOptions {
        everywhere: create_host_path, selinux;
        limited:
        propagation => [values("shared propagation", propagation.iter().any(|kind| kind.ends_with("shared")))] [] [];
        recursive =>
            [values("`recursive: disabled`", is(recursive, "disabled"))]
            [values("`recursive: writable`", is(recursive, "writable"))]
            [];
    }
    ImageOptions {
        everywhere: subpath;
    }
    TmpfsOptions {
        everywhere: mode, size;
    }
    VolumeOptions {
        everywhere: labels, nocopy;
        limited:
        subpath => [] [whole(subpath.is_some())] [];
    }
    // The manager decides from the state which volumes, networks, subnets and secrets a restricted source may name.
    Volume {
        everywhere: driver, external, labels, name;
        limited:
        driver_opts =>
            [values("volumes on disks or file servers", driver_opts.get("type").is_some_and(|kind| needs_device(kind)))]
            [whole(!driver_opts.is_empty())]
            [whole(!driver_opts.is_empty())];
    }
    Network {
        everywhere: attachable, enable_ipv4, enable_ipv6, external, internal, ipam, labels;
        limited:
        driver => [values("`macvlan` and `ipvlan` networks", is(driver, "macvlan") || is(driver, "ipvlan"))] []
            [values("drivers other than `bridge` and `overlay`", !is_virtual(driver))];
        driver_opts => [values("networks without NAT", driver_opts.iter().any(is_routed))] []
            [values("all but `encrypted`, `mtu` and `enable_icc`", !driver_opts.keys().all(|name| is_inner_option(name)))];
        name => [] [] [values("`host`", is(name, "host"))];
    }
    // A source reads `file` through its `Files`, which refuse the paths of the host if it is restricted.
    Secret {
        everywhere: driver, driver_opts, environment, external, file, labels, name, template_driver;
    }
    Config {
        everywhere: content, environment, external, file, labels, name, template_driver;
    }
}

const OUTSIDE: &str = "paths outside the repository";

const PRIORITIES: &str = "`nice` and `rtprio`";

/// Capabilities that affect only the container. Files add them back after `cap_drop: [ALL]`.
const HARMLESS_CAPABILITIES: [&str; 12] = [
    "AUDIT_WRITE",
    "CHOWN",
    "DAC_OVERRIDE",
    "FOWNER",
    "FSETID",
    "KILL",
    "NET_BIND_SERVICE",
    "SETFCAP",
    "SETGID",
    "SETPCAP",
    "SETUID",
    "SYS_CHROOT",
];

fn whole(is_used: bool) -> Rule {
    Some((Limit::Whole, is_used))
}

fn values(text: &'static str, is_used: bool) -> Rule {
    Some((Limit::Values(text), is_used))
}

fn controller(name: &'static str, is_used: bool) -> Rule {
    Some((Limit::Cgroup(Some(name)), is_used))
}

/// Refuses the namespaces of the host, and those of another stack's container, which may have the access itself.
fn foreign(mode: &Option<String>) -> Rule {
    values(
        "the namespace of the host or of another stack",
        is_foreign(mode),
    )
}

pub(super) fn is_foreign(mode: &Option<String>) -> bool {
    mode.iter()
        .any(|mode| mode == "host" || mode.starts_with("container:"))
}

/// Returns whether a log driver always makes the engine connect to an address.
fn connects_from_host(driver: &Option<String>) -> bool {
    let logging = Logging {
        driver: driver.clone(),
        ..Logging::default()
    };
    matches!(logging.driver_name(), "gelf" | "fluentd" | "loki")
}

fn negative_score(score: Option<i64>) -> Rule {
    values(
        "a negative `oom_score_adj`",
        score.is_some_and(|score| score < 0),
    )
}

fn more_processes(limit: Option<i64>) -> Rule {
    let is_raised = limit.is_some_and(|limit| !(0..=CONFINED_PIDS).contains(&limit));
    values("more processes than the default", is_raised)
}

fn is_priority(ulimit: &str) -> bool {
    ["nice", "rtprio"].contains(&ulimit.to_lowercase().trim_start_matches("rlimit_"))
}

/// Returns whether a driver option has no effect outside of its network.
fn is_inner_option(name: &str) -> bool {
    matches!(
        name.rsplit('.').next(),
        Some("encrypted" | "mtu" | "enable_icc")
    )
}

fn lowest_port(published: &Option<String>) -> Rule {
    match port_choice(&Port {
        published: published.clone(),
        ..Port::default()
    }) {
        PortChoice::Fixed(number) | PortChoice::Range(number, _) => {
            Some((Limit::Port(number), true))
        }
        PortChoice::Any => Some((Limit::Port(0), false)),
    }
}

/// Returns the number in `USER` or `USER:GROUP`. The engine looks up names, and the user of the image.
fn user_id(user: &Option<String>) -> Option<u32> {
    user.as_ref()?.split(':').next()?.parse().ok()
}

fn missing_user(at: &Walk<'_>, user: &Option<String>) -> Rule {
    let Kind::User(ids) = at.kind else {
        return None;
    };
    match user_id(user).filter(|id| *id > ids.highest.0 && *id != ids.own.0) {
        Some(id) => Some((Limit::Id(id), true)),
        None => missing_group(
            at,
            user,
            user.iter().filter_map(|user| user.split(':').nth(1)),
        ),
    }
}

fn missing_group<'a>(
    at: &Walk<'_>,
    user: &Option<String>,
    groups: impl Iterator<Item = &'a str>,
) -> Rule {
    let Kind::User(ids) = at.kind else {
        return None;
    };
    let is_own = |id: u32| (user_id(user), id) == (Some(ids.own.0), ids.own.1);
    let mut numbers = groups.filter_map(|group| group.parse().ok());
    let missing = numbers.find(|id| *id > ids.highest.1 && !is_own(*id));
    Some((Limit::Id(missing.unwrap_or(0)), missing.is_some()))
}

fn is(value: &Option<String>, word: &str) -> bool {
    value.as_deref() == Some(word)
}

fn is_positive<T: Default + PartialOrd>(number: Option<T>) -> bool {
    number.is_some_and(|number| number > T::default())
}

fn has_bytes(bytes: Option<Bytes>) -> bool {
    is_positive(bytes.map(|bytes| bytes.0))
}

fn is_shared(mode: &Option<String>) -> bool {
    mode.as_ref().is_some_and(|mode| mode.contains(':'))
}

pub(super) fn is_harmless(capability: &str) -> bool {
    HARMLESS_CAPABILITIES.contains(&capability.to_uppercase().trim_start_matches("CAP_"))
}

fn weakens(option: &str) -> bool {
    if let Some(profile) = SecurityOption::apparmor_profile(option) {
        return !["docker-default", "orc-default"].contains(&profile);
    }
    match option.parse() {
        Ok(SecurityOption::Seccomp(is_on) | SecurityOption::SystemPaths(is_on)) => !is_on,
        Ok(SecurityOption::WritableCgroups(is_writable)) => is_writable,
        Ok(SecurityOption::NoNewPrivileges(_) | SecurityOption::Nothing) => false,
        // A profile can allow everything.
        Err(()) => SecurityOption::seccomp_profile(option).is_some(),
    }
}

fn has_permissions(device: &Device) -> bool {
    let Device {
        permissions,
        source: _,
        target: _,
    } = device;
    let mut allowed = permissions.iter();
    allowed.any(|allowed| !allowed.contains('r') || !allowed.contains('w'))
}

fn is_outside(at: &Walk<'_>, path: &str) -> bool {
    let path = Path::new(path);
    let is_inside = matches!(at.kind, Kind::Restricted(Some(root)) if path.starts_with(root));
    !is_inside || path.components().any(|part| part == Component::ParentDir)
}

fn is_foreign_context(at: &Walk<'_>, context: &str) -> bool {
    let is_image = context.starts_with("docker-image://") || context.starts_with("service:");
    !is_image && is_outside(at, context)
}

fn needs_device(file_system: &str) -> bool {
    !["none", "bind", "tmpfs", ""].contains(&file_system)
}

fn is_routed((option, value): (&String, &String)) -> bool {
    option.contains("gateway_mode") && !["nat", "isolated"].contains(&value.as_str())
        || option.ends_with("enable_ip_masquerade") && ["false", "0"].contains(&value.as_str())
}

/// Returns whether a network with this driver has no interface of the host.
#[must_use]
pub fn is_virtual(driver: &Option<String>) -> bool {
    matches!(driver.as_deref(), None | Some("bridge" | "overlay"))
}
