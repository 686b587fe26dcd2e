//! Merges the layers of a saved image into one list of files. Their content goes into a single file, so no path reaches the disk.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, BufRead, BufReader, BufWriter, Read, Seek, SeekFrom, Write};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use serde_json::Value;
use units::below_root;

use crate::files::{ATTRIBUTE, DIRECTORY, as_path};
use crate::limits::{CONTENT_BYTES, FILES, MESSAGE_BYTES};
use crate::proto::File;

/// Begins the name of an entry that removes a file of lower layers.
const WHITEOUT: &[u8] = b".wh.";
/// The rest of such a name, if the entry removes all that lower layers have in its directory.
const OPAQUE: &[u8] = b".wh..opq";

#[derive(Default)]
struct Entry {
    file: File,
    /// The place of the content.
    offset: u64,
    layer: usize,
}

#[derive(Default)]
struct Tree {
    entries: BTreeMap<PathBuf, Entry>,
    bytes: u64,
}

/// Returns the files of the image in the order of a walk, each with the offset of its bytes in `content`. Blocks.
pub(crate) fn merge(mut saved: &fs::File, content: &fs::File) -> io::Result<Vec<(File, u64)>> {
    saved.rewind()?;
    let (mut places, mut manifest) = (BTreeMap::new(), Value::Null);
    for entry in tar::Archive::new(saved).entries_with_seek()? {
        let entry = entry?;
        places.insert(
            entry.path()?.into_owned(),
            (entry.raw_file_position(), entry.size()),
        );
        if *entry.path_bytes() == *b"manifest.json" {
            manifest =
                serde_json::from_slice(&host_ops::file::read_at_most(entry, MESSAGE_BYTES)?)?;
        }
    }
    let (mut tree, mut content) = (Tree::default(), BufWriter::new(content));
    let layers = manifest[0]["Layers"]
        .as_array()
        .ok_or(io::ErrorKind::UnexpectedEof)?;
    for (layer, name) in layers.iter().enumerate() {
        let place = name.as_str().and_then(|name| places.get(Path::new(name)));
        let (start, size) = place.ok_or(io::ErrorKind::UnexpectedEof)?;
        saved.seek(SeekFrom::Start(*start))?;
        let mut blob = BufReader::new(saved.take(*size));
        let archive: Box<dyn Read> = match blob.fill_buf()? {
            [0x1f, 0x8b, ..] => Box::new(flate2::bufread::MultiGzDecoder::new(blob)),
            [0x28, 0xb5, 0x2f, 0xfd, ..] => Box::new(zstd::Decoder::with_buffer(blob)?),
            _ => Box::new(blob),
        };
        tree.add_layer(archive, layer, &mut content)?;
    }
    content.flush()?;
    Ok(tree.into_files())
}

/// Describes an entry with its extended attributes.
fn describe(entry: &mut tar::Entry<'_, impl Read>, path: &Path) -> io::Result<File> {
    let mut file = File::of_header(entry.header())?;
    for record in entry.pax_extensions()?.into_iter().flatten().flatten() {
        let key = record.key().unwrap_or_default();
        if key.starts_with("GNU.sparse.") {
            return Err(io::Error::other(format!(
                "`{}` is a sparse file",
                path.display()
            )));
        }
        if let Some(name) = key.strip_prefix(ATTRIBUTE) {
            file.attributes
                .insert(name.to_owned(), record.value_bytes().to_vec());
        }
    }
    Ok(file)
}

impl Tree {
    fn add_layer(
        &mut self,
        archive: impl Read,
        layer: usize,
        content: &mut impl Write,
    ) -> io::Result<()> {
        for entry in tar::Archive::new(archive).entries()? {
            let mut entry = entry?;
            let (path, kind) = (below_root(&entry.path()?), entry.header().entry_type());
            let Some((parent, name)) = path
                .parent()
                .zip(path.file_name())
                .filter(|_| !kind.is_pax_global_extensions())
            else {
                continue;
            };
            if let Some(name) = name.as_bytes().strip_prefix(WHITEOUT) {
                let name = if name == OPAQUE { &[] } else { name };
                self.remove(&parent.join(as_path(name)), layer);
                continue;
            }
            let (mut file, mut offset) = (describe(&mut entry, &path)?, self.bytes);
            let link = entry.link_name_bytes().unwrap_or_default().into_owned();
            if kind.is_hard_link() {
                let target = self
                    .entries
                    .get(&below_root(as_path(&link)))
                    .ok_or(io::ErrorKind::InvalidData)?;
                (file, offset) = (target.file.clone(), target.offset);
            } else if kind.is_symlink() {
                file.link = link;
            } else if file.kind().is_file() {
                file.size = io::copy(
                    &mut (&mut entry).take(CONTENT_BYTES - self.bytes + 1),
                    content,
                )?;
                self.bytes += file.size;
            }
            if self.bytes > CONTENT_BYTES || self.entries.len() >= FILES {
                let limit = CONTENT_BYTES >> 30;
                return Err(io::Error::other(format!(
                    "the image has more than {limit} GiB or {FILES} files"
                )));
            }
            self.insert(
                path,
                Entry {
                    file,
                    offset,
                    layer,
                },
            );
        }
        Ok(())
    }

    fn insert(&mut self, path: PathBuf, entry: Entry) {
        if !entry.file.kind().is_dir() {
            self.remove(&path, usize::MAX);
        }
        let parents = path.ancestors().skip(1);
        for parent in parents.filter(|parent| parent.file_name().is_some()) {
            let known = self.entries.entry(parent.to_owned()).or_default();
            if !known.file.kind().is_dir() {
                *known = Entry::default();
                known.file.mode = DIRECTORY | 0o755;
            }
            known.layer = entry.layer;
        }
        self.entries.insert(path, entry);
    }

    /// Removes what the layers below `layer` have at and below a path.
    fn remove(&mut self, top: &Path, layer: usize) {
        let below = self
            .entries
            .range(top.to_owned()..)
            .take_while(|(path, _)| path.starts_with(top));
        let lower = below
            .filter(|(_, entry)| entry.layer < layer)
            .map(|(path, _)| path.clone());
        for path in Vec::from_iter(lower) {
            self.entries.remove(&path);
        }
    }

    /// Files with the same content become hard links to the first of them.
    fn into_files(self) -> Vec<(File, u64)> {
        let mut first = BTreeMap::new();
        let named = |(path, entry): (PathBuf, Entry)| {
            let (mut file, offset) = (entry.file, entry.offset);
            file.path = path.as_os_str().as_bytes().to_vec();
            if file.content_bytes() > 0 {
                let name = first.entry(offset).or_insert_with(|| file.path.clone());
                if *name != file.path {
                    file.link.clone_from(name);
                }
            }
            (file, offset)
        };
        self.entries.into_iter().map(named).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn upper_layers_replace_and_remove_the_files_of_lower_ones() {
        for (layers, expect) in [
            ("a/b a-c", "a a/b a-c"),
            ("a/b c | .wh.a", "c"),
            ("a/b | a/c a/.wh..wh..opq", "a a/c"),
            ("a/b | a", "a"),
            ("a | a/b", "a a/b"),
            ("b a=b", "a b=a"),
            ("a b=a | a", "a b"),
        ] {
            let mut tree = Tree::default();
            for (layer, words) in layers.split(" | ").enumerate() {
                let entry = |word: &str| {
                    let (path, link) = word.split_once('=').unwrap_or((word, ""));
                    let file = File {
                        path: path.into(),
                        link: link.into(),
                        size: 512,
                        ..File::default()
                    };
                    [
                        file.header().unwrap(),
                        vec![1; file.content_bytes() as usize],
                    ]
                    .concat()
                };
                let archive = Vec::from_iter(words.split(' ').flat_map(entry));
                tree.add_layer(&archive[..], layer, &mut io::sink())
                    .unwrap();
            }
            let word = |(file, _): (File, u64)| {
                format!(
                    "{}={}",
                    file.path().display(),
                    as_path(&file.link).display()
                )
            };
            let found = tree.into_files().into_iter().map(word);
            let found = Vec::from_iter(found.map(|word| word.trim_end_matches('=').to_owned()));
            assert_eq!(found.join(" "), expect, "{layers}");
        }
    }
}
