//! Checks limits of memory, CPUs and disk bandwidth that the kernel rejects.

use std::ops::RangeInclusive;

use super::Checker;
use crate::project::Bytes;

/// The range of `cpu_period` in the kernel, in microseconds.
const CPU_PERIOD: RangeInclusive<i64> = 1_000..=1_000_000;
/// The minimum of `cpu_quota` in the kernel, in microseconds.
const CPU_QUOTA: i64 = 1_000;
/// The lowest memory limit with which a container can start, in bytes.
const LEAST_MEMORY: i64 = 512 << 10;
/// The range of weights in the kernel.
const WEIGHT: RangeInclusive<u16> = 10..=1000;

impl Checker<'_> {
    pub(super) fn check_memory(&mut self) {
        let service = self.service;
        let resources = service
            .deploy
            .as_ref()
            .and_then(|deploy| deploy.resources.as_ref());
        let limits = resources.and_then(|resources| resources.limits.as_ref());
        let reservations = resources.and_then(|resources| resources.reservations.as_ref());
        let limit = (&["mem_limit"][..], service.mem_limit);
        let limit_of_deploy = (
            &["deploy", "resources", "limits", "memory"][..],
            limits.and_then(|limits| limits.memory),
        );
        let reserved = (&["mem_reservation"][..], service.mem_reservation);
        let reserved_of_deploy = (
            &["deploy", "resources", "reservations", "memory"][..],
            reservations.and_then(|reservations| reservations.memory),
        );
        // -1 means no limit.
        let swap = (&["memswap_limit"][..], service.memswap_limit);
        for (path, bytes) in [limit, limit_of_deploy, swap] {
            self.check_minimum(path, bytes.map(|Bytes(bytes)| bytes), -1);
        }
        for (path, bytes) in [
            reserved,
            reserved_of_deploy,
            (&["shm_size"][..], service.shm_size),
        ] {
            self.check_minimum(path, bytes.map(|Bytes(bytes)| bytes), 0);
        }
        for (path, bytes) in [limit, limit_of_deploy] {
            self.check_memory_limit(path, bytes);
        }
        let most = limit
            .1
            .or(limit_of_deploy.1)
            .filter(|Bytes(bytes)| *bytes >= LEAST_MEMORY);
        for (path, bytes) in [reserved, reserved_of_deploy] {
            if let (Some(Bytes(most)), Some(Bytes(bytes))) = (most, bytes)
                && bytes > most
            {
                self.refuse(path, bytes, format!("the memory limit is {most}"), "");
            }
        }
        let swappiness = service.mem_swappiness.map(|Bytes(value)| value);
        if let Some(value) = swappiness.filter(|value| !(-1..=100).contains(value)) {
            self.refuse(
                &["mem_swappiness"],
                value,
                "expected a number from 0 to 100",
                "",
            );
        }
    }

    fn check_memory_limit(&mut self, path: &[&str], limit: Option<Bytes>) {
        let Some(Bytes(bytes @ 1..LEAST_MEMORY)) = limit else {
            return;
        };
        let example = match bytes {
            ..16 => format!("{bytes}g"),
            16..=65_536 => format!("{bytes}m"),
            _ => "512m".to_owned(),
        };
        self.refuse(
            path,
            bytes,
            "a container needs at least 512 KiB to start",
            format!("a number without a unit means bytes; write a limit such as `{example}`"),
        );
    }

    fn check_minimum(&mut self, path: &[&str], value: Option<i64>, least: i64) {
        if let Some(value) = value.filter(|value| *value < least) {
            self.refuse(path, value, "it is negative", "");
        }
    }

    pub(super) fn check_cpus(&mut self) {
        let service = self.service;
        let limits = service
            .deploy
            .as_ref()
            .and_then(|deploy| deploy.resources.as_ref()?.limits.as_ref());
        let of_deploy = limits.and_then(|limits| limits.cpus);
        for (path, cpus) in [
            (&["cpus"][..], service.cpus),
            (&["deploy", "resources", "limits", "cpus"][..], of_deploy),
        ] {
            if let Some(cpus) = cpus.filter(|cpus| *cpus < 0.0) {
                self.refuse(path, cpus, "it is negative", "");
            }
        }
        if let Some(period) = service
            .cpu_period
            .filter(|period| *period != 0 && !CPU_PERIOD.contains(period))
        {
            self.refuse(
                &["cpu_period"],
                period,
                "expected 1000 to 1000000 microseconds",
                "",
            );
        }
        if let Some(quota) = service
            .cpu_quota
            .filter(|quota| *quota > 0 && *quota < CPU_QUOTA)
        {
            self.refuse(
                &["cpu_quota"],
                quota,
                "expected at least 1000 microseconds",
                "",
            );
        }
        self.check_minimum(&["cpu_shares"], service.cpu_shares, 0);
        if let Some(cpus) = service
            .cpuset
            .as_deref()
            .filter(|text| !text.is_empty() && cpu_numbers(text).is_none())
        {
            self.refuse(
                &["cpuset"],
                cpus,
                "expected numbers of CPUs, such as `0-3` or `0,2`",
                "",
            );
        }
    }

    pub(super) fn check_disks(&mut self) {
        let service = self.service;
        if let Some(text) = service.storage_opt.get("size")
            && !units::parse_bytes(text).is_ok_and(|bytes| bytes > 0)
        {
            self.refuse(
                &["storage_opt", "size"],
                text,
                "expected a size such as `512m` or `10g`",
                "",
            );
        }
        let Some(config) = &service.blkio_config else {
            return;
        };
        self.check_weight(&["blkio_config", "weight"], config.weight);
        for (index, device) in config.weight_device.iter().enumerate() {
            let path = [
                "blkio_config",
                "weight_device",
                &index.to_string(),
                "weight",
            ];
            self.check_weight(&path, Some(device.weight));
        }
    }

    fn check_weight(&mut self, path: &[&str], weight: Option<u16>) {
        if let Some(weight) = weight.filter(|weight| *weight != 0 && !WEIGHT.contains(weight)) {
            self.refuse(path, weight, "expected a weight from 10 to 1000", "");
        }
    }
}

/// Parses a list of CPUs such as `0-3,7`. Returns `None` if it is invalid.
#[must_use]
pub fn cpu_numbers(text: &str) -> Option<Vec<RangeInclusive<u32>>> {
    let range = |part: &str| {
        let (first, last) = part.split_once('-').unwrap_or((part, part));
        let (first, last) = (first.trim().parse().ok()?, last.trim().parse().ok()?);
        (first <= last).then_some(first..=last)
    };
    text.split(',').map(range).collect()
}
