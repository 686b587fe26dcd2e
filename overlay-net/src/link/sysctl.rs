//! Reads and writes kernel settings below `/proc/sys`. Those below `net/` belong to the calling thread's network
//! namespace.
//!
//! Old values of host settings are saved first. So they can be restored when the last network is removed, even if the
//! engine was killed.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::fs::{Mode, OFlags};
use rustix::mount::{FsMountFlags, FsOpenFlags, MountAttrFlags, fsconfig_create, fsmount, fsopen};

use crate::{Error, Result};

/// The name of a journal's first line.
const BOOT: &str = "boot";

/// Sets a value. Settings that the kernel does not have (no IPv6, no bridge filter) are ignored.
pub(crate) fn write(name: &str, value: &str) -> Result<()> {
    std::fs::write(path(name), value)
        .map_err(|error| Error::system(format!("set {name} to {value}"), error))
}

/// Sets a value, unless the kernel does not have the setting.
pub(crate) fn write_if_known(name: &str, value: &str) -> Result<()> {
    match std::fs::write(path(name), value) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(Error::system(format!("set {name} to {value}"), error))
        }
        _ => Ok(()),
    }
}

/// Returns the current value, or `None` if the kernel does not have the setting.
pub(crate) fn read(name: &str) -> Option<String> {
    Some(std::fs::read_to_string(path(name)).ok()?.trim().to_owned())
}

/// Returns the entries of a directory of settings, for example one per interface.
pub(crate) fn entries(directory: &str) -> Vec<String> {
    let entries = std::fs::read_dir(path(directory))
        .into_iter()
        .flatten()
        .flatten();
    entries
        .filter_map(|entry| entry.file_name().into_string().ok())
        .collect()
}

/// Returns whether the host supports IPv6.
pub(crate) fn has_ipv6() -> bool {
    read("net/ipv6/conf/all/disable_ipv6").as_deref() == Some("0")
}

/// Lets a device wait for further segments of a TCP stream, and pass them on as one packet. The end of a message never waits.
pub(crate) fn join_segments(device: &str, wait: Duration) -> rustix::io::Result<()> {
    // Netlink lacks this setting, and `/sys` may show the devices of another namespace.
    let sysfs = fsopen("sysfs", FsOpenFlags::FSOPEN_CLOEXEC)?;
    fsconfig_create(&sysfs)?;
    let top = fsmount(
        &sysfs,
        FsMountFlags::FSMOUNT_CLOEXEC,
        MountAttrFlags::empty(),
    )?;
    let file = rustix::fs::openat(
        top,
        format!("class/net/{device}/gro_flush_timeout"),
        OFlags::WRONLY | OFlags::CLOEXEC,
        Mode::empty(),
    )?;
    rustix::io::write(file, wait.as_nanos().to_string().as_bytes()).map(drop)
}

fn path(name: &str) -> PathBuf {
    Path::new("/proc/sys").join(name)
}

/// The host settings that this engine changed, with their old values, as lines of `name=value`. The first line
/// identifies the boot and the network namespace, because the file can survive a reboot but the settings do not.
#[derive(Debug)]
pub(crate) struct Journal {
    file: PathBuf,
    boot: String,
}

impl Journal {
    pub(crate) fn new(run_dir: &Path) -> Journal {
        let namespace = std::fs::read_link("/proc/thread-self/ns/net").unwrap_or_default();
        let boot = format!(
            "{} {}",
            read("kernel/random/boot_id").unwrap_or_default(),
            namespace.display()
        );
        Journal {
            file: run_dir.join("sysctls"),
            boot,
        }
    }

    /// Returns the value before this engine changed it.
    pub(crate) fn former(&self, name: &str) -> Option<String> {
        self.lines()
            .into_iter()
            .find(|(known, _)| known == name)
            .map(|(_, former)| former)
    }

    /// Saves the old value of a setting, unless one is saved already.
    pub(crate) fn remember(&self, name: &str, former: &str) -> Result<()> {
        let mut lines = self.lines();
        if lines.iter().any(|(known, _)| known == name) {
            return Ok(());
        }
        lines.push((name.to_owned(), former.to_owned()));
        let mut text = format!("{BOOT}={}\n", self.boot);
        text.extend(
            lines
                .iter()
                .map(|(name, former)| format!("{name}={former}\n")),
        );
        std::fs::write(&self.file, text)
            .map_err(|source| Error::system(format!("write {}", self.file.display()), source))
    }

    /// Sets a host setting, and saves the old value if it differs.
    pub(crate) fn set(&self, name: &str, value: &str) -> Result<()> {
        let Some(former) = read(name).filter(|former| former != value) else {
            return Ok(());
        };
        self.remember(name, &former)?;
        write_if_known(name, value)
    }

    /// Restores the settings that this engine changed, the latest first.
    pub(crate) fn restore(&self) -> Result<()> {
        for (name, value) in self.lines().into_iter().rev() {
            write_if_known(&name, &value)?;
        }
        self.forget()
    }

    /// Discards the old values, because other engines need the current settings.
    pub(crate) fn forget(&self) -> Result<()> {
        match std::fs::remove_file(&self.file) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(Error::system(
                format!("remove {}", self.file.display()),
                error,
            )),
            _ => Ok(()),
        }
    }

    /// Returns names and old values. Empty after a reboot.
    fn lines(&self) -> Vec<(String, String)> {
        let text = std::fs::read_to_string(&self.file).unwrap_or_default();
        let mut lines: Vec<(String, String)> = text
            .lines()
            .filter_map(|line| line.split_once('='))
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .collect();
        // Older versions did not write the boot line.
        if lines
            .iter()
            .any(|(name, boot)| name == BOOT && *boot != self.boot)
        {
            return Vec::new();
        }
        lines.retain(|(name, _)| name != BOOT);
        lines
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_journal_is_forgotten_after_a_reboot() {
        let directory = std::env::temp_dir().join(format!("orc-journal-{}", std::process::id()));
        std::fs::create_dir_all(&directory).unwrap();
        let journal = Journal::new(&directory);
        journal.remember("net/ipv4/ip_forward", "0").unwrap();
        journal.remember("net/ipv4/ip_forward", "1").unwrap();
        assert_eq!(
            Journal::new(&directory)
                .former("net/ipv4/ip_forward")
                .as_deref(),
            Some("0")
        );
        let rebooted = Journal {
            boot: "another".into(),
            ..Journal::new(&directory)
        };
        assert_eq!(rebooted.former("net/ipv4/ip_forward"), None);
        std::fs::write(directory.join("sysctls"), "net/ipv4/ip_forward=0\n").unwrap();
        assert_eq!(
            journal.former("net/ipv4/ip_forward").as_deref(),
            Some("0"),
            "an older program's"
        );
        std::fs::remove_dir_all(&directory).unwrap();
    }
}
