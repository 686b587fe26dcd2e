//! The host's side of `orc cp`, without Linux's system calls. Extended attributes are not copied.

use std::fs::{self, Permissions};
use std::io::{self, ErrorKind, Read, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use images::is_content_path;

/// Writes an archive of a path on this host. `follow` applies to a symbolic link at that path.
pub(crate) fn pack(path: &Path, follow: bool, to: impl Write) -> io::Result<()> {
    let name = path.file_name().filter(|_| !is_content_path(path));
    let name = Path::new(name.unwrap_or(".".as_ref()));
    let source = match follow {
        true => path.canonicalize()?,
        false => path.to_owned(),
    };
    let mut archive = tar::Builder::new(to);
    archive.follow_symlinks(false);
    match source.symlink_metadata()?.is_dir() {
        true => archive.append_dir_all(name, source)?,
        false => archive.append_path_with_name(source, name)?,
    }
    archive.finish()
}

/// Unpacks an archive into `path` if that is a directory, otherwise as `path`. Without `owner`, files keep their owners.
///
/// The archive is unpacked into a new directory first. So its links cannot lead outside, and an old file stays until the new
/// one is whole.
pub(crate) fn unpack(
    path: &Path,
    only_content: bool,
    owner: Option<(u32, u32)>,
    archive: impl Read,
) -> io::Result<()> {
    if only_content && !path.exists() {
        fs::create_dir(path)?;
    }
    let is_renamed = !path.is_dir();
    if is_renamed && (only_content || path.as_os_str().as_bytes().ends_with(b"/")) {
        return Err(failure(
            ErrorKind::NotADirectory,
            path,
            "is not a directory",
        ));
    }
    let directory = path.parent().filter(|_| is_renamed).unwrap_or(path);
    let staging = tempfile::Builder::new()
        .prefix(".orc-cp-")
        .tempdir_in(directory)?;
    let mut archive = tar::Archive::new(archive);
    archive.set_preserve_ownerships(owner.is_none());
    archive.unpack(staging.path())?;
    for entry in Vec::from_iter(fs::read_dir(staging.path())?) {
        let entry = entry?;
        let inside = path.join(entry.file_name());
        merge(&entry.path(), if is_renamed { path } else { &inside })?;
    }
    Ok(())
}

/// Moves a file, or adds the content of a directory to an existing one. Follows no link.
fn merge(from: &Path, to: &Path) -> io::Result<()> {
    let new = from.symlink_metadata()?;
    let is_directory = to.symlink_metadata().map(|old| old.is_dir()).ok();
    if is_directory.is_some_and(|is_directory| is_directory != new.is_dir()) {
        let reason = "exists, and a file and a directory cannot replace each other";
        return Err(failure(ErrorKind::AlreadyExists, to, reason));
    }
    if !new.is_dir() {
        return fs::rename(from, to);
    }
    // The files of a read-only directory could not be moved.
    fs::set_permissions(from, Permissions::from_mode(0o700))?;
    if is_directory.is_none() {
        fs::rename(from, to)?;
    } else {
        for entry in Vec::from_iter(fs::read_dir(from)?) {
            let name = entry?.file_name();
            merge(&from.join(&name), &to.join(&name))?;
        }
    }
    fs::set_permissions(to, new.permissions())
}

fn failure(kind: ErrorKind, path: &Path, reason: &str) -> io::Error {
    io::Error::new(kind, format!("`{}` {reason}", path.display()))
}
