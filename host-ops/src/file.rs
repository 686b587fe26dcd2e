//! Reads files with a limit, and replaces them atomically. Concurrent replacements all succeed, and readers see one of the contents.

#[cfg_attr(all(target_os = "linux", not(client_only)), path = "file/linux.rs")]
#[cfg_attr(
    not(all(target_os = "linux", not(client_only))),
    path = "file/portable.rs"
)]
mod system;

use std::collections::BTreeSet;
use std::fs::{self, File, Permissions};
use std::io::{self, Read, Write};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use rustix::fs::OFlags;

pub use system::{is_being_written, nameless, sync_file_system};

const UNFINISHED: &str = ".unfinished";

/// Replaces a file by one with mode 0600. Returns when the content would survive a power failure.
pub fn replace(path: &Path, content: &[u8]) -> io::Result<()> {
    replace_with(path, content, 0o600, true)
}

/// Replaces a file by one with this mode. Waits for the disk only if `durable` is set.
pub fn replace_with(path: &Path, content: &[u8], mode: u32, durable: bool) -> io::Result<()> {
    let random = crate::random::bytes()?;
    let temporary = path.with_extension(format!("{:08x}{UNFINISHED}", u32::from_ne_bytes(random)));
    let mut options = File::options();
    options.write(true).create_new(true).mode(mode);
    let mut file = options.open(&temporary)?;
    let mut write = || {
        // The umask may have removed permissions.
        file.set_permissions(Permissions::from_mode(mode))?;
        file.write_all(content)?;
        if durable {
            file.sync_all()?;
        }
        fs::rename(&temporary, path)
    };
    write().inspect_err(|_| drop(fs::remove_file(&temporary)))?;
    if durable { sync_parent(path) } else { Ok(()) }
}

/// Syncs the directory that contains a path, which makes a rename durable.
pub fn sync_parent(path: &Path) -> io::Result<()> {
    File::open(path.with_file_name("."))?.sync_all()
}

/// Removes the temporary files that a killed process has left in a directory. They can contain keys.
pub fn remove_unfinished(directory: &Path) {
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        if entry.file_name().to_string_lossy().ends_with(UNFINISHED) {
            // The next start tries again.
            let _ = fs::remove_file(entry.path());
        }
    }
}

/// Reads a regular file of at most `limit` bytes and never blocks.
pub fn read_regular(path: &Path, limit: usize) -> io::Result<Vec<u8>> {
    let regular = |found: fs::Metadata| match found.is_file() {
        true => Ok(()),
        false => Err(io::Error::new(
            io::ErrorKind::InvalidInput,
            "it is not a regular file",
        )),
    };
    // Checks the type before opening, because opening some devices has side effects, and again afterwards, because the
    // file may have been replaced.
    regular(path.metadata()?)?;
    // Some files of /proc are regular and still wait for data.
    let flags = (OFlags::NONBLOCK | OFlags::NOCTTY).bits();
    let file = File::options()
        .read(true)
        .custom_flags(flags.cast_signed())
        .open(path)?;
    regular(file.metadata()?)?;
    read_at_most(file, limit)
}

/// Reads a whole source. Fails with `FileTooLarge` if it has more than `limit` bytes.
pub fn read_at_most(source: impl Read, limit: usize) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    // One more byte shows that the limit is exceeded.
    source.take(limit as u64 + 1).read_to_end(&mut bytes)?;
    if bytes.len() > limit {
        let limit = match limit {
            0..1024 => format!("{limit} bytes"),
            _ if limit.is_multiple_of(1 << 20) => format!("{} MiB", limit >> 20),
            _ => format!("{} KiB", limit >> 10),
        };
        let message = format!("it is larger than the limit of {limit}");
        Err(io::Error::new(io::ErrorKind::FileTooLarge, message))
    } else {
        Ok(bytes)
    }
}

/// Returns the space that the files below a directory take, without those that cannot be read. Blocking.
///
/// Never enters a mount: its files are on another disk, and its server may hang.
#[must_use]
pub fn disk_usage(directory: &Path) -> u64 {
    disk_usage_meter()(directory)
}

/// Returns [`disk_usage`] for many directories. It reads the mount table, which grows with each container, only once.
pub fn disk_usage_meter() -> impl Fn(&Path) -> u64 {
    let mount_points = BTreeSet::from_iter(system::mount_points());
    move |directory| usage_without(&mount_points, directory)
}

fn usage_without(mount_points: &BTreeSet<PathBuf>, directory: &Path) -> u64 {
    use std::os::unix::fs::MetadataExt;
    let directory = directory.canonicalize().unwrap_or_default();
    let following = mount_points.range(directory.clone()..);
    let mount_points = Vec::from_iter(following.take_while(|path| path.starts_with(&directory)));
    let (mut bytes, mut directories) = (0, vec![directory]);
    while let Some(directory) = directories.pop() {
        for entry in std::fs::read_dir(directory).into_iter().flatten().flatten() {
            if mount_points.iter().any(|path| **path == entry.path()) {
                continue;
            }
            let Ok(found) = entry.metadata() else {
                continue;
            };
            bytes += found.blocks() * 512;
            if found.is_dir() {
                directories.push(entry.path());
            }
        }
    }
    bytes
}

/// Returns whether a path leads to a socket outside of the directory `own`.
#[must_use]
pub fn is_other_socket(path: &Path, own: &Path) -> bool {
    use std::os::unix::fs::FileTypeExt;
    let is_own = |real: &Path| own.canonicalize().is_ok_and(|own| real.starts_with(own));
    path.metadata()
        .is_ok_and(|file| file.file_type().is_socket())
        && path.canonicalize().is_ok_and(|real| !is_own(&real))
}
