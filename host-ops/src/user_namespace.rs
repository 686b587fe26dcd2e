//! The user namespace in which an ordinary user is root. The ids from 1 up are the user's subordinate ids, see subuid(5).
#![allow(unsafe_code)] // unshare(2) has no safe wrapper.

use std::fs;
use std::io::{self, Write};
use std::process::{Command, Stdio};

use rustix::process::{getegid, geteuid};
use rustix::thread::{
    CapabilitySet, UnshareFlags, capability_is_in_bounding_set, no_new_privs, unshare_unsafe,
};
use serde::{Deserialize, Serialize};

/// The ids of a user namespace.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ids {
    /// The highest user id and group id. All lower ones exist.
    pub highest: (u32, u32),
    /// The ids that root has outside.
    pub own: (u32, u32),
}

impl Ids {
    /// Returns the ids of this process's namespace, unless it has all.
    pub fn of_process() -> Option<Self> {
        let read = |name| parse_map(&fs::read_to_string(format!("/proc/self/{name}")).ok()?);
        let (users, groups) = read("uid_map").zip(read("gid_map"))?;
        Some(Self {
            highest: (users.0, groups.0),
            own: (users.1, groups.1),
        })
    }

    /// Returns whether root is the only user.
    pub fn is_single(self) -> bool {
        self.highest.0 == 0
    }

    /// Checks that a user and a group exist. The error names the missing one, and the remedy.
    pub fn check(self, uid: u32, gid: u32) -> Result<(), String> {
        let (kind, id, highest) = match uid > self.highest.0 {
            true => ("user", uid, self.highest.0),
            false => ("group", gid, self.highest.1),
        };
        if id <= highest {
            return Ok(());
        }
        let has = match highest {
            0 => "only id 0".to_owned(),
            _ => format!("the ids 0 to {highest}"),
        };
        let remedy = self.remedy(id);
        Err(format!(
            "{kind} id {id} does not exist: rootless containers have {has}; {remedy}"
        ))
    }

    /// Says how to get the ids up to `id`.
    pub fn remedy(self, id: u32) -> String {
        let (name, ranges) = (user_name(self.own.0), subordinate_ranges("subuid", None));
        let own = subordinate_ranges("subuid", Some(self.own.0));
        let missing = id.saturating_sub(
            count(&own).min(count(&subordinate_ranges("subgid", Some(self.own.0)))),
        );
        let mut steps = Vec::new();
        if !has_programs() {
            steps.push("install `newuidmap` (package `uidmap` or `shadow-utils`)".to_owned());
        }
        if missing > 0 && has_id_service(&name_services()) {
            steps.push(format!(
                "ask for {missing} more subordinate ids for {name} in the `subid` service of /etc/nsswitch.conf"
            ));
        } else if missing > 0 {
            let taken = ranges.into_iter().chain(subordinate_ranges("subgid", None));
            let first = taken
                .map(|(first, count)| u64::from(first) + u64::from(count))
                .fold(100_000, u64::max);
            let range = format!(
                "{first}-{}",
                first + u64::from(missing).next_multiple_of(1 << 16) - 1
            );
            steps.push(format!(
                "run `sudo usermod --add-subuids {range} --add-subgids {range} {name}`"
            ));
        }
        if steps.is_empty() && self.is_single() || !may_gain_ids() {
            steps.push("make sure that `newuidmap` accepts /etc/subuid and can gain privileges, which `no_new_privs` and dropped capabilities prevent".to_owned());
        }
        steps.push("run `orc engine shutdown`".to_owned());
        steps.join(", then ")
    }
}

/// Returns the highest id of a map in the format of user_namespaces(7), and the outer id of 0.
fn parse_map(text: &str) -> Option<(u32, u32)> {
    let numbers = Vec::from_iter(
        text.split_whitespace()
            .filter_map(|word| word.parse::<u32>().ok()),
    );
    let starting_at = |id| numbers.as_chunks::<3>().0.iter().find(|line| line[0] == id);
    let (own, mut count) = (starting_at(0)?[1], 0_u32);
    while let Some(line) = starting_at(count) {
        count = count.checked_add(line[2]).filter(|sum| *sum > count)?;
    }
    (count != u32::MAX).then_some((count - 1, own))
}

/// The subordinate ids that this user can map: the first id and the length of each range.
pub(crate) struct Ranges {
    users: Vec<(u32, u32)>,
    groups: Vec<(u32, u32)>,
}

impl Ranges {
    pub(crate) fn of_user() -> Self {
        let [mut users, mut groups] =
            ["subuid", "subgid"].map(|file| subordinate_ranges(file, Some(geteuid().as_raw())));
        if users.is_empty() || groups.is_empty() || !has_programs() || !may_gain_ids() {
            (users, groups) = Default::default();
        }
        Self { users, groups }
    }

    pub(crate) fn ids(&self) -> Ids {
        Ids {
            highest: (count(&self.users), count(&self.groups)),
            own: (geteuid().as_raw(), getegid().as_raw()),
        }
    }
}

fn count(ranges: &[(u32, u32)]) -> u32 {
    ranges
        .iter()
        .fold(0, |sum, (_, count)| sum.saturating_add(*count))
}

fn user_name(uid: u32) -> String {
    // Users of a directory service are not in the file.
    let name = crate::names::field_of(uid, 0).filter(|_| uid != 0);
    name.or_else(|| std::env::var("USER").ok())
        .unwrap_or_else(|| uid.to_string())
}

fn name_services() -> String {
    fs::read_to_string("/etc/nsswitch.conf").unwrap_or_default()
}

/// Returns whether `nsswitch.conf` takes subordinate ids from a directory service, such as FreeIPA.
fn has_id_service(settings: &str) -> bool {
    let mut lists = settings
        .lines()
        .filter_map(|line| line.strip_prefix("subid:"));
    lists.any(|list| {
        list.split_whitespace()
            .next()
            .is_some_and(|first| first != "files")
    })
}

/// Parses the output of getsubids(1), whose lines are `INDEX: USER FIRST COUNT`.
fn parse_listed(text: &str) -> Vec<(u32, u32)> {
    let range = |line: &str| {
        let mut numbers = line.split_whitespace().rev().map(|word| word.parse().ok());
        let count = numbers.next()?.filter(|count| *count > 0)?;
        Some((numbers.next()??, count))
    };
    text.lines().filter_map(range).collect()
}

/// Returns the ranges of one user in a file of `/etc`, or those of all. A directory service comes before the file.
fn subordinate_ranges(file: &str, uid: Option<u32>) -> Vec<(u32, u32)> {
    // A static program cannot load the plug-in of the service.
    if let Some(uid) = uid.filter(|_| has_id_service(&name_services()))
        && let Ok(listed) = Command::new("getsubids")
            .args((file == "subgid").then_some("-g"))
            .arg(user_name(uid))
            .output()
        && listed.status.success()
    {
        return parse_listed(&String::from_utf8_lossy(&listed.stdout));
    }
    let names = uid.map(|uid| [uid.to_string(), user_name(uid)]);
    let range = |line: &str| {
        let (owner, range) = line.split_once(':')?;
        let (first, count) = range.trim().split_once(':')?;
        let applies = names
            .as_ref()
            .is_none_or(|names| names.iter().any(|name| name == owner));
        applies.then_some((
            first.parse().ok()?,
            count.parse().ok().filter(|count| *count > 0)?,
        ))
    };
    let mut ranges = Vec::new();
    // The order decides who owns which file, so a later line must not move the earlier ones.
    for range in fs::read_to_string(format!("/etc/{file}"))
        .unwrap_or_default()
        .lines()
        .filter_map(range)
    {
        if !ranges.contains(&range) {
            ranges.push(range);
        }
    }
    ranges
}

fn has_programs() -> bool {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let is_installed =
        |name| std::env::split_paths(&path).any(|directory| directory.join(name).is_file());
    is_installed("newuidmap") && is_installed("newgidmap")
}

/// Returns whether `newuidmap` and `newgidmap` can get their privileges if this process starts them.
pub fn may_gain_ids() -> bool {
    let is_allowed = |capability| capability_is_in_bounding_set(capability) != Ok(false);
    no_new_privs() != Ok(true)
        && is_allowed(CapabilitySet::SETUID)
        && is_allowed(CapabilitySet::SETGID)
}

/// Moves this process, which must have one thread, into a new user namespace and a new mount namespace. If `newuidmap`
/// fails, the namespace has only the user's own id, and the result is the error message.
pub fn create() -> io::Result<Option<String>> {
    let ranges = Ranges::of_user();
    let (pid, (uid, gid)) = (std::process::id(), ranges.ids().own);
    let map = |own: u32, ranges: &[(u32, u32)]| {
        let lines = (0..ranges.len()).map(|at| {
            format!(
                " {} {} {}",
                1 + count(&ranges[..at]),
                ranges[at].0,
                ranges[at].1
            )
        });
        format!("0 {own} 1{}", String::from_iter(lines))
    };
    let (users, groups) = (map(uid, &ranges.users), map(gid, &ranges.groups));
    let map_own_id = || {
        fs::write("/proc/self/setgroups", "deny")?;
        fs::write("/proc/self/uid_map", map(uid, &[]))?;
        fs::write("/proc/self/gid_map", map(gid, &[]))
    };
    let mut failure = None;
    if ranges.users.is_empty() {
        unshare(UnshareFlags::NEWUSER)?;
        map_own_id()?;
    } else {
        // These programs must start outside of the namespace, and run when it exists.
        let script = format!("read -r go && newuidmap {pid} {users} && newgidmap {pid} {groups}");
        let mut mapper = Command::new("/bin/sh");
        mapper
            .args(["-c", &script])
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::piped());
        let mut mapper = mapper.spawn()?;
        let created = unshare(UnshareFlags::NEWUSER);
        let sent = created.and_then(|()| {
            mapper
                .stdin
                .iter_mut()
                .try_for_each(|pipe| pipe.write_all(b"\n"))
        });
        let output = mapper.wait_with_output()?;
        sent?;
        if !output.status.success() {
            let message = String::from_utf8_lossy(&output.stderr).trim().to_owned();
            // A map can be written only once, so this fails if only `newgidmap` has failed.
            map_own_id().map_err(|_| io::Error::other(message.clone()))?;
            failure = Some(message);
        }
    }
    unshare_mounts()?;
    Ok(failure)
}

/// Moves this process into a new mount namespace.
pub fn unshare_mounts() -> io::Result<()> {
    unshare(UnshareFlags::NEWNS)
}

/// Moves this process into a new network namespace, and its future children into a new PID namespace.
pub fn unshare_network_and_pids() -> io::Result<()> {
    unshare(UnshareFlags::NEWNET | UnshareFlags::NEWPID)
}

fn unshare(namespace: UnshareFlags) -> io::Result<()> {
    // SAFETY: only the flag FILES, which is never passed, makes this call unsafe.
    Ok(unsafe { unshare_unsafe(namespace) }?)
}

/// Says how to allow user namespaces. `setting` returns a value below `/proc/sys`.
pub fn how_to_allow(setting: impl Fn(&str) -> String, program: &std::path::Path) -> String {
    let is = |name: &str, value: &str| setting(&name.replace('.', "/")).trim() == value;
    if is("kernel.apparmor_restrict_unprivileged_userns", "1") {
        let program = program.display();
        return format!(
            "AppArmor allows them only for binaries with a profile; write `profile orc \"{program}\" flags=(unconfined) {{ \
             userns, }}` to /etc/apparmor.d/orc, below the line `abi <abi/4.0>,`, and run `sudo apparmor_parser -r \
             /etc/apparmor.d/orc`"
        );
    }
    let switches = [
        ("kernel.unprivileged_userns_clone", 1),
        ("user.max_user_namespaces", 15_000),
    ];
    match switches.into_iter().find(|(name, _)| is(name, "0")) {
        Some((name, value)) => {
            let command = crate::abilities::sysctl_command(name, value);
            format!("run `{command}`, or run orc with `sudo`")
        }
        None => "run orc with `sudo`; if it runs in a container, start that container with `--privileged`".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn maps_give_the_highest_id_and_the_outer_id_of_root() {
        for (map, expect) in [
            ("0 0 4294967295\n", None),
            ("", None),
            ("0 1000 1\n", Some((0, 1000))),
            (
                "1 100000 65536\n0 1000 1\n65537 300000 10\n70000 9 1\n",
                Some((65546, 1000)),
            ),
        ] {
            assert_eq!(parse_map(map), expect, "{map}");
        }
    }

    #[test]
    fn a_directory_service_is_found_and_its_ranges_are_read() {
        for (settings, expect) in [
            ("passwd: files sss\nsubid:  sss\n", true),
            ("subid: files\n", false),
            ("#subid: sss\n", false),
        ] {
            assert_eq!(has_id_service(settings), expect, "{settings}");
        }
        let listed = "0: ann 2147483648 65536\n1: ann 7 0\n2: ann 100000 10\nno ranges\n";
        assert_eq!(parse_listed(listed), [(1 << 31, 65536), (100_000, 10)]);
    }

    #[test]
    fn the_remedy_names_the_setting_that_forbids_namespaces() {
        for (name, value, expect) in [
            (
                "kernel/apparmor_restrict_unprivileged_userns",
                "1\n",
                "profile orc \"/bin/orc\" flags=(unconfined) { userns, }",
            ),
            (
                "kernel/unprivileged_userns_clone",
                "0\n",
                "sysctl kernel.unprivileged_userns_clone=1",
            ),
            (
                "user/max_user_namespaces",
                "0\n",
                "sysctl user.max_user_namespaces=",
            ),
            ("user/max_user_namespaces", "9\n", "--privileged"),
        ] {
            let setting = |asked: &str| if asked == name { value } else { "" }.to_owned();
            let remedy = how_to_allow(setting, "/bin/orc".as_ref());
            assert!(remedy.contains(expect), "{remedy}");
        }
    }
}
