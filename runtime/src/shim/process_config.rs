//! Determines how processes in a container run, from its configuration and its image.

use std::io;
use std::os::fd::OwnedFd;
use std::rc::Rc;

use host_ops::id_range::IdRange;

use crate::bundle::{Bundle, Failure};
use crate::cgroup::Cgroup;
use crate::config::{ContainerConfig, ExecConfig, Seccomp};
use crate::confine::caps::{self, Caps};
use crate::confine::own_ids::OwnIds;
use crate::confine::profile::Profile;
use crate::confine::{Process, seccomp};
use crate::device::Devices;
use crate::limits;
use crate::spec;
use crate::user::{Database, Ids};
use crate::user_namespace::Users;

/// `PATH` if the image does not set it; the same value as Docker's.
const DEFAULT_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// Returns the container's bounding set. It has MKNOD by default only if a device filter guards it, and not if it should
/// have got a user namespace, as the containers of restricted sources should.
fn capabilities(bundle: &Bundle, cgroup: &Cgroup) -> Result<Caps, Failure> {
    let config = &bundle.config;
    let all = caps::resolve(config.privileged, &config.cap_add, &config.cap_drop);
    let all = all.map_err(Failure::new)?;
    let namespace = config.user_namespace.as_ref();
    let is_untrusted = namespace.is_some_and(|own| own.need != crate::Need::ByDefault);
    let is_unguarded = bundle.abilities.is_root() && !cgroup.can_restrict_devices();
    match (is_untrusted || is_unguarded) && !caps::is_requested(config, caps::MKNOD) {
        true => Ok(all.minus(caps::MKNOD)),
        false => Ok(all),
    }
}

pub(super) fn main_process(
    bundle: &Bundle,
    devices: &Devices,
    cgroup: &Cgroup,
    root: &OwnedFd,
    users: Option<Rc<Users>>,
) -> Result<Process, Failure> {
    let config = &bundle.config;
    let mut user = check_process(config, root)?;
    user.groups.extend(&devices.groups);
    check_range(&user, users.as_deref())?;
    let own_ids = OwnIds::create(config, &user, &bundle.abilities)?;
    let caps = capabilities(bundle, cgroup)?;
    let args = spec::args(config, &bundle.libraries);
    let env = environment(config, &devices.env, &user, config.tty);
    check_size(&args, &env)?;
    let oom = config
        .resources
        .oom_score_adj
        .unwrap_or(limits::DEFAULT_OOM_SCORE_ADJ);
    Ok(Process {
        cwd: config.working_dir.clone().unwrap_or_else(|| "/".to_owned()),
        creates_cwd: true,
        filter: filter(config, caps)?,
        no_new_privileges: config.no_new_privileges,
        ulimits: config.ulimits.clone(),
        oom_score_adj: oom,
        init: config.init.then(|| args.len() - config.args.len()),
        args,
        env,
        user: with_possible_groups(user, bundle),
        own_ids,
        users,
        apparmor: config.apparmor.clone(),
        caps,
    })
}

fn check_range(user: &Ids, users: Option<&Users>) -> Result<(), Failure> {
    let mut ids = user.groups.iter().chain([&user.uid, &user.gid]);
    match ids.find(|id| users.is_some() && **id >= IdRange::COUNT) {
        Some(id) => Err(Failure::command(
            126,
            format!(
                "the user namespace has only the ids below {}, but not {id}; hint: choose another `user`, or set `userns_mode: host`",
                IdRange::COUNT
            ),
        )),
        None => Ok(()),
    }
}

/// A user namespace with a single id does not allow setgroups(2).
fn with_possible_groups(mut user: Ids, bundle: &Bundle) -> Ids {
    if bundle.abilities.ids.is_some_and(|ids| ids.is_single()) {
        user.groups.clear();
    }
    user
}

/// Checks the settings of the main process that depend on the image or the host. Returns its user.
pub(crate) fn check_process(config: &ContainerConfig, root: &OwnedFd) -> Result<Ids, Failure> {
    check_size(&config.args, &config.env)?;
    check_sysctls(config)?;
    let database = Database::read_with_mounts(root, &config.mounts);
    resolve(database, config.user.as_deref(), &config.groups)
}

/// Returns the `PATH` of the main process.
pub(crate) fn path_variable(config: &ContainerConfig) -> &str {
    let found = config.env.iter().rfind(|(name, _)| name == "PATH");
    found.map_or(DEFAULT_PATH, |(_, value)| value)
}

/// Returns the configuration for an `exec`: that of the main process, except for values that `exec` overrides.
pub(super) fn exec_process(
    bundle: &Bundle,
    main: &Process,
    exec: &ExecConfig,
    root: &OwnedFd,
) -> Result<Process, Failure> {
    let config = &bundle.config;
    let (user, own_ids) = match &exec.user {
        Some(user) => {
            let user = resolve(Database::read(root), Some(user), &config.groups)?;
            let own_ids = OwnIds::create(config, &user, &bundle.abilities)?;
            (with_possible_groups(user, bundle), own_ids)
        }
        None => (main.user.clone(), main.own_ids.clone()),
    };
    check_range(&user, main.users.as_deref())?;
    let (caps, filter, apparmor) = match exec.privileged {
        true => (Caps::all(), None, None),
        false => (main.caps, main.filter.clone(), main.apparmor.clone()),
    };
    let env = environment(config, &exec.env, &user, exec.tty.is_some());
    check_size(&exec.args, &env)?;
    Ok(Process {
        args: exec.args.clone(),
        env,
        cwd: exec.working_dir.clone().unwrap_or_else(|| main.cwd.clone()),
        creates_cwd: exec.working_dir.is_none(),
        user,
        own_ids,
        caps,
        filter,
        apparmor,
        init: None,
        ..main.clone()
    })
}

fn filter(config: &ContainerConfig, caps: Caps) -> Result<Option<seccomp::Filter>, Failure> {
    match &config.seccomp {
        Seccomp::Profile(text) => {
            let compiled = Profile::parse(text, caps).and_then(|profile| profile.compile());
            compiled.map(Some).map_err(Failure::new)
        }
        Seccomp::Default if !config.privileged => {
            seccomp::compile(caps).map(Some).map_err(Failure::new)
        }
        _ => Ok(None),
    }
}

fn resolve(
    database: io::Result<Database>,
    user: Option<&str>,
    groups: &[String],
) -> Result<Ids, Failure> {
    let failed = |error| {
        Failure::new(format!(
            "cannot read /etc/passwd or /etc/group of the container: {error}"
        ))
    };
    let database = database.map_err(failed)?;
    database
        .resolve(user, groups)
        .map_err(|reason| Failure::command(126, reason))
}

/// Merges the variables. Later values replace earlier ones, and Docker's defaults come first.
fn environment(
    config: &ContainerConfig,
    extra: &[(String, String)],
    user: &Ids,
    terminal: bool,
) -> Vec<(String, String)> {
    let mut all: Vec<(String, String)> = Vec::new();
    let defaults = [
        ("PATH", DEFAULT_PATH),
        // Docker does not set this variable for the steps of builds.
        (
            "HOSTNAME",
            if config.volatile {
                ""
            } else {
                &config.hostname
            },
        ),
        ("TERM", if terminal { "xterm" } else { "" }),
        ("HOME", user.home.as_str()),
    ];
    let defaults = defaults.into_iter().filter(|(_, value)| !value.is_empty());
    let defaults = defaults.map(|(name, value)| (name.to_owned(), value.to_owned()));
    for (name, value) in defaults
        .chain(config.env.iter().cloned())
        .chain(extra.iter().cloned())
    {
        match all.iter_mut().find(|(known, _)| *known == name) {
            Some((_, old)) => *old = value,
            None => all.push((name, value)),
        }
    }
    all
}

/// Rejects limits that the host's cgroup version does not support, because they would be ignored silently.
pub(super) fn check_resources(config: &ContainerConfig, cgroup: &Cgroup) -> Result<(), Failure> {
    let resources = &config.resources;
    crate::device::block::check(&resources.block_io, cgroup)?;
    let realtime = resources.realtime_us.is_some() || resources.realtime_period_us.is_some();
    let requested = [
        ("cpu_rt_runtime", realtime),
        ("mem_swappiness", resources.memory_swappiness.is_some()),
        ("oom_kill_disable", resources.oom_kill_disable),
    ];
    match requested
        .into_iter()
        .find(|(_, requested)| *requested && cgroup.unified().is_some())
    {
        Some((name, _)) => Err(Failure::new(format!(
            "`{name}` needs cgroup v1, but the host has cgroup v2"
        ))),
        None if realtime => {
            let time = resources
                .realtime_us
                .and_then(|time| u64::try_from(time).ok())
                .unwrap_or(0);
            cgroup
                .allow_realtime(time, resources.realtime_period_us)
                .map_err(|error| {
                    Failure::new(format!(
                        "`cpu_rt_runtime`: cannot reserve real-time CPU time on the host: {error}"
                    ))
                })
        }
        None => Ok(()),
    }
}

/// Checks that the kernel parameters exist, because libcontainer's error message does not name them.
fn check_sysctls(config: &ContainerConfig) -> Result<(), Failure> {
    let path = |name: &str| std::path::Path::new("/proc/sys").join(name.replace('.', "/"));
    match config.sysctls.keys().find(|name| !path(name).exists()) {
        Some(name) => Err(Failure::new(format!(
            "sysctl `{name}` does not exist on the host"
        ))),
        None => Ok(()),
    }
}

fn check_size(args: &[String], env: &[(String, String)]) -> Result<(), Failure> {
    let bytes: usize = args
        .iter()
        .map(String::len)
        .chain(env.iter().map(|(n, v)| n.len() + v.len()))
        .sum();
    match bytes > limits::ARGS_BYTES {
        true => Err(Failure::command(
            126,
            format!(
                "arguments and environment take {bytes} bytes; the limit is {}",
                limits::ARGS_BYTES
            ),
        )),
        false => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_services_environment_overrides_defaults() {
        let pair = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
        let check = |env: &[(&str, &str)],
                     extra: &[(&str, &str)],
                     terminal: bool,
                     expect: &[(&str, &str)]| {
            let config = ContainerConfig {
                hostname: "box".into(),
                env: env.iter().map(pair).collect(),
                ..ContainerConfig::default()
            };
            let user = Ids {
                uid: 7,
                gid: 7,
                groups: vec![7],
                home: "/data".into(),
            };
            let extra: Vec<_> = extra.iter().map(pair).collect();
            let got = environment(&config, &extra, &user, terminal);
            assert_eq!(got, expect.iter().map(pair).collect::<Vec<_>>());
        };
        check(
            &[],
            &[],
            false,
            &[
                ("PATH", DEFAULT_PATH),
                ("HOSTNAME", "box"),
                ("HOME", "/data"),
            ],
        );
        check(
            &[("PATH", "/bin"), ("A", "1"), ("HOME", "/x")],
            &[("A", "2"), ("B", "")],
            true,
            &[
                ("PATH", "/bin"),
                ("HOSTNAME", "box"),
                ("TERM", "xterm"),
                ("HOME", "/x"),
                ("A", "2"),
                ("B", ""),
            ],
        );
    }
}
