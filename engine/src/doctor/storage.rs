//! Checks the data directory: its permissions, its file system and its free space.

use std::os::unix::fs::MetadataExt;
use std::path::Path;

use agent::Space;
use agent::limits::FULL_DISK_BYTES;
use api::size_text;
use client::engine::dirs::Dirs;
use client::engine::start;
use rustix::fs::{Access, StatVfsMountFlags, access, statfs, statvfs};
use rustix::process::{getegid, geteuid};
use units::shell_word;

use super::{Check, is_rootless};

const DATA_DIRECTORY: &str = "data-directory";
const CHOOSE_ANOTHER: &str =
    "choose a directory on a local disk or container volume with `ORC_DATA_DIR` or `--data-dir`";

/// Whether a file system can hold image layers and the writable layers of containers.
enum Fitness {
    Fit,
    InMemory,
    Unknown,
    Unfit,
    /// Unfit, and almost certainly the root file system of a container.
    Overlay,
}

/// Identifies a file system by its number in statfs(2).
fn file_system(path: &Path) -> (&'static str, Fitness) {
    match statfs(path).map_or(0, |found| found.f_type) {
        0xef53 => ("ext4", Fitness::Fit),
        0x5846_5342 => ("XFS", Fitness::Fit),
        0x9123_683e => ("Btrfs", Fitness::Fit),
        0xf2f5_2010 => ("F2FS", Fitness::Fit),
        0x0102_1994 => ("tmpfs", Fitness::InMemory),
        0x794c_7630 => ("overlayfs", Fitness::Overlay),
        0x6969 => ("NFS", Fitness::Unfit),
        0xff53_4d42 => ("CIFS", Fitness::Unfit),
        0xfe53_4d42 => ("SMB", Fitness::Unfit),
        0xf15f => ("eCryptfs", Fitness::Unfit),
        0x4d44 => ("FAT", Fitness::Unfit),
        0x2011_bab0 => ("exFAT", Fitness::Unfit),
        0x2fc1_2fc1 => ("ZFS", Fitness::Unknown),
        0x0102_1997 => ("9p", Fitness::Unknown),
        0x6573_5546 => ("FUSE", Fitness::Unknown),
        _ => ("an uncommon file system", Fitness::Unknown),
    }
}

/// Returns the data directory, or before the first start the directory in which it will be created.
fn nearest_existing(data: &Path) -> &Path {
    data.ancestors().find(|path| path.exists()).unwrap_or(data)
}

pub(super) fn data_directory(data: &Path) -> Check {
    let existing = nearest_existing(data);
    let shown = data.display();
    if let Some(reason) = access_problem(data, existing) {
        let message = format!("cannot use `{shown}` as the data directory: {reason}");
        let fix = "choose a directory of your own with `ORC_DATA_DIR` or `--data-dir`, because each user needs their own engine; if this is a new volume, `chown` it to your user";
        return Check::error(DATA_DIRECTORY, &message, fix);
    }
    let refuse = |place: &str, fix: &str| {
        let message = format!("containers cannot run from `{shown}`, which is on {place}");
        Check::error(DATA_DIRECTORY, &message, fix)
    };
    let is_noexec =
        statvfs(existing).is_ok_and(|mount| mount.f_flag.contains(StatVfsMountFlags::NOEXEC));
    let (name, fitness) = file_system(existing);
    let location = format!("`{shown}` is on {name}");
    let warn = |limit: &str| {
        Check::warning(
            DATA_DIRECTORY,
            &format!("{location}, {limit}"),
            CHOOSE_ANOTHER,
        )
    };
    match fitness {
        Fitness::Overlay => refuse(name, &leave_overlayfs(data)),
        Fitness::Unfit => refuse(name, CHOOSE_ANOTHER),
        _ if is_noexec && is_rootless() => refuse(
            "a mount with `noexec`",
            &format!("mount it with `exec`, or {CHOOSE_ANOTHER}"),
        ),
        Fitness::InMemory => warn("so volumes and stacks will not survive a restart"),
        Fitness::Unknown => warn("which may not support the overlay mounts that containers need"),
        Fitness::Fit => Check::ok(DATA_DIRECTORY, &location),
    }
}

/// Returns an error if the engine has lost its data directory, or has no place for its sockets.
pub(super) fn engine_files(dirs: &Dirs) -> Option<Check> {
    const NAME: &str = "engine";
    let has_no_lock = matches!(dirs.engine_lock().try_exists(), Ok(false));
    if has_no_lock && matches!(start::pid(dirs), Ok(Some(_))) {
        let message = format!(
            "`{}` was replaced or mounted over while the engine was running",
            dirs.data.display()
        );
        return Some(Check::error(
            NAME,
            &message,
            "undo that, or run `orc engine restart` to use the new directory",
        ));
    }
    if dirs.run.starts_with(&dirs.data) {
        return None;
    }
    let reason = access_problem(&dirs.run, nearest_existing(&dirs.run))?;
    let message = format!(
        "cannot create the engine's sockets in `{}`: {reason}",
        dirs.run.display()
    );
    Some(Check::error(
        NAME,
        &message,
        "make it writable; in a read-only container, add `--tmpfs /run --tmpfs /tmp`",
    ))
}

/// Returns an error if the engine would refuse what the data directory contains.
pub(super) fn stored_data(data: &Path) -> Option<Check> {
    if !data.is_dir() || access_problem(data, data).is_some() {
        return None;
    }
    let verdict =
        crate::migrate::refuse_newer(data).and_then(|()| client::engine::lock::needs_closing(data));
    Some(Check::from_failure(
        "stored-data",
        verdict.err()?,
        CHOOSE_ANOTHER,
    ))
}

fn access_problem(data: &Path, existing: &Path) -> Option<String> {
    if let Some(link) = data
        .ancestors()
        .find(|path| path.is_symlink() && !path.exists())
    {
        return Some(format!("`{}` is a broken symbolic link", link.display()));
    }
    let shown = existing.display();
    let metadata = existing.metadata().ok()?;
    if !metadata.is_dir() {
        return Some(format!("`{shown}` is not a directory"));
    }
    if existing == data && metadata.uid() != geteuid().as_raw() {
        return Some(format!("it belongs to user {}", metadata.uid()));
    }
    let error = access(existing, Access::WRITE_OK).err()?;
    Some(format!("`{shown}` is not writable: {error}"))
}

/// Explains how to get a usable data directory inside a container.
///
/// orc does not mount the tmpfs automatically, because users must know that their volumes are then only in memory.
fn leave_overlayfs(data: &Path) -> String {
    let original = data.to_string_lossy();
    // A mount would hide the files that are already there.
    let has_files = data
        .read_dir()
        .is_ok_and(|mut entries| entries.next().is_some());
    let target = match has_files {
        true => shell_word(&format!("{}-tmpfs", original.trim_end_matches('/'))),
        false => shell_word(&original),
    };
    let mut command = match geteuid().as_raw() {
        0 if std::env::var_os("SUDO_USER").is_some() => {
            format!("sudo mkdir -p {target} && sudo mount -t tmpfs -o mode=700")
        }
        0 => format!("mkdir -p {target} && mount -t tmpfs -o mode=700"),
        uid => format!(
            "mkdir -p {target} && sudo mount -t tmpfs -o mode=700,uid={uid},gid={}",
            getegid().as_raw()
        ),
    };
    command += &format!(" orc {target}");
    if has_files {
        command += &format!(
            "
and add `--data-dir {target}` to your orc commands"
        );
    }
    let volume = volume_flag(data);
    let owner = if geteuid().is_root() {
        ""
    } else {
        " and `chown` it to your user"
    };
    format!(
        "start this container with a volume (`{volume}`){owner}. \
         To try orc right now, with its data in memory until the container stops, run:
$ {command}"
    )
}

/// Returns the flag of `docker run` that puts the data directory on a volume.
pub(super) fn volume_flag(data: &Path) -> String {
    format!("-v {}", shell_word(&format!("orc-data:{}", data.display())))
}

pub(super) fn disk_space(data: &Path) -> Check {
    let existing = nearest_existing(data);
    let space = Space::of(existing);
    let writable_bytes = match statvfs(existing) {
        // Root can also use the file system's reserved blocks.
        Ok(disk) if !is_rootless() => disk.f_bfree * disk.f_frsize,
        _ => space.free_bytes,
    };
    judge_space(space, writable_bytes)
}

/// Warns about nearly full disks behind the writable mounts of containers.
pub(crate) async fn data_disks(agent: &agent::NodeService) -> Option<Check> {
    let disks = agent.data_disks().await?;
    let full = disks.values().find(|space| space.is_full(false))?;
    let message = format!(
        "containers write to a nearly full disk: {} of {} free",
        size_text(full.free_bytes),
        size_text(full.bytes)
    );
    Some(Check::warning(
        "data-disks",
        &message,
        "find the disk with `orc df`, and enlarge it",
    ))
}

fn judge_space(space: Space, writable_bytes: u64) -> Check {
    const NAME: &str = "disk-space";
    if space.bytes == 0 {
        return Check::ok(NAME, "the file system reports no size limit");
    }
    let mut free = format!(
        "{} of {} free",
        size_text(space.free_bytes),
        size_text(space.bytes)
    );
    if !space.is_full(false) && space.free_bytes >= FULL_DISK_BYTES {
        return Check::ok(NAME, &free);
    }
    if space.inodes > 0 {
        free += &format!(", and {} inodes", space.free_inodes);
    }
    let fix = "enlarge the disk, or see what uses it with `orc df`; `orc image prune --all` removes unused images";
    if writable_bytes < FULL_DISK_BYTES || (space.inodes > 0 && space.free_inodes == 0) {
        Check::error(
            NAME,
            &format!("too little space is left to create a container: {free}"),
            fix,
        )
    } else {
        Check::warning(NAME, &format!("the disk is nearly full: {free}"), fix)
    }
}

#[cfg(test)]
mod tests {
    use super::super::Status;
    use super::*;

    #[test]
    fn a_disk_can_run_out_of_bytes_or_inodes() {
        for (free_bytes, inodes, free_inodes, status) in [
            (50 << 30, 1_000, 500, Status::Ok),
            (50 << 30, 0, 0, Status::Ok),
            (1 << 30, 1_000, 500, Status::Warning),
            (50 << 30, 1_000, 10, Status::Warning),
            (1 << 20, 1_000, 500, Status::Error),
            (50 << 30, 1_000, 0, Status::Error),
        ] {
            let space = Space {
                bytes: 100 << 30,
                free_bytes,
                inodes,
                free_inodes,
            };
            assert_eq!(judge_space(space, free_bytes).status, status, "{space:?}");
        }
    }
}
