//! Describes files: converts between the protocol's form and tar headers, and checks a client's list.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use tar::{EntryType, Header};
use units::below_root;

use crate::limits::LINKS;
use crate::proto::File;

pub(crate) const DIRECTORY: u32 = 1 << 31;
/// Go's bits for the kinds of files. A character device has both bits of devices, so it comes first.
const KINDS: [(u32, EntryType); 5] = [
    (DIRECTORY, EntryType::Directory),
    (1 << 27, EntryType::Symlink),
    (1 << 26 | 1 << 21, EntryType::Char),
    (1 << 26, EntryType::Block),
    (1 << 25, EntryType::Fifo),
];
/// Go's and the kernel's bits for set-user-id, set-group-id and sticky.
const SPECIAL: [(u32, u32); 3] = [(1 << 23, 0o4000), (1 << 22, 0o2000), (1 << 20, 0o1000)];
const NANOSECONDS: i64 = 1_000_000_000;
/// Precedes the name of an extended attribute in a tar archive.
pub(crate) const ATTRIBUTE: &str = "SCHILY.xattr.";
/// Ends a tar archive.
pub(crate) const ARCHIVE_END: [u8; 1024] = [0; 1024];

pub(crate) fn as_path(bytes: &[u8]) -> &Path {
    Path::new(OsStr::from_bytes(bytes))
}

impl File {
    /// Describes an entry of a tar archive, apart from its path and its link.
    pub(crate) fn of_header(header: &Header) -> io::Result<Self> {
        let (mode, number) = (header.mode()?, |number: u64| number.try_into().unwrap_or(0));
        let kind = KINDS
            .iter()
            .filter(|(_, kind)| *kind == header.entry_type())
            .map(|(bits, _)| bits);
        let special = SPECIAL
            .iter()
            .filter(|(_, bit)| mode & bit != 0)
            .map(|(bit, _)| bit);
        Ok(Self {
            mode: kind
                .chain(special)
                .fold(mode & 0o777, |mode, bits| mode | bits),
            uid: header.uid().map_or(0, number),
            gid: header.gid().map_or(0, number),
            modified_ns: header.mtime()?.cast_signed().saturating_mul(NANOSECONDS),
            major: header.device_major().ok().flatten().unwrap_or(0),
            minor: header.device_minor().ok().flatten().unwrap_or(0),
            ..Self::default()
        })
    }

    pub(crate) fn path(&self) -> &Path {
        as_path(&self.path)
    }

    pub(crate) fn kind(&self) -> EntryType {
        match KINDS.iter().find(|(bits, _)| self.mode & bits == *bits) {
            Some((_, kind)) => *kind,
            None if self.link.is_empty() => EntryType::Regular,
            None => EntryType::Link,
        }
    }

    /// Returns the bytes that follow its header.
    pub(crate) fn content_bytes(&self) -> u64 {
        if self.kind().is_file() { self.size } else { 0 }
    }

    /// Returns the part of a tar archive before the content.
    pub(crate) fn header(&self) -> io::Result<Vec<u8>> {
        let (mut archive, mut header) = (tar::Builder::new(Vec::new()), Header::new_gnu());
        let special = SPECIAL.iter().filter(|(bit, _)| self.mode & bit != 0);
        header.set_mode(special.fold(self.mode & 0o777, |mode, (_, bit)| mode | bit));
        header.set_entry_type(self.kind());
        header.set_size(self.content_bytes());
        header.set_uid(self.uid.into());
        header.set_gid(self.gid.into());
        header.set_mtime((self.modified_ns / NANOSECONDS).try_into().unwrap_or(0));
        header.set_device_major(self.major)?;
        header.set_device_minor(self.minor)?;
        let attributes = self
            .attributes
            .iter()
            .map(|(name, value)| (format!("{ATTRIBUTE}{name}"), &value[..]));
        // `Builder::append_link` would change a target such as `a//b/.`.
        let is_long = header.set_link_name_literal(&self.link).is_err();
        let records = Vec::from_iter(
            attributes.chain(is_long.then(|| ("linkpath".to_owned(), &self.link[..]))),
        );
        archive.append_pax_extensions(records.iter().map(|(key, value)| (key.as_str(), *value)))?;
        archive.append_data(&mut header, self.path(), io::empty())?;
        Ok(std::mem::take(archive.get_mut()))
    }

    /// Returns the part of a tar archive after the content.
    pub(crate) fn padding(&self) -> &'static [u8] {
        &ARCHIVE_END[..(self.content_bytes().wrapping_neg() % 512) as usize]
    }
}

/// Returns the first file that is not a new name in a listed directory, or is a hard link to anything but a listed file.
pub(crate) fn misplaced(files: &[File]) -> Option<&File> {
    let (mut directories, mut others) = (BTreeSet::from([Path::new("")]), BTreeSet::new());
    files.iter().find(|file| {
        let path = file.path();
        let is_placed = below_root(path).as_os_str() == path.as_os_str()
            && !file.path.contains(&0)
            && path
                .parent()
                .is_some_and(|parent| directories.contains(parent))
            && !directories.contains(path)
            && !others.contains(path)
            && (!file.kind().is_hard_link() || others.contains(as_path(&file.link)));
        if file.kind().is_dir() {
            directories.insert(path)
        } else {
            others.insert(path)
        };
        !is_placed
    })
}

/// Returns the index of the regular file at a path. Links stay within the list.
pub(crate) fn resolve(files: &[File], path: &str) -> Option<usize> {
    let mut path = below_root(Path::new(path));
    for _ in 0..LINKS {
        let is_end = |file: &File| !file.kind().is_dir() && path.starts_with(file.path());
        let index = files.iter().position(is_end)?;
        let (file, rest) = (&files[index], path.strip_prefix(files[index].path()).ok()?);
        let from = match file.kind() {
            EntryType::Symlink => file.path().parent()?,
            EntryType::Link => Path::new(""),
            kind => return (kind.is_file() && file.path() == path).then_some(index),
        };
        path = below_root(&from.join(as_path(&file.link)).join(rest));
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reads `directory/`, `symbolic>target`, `hard=target` and `file`.
    fn list(text: &str) -> Vec<File> {
        let file = |word: &str| {
            let (path, link) = word
                .split_once(['>', '='])
                .unwrap_or((word.trim_end_matches('/'), ""));
            let mode = match word {
                _ if word.contains('>') => KINDS[1].0,
                _ if word.ends_with('/') => DIRECTORY,
                _ => 0,
            };
            File {
                path: path.into(),
                link: link.into(),
                mode,
                ..File::default()
            }
        };
        text.split(' ').map(file).collect()
    }

    #[test]
    fn a_list_cannot_leave_its_directory() {
        for (text, expect) in [
            ("a/ a/b c>/etc d=a/b", None),
            ("../a", Some("../a")),
            ("/a", Some("/a")),
            ("a/ a/../b", Some("a/../b")),
            ("a/b", Some("a/b")),
            ("a>/etc a/b", Some("a/b")),
            ("a/ a>/etc", Some("a")),
            ("a=../b", Some("a")),
            ("", Some("")),
        ] {
            assert_eq!(
                misplaced(&list(text)).map(File::path),
                expect.map(Path::new),
                "{text}"
            );
        }
    }

    #[test]
    fn links_are_followed_within_the_list() {
        for (text, expect) in [
            ("f", Some(0)),
            ("a f=a", Some(0)),
            ("d/ d/x e>d f>e/x", Some(1)),
            ("a f>../../a", Some(0)),
            ("f>/etc/passwd", None),
            ("f>f", None),
            ("f/", None),
        ] {
            assert_eq!(resolve(&list(text), "f"), expect, "{text}");
        }
    }

    #[test]
    fn fuzz_accepted_lists_become_archives_with_the_same_paths() {
        crate::fuzz::text(&["a/ a/b c>../x d=a/b"], |text| {
            let files = list(text);
            for file in files.iter().filter(|_| misplaced(&files).is_none()) {
                let Ok(header) = file.header() else { continue };
                let mut archive = tar::Archive::new(&header[..]);
                let entry = archive.entries().unwrap().next().unwrap().unwrap();
                assert_eq!(entry.path().unwrap(), file.path());
            }
        });
    }
}
