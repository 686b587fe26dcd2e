//! Refuses what the engine of an ordinary user cannot do, and names the remedy.

use std::os::unix::fs::MetadataExt;

use compose_spec::{MountKind, Project, Service};
use host_ops::abilities::Abilities;

use super::Findings;
use cluster::attributes::{self, Kind, Limit};

pub(super) fn check(project: &Project, abilities: &Abilities) -> Findings {
    let mut findings = Findings::default();
    let Some(ids) = abilities.ids else {
        return findings;
    };
    let (highest, own) = (ids.highest, ids.own);
    for found in attributes::limits(project, Kind::User(attributes::Ids { highest, own })) {
        let checked = match found.limit {
            Limit::Cgroup(controller) => abilities.check_cgroups(controller).map_err(|remedy| {
                let needed = controller.map_or("a cgroup".to_owned(), |name| {
                    format!("the cgroup controller `{name}`")
                });
                let attribute = found.attribute();
                (
                    format!("`{attribute}` needs {needed}, which this user lacks"),
                    format!("remove it, or {remedy}"),
                )
            }),
            Limit::Port(number) => abilities
                .check_port(number)
                .map_err(|remedy| (format!("only root may publish port {number}"), remedy)),
            // An engine that was started without this command's restrictions may have the id.
            Limit::Id(_) if ids.is_single() && !host_ops::user_namespace::may_gain_ids() => Ok(()),
            Limit::Id(id) => Err((
                format!("the containers of this user do not have the id {id}"),
                ids.remedy(id),
            )),
            Limit::Whole | Limit::Values(_) | Limit::Key(_) => Err((
                format!("only root can use {}", found.what()),
                "remove it, or run orc with `sudo`".to_owned(),
            )),
        };
        if let Err((problem, remedy)) = checked {
            findings.refuse(&found, &problem, remedy);
        }
    }
    shared_volumes(project, own.0, &mut findings);
    let groups = rustix::process::getgroups().unwrap_or_default();
    let groups = Vec::from_iter(groups.iter().map(|group| group.as_raw()));
    lost_groups(project, own, &groups, &mut findings);
    let mut with_other_image = project.services.iter().filter(|(_, service)| {
        service.provider.is_none()
            && !service
                .image
                .as_deref()
                .is_some_and(units::is_built_in_image)
    });
    if let Some((name, _)) = with_other_image
        .next()
        .filter(|_| ids.is_single() && findings.list.is_empty())
    {
        let message = "no subordinate IDs are available, so containers that switch users will fail, including most databases";
        findings.warning(name, &[], message.to_owned(), ids.remedy(1));
    }
    findings
}

/// Warns about two services with one `user` whose files in a volume get different owners. The user's own id keeps its
/// meaning on the host only in a service that mounts the user's files.
fn shared_volumes(project: &Project, own: u32, findings: &mut Findings) {
    let of_kind = |service: &Service, kind: MountKind| {
        let mounts = service.volumes.iter().filter(|mount| mount.kind == kind);
        Vec::from_iter(mounts.filter_map(|mount| mount.source.clone()))
    };
    let user = |service: &Service| {
        let name = service.user.as_deref()?.split(':').next()?;
        let may_be_own = name != "root" && name.parse().ok().is_none_or(|id: u32| id == own);
        may_be_own.then(|| name.to_owned())
    };
    let (with, without): (Vec<_>, Vec<_>) = (project.services.iter())
        .filter(|(_, service)| user(service).is_some())
        .partition(|(_, service)| !of_kind(service, MountKind::Bind).is_empty());
    for (name, service) in without {
        let volumes = of_kind(service, MountKind::Volume);
        let mut others = with
            .iter()
            .filter(|(_, other)| user(other) == user(service));
        let shared = others.find_map(|(other, value)| {
            let mut theirs = of_kind(value, MountKind::Volume).into_iter();
            Some((other, theirs.find(|volume| volumes.contains(volume))?))
        });
        if let Some((other, volume)) = shared {
            let message = format!(
                "with your own id {own}, `{name}` cannot change the files that `{other}` writes to volume `{volume}`"
            );
            let hint = format!(
                "in rootless mode, a service writes as your user only if it mounts one of your files; mount one in `{name}` too"
            );
            findings.warning(name, &["user"], message, hint);
        }
    }
}

/// Warns about mounts and devices that the user can use only through a supplementary group. No container gets those groups.
fn lost_groups(project: &Project, own: (u32, u32), groups: &[u32], findings: &mut Findings) {
    for (name, service) in &project.services {
        let mounts = service
            .volumes
            .iter()
            .enumerate()
            .filter_map(|(index, mount)| {
                let source = mount
                    .source
                    .as_ref()
                    .filter(|_| mount.kind == MountKind::Bind)?;
                Some((
                    "volumes",
                    index,
                    source,
                    if mount.read_only { 0o5 } else { 0o7 },
                ))
            });
        let devices = service.devices.iter().enumerate();
        let devices = devices.map(|(index, device)| ("devices", index, &device.source, 0o6));
        for (attribute, index, path, needed) in mounts.chain(devices) {
            let Ok(found) = std::fs::metadata(path) else {
                continue;
            };
            let (mode, group) = (found.mode(), found.gid());
            let is_foreign = found.uid() != own.0 && group != own.1 && groups.contains(&group);
            if is_foreign
                && (mode >> 3) & !mode & needed != 0
                && !compose_spec::is_engine_socket(path)
            {
                let message = format!(
                    "you can use `{path}` through your group {group}, but rootless containers cannot"
                );
                let hint = format!(
                    "`group_add` does not help; run `sudo setfacl -m u:{}:rwX` on it, or run orc with `sudo`",
                    own.0
                );
                findings.warning(name, &[attribute, &index.to_string()], message, hint);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use host_ops::abilities::Cgroups;
    use host_ops::user_namespace::Ids;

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
            ("devices: ['/dev/null:/dev/x:r']", "device permissions"),
            ("deploy: {resources: {reservations: {memory: 1g}}}", ""),
            ("deploy: {resources: {reservations: {cpus: '1'}}}", ""),
            ("cgroup_parent: /a", "an absolute `cgroup_parent`"),
            ("storage_opt: {size: 1g}", "only root can use `storage_opt`"),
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

    #[test]
    fn a_path_that_needs_a_supplementary_group_is_named() {
        use std::os::unix::fs::PermissionsExt;
        let directory = tempfile::tempdir().unwrap();
        let found = directory.path().metadata().unwrap();
        let (owner, other) = (
            (found.uid(), found.gid() + 1),
            (found.uid() + 1, found.gid() + 1),
        );
        for (mode, suffix, own, groups, expect) in [
            (0o770, "", other, vec![found.gid()], "through your group"),
            (0o775, "", other, vec![found.gid()], "through your group"),
            (0o775, ":ro", other, vec![found.gid()], ""),
            (0o770, "", other, vec![], ""),
            (0o770, "", owner, vec![found.gid()], ""),
        ] {
            std::fs::set_permissions(&directory, PermissionsExt::from_mode(mode)).unwrap();
            let mount = format!("volumes: ['{}:/b{suffix}']", directory.path().display());
            super::super::tests::expect_findings(&mount, expect, |project| {
                let mut findings = Findings::default();
                lost_groups(project, own, &groups, &mut findings);
                findings
            });
        }
    }

    #[test]
    fn a_volume_that_gets_two_owners_for_one_user_is_named() {
        for (user, mount, expect) in [
            ("app", "data:/v", true),
            ("1000:1000", "data:/v", true),
            ("999", "data:/v", false),
            ("app", "data:/v, /a:/a", false),
            ("app", "other:/v", false),
        ] {
            let directory = tempfile::tempdir().unwrap();
            let text = format!(
                "volumes: {{data: , other: }}
services:
  web: {{image: a, user: '{user}', volumes: ['.:/src', 'data:/v']}}
  job: {{image: a, user: '{user}', volumes: [{mount}]}}"
            );
            std::fs::write(directory.path().join("compose.yaml"), text).unwrap();
            let request = compose_spec::LoadRequest {
                working_dir: directory.path().to_owned(),
                ..Default::default()
            };
            let loaded = compose_spec::load(&request, &crate::project::files::DiskFiles::default());
            let mut findings = Findings::default();
            shared_volumes(&loaded.project.unwrap(), 1000, &mut findings);
            assert_eq!(findings.list.len(), usize::from(expect), "{user} {mount}");
        }
    }
}
