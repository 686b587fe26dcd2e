//! Interprets the entries of a layer. The rules are defined by
//! <https://github.com/opencontainers/image-spec/blob/main/layer.md>.

use tar::EntryType;

use super::path::LayerPath;
use super::tarball::Entry;

/// The file system change that an entry stands for.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Item {
    Directory(LayerPath),
    File(LayerPath),
    /// A link with its target. The target is not checked, because it is resolved inside the container.
    Symlink(LayerPath, Vec<u8>),
    Hardlink {
        new: LayerPath,
        existing: LayerPath,
    },
    /// A named pipe or a device.
    Special(LayerPath),
    /// Deletes a file or directory of the lower layers.
    Whiteout(LayerPath),
    /// Deletes the content that the lower layers have in this directory.
    Opaque(LayerPath),
    /// The entry is ignored for this reason.
    Skip(&'static str),
}

const WHITEOUT: &[u8] = b".wh.";
const OPAQUE: &[u8] = b".wh..wh..opq";
/// Prefix of files that belong to aufs, a file system that Docker used to support. Docker ignores them as well.
const AUFS: &[u8] = b".wh..wh.";

/// Returns the meaning of an entry in a layer.
///
/// # Errors
/// The reason why no legitimate builder writes such an entry.
pub(super) fn classify(entry: &Entry) -> Result<Item, String> {
    let path = LayerPath::parse(&entry.path)?;
    if let Some(problem) = check_attributes(entry) {
        return Err(problem);
    }
    if let Some(marker) = marker(&path)? {
        return Ok(marker);
    }
    plain(entry, path)
}

/// Returns the meaning of an entry in an archive that is not a layer. Names that start with `.wh.` have no special
/// meaning there.
///
/// # Errors
/// The reason why the entry is invalid.
pub(super) fn classify_plain(entry: &Entry, devices: bool) -> Result<Item, String> {
    let path = LayerPath::parse(&entry.path)?;
    match entry.kind {
        EntryType::Char | EntryType::Block if devices => Ok(Item::Special(path)),
        _ => plain(entry, path),
    }
}

fn plain(entry: &Entry, path: LayerPath) -> Result<Item, String> {
    let named = |path: LayerPath| {
        if path.is_root() {
            Err("it replaces the root directory".to_owned())
        } else {
            Ok(path)
        }
    };
    match entry.kind {
        EntryType::Directory => Ok(Item::Directory(path)),
        EntryType::Regular | EntryType::Continuous | EntryType::GNUSparse => {
            Ok(Item::File(named(path)?))
        }
        EntryType::Symlink => {
            if entry.link.is_empty()
                || entry.link.contains(&0)
                || entry.link.len() >= crate::limits::PATH_BYTES
            {
                return Err(
                    "the symbolic link's target is empty, is longer than 4095 bytes, or contains a zero byte"
                        .to_owned(),
                );
            }
            Ok(Item::Symlink(named(path)?, entry.link.clone()))
        }
        EntryType::Link => {
            let existing = LayerPath::parse(&entry.link)
                .map_err(|reason| format!("hard link's target: {reason}"))?;
            Ok(Item::Hardlink {
                new: named(path)?,
                existing: named(existing)?,
            })
        }
        EntryType::Fifo => Ok(Item::Special(named(path)?)),
        EntryType::Char | EntryType::Block => Ok(Item::Skip("devices are not created from images")),
        _ => Ok(Item::Skip("unknown type of entry")),
    }
}

/// Returns the deletion that a file stands for, if its name starts with `.wh.`.
fn marker(path: &LayerPath) -> Result<Option<Item>, String> {
    let Some((dir, name)) = path.split() else {
        return Ok(None);
    };
    let name = name.as_encoded_bytes();
    if name == OPAQUE {
        return Ok(Some(Item::Opaque(dir)));
    }
    if name.starts_with(AUFS) {
        return Ok(Some(Item::Skip("internal file of aufs")));
    }
    match name.strip_prefix(WHITEOUT) {
        None => Ok(None),
        Some(b"" | b"." | b"..") => Err("it deletes an invalid path".to_owned()),
        Some(deleted) => Ok(Some(Item::Whiteout(path.sibling(deleted)))),
    }
}

/// Returns an error if the entry sets `trusted.` attributes, which control overlayfs. Their rootless counterparts,
/// `user.overlay.`, occur in legitimate layers, and are dropped when the file is written.
fn check_attributes(entry: &Entry) -> Option<String> {
    let bad = |name: &[u8]| name.starts_with(b"trusted.");
    let (name, _) = entry.xattrs.iter().find(|(name, _)| bad(name))?;
    Some(format!("it sets the attribute `{}`", name.escape_ascii()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn path(raw: &str) -> LayerPath {
        LayerPath::parse(raw.as_bytes()).unwrap()
    }

    fn entry(kind: EntryType, path: &str, link: &str) -> Entry {
        Entry {
            kind,
            path: path.into(),
            link: link.into(),
            ..Entry::default()
        }
    }

    #[test]
    fn entries_are_interpreted_as_specified() {
        let check = |kind, name: &str, link: &str, expect: Item| {
            assert_eq!(classify(&entry(kind, name, link)), Ok(expect), "{name}");
        };
        check(EntryType::Directory, "./", "", Item::Directory(path("")));
        check(EntryType::Regular, "/a/b", "", Item::File(path("a/b")));
        check(
            EntryType::Symlink,
            "a",
            "../../../etc",
            Item::Symlink(path("a"), b"../../../etc".to_vec()),
        );
        check(
            EntryType::Link,
            "a",
            "/b",
            Item::Hardlink {
                new: path("a"),
                existing: path("b"),
            },
        );
        check(
            EntryType::Regular,
            "d/.wh.x",
            "",
            Item::Whiteout(path("d/x")),
        );
        check(
            EntryType::Regular,
            ".wh..wh..opq",
            "",
            Item::Opaque(path("")),
        );
        check(
            EntryType::Regular,
            "d/.wh..wh.plnk",
            "",
            Item::Skip("internal file of aufs"),
        );
        check(
            EntryType::Regular,
            "d/.wh....",
            "",
            Item::Whiteout(path("d/...")),
        );
        check(
            EntryType::Char,
            "dev/mem",
            "",
            Item::Skip("devices are not created from images"),
        );
    }

    #[test]
    fn malicious_entries_are_rejected() {
        let check = |kind, name: &str, link: &str, expect: &str| {
            let reason = classify(&entry(kind, name, link)).unwrap_err();
            assert!(reason.contains(expect), "{name}: {reason}");
        };
        check(EntryType::Regular, "../x", "", "`..`");
        check(EntryType::Link, "x", "../../etc/passwd", "`..`");
        check(EntryType::Regular, "/", "", "root directory");
        check(EntryType::Symlink, ".", "/etc", "root directory");
        check(EntryType::Link, "x", "/", "root directory");
        check(EntryType::Regular, "d/.wh.", "", "invalid path");
        check(EntryType::Regular, "d/.wh..", "", "invalid path");
        check(EntryType::Regular, "d/.wh...", "", "invalid path");
        check(EntryType::Symlink, "x", "", "empty");
    }

    #[test]
    fn attributes_of_overlayfs_are_rejected() {
        let mut redirect = entry(EntryType::Directory, "d", "");
        redirect.xattrs = vec![(b"trusted.overlay.redirect".to_vec(), b"/etc".to_vec())];
        assert!(
            classify(&redirect)
                .unwrap_err()
                .contains("trusted.overlay.redirect")
        );
    }
}
