//! Finds the processes of a container that has no cgroup. They descend from its shim, which adopts orphans, or from its main
//! process if the shim was killed.

use std::collections::BTreeSet;

use procfs::process::{Stat, all_processes};
use rustix::process::Pid;

use super::Cgroup;
use crate::container_dirs::read_json;
use crate::process::ProcessId;
use crate::status::Stats;

impl Cgroup {
    /// Returns the processes of the container, unless it has a cgroup.
    pub(super) fn family(&self) -> Option<Vec<Pid>> {
        self.members().map(|members| pids(&members))
    }

    /// Adds up what the container's processes use, unless it has a cgroup. Shared memory counts for each.
    pub(super) fn stats_of_family(&self) -> Option<Stats> {
        let members = self.members()?;
        let ticks =
            |stat: &Stat| stat.utime + stat.stime + (stat.cutime + stat.cstime).unsigned_abs();
        Some(Stats {
            cpu_nanos: members.iter().map(ticks).sum::<u64>()
                * (1_000_000_000 / procfs::ticks_per_second()),
            memory_bytes: members.iter().map(|stat| stat.rss).sum::<u64>() * procfs::page_size(),
            pids: members
                .iter()
                .map(|stat| stat.num_threads.unsigned_abs())
                .sum(),
            ..Stats::default()
        })
    }

    fn members(&self) -> Option<Vec<Stat>> {
        let directories = self
            .container
            .as_ref()
            .filter(|_| self.existing_directories().next().is_none())?;
        let [shim, main] = [directories.shim(), directories.main_process()].map(|file| {
            let process = read_json::<ProcessId>(&file).ok()??;
            process.open().map(|_| process.pid.cast_signed())
        });
        if shim.or(main).is_none() {
            return Some(Vec::new());
        }
        Some(with_descendants(|stat| {
            Some(stat.ppid) == shim || Some(stat.pid) == main
        }))
    }
}

/// Returns the processes of the session that `leader` has started, with their descendants.
pub(crate) fn of_session(leader: u32) -> Vec<Pid> {
    pids(&with_descendants(|stat| {
        [stat.pid, stat.session].contains(&leader.cast_signed())
    }))
}

fn pids(members: &[Stat]) -> Vec<Pid> {
    members
        .iter()
        .filter_map(|stat| Pid::from_raw(stat.pid))
        .collect()
}

fn with_descendants(is_first: impl Fn(&Stat) -> bool) -> Vec<Stat> {
    let all = all_processes()
        .into_iter()
        .flatten()
        .filter_map(|process| process.ok()?.stat().ok());
    let (mut members, mut others): (Vec<_>, Vec<_>) = all.partition(is_first);
    let mut done = 0;
    while done < members.len() {
        let parents = BTreeSet::from_iter(members[done..].iter().map(|stat| stat.pid));
        done = members.len();
        members.extend(others.extract_if(.., |stat| parents.contains(&stat.ppid)));
    }
    members
}
