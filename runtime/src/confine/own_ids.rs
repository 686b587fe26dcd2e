//! Lets a container's process have the ids of the user who runs the engine, so that it can write to that user's files.
//!
//! In the engine's namespace, that user is root. The process gets a namespace of its own, in which id 0 and the user's id have
//! changed places. Files that the image gives to the user's id then look like root's, so the process keeps the capabilities to
//! use them. It gains little: it owns all other files of the image.

use std::fs::{self, File};
use std::io::{self, Read};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::MetadataExt;
use std::rc::Rc;

use host_ops::abilities::Abilities;
use nix::sys::wait::waitpid;
use nix::unistd::{ForkResult, fork};
use rustix::thread::{
    CapabilitySet, LinkNameSpaceType, UnshareFlags, move_into_link_name_space, unshare_unsafe,
};

use super::caps::Caps;
use super::{Process, failed};
use crate::bundle::Failure;
use crate::config::{ContainerConfig, Mount, MountSource};
use crate::user::Ids;

pub(super) const KEPT: Caps = Caps(
    CapabilitySet::DAC_OVERRIDE
        .union(CapabilitySet::FOWNER)
        .bits(),
);

/// The namespace of such a process.
#[derive(Clone, Debug)]
pub(crate) struct OwnIds {
    namespace: Rc<OwnedFd>,
    /// Its user and group in the engine's namespace.
    owner: (u32, u32),
}

/// Returns the ids that a container's user has in the engine's namespace. Fails if they do not exist.
pub(crate) fn owner(
    config: &ContainerConfig,
    user: &Ids,
    abilities: &Abilities,
) -> Result<(u32, u32), Failure> {
    let Some(ids) = abilities.ids else {
        return Ok((user.uid, user.gid));
    };
    let is_users = |mount: &Mount| match &mount.source {
        MountSource::Bind { path, .. } => !fs::metadata(path).is_ok_and(|found| found.uid() != 0),
        _ => false,
    };
    // The files that a build step writes must have the ids of the image.
    let is_own = user.uid == ids.own.0
        && !config.volatile
        && (config.mounts.iter().any(is_users) || ids.check(user.uid, user.gid).is_err());
    let group = |gid| if is_own && gid == ids.own.1 { 0 } else { gid };
    let uid = if is_own { 0 } else { user.uid };
    // With a single id, the groups that an image lists for its user are left out.
    let further = user
        .groups
        .iter()
        .filter(|_| !ids.is_single() || !config.groups.is_empty());
    for gid in further.chain([&user.gid]) {
        ids.check(uid, group(*gid)).map_err(Failure::new)?;
    }
    Ok((uid, group(user.gid)))
}

impl OwnIds {
    /// Creates the namespace for a user who needs one. The caller must have one thread.
    pub(crate) fn create(
        config: &ContainerConfig,
        user: &Ids,
        abilities: &Abilities,
    ) -> Result<Option<Self>, Failure> {
        let owner = owner(config, user, abilities)?;
        let Some(ids) = abilities.ids.filter(|_| owner.0 != user.uid) else {
            return Ok(None);
        };
        let group = if user.groups.contains(&ids.own.1) {
            ids.own.1
        } else {
            0
        };
        let namespace = namespace(
            &swapped(user.uid, ids.highest.0, &starts("uid_map")),
            &swapped(group, ids.highest.1, &starts("gid_map")),
        );
        let namespace = Rc::new(namespace.map_err(failed("cannot create a user namespace"))?);
        Ok(Some(Self { namespace, owner }))
    }
}

impl Process {
    /// Returns the user and the group as the shim sees them.
    pub(crate) fn owner(&self) -> (u32, u32) {
        let Ids { uid, gid, .. } = self.user;
        match (&self.own_ids, &self.users) {
            (Some(own), _) => own.owner,
            (None, Some(users)) => (users.ids.outside(uid), users.ids.outside(gid)),
            (None, None) => (uid, gid),
        }
    }
}

/// Enters this namespace, or that of the container's stack.
pub(crate) fn enter_user_namespace(process: &Process) -> Result<(), Failure> {
    let entered = match (&process.own_ids, &process.users) {
        (Some(own), _) => {
            move_into_link_name_space(own.namespace.as_fd(), Some(LinkNameSpaceType::User))
                .map_err(io::Error::from)
        }
        (None, Some(users)) => users.enter(),
        (None, None) => Ok(()),
    };
    entered.map_err(failed("cannot enter the user namespace"))
}

/// Returns a map of the ids up to `highest`, in which 0 and `id` have changed places. See user_namespaces(7).
/// The kernel refuses a line that crosses one of the `starts` of this namespace's own ranges.
fn swapped(id: u32, highest: u32, starts: &[u32]) -> String {
    let lines = [
        (id, 0, 1),
        (0, id, u32::from(id != 0 && id <= highest)),
        (1, 1, id.saturating_sub(1).min(highest)),
        (id + 1, id + 1, highest.saturating_sub(id)),
    ];
    let lines = lines.into_iter().filter(|(.., count)| *count > 0);
    let mut map = String::new();
    for (inner, outer, count) in lines {
        let inside = starts
            .iter()
            .filter(|start| (outer + 1..outer + count).contains(start));
        let mut from = outer;
        for end in inside.copied().chain([outer + count]) {
            map += &format!("{} {from} {}\n", inner + (from - outer), end - from);
            from = end;
        }
    }
    map
}

/// Returns the first id of each range in a map of this process, sorted.
fn starts(map: &str) -> Vec<u32> {
    let text = fs::read_to_string(format!("/proc/self/{map}")).unwrap_or_default();
    let mut starts = Vec::from_iter(
        text.lines()
            .filter_map(|line| line.split_whitespace().next()?.parse().ok()),
    );
    starts.sort_unstable();
    starts
}

/// Only a process outside of a namespace can write such maps, so a child creates it.
fn namespace(users: &str, groups: &str) -> io::Result<OwnedFd> {
    let (mut here, mut there) = std::os::unix::net::UnixStream::pair()?;
    // SAFETY: this process has one thread, so no lock is held in the child.
    let ForkResult::Parent { child } = (unsafe { fork() })? else {
        drop(here);
        // SAFETY: as above. If it fails, the parent cannot write the maps.
        let _ = unsafe { unshare_unsafe(UnshareFlags::NEWUSER) };
        let _ = there
            .shutdown(std::net::Shutdown::Write)
            .and_then(|()| there.read(&mut [0]));
        // SAFETY: ends the child without the exit handlers of its parent.
        unsafe { libc::_exit(0) }
    };
    drop(there);
    let opened = here.read(&mut [0]).and_then(|_| {
        fs::write(format!("/proc/{child}/uid_map"), users)?;
        fs::write(format!("/proc/{child}/gid_map"), groups)?;
        File::open(format!("/proc/{child}/ns/user"))
    });
    drop(here);
    waitpid(child, None)?;
    Ok(opened?.into())
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_root_and_the_own_id_change_places() {
        for (id, highest, expect) in [
            (1000, 65536, "1000 0 1,0 1000 1,1 1 999,1001 1001 64536,"),
            (1000, 0, "1000 0 1,"),
            (70000, 65536, "70000 0 1,1 1 65536,"),
            (0, 65536, "0 0 1,1 1 65536,"),
        ] {
            assert_eq!(
                super::swapped(id, highest, &[0, 1]).replace('\n', ","),
                expect
            );
        }
        let two_ranges = super::swapped(5, 20, &[0, 1, 11]);
        assert_eq!(two_ranges, "5 0 1\n0 5 1\n1 1 4\n6 6 5\n11 11 10\n");
    }
}
