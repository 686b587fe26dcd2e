//! Walks nested cgroups with directory descriptors. A container can nest them so deeply, with such long names, that
//! their paths exceed the kernel's limit.

use std::ffi::{CStr, CString};
use std::fs::File;
use std::io::{self, Read};
use std::os::fd::{AsFd, OwnedFd};
use std::path::Path;

use rustix::fs::{AtFlags, CWD, Dir, FileType, Mode, OFlags, openat, unlinkat};
use rustix::io::Errno;
use rustix::path::Arg;
use rustix::process::Pid;

/// Returns every process in the cgroup at `top` and below.
pub(super) fn processes(top: &Path) -> io::Result<Vec<Pid>> {
    let mut found = Vec::new();
    walk(top, false, |group| {
        let text = match read(group, c"cgroup.procs") {
            // A threaded cgroup lists its processes only in its parent.
            Err(Errno::OPNOTSUPP) => return Ok(()),
            text => unless_removed(text)?.unwrap_or_default(),
        };
        found.extend(
            text.lines()
                .filter_map(|line| Pid::from_raw(line.parse().ok()?)),
        );
        Ok(())
    })?;
    Ok(found)
}

/// Writes `text` to the file `name` of the cgroup at `top` and of every cgroup below it.
pub(super) fn write_all(top: &Path, name: &CStr, text: &str) -> io::Result<()> {
    walk(top, false, |group| {
        let flags = OFlags::WRONLY | OFlags::CLOEXEC;
        match unless_removed(openat(group, name, flags, Mode::empty()))? {
            Some(file) => unless_removed(rustix::io::write(file, text.as_bytes())).map(drop),
            None => Ok(()),
        }
    })
}

/// Removes the cgroup at `top` and every cgroup below it. A missing cgroup is not an error.
pub(super) fn remove(top: &Path) -> io::Result<()> {
    walk(top, true, |_| Ok(()))?;
    unless_removed(unlinkat(CWD, top, AtFlags::REMOVEDIR)).map(drop)
}

/// Calls `visit` for the cgroup at `top` and each one below it, and with `remove` removes those below. Keeps only one
/// directory open, and the names of its parents.
fn walk(
    top: &Path,
    remove: bool,
    mut visit: impl FnMut(&OwnedFd) -> io::Result<()>,
) -> io::Result<()> {
    let Some(mut group) = unless_removed(open(CWD, top))? else {
        return Ok(());
    };
    visit(&group)?;
    let mut children = names(&group)?;
    let mut path: Vec<(CString, Vec<CString>)> = Vec::new();
    loop {
        if let Some(name) = children.pop() {
            let Some(inner) = unless_removed(open(&group, &name))? else {
                continue;
            };
            visit(&inner)?;
            path.push((name, std::mem::replace(&mut children, names(&inner)?)));
            group = inner;
        } else if let Some((name, siblings)) = path.pop() {
            group = open(&group, c"..")?;
            children = siblings;
            if remove {
                unless_removed(unlinkat(&group, &name, AtFlags::REMOVEDIR))?;
            }
        } else {
            return Ok(());
        }
    }
}

fn open(parent: impl AsFd, name: impl Arg) -> rustix::io::Result<OwnedFd> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    openat(parent, name, flags, Mode::empty())
}

/// Returns the names of the cgroups directly below `group`.
fn names(group: &OwnedFd) -> io::Result<Vec<CString>> {
    let mut found = Vec::new();
    for entry in Dir::read_from(group)? {
        let Some(entry) = unless_removed(entry)? else {
            break;
        };
        let name = entry.file_name();
        if entry.file_type() == FileType::Directory && name != c"." && name != c".." {
            found.push(name.to_owned());
        }
    }
    Ok(found)
}

fn read(group: &OwnedFd, name: &CStr) -> rustix::io::Result<String> {
    let file = openat(group, name, OFlags::RDONLY | OFlags::CLOEXEC, Mode::empty())?;
    let mut text = String::new();
    let read = File::from(file).read_to_string(&mut text);
    read.map(|_| text)
        .map_err(|error| Errno::from_io_error(&error).unwrap_or(Errno::IO))
}

/// Returns `None` if the cgroup was removed in the meantime.
fn unless_removed<T>(result: rustix::io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Ok(value) => Ok(Some(value)),
        Err(Errno::NOENT | Errno::NODEV) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn trees_longer_than_path_max_are_removed() {
        let directory = tempfile::tempdir().unwrap();
        let top = directory.path().join("top");
        std::fs::create_dir(&top).unwrap();
        // Longer than PATH_MAX, so it can only be created level by level.
        let name = CString::new("n".repeat(200)).unwrap();
        let mut group = open(CWD, &top).unwrap();
        for level in 0..60 {
            for name in [
                name.clone(),
                CString::new(format!("beside-{level}")).unwrap(),
            ] {
                rustix::fs::mkdirat(&group, &name, Mode::RWXU).unwrap();
            }
            group = open(&group, &name).unwrap();
        }
        let mut visited = 0;
        walk(&top, false, |_| {
            visited += 1;
            Ok(())
        })
        .unwrap();
        assert_eq!(visited, 121);
        remove(&top).unwrap();
        assert!(!top.exists());
        remove(&top).unwrap();
    }
}
