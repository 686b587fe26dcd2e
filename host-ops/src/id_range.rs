//! The ids that the host sees for the users and groups in the user namespace of a stack.
//!
//! Files on the disk keep the ids of the container, so a stack can have another range after each boot.

use std::io;
use std::marker::PhantomData;
use std::ops::Range;

use rustix::thread::{capabilities, set_capabilities};

/// The upper part of the ids that systemd reserves for containers. `useradd` gives out subordinate ids far below it.
const POOL: Range<u32> = 0x4000_0000..0x7000_0000;

/// A range of ids, by its first one, which is root in the containers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IdRange(u32);

impl IdRange {
    /// The number of ids in a range.
    pub const COUNT: u32 = 65_536;

    /// Returns all ranges, beginning with one that `seed` chooses.
    pub fn all(seed: u64) -> impl Iterator<Item = Self> {
        let all = POOL.step_by(Self::COUNT as usize).map(Self);
        let count = all.len();
        all.cycle().skip((seed % count as u64) as usize).take(count)
    }

    /// Returns the range that contains an id of the host.
    pub fn containing(id: u32) -> Option<Self> {
        POOL.contains(&id).then_some(Self(id - id % Self::COUNT))
    }

    /// Returns the range of a process that is in the user namespace of a stack.
    pub fn of_process(pid: u32) -> Option<Self> {
        let map = std::fs::read_to_string(format!("/proc/{pid}/uid_map")).ok()?;
        let range = Self::containing(map.split_whitespace().nth(1)?.parse().ok()?)?;
        (map.split_whitespace().eq(range.map().split_whitespace())).then_some(range)
    }

    /// Returns the line for `uid_map` and `gid_map`; see user_namespaces(7).
    pub fn map(self) -> String {
        format!("0 {} {}", self.0, Self::COUNT)
    }

    /// Returns the host's id for one of a container. An id that a container cannot have stays as it is.
    pub fn outside(self, id: u32) -> u32 {
        if id < Self::COUNT { self.0 + id } else { id }
    }

    /// Reverses [`IdRange::outside`].
    pub fn inside(self, id: u32) -> u32 {
        if Self::containing(id) == Some(self) {
            id - self.0
        } else {
            id
        }
    }

    /// Lets this thread create files as the root of the range, with all its capabilities, until the result is dropped.
    /// The kernel refuses the host's root on a mapped mount, because no id on the disk stands for it.
    pub fn create_as_root(self) -> io::Result<CreatesAsRoot> {
        let (kept, guard) = (capabilities(None)?, CreatesAsRoot(PhantomData));
        set_file_ids(self.0);
        set_capabilities(None, kept)?;
        Ok(guard)
    }
}

/// See [`IdRange::create_as_root`]. It belongs to its thread.
#[derive(Debug)]
pub struct CreatesAsRoot(PhantomData<*const ()>);

impl Drop for CreatesAsRoot {
    fn drop(&mut self) {
        set_file_ids(0);
    }
}

#[allow(unsafe_code)]
fn set_file_ids(id: u32) {
    // SAFETY: these calls take no pointer, and change only this thread.
    unsafe { (libc::setfsgid(id), libc::setfsuid(id)) };
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_do_not_overlap_and_translate_both_ways() {
        let all = Vec::from_iter(IdRange::all(u64::MAX));
        let roots = std::collections::BTreeSet::from_iter(all.iter().map(|range| range.outside(0)));
        assert_eq!((all.len(), roots.len()), (12_288, 12_288));
        let (own, other) = (all[0], all[1]);
        for id in [0, 999, 65_535] {
            assert_eq!(IdRange::containing(own.outside(id)), Some(own));
            assert_eq!(own.inside(own.outside(id)), id);
            assert_eq!(own.inside(other.outside(id)), other.outside(id));
        }
        assert_eq!(
            (own.outside(65_536), IdRange::containing(1000)),
            (65_536, None)
        );
    }
}
