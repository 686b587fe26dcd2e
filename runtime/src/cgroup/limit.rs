//! Changes the limits of a cgroup that has processes. The values are the same as after a start.

use std::path::PathBuf;
use std::{fs, io};

use super::Cgroup;
use crate::config::Resources;
use crate::limits::DEFAULT_CPU_PERIOD_US;

impl Cgroup {
    /// Writes the limits that libcgroups gets wrong on cgroup v2. It skips a swap limit of 0, which leaves swap
    /// unlimited, and its conversion of an I/O weight overflows.
    pub(crate) fn correct_limits(&self, limits: &Resources) -> io::Result<()> {
        if self.unified().is_none() {
            return Ok(());
        }
        if limits.memory_bytes.is_some() {
            self.write_group_limits(limits, &["memory"], false)?;
        }
        match limits.block_io.weight {
            // The BFQ scheduler takes the weight without a conversion.
            Some(weight) if self.limit_file("io.bfq.weight").is_none() => {
                self.write_files([("io.weight", io_weight(weight).to_string())].iter())
            }
            _ => Ok(()),
        }
    }

    /// Writes the limits that differ. After a failure, the old ones apply.
    pub(crate) fn change_limits(&self, old: &Resources, new: &Resources) -> io::Result<()> {
        self.write_limits(old, new)
            .inspect_err(|_| drop(self.write_limits(new, old)))
    }

    /// Writes the limits of some controllers for a group of containers. Unless they are required, missing controllers
    /// are skipped.
    pub(crate) fn write_group_limits(
        &self,
        limits: &Resources,
        controllers: &[&str],
        is_required: bool,
    ) -> io::Result<()> {
        let mut files = files(limits, self.unified().is_some());
        files.retain(|(name, _)| {
            controllers.contains(&controller_of(name))
                && (is_required || self.limit_file(name).is_some())
        });
        self.write_files(files.iter())
    }

    fn write_limits(&self, old: &Resources, new: &Resources) -> io::Result<()> {
        let is_unified = self.unified().is_some();
        let (old, new) = (files(old, is_unified), files(new, is_unified));
        self.write_files(new.iter().filter(|file| !old.contains(file)))
    }

    fn limit_file(&self, name: &str) -> Option<PathBuf> {
        let directory = self.unified().or(self.controller(controller_of(name)))?;
        Some(directory.join(name)).filter(|file| file.exists())
    }

    fn write_files<'a>(
        &self,
        files: impl Iterator<Item = &'a (&'static str, String)>,
    ) -> io::Result<()> {
        let write = |(name, value): &(&str, String)| {
            let written = match self.limit_file(name) {
                Some(file) => fs::write(file, format!("{value}\n")),
                // The kernel may not count swap.
                None if name.contains("sw") => Ok(()),
                None => Err(io::ErrorKind::Unsupported.into()),
            };
            written
                .map_err(|error| io::Error::other(format!("`{name}` cannot be {value}: {error}")))
        };
        // The kernel checks some values against each other, so they may fit only after the others.
        let refused = Vec::from_iter(files.filter(|file| write(file).is_err()));
        refused.into_iter().try_for_each(write)
    }
}

fn controller_of(file: &str) -> &str {
    file.split('.').next().unwrap_or(file)
}

/// Returns the files of the limits that can change, with their content.
fn files(limits: &Resources, is_unified: bool) -> Vec<(&'static str, String)> {
    let text =
        |value: Option<u64>, none: &str| value.map_or(none.to_owned(), |value| value.to_string());
    let memory = limits.memory_bytes;
    let with_swap = limits
        .memory_and_swap()
        .and_then(|sum| u64::try_from(sum).ok());
    let period = limits.cpu_period_us.unwrap_or(DEFAULT_CPU_PERIOD_US);
    let quota = limits
        .cpu_nanos
        .map(|nanos| (nanos.saturating_mul(period) / 1_000_000_000).max(1_000));
    let (reserved, shares) = (
        limits.memory_reservation_bytes,
        limits.cpu_shares.unwrap_or(1024),
    );
    let mut all = match is_unified {
        true => vec![
            ("memory.max", text(memory, "max")),
            (
                "memory.swap.max",
                text(
                    with_swap
                        .zip(memory)
                        .map(|(sum, own)| sum.saturating_sub(own)),
                    "max",
                ),
            ),
            ("memory.low", text(reserved, "0")),
            ("cpu.max", format!("{} {period}", text(quota, "max"))),
            ("cpu.weight", weight(shares).to_string()),
        ],
        false => vec![
            ("memory.limit_in_bytes", text(memory, "-1")),
            ("memory.memsw.limit_in_bytes", text(with_swap, "-1")),
            ("memory.soft_limit_in_bytes", text(reserved, "-1")),
            ("cpu.cfs_period_us", period.to_string()),
            ("cpu.cfs_quota_us", text(quota, "-1")),
            ("cpu.shares", shares.to_string()),
        ],
    };
    all.push((
        "pids.max",
        text(limits.pids_or_default().try_into().ok(), "max"),
    ));
    all.extend(limits.cpuset.clone().map(|cpus| ("cpuset.cpus", cpus)));
    all
}

/// Converts shares along the curve on which the lowest, default and highest values of both versions meet.
fn weight(shares: u64) -> u64 {
    let power = (shares.clamp(2, 262_144) as f64).log2();
    10_f64.powf((power - 1.0) * (power + 126.0) / 612.0).ceil() as u64
}

/// Converts a block I/O weight from 10 to 1000 into the range from 1 to 10000.
fn io_weight(weight: u16) -> u32 {
    1 + u32::from(weight.saturating_sub(10)) * 9_999 / 990
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn version_2_counts_swap_without_memory_and_has_weights() {
        let limits = Resources {
            memory_bytes: Some(10),
            memory_swap_bytes: Some(30),
            cpu_nanos: Some(500_000_000),
            pids: Some(-1),
            ..Resources::default()
        };
        let values = Vec::from_iter(files(&limits, true).into_iter().map(|file| file.1));
        assert_eq!(values, ["10", "20", "0", "50000 100000", "100", "max"]);
        assert_eq!([2, 262_144].map(weight), [1, 10_000]);
        assert_eq!([10, 300, 1_000].map(io_weight), [1, 2_930, 10_000]);
    }

    #[test]
    fn a_memory_limit_allows_only_the_requested_swap_on_version_2() {
        for (sum, expected) in [
            (None, "10"),
            (Some(10), "0"),
            (Some(30), "20"),
            (Some(-1), "max"),
        ] {
            let directory = tempfile::tempdir().unwrap();
            let file = directory.path().join("memory.swap.max");
            fs::write(&file, "").unwrap();
            let cgroup = Cgroup {
                hierarchies: vec![crate::cgroup::Hierarchy {
                    controllers: Vec::new(),
                    directory: directory.path().to_owned(),
                }],
                container: None,
            };
            let limits = Resources {
                memory_bytes: Some(10),
                memory_swap_bytes: sum,
                ..Resources::default()
            };
            cgroup.correct_limits(&limits).unwrap();
            assert_eq!(fs::read_to_string(file).unwrap().trim(), expected);
        }
    }
}
