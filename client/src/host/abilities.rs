//! Refuses what the engine of an ordinary user cannot do, and names the remedy.

use cluster::view::{PortChoice, port_choice};
use compose_spec::{Project, Service};
use host_ops::abilities::Abilities;
use host_ops::user_namespace::Ids;

use super::Findings;

pub(super) fn check(project: &Project, abilities: &Abilities) -> Findings {
    let mut findings = Findings::default();
    let Some(ids) = abilities.ids else {
        return findings;
    };
    let services = project
        .services
        .iter()
        .filter(|(_, service)| service.provider.is_none());
    for (name, service) in services.clone() {
        let mut refuse = |path: &str, problem: String, remedy: String| {
            findings.error(
                name,
                &Vec::from_iter(path.split('.')),
                format!("service `{name}`: {problem}"),
                remedy,
            );
        };
        for (path, controller) in limits(service) {
            if let Err(remedy) = abilities.check_cgroups(controller) {
                let needed = controller.map_or("a cgroup".to_owned(), |name| {
                    format!("the cgroup controller `{name}`")
                });
                refuse(
                    path,
                    format!("`{path}` needs {needed}, which this user lacks"),
                    format!("remove it, or {remedy}"),
                );
            }
        }
        for (index, port) in service.ports.iter().enumerate() {
            if let PortChoice::Fixed(number) | PortChoice::Range(number, _) = port_choice(port)
                && let Err(remedy) = abilities.check_port(number)
            {
                refuse(
                    &format!("ports.{index}"),
                    format!("only root may publish port {number}"),
                    remedy,
                );
            }
        }
        for (path, id) in missing_ids(service, ids) {
            refuse(
                path,
                format!("the containers of this user do not have the id {id}"),
                ids.remedy(id),
            );
        }
        for (path, what) in only_for_root(project, service) {
            refuse(
                &path,
                format!("only root can use {what}"),
                "remove it, or run orc with `sudo`".to_owned(),
            );
        }
    }
    let mut with_other_image =
        services.filter(|(_, service)| service.image.as_deref() != Some("orc/demo"));
    if let Some((name, _)) = with_other_image
        .next()
        .filter(|_| ids.is_single() && findings.list.is_empty())
    {
        let message = "this user has no subordinate ids, so programs that change their user will fail, as those of most databases do";
        findings.warning(name, &[], message.to_owned(), ids.remedy(1));
    }
    findings
}

/// Returns the attributes that need a cgroup, each with its controller.
fn limits(service: &Service) -> impl Iterator<Item = (&'static str, Option<&'static str>)> {
    let resources = service
        .deploy
        .as_ref()
        .and_then(|deploy| deploy.resources.as_ref());
    let limits = resources
        .and_then(|resources| resources.limits.clone())
        .unwrap_or_default();
    let reserved = resources.and_then(|resources| resources.reservations.as_ref()?.memory);
    let is_set = |number: Option<i64>| number.is_some_and(|number| number > 0);
    let has_bytes = |bytes: Option<compose_spec::Bytes>| bytes.is_some_and(|bytes| bytes.0 > 0);
    let has_share = |share: Option<f64>| share.is_some_and(|share| share > 0.0);
    let all = [
        ("mem_limit", Some("memory"), has_bytes(service.mem_limit)),
        (
            "mem_reservation",
            Some("memory"),
            has_bytes(service.mem_reservation),
        ),
        (
            "deploy.resources.limits.memory",
            Some("memory"),
            has_bytes(limits.memory),
        ),
        (
            "deploy.resources.reservations.memory",
            Some("memory"),
            has_bytes(reserved),
        ),
        ("cpus", Some("cpu"), has_share(service.cpus)),
        ("cpu_percent", Some("cpu"), has_share(service.cpu_percent)),
        ("cpu_count", Some("cpu"), is_set(service.cpu_count)),
        ("cpu_quota", Some("cpu"), is_set(service.cpu_quota)),
        ("cpu_shares", Some("cpu"), is_set(service.cpu_shares)),
        (
            "deploy.resources.limits.cpus",
            Some("cpu"),
            has_share(limits.cpus),
        ),
        (
            "cpuset",
            Some("cpuset"),
            service.cpuset.as_ref().is_some_and(|set| !set.is_empty()),
        ),
        ("pids_limit", Some("pids"), is_set(service.pids_limit)),
        (
            "deploy.resources.limits.pids",
            Some("pids"),
            is_set(limits.pids),
        ),
        ("blkio_config", Some("io"), service.blkio_config.is_some()),
        ("cgroup", None, service.cgroup.as_deref() == Some("host")),
        ("cgroup_parent", None, service.cgroup_parent.is_some()),
    ];
    all.into_iter()
        .filter(|(.., is_used)| *is_used)
        .map(|(path, controller, _)| (path, controller))
}

/// Returns the numbers of users and groups that do not exist. The engine looks up names, and the user of the image.
fn missing_ids(service: &Service, ids: Ids) -> impl Iterator<Item = (&'static str, u32)> {
    let mut numbers = service
        .user
        .as_deref()
        .unwrap_or_default()
        .split(':')
        .map(|part| part.parse().ok());
    let (user, group) = (numbers.next().flatten(), numbers.next().flatten());
    let is_own = user == Some(ids.own.0);
    let added = service
        .group_add
        .iter()
        .map(|group| ("group_add", group.parse().ok()));
    let groups = added
        .chain([("user", group)])
        .filter_map(|(path, id)| Some((path, id?)));
    let groups = groups.filter(move |(_, id)| *id > ids.highest.1 && !(is_own && *id == ids.own.1));
    let user = user.filter(|id| *id > ids.highest.0 && !is_own);
    user.map(|id| ("user", id))
        .into_iter()
        .chain(groups)
        .take(1)
}

fn only_for_root(project: &Project, service: &Service) -> Vec<(String, &'static str)> {
    let is_realtime = service.cpu_rt_runtime.or(service.cpu_rt_period).is_some();
    let attributes = [
        (
            "oom_score_adj",
            "a negative `oom_score_adj`",
            service.oom_score_adj.is_some_and(|score| score < 0),
        ),
        (
            "oom_kill_disable",
            "`oom_kill_disable`",
            service.oom_kill_disable,
        ),
        (
            "mem_swappiness",
            "`mem_swappiness`",
            service.mem_swappiness.is_some(),
        ),
        ("cpu_rt_runtime", "real-time limits", is_realtime),
        (
            "storage_opt",
            "`storage_opt`",
            !service.storage_opt.is_empty(),
        ),
        (
            "device_cgroup_rules",
            "`device_cgroup_rules`",
            !service.device_cgroup_rules.is_empty(),
        ),
        (
            "devices",
            "permissions of devices",
            service
                .devices
                .iter()
                .filter_map(|device| device.permissions.as_ref())
                .any(|allowed| !allowed.contains('r') || !allowed.contains('w')),
        ),
        (
            "runtime",
            "another runtime",
            service.runtime.as_ref().is_some_and(|name| name != "orc"),
        ),
        (
            "cgroup_parent",
            "an absolute `cgroup_parent`",
            service
                .cgroup_parent
                .as_ref()
                .is_some_and(|path| path.starts_with('/')),
        ),
    ];
    let used = attributes.into_iter().filter(|(.., is_used)| *is_used);
    used.map(|(path, what, _)| (path.to_owned(), what))
        .chain(resources_for_root(project, service))
        .collect()
}

fn resources_for_root(project: &Project, service: &Service) -> Vec<(String, &'static str)> {
    let mut found = Vec::new();
    for (index, mount) in service.volumes.iter().enumerate() {
        let options = mount
            .source
            .as_ref()
            .and_then(|key| Some(&project.volumes.get(key)?.driver_opts));
        let kind = options.and_then(|options| options.get("type"));
        if kind.is_some_and(|kind| !["none", "bind", "tmpfs", ""].contains(&kind.as_str())) {
            found.push((
                format!("volumes.{index}"),
                "volumes on disks or file servers",
            ));
        }
        if mount
            .bind
            .iter()
            .flat_map(|bind| &bind.propagation)
            .any(|kind| kind.ends_with("shared"))
        {
            found.push((format!("volumes.{index}"), "shared propagation"));
        }
        if mount
            .bind
            .as_ref()
            .is_some_and(|bind| bind.recursive.as_deref() == Some("disabled"))
        {
            found.push((format!("volumes.{index}"), "`recursive: disabled`"));
        }
    }
    let networks = service
        .networks
        .keys()
        .filter_map(|name| Some((name, project.networks.get(name)?)));
    for (name, network) in networks {
        let is_routed = |(option, value): (&String, &String)| {
            option.contains("gateway_mode") && !["nat", "isolated"].contains(&value.as_str())
                || option.ends_with("enable_ip_masquerade")
                    && ["false", "0"].contains(&value.as_str())
        };
        if network.driver_opts.iter().any(is_routed) {
            found.push((
                format!("networks.{name}"),
                "networks without address translation",
            ));
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use host_ops::abilities::Cgroups;

    use super::*;

    #[test]
    fn what_a_user_lacks_is_refused_with_its_place_and_a_remedy() {
        let abilities = Abilities {
            ids: Some(Ids {
                highest: (65536, 65536),
                own: (70001, 70002),
            }),
            cgroups: Cgroups::Delegated {
                top: "/u".into(),
                controllers: vec!["memory".into()],
            },
            lowest_port: 1024,
        };
        for (attributes, expect) in [
            (
                "mem_limit: 1g, ports: [1024:80, 80], user: '65536:7', cpus: 0",
                "",
            ),
            ("user: '70001:70002'", ""),
            ("user: daemon, devices: ['/dev/null:/dev/x:rwm']", ""),
            ("cpuset: '0'", "add `Delegate=cpuset`"),
            (
                "deploy: {resources: {limits: {cpus: '0.5'}}}",
                "needs the cgroup controller `cpu`",
            ),
            (
                "ports: [1000-1030:80]",
                "sysctl net.ipv4.ip_unprivileged_port_start=1000",
            ),
            ("user: '200000'", "usermod --add-subuids"),
            ("user: '5:70002'", "do not have the id 70002"),
            ("group_add: ['90000']", "do not have the id 90000"),
            ("oom_score_adj: -5", "only root can use a negative"),
            ("devices: ['/dev/null:/dev/x:r']", "permissions of devices"),
            ("deploy: {resources: {reservations: {memory: 1g}}}", ""),
            ("volumes: ['/a:/b:rshared']", "shared propagation"),
        ] {
            super::super::tests::expect_findings(attributes, expect, |loaded| {
                check(loaded, &abilities)
            });
            super::super::tests::expect_findings(attributes, "", |loaded| {
                check(loaded, &Abilities::default())
            });
        }
    }
}
