//! Updates the tracked files in a working directory, as `git pull` does. All other files stay.
//!
//! ```text
//! content/       the root of the repository; containers mount paths in it
//! tracked.json   the digest of each file as it was checked out
//! saved/TIME/    files of containers that a commit has replaced
//! ```
//!
//! Containers can put a link anywhere at any time, so each path is opened one name after the other, without following any.
//!
//! If a container has put a link where a commit needs a file or a directory, the link is moved to `saved`.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{MetadataExt, lchown, symlink};
use std::path::{Component, Path, PathBuf};

use rustix::fs::{Mode, OFlags, ResolveFlags};

use super::walk::walk;
use crate::copy::pack::reopen;
use crate::inside;

/// The file in a working directory that lists its tracked files.
pub const TRACKED: &str = "tracked.json";
/// The digest of every directory.
const DIRECTORY: &str = "directory";

/// The digests that orc may have written at each path. There are several only during an update, or after a crash in one.
type Tracked = BTreeMap<String, Vec<String>>;

/// An update of one mounted path.
pub struct Checkout<'a> {
    /// The directory of the volume.
    pub volume: &'a Path,
    /// The mounted path in it.
    pub path: &'a Path,
    /// The committed file or directory.
    pub source: &'a Path,
    /// The user and group that get the tracked files of root.
    pub owner: Option<(u32, u32)>,
    /// Whether the volume was created as a copy of `source`.
    pub is_original: bool,
}

impl Checkout<'_> {
    /// Returns whether the mounted path exists, and no link is in its way.
    #[must_use]
    pub fn exists(&self) -> bool {
        let found = File::open(self.volume).and_then(|root| locate(&root, self.path));
        found.is_ok_and(|(_directory, path)| {
            fs::symlink_metadata(path).is_ok_and(|found| !found.is_symlink())
        })
    }

    /// Updates the files. Returns the new paths of those that a container had written.
    ///
    /// # Errors
    /// An I/O error. Repeating the call completes the update.
    pub fn run(&self) -> io::Result<Vec<PathBuf>> {
        let root = File::open(self.volume)?;
        root.lock()?;
        let mut new = digests(self.source, self.path, |_| true)?;
        // It only keeps its directory in the repository, and databases refuse a directory that is not empty.
        new.retain(|path, _| !path.ends_with(".gitkeep") || path == self.path);
        let mut tracked = match self.is_original && !self.volume.join(TRACKED).exists() {
            true => as_tracked(new.clone()),
            false => read_tracked(self.volume)?,
        };
        // A file or directory that a container has put at a path without committed files is mounted as it is.
        let (exists, is_empty) = (self.exists(), new.values().eq([DIRECTORY]));
        let is_due = |(path, digest): &(&PathBuf, &String)| {
            !exists
                || !is_empty
                    && tracked
                        .get(&key(path))
                        .is_none_or(|known| known.iter().ne([*digest]))
        };
        let changed: Vec<_> = new.iter().filter(is_due).collect();
        let wanted = as_tracked(new.clone());
        let removed = tracked
            .keys()
            .filter(|path| Path::new(path).starts_with(self.path) && !wanted.contains_key(*path));
        let removed: Vec<String> = removed.cloned().collect();
        let pending = changed
            .iter()
            .map(|(path, digest)| (key(path), (*digest).clone()));
        for (path, digest) in
            pending.chain(removed.iter().map(|path| (path.clone(), String::new())))
        {
            tracked
                .entry(path)
                .or_default()
                .extend([digest, String::new()]);
        }
        write_tracked(self.volume, &tracked)?;
        let mut update = Update {
            volume: self.volume,
            root,
            tracked,
            saved: Vec::new(),
            time: crate::now_ms(),
        };
        for path in &removed {
            update.remove(Path::new(path))?;
        }
        for (path, digest) in changed {
            update.write(path, digest, &rebase(path, self.path, self.source))?;
            if !exists && path == self.path {
                // Its parent may belong to another service, and `hand_over` takes only files of root.
                let (_directory, top) = locate(&update.root, path)?;
                lchown(top, Some(0), Some(0))?;
            }
        }
        if let Some(owner) = self.owner {
            new.keys()
                .try_for_each(|path| update.hand_over(path, owner))?;
        }
        update.tracked.extend(wanted);
        write_tracked(self.volume, &update.tracked)?;
        Ok(update.saved)
    }
}

struct Update<'a> {
    volume: &'a Path,
    root: File,
    tracked: Tracked,
    saved: Vec<PathBuf>,
    time: u64,
}

impl Update<'_> {
    /// Returns whether a file is as orc has written it.
    fn is_pristine(&self, path: &Path, found: &Path) -> bool {
        let known = self.tracked.get(&key(path));
        known.is_some_and(|known| {
            digest(found).is_ok_and(|digest| digest != DIRECTORY && known.contains(&digest))
        })
    }

    /// Removes a file unless a container has changed it. Directories stay, because they may be mounted.
    fn remove(&mut self, path: &Path) -> io::Result<()> {
        if let Ok((directory, found)) = locate(&self.root, path)
            && self.is_pristine(path, &found)
        {
            fs::remove_file(found)?;
            directory.sync_all()?;
        }
        self.tracked.remove(&key(path));
        Ok(())
    }

    /// Creates or replaces a file, a link or a directory. It gets the owner of the old one, or else that of its directory.
    fn write(&mut self, path: &Path, wanted: &str, source: &Path) -> io::Result<()> {
        if let (Err(_), Some(parent)) = (locate(&self.root, path), path.parent()) {
            self.write(parent, DIRECTORY, source)?;
        }
        let (directory, target) = locate(&self.root, path)?;
        if digest(&target).is_ok_and(|found| found == wanted) {
            return Ok(());
        }
        let (old, new) = (fs::symlink_metadata(&target).ok(), self.volume.join("new"));
        // `save` creates its directories in the same way, so it must come first.
        if old.is_some() && !self.is_pristine(path, &target) && fs::remove_dir(&target).is_err() {
            self.save(path, &target)?;
        } else if wanted == DIRECTORY && old.is_some() {
            fs::remove_file(&target)?;
        }
        let _ = fs::remove_file(&new).or_else(|_| fs::remove_dir(&new));
        match fs::read_link(source) {
            _ if wanted == DIRECTORY => fs::create_dir(&new)
                .and_then(|()| Ok(rustix::fs::chmod(&new, Mode::from_raw_mode(0o755))?))?,
            Ok(link) => symlink(link, &new)?,
            Err(_) => fs::copy(source, &new).and_then(|_| File::open(&new)?.sync_all())?,
        }
        let owner = old.map_or_else(|| directory.metadata(), Ok)?;
        lchown(&new, Some(owner.uid()), Some(owner.gid()))?;
        fs::rename(new, target)?;
        directory.sync_all()
    }

    fn save(&mut self, path: &Path, found: &Path) -> io::Result<()> {
        let copy = Path::new("saved").join(self.time.to_string()).join(path);
        self.write(copy.parent().unwrap_or(&copy), DIRECTORY, path)?;
        let (directory, target) = locate(&self.root, &copy)?;
        rustix::fs::renameat_with(
            rustix::fs::CWD,
            found,
            rustix::fs::CWD,
            target,
            rustix::fs::RenameFlags::NOREPLACE,
        )?;
        self.saved.push(self.volume.join(copy));
        directory.sync_all()
    }

    fn hand_over(&self, path: &Path, (user, group): (u32, u32)) -> io::Result<()> {
        match locate(&self.root, path) {
            Ok((_directory, found))
                if fs::symlink_metadata(&found)
                    .is_ok_and(|file| (file.uid(), file.gid()) == (0, 0)) =>
            {
                lchown(found, Some(user), Some(group))
            }
            _ => Ok(()),
        }
    }
}

/// Returns whether a path of a working directory has files that are not as they were checked out. An empty directory
/// counts, too: its service may write there when it stops.
///
/// # Errors
/// A file cannot be read.
pub fn has_written_files(volume: &Path, path: &Path) -> io::Result<bool> {
    let (root, tracked) = (File::open(volume)?, read_tracked(volume)?);
    let top = match inside::open(&root, path, OFlags::PATH) {
        Err(rustix::io::Errno::NOENT) => return Ok(false),
        top => top?,
    };
    let update = Update {
        volume,
        root,
        tracked,
        saved: Vec::new(),
        time: 0,
    };
    let mut has_files = false;
    let all_pristine = walk(top, &mut |found| {
        has_files |= !found.entry.kind.is_dir() && !found.path().ends_with(".gitignore");
        let path = rebase(found.path(), Path::new("."), path);
        let (_directory, file) = locate(&update.root, &path)?;
        (found.entry.kind.is_dir() || update.is_pristine(&path, &file))
            .then_some(())
            .ok_or(io::ErrorKind::Other.into())
    });
    Ok(all_pristine.is_err() || !has_files)
}

/// Completes the list of tracked files from a backup, of which only `paths` are restored, with the other entries of the
/// working directory. The next checkout then updates the restored files as if their commit had just been replaced.
///
/// # Errors
/// An I/O error.
pub fn merge_tracked(volume: &Path, restored_list: &Path, paths: &[&str]) -> io::Result<()> {
    let is_restored = |file: &String| paths.iter().any(|path| Path::new(file).starts_with(path));
    let mut merged: Tracked = serde_json::from_slice(&fs::read(restored_list)?)?;
    merged.retain(|file, _| is_restored(file));
    // A backup from another stack has none, and must not make the checkout overwrite its files.
    let has_entries = !merged.is_empty();
    let current = match volume.exists() {
        true => read_tracked(volume)?,
        false => Tracked::new(),
    };
    merged.extend(
        current
            .into_iter()
            .filter(|(file, _)| !has_entries || !is_restored(file)),
    );
    fs::write(restored_list, serde_json::to_vec(&merged)?)
}

/// Opens the directory of a path without following links. Returns it with a path of the file that holds while it is open.
fn locate(root: &File, path: &Path) -> io::Result<(File, PathBuf)> {
    let is_plain = path
        .components()
        .all(|part| matches!(part, Component::Normal(_)));
    let (parent, name) = path
        .parent()
        .zip(path.file_name())
        .filter(|_| is_plain)
        .ok_or(io::ErrorKind::InvalidInput)?;
    let (flags, resolve) = (
        OFlags::DIRECTORY | OFlags::CLOEXEC,
        ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS,
    );
    let directory = rustix::fs::openat2(
        root,
        Path::new(".").join(parent),
        flags,
        Mode::empty(),
        resolve,
    )?;
    let path = Path::new("/proc/self/fd")
        .join(directory.as_raw_fd().to_string())
        .join(name);
    Ok((directory.into(), path))
}

/// Returns a digest of what git stores about a file.
fn digest(path: &Path) -> io::Result<String> {
    let file = File::from(rustix::fs::open(
        path,
        OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC,
        Mode::empty(),
    )?);
    let found = file.metadata()?;
    if found.is_file() {
        let content = blake3::Hasher::new()
            .update_reader(reopen(&file.into())?)?
            .finalize();
        return Ok(format!("{content} {:o}", found.mode() & 0o100));
    }
    match found.is_dir() {
        true => Ok(DIRECTORY.to_owned()),
        false => Ok(format!("link {}", fs::read_link(path)?.display())),
    }
}

/// Returns the digests of the files below `top` whose time is selected, as if they were below `name`.
fn digests(
    top: &Path,
    name: &Path,
    select: impl Fn((i64, u32)) -> bool,
) -> io::Result<BTreeMap<PathBuf, String>> {
    let mut all = BTreeMap::new();
    walk(File::open(top)?.into(), &mut |found| {
        let below = |base| rebase(found.path(), Path::new("."), base);
        if select(found.entry.mtime) {
            all.insert(below(name), digest(&below(top))?);
        }
        Ok(())
    })?;
    Ok(all)
}

fn rebase(path: &Path, from: &Path, to: &Path) -> PathBuf {
    to.iter()
        .chain(path.strip_prefix(from).unwrap_or(path))
        .collect()
}

fn key(path: &Path) -> String {
    path.to_string_lossy().into_owned()
}

fn as_tracked(files: BTreeMap<PathBuf, String>) -> Tracked {
    files
        .into_iter()
        .map(|(path, digest)| (key(&path), vec![digest]))
        .collect()
}

fn read_tracked(volume: &Path) -> io::Result<Tracked> {
    let found = inside::open(File::open(volume)?, Path::new(TRACKED), OFlags::PATH).map(File::from);
    if let Some(file) = found
        .ok()
        .filter(|file| file.metadata().is_ok_and(|found| found.is_file()))
    {
        // Without the list, each file counts as written by a container.
        return Ok(
            serde_json::from_reader(io::BufReader::new(reopen(&file.into())?)).unwrap_or_default(),
        );
    }
    // `Volumes::unpack` gives a copy and all its files the same time.
    let top = fs::metadata(volume)?;
    digests(volume, Path::new(""), |(seconds, nanos)| {
        (seconds, i64::from(nanos)) == (top.mtime(), top.mtime_nsec())
    })
    .map(as_tracked)
}

fn write_tracked(volume: &Path, tracked: &Tracked) -> io::Result<()> {
    host_ops::file::replace(&volume.join(TRACKED), &serde_json::to_vec(tracked)?)
}
