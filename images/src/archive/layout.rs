//! Loads an image from a directory in the OCI layout.

use std::fs::File;
use std::io::Read;
use std::path::Path;

use rustix::fs::OFlags;

use super::{OCI_INDEX, OCI_NAME, OciEntry, OciIndex, blob_path};
use crate::copy::{PackOptions, Tree};
use crate::registry::manifest::{self, Manifest};
use crate::{ARCHITECTURE, Digest, Error, ImageStore, Result, inside, limits};

impl ImageStore {
    /// Loads the image at `DIRECTORY`, `DIRECTORY:TAG` or `DIRECTORY@DIGEST`, unless the store has it. A new image is
    /// named `repository:ID`. Returns its id. Blocking.
    ///
    /// # Errors
    /// The layout is invalid, or does not have the image.
    pub fn load_layout(&self, source: &str, repository: &str) -> Result<String> {
        let (rest, digest) = split_suffix(source, '@');
        let (directory, tag) = split_suffix(rest, ':');
        let layout = Tree::open(Path::new(directory))?;
        let digest = match digest {
            Some(digest) => digest.parse()?,
            None => find_tag(&layout, tag)?,
        };
        let id = find_id(&layout, digest)?;
        let (name, id) = (
            format!("{repository}:{}", id.hex()).parse()?,
            id.to_string(),
        );
        if self.get(&id)?.is_none() {
            crate::copy::through_pipe(
                |archive| layout.pack(Path::new("."), PackOptions::default(), archive),
                |archive| self.load_first(archive, Some(&id), Some(&name)),
            )?;
        }
        Ok(id)
    }
}

/// Splits at a separator in the last part of a path.
fn split_suffix(text: &str, separator: char) -> (&str, Option<&str>) {
    match text.rsplit_once(separator) {
        Some((start, suffix)) if !suffix.contains('/') => (start, Some(suffix)),
        _ => (text, None),
    }
}

fn find_tag(layout: &Tree, tag: Option<&str>) -> Result<Digest> {
    let index: OciIndex = serde_json::from_slice(&read(layout, OCI_INDEX)?)
        .map_err(|error| Error::malformed(OCI_INDEX, error))?;
    if let ([only], None) = (&index.manifests[..], tag) {
        return only.digest.parse();
    }
    let tag = tag.unwrap_or("latest");
    let has_tag = |entry: &&OciEntry| {
        let name = entry.annotations.as_ref().and_then(|all| all.get(OCI_NAME));
        name.is_some_and(|name| name.rsplit(':').next() == Some(tag))
    };
    let entry = index.manifests.iter().find(has_tag);
    entry
        .ok_or_else(|| Error::malformed(OCI_INDEX, format!("no image has the tag `{tag}`")))?
        .digest
        .parse()
}

fn find_id(layout: &Tree, mut digest: Digest) -> Result<Digest> {
    for _ in 0..limits::INDEX_DEPTH {
        let json = read(layout, &blob_path(&digest))?;
        if Digest::of(&json) != digest {
            return Err(Error::malformed(
                blob_path(&digest),
                "its content has another digest",
            ));
        }
        match manifest::parse(&json, ARCHITECTURE)? {
            Manifest::Index(next) => digest = next,
            Manifest::Image(image) => return Ok(image.config.digest),
        }
    }
    Err(Error::malformed(OCI_INDEX, manifest::nested_too_deeply()))
}

fn read(layout: &Tree, name: &str) -> Result<Vec<u8>> {
    let (path, mut content) = (Path::new(name), Vec::new());
    let file = inside::open(layout.root(), path, OFlags::RDONLY | OFlags::NONBLOCK)
        .map_err(Error::file("cannot open", path))?;
    File::from(file)
        .take(limits::MANIFEST_BYTES)
        .read_to_end(&mut content)
        .map_err(Error::file("cannot read", path))?;
    Ok(content)
}
