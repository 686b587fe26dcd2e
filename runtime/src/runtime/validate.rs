//! Checks configurations before anything is created.

use crate::config::ContainerConfig;
use crate::confine;
use crate::error::{Error, Result};
use crate::limits;

pub(super) fn check_id(id: &str) -> Result<()> {
    let is_valid = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'_' | b'.');
    if id.is_empty()
        || id.len() > limits::ID_BYTES
        || id.starts_with('.')
        || !id.bytes().all(is_valid)
    {
        return Err(Error::Invalid {
            id: id.to_owned(),
            reason: format!(
                "an id must have 1 to {} characters: letters, digits, `-`, `_` and `.`",
                limits::ID_BYTES
            ),
        });
    }
    Ok(())
}

fn check_confinement(config: &ContainerConfig) -> Result<(), String> {
    let caps = confine::caps::resolve(config.privileged, &config.cap_add, &config.cap_drop)?;
    match &config.seccomp {
        crate::Seccomp::Profile(text) => {
            let profile = confine::profile::Profile::parse(text, caps)?;
            profile
                .compile()
                .and_then(|_| profile.check_start(config.no_new_privileges))
        }
        _ => Ok(()),
    }
}

/// Checks everything that does not depend on the image.
pub(super) fn check(config: &ContainerConfig) -> Result<()> {
    check_id(&config.id)?;
    let invalid = |reason: String| Error::Invalid {
        id: config.id.clone(),
        reason,
    };
    check_confinement(config).map_err(invalid)?;
    if let Some(ulimit) = config
        .ulimits
        .iter()
        .find(|ulimit| confine::resource(&ulimit.name).is_none())
    {
        return Err(invalid(format!("`{}` is not a ulimit", ulimit.name)));
    }
    if config.host_network && config.netns.is_some() {
        return Err(invalid(
            "a container cannot use both a given network namespace and the host's".to_owned(),
        ));
    }
    if config.joined.network.is_some() && (config.host_network || config.netns.is_some()) {
        return Err(invalid(
            "a container that joins the network of another one cannot have its own".to_owned(),
        ));
    }
    if let Some(parent) = config
        .cgroup_parent
        .as_deref()
        .filter(|parent| !is_valid_cgroup_parent(parent))
    {
        return Err(invalid(format!(
            "`{parent}` is not a valid cgroup path: use letters, digits, `-_.:@` and `/`"
        )));
    }
    let targets = config
        .mounts
        .iter()
        .map(|m| &m.target)
        .chain(config.files.iter().map(|f| &f.target));
    for target in targets {
        if !target.starts_with('/') || target.split('/').any(|part| part == "..") {
            return Err(invalid(format!(
                "mount target `{target}` must be absolute and without `..`"
            )));
        }
    }
    if let Some(cwd) = config
        .working_dir
        .as_deref()
        .filter(|cwd| !cwd.starts_with('/'))
    {
        return Err(invalid(format!(
            "working directory `{cwd}` must be absolute"
        )));
    }
    for file in &config.files {
        check_content(&config.id, &file.target, &file.content)?;
    }
    match config
        .env
        .iter()
        .find(|(name, _)| name.is_empty() || name.contains(['=', '\0']))
    {
        Some((name, _)) => Err(invalid(format!("`{name}` is not a valid variable name"))),
        None => Ok(()),
    }
}

/// Returns whether `path` is a valid `cgroup_parent`: one or more names, none of which begins with a dot.
fn is_valid_cgroup_parent(path: &str) -> bool {
    let is_valid = |name: &str| {
        name.bytes()
            .all(|b| b.is_ascii_alphanumeric() || b"-_.:@".contains(&b))
            && !name.starts_with('.')
    };
    let names = path.strip_prefix('/').unwrap_or(path).trim_end_matches('/');
    path.len() <= limits::CGROUP_PARENT_BYTES
        && names
            .split('/')
            .all(|name| !name.is_empty() && is_valid(name))
}

fn check_content(id: &str, target: &str, content: &[u8]) -> Result<()> {
    if content.len() <= limits::INJECTED_FILE_BYTES {
        return Ok(());
    }
    let (size, limit) = (content.len(), limits::INJECTED_FILE_BYTES);
    Err(Error::Invalid {
        id: id.to_owned(),
        reason: format!("the file for `{target}` has {size} bytes; the limit is {limit}"),
    })
}

#[cfg(test)]
mod tests {
    use crate::config::ContainerConfig;

    fn check(change: fn(&mut ContainerConfig), expect: &str) {
        let mut config = ContainerConfig {
            id: "web.1".into(),
            ..ContainerConfig::default()
        };
        change(&mut config);
        let got = super::check(&config)
            .err()
            .map(|error| error.to_string())
            .unwrap_or_default();
        assert!(
            got.contains(expect) && got.is_empty() == expect.is_empty(),
            "{got}, not {expect}"
        );
    }

    #[test]
    fn invalid_configurations_are_rejected() {
        check(|_| {}, "");
        check(|c| c.id = "../x".into(), "an id must have");
        check(|c| c.id = String::new(), "an id must have");
        check(|c| c.id = "x".repeat(65), "an id must have");
        check(|c| c.cgroup_parent = Some("/system.slice/shop".into()), "");
        check(
            |c| c.cgroup_parent = Some("../x".into()),
            "is not a valid cgroup path",
        );
        check(
            |c| c.cgroup_parent = Some("/".into()),
            "is not a valid cgroup path",
        );
        check(
            |c| c.cap_add = vec!["FLY".into()],
            "`FLY` is not a capability",
        );
        check(
            |c| c.env = vec![("A=B".into(), String::new())],
            "`A=B` is not a valid variable name",
        );
        check(
            |c| c.working_dir = Some("srv".into()),
            "`srv` must be absolute",
        );
        check(
            |c| {
                c.ulimits = vec![crate::Ulimit {
                    name: "files".into(),
                    soft: 1,
                    hard: 1,
                }]
            },
            "`files` is not a ulimit",
        );
        check(
            |c| {
                c.host_network = true;
                c.netns = Some("/x".into());
            },
            "a given network namespace",
        );
        check(
            |c| {
                let source = crate::MountSource::Bind {
                    path: "/x".into(),
                    create: false,
                    propagation: crate::Propagation::Private,
                    recursive: crate::Recursive::All,
                };
                c.mounts = vec![crate::Mount {
                    source,
                    target: "/a/../..".into(),
                    read_only: false,
                }];
            },
            "without `..`",
        );
    }
}
