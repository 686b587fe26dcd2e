//! Unpacked layers: `layers/<chain>/fs` contains the files, `layers/<chain>/layer.json` describes them.
//!
//! A chain id identifies a layer together with all layers below it
//! (<https://github.com/opencontainers/image-spec/blob/main/config.md#layer-chainid>). This matters for unpacking:
//! directories that a layer uses without listing them get their metadata from the layers below. Layers that a build
//! creates list all their directories, so other images can use them above other layers: see `ImageStore::stack`.

use std::fs;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::unpack;
use crate::{Digest, Error, RejectedEntry, Result};

#[derive(Debug)]
pub(crate) struct Layers {
    dir: PathBuf,
    /// A descriptor that is opened later would miss the write errors that another sync has seen.
    for_syncs: fs::File,
    tmp: PathBuf,
}

/// The content of `layer.json`.
#[derive(Debug, Serialize, Deserialize)]
struct Metadata {
    bytes: u64,
    diff_id: Digest,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    blob: Option<Digest>,
    /// Entries that were not unpacked, with reasons. Only for troubleshooting.
    skipped: Vec<(String, String)>,
}

const METADATA_FILE: &str = "layer.json";
const TREE: &str = "fs";

impl Layers {
    pub(super) fn open(dir: &Path, tmp: &Path) -> Result<Layers> {
        fs::create_dir_all(dir).map_err(Error::file("cannot create", dir))?;
        Ok(Layers {
            dir: dir.to_owned(),
            for_syncs: fs::File::open(dir).map_err(Error::file("cannot open", dir))?,
            tmp: tmp.to_owned(),
        })
    }

    /// Returns the directory with the layer's files.
    pub(crate) fn tree(&self, chain: &Digest) -> PathBuf {
        self.dir.join(chain.hex()).join(TREE)
    }

    /// Returns the size of an unpacked layer in bytes, or `None` if it is not in the store.
    pub(crate) fn bytes(&self, chain: &Digest) -> Option<u64> {
        Some(self.metadata(chain)?.bytes)
    }

    fn metadata(&self, chain: &Digest) -> Option<Metadata> {
        let text = fs::read(self.dir.join(chain.hex()).join(METADATA_FILE)).ok()?;
        serde_json::from_slice(&text).ok()
    }

    /// Unpacks a layer. `below` are the layers below it, from bottom to top. The caller must not unpack the same
    /// layer twice at the same time.
    ///
    /// # Errors
    /// [`Error::Mismatch`] if the uncompressed layer does not have the digest `diff_id`, and the errors of
    /// unpacking.
    pub(crate) fn unpack(
        &self,
        blob: (impl std::io::BufRead + Send, &(dyn Fn() -> u64 + Sync)),
        name: &Digest,
        diff_id: &Digest,
        chain: &Digest,
        below: &[Digest],
    ) -> Result<u64> {
        let (content, size) = blob;
        let lower: Vec<PathBuf> = below.iter().rev().map(|chain| self.tree(chain)).collect();
        self.create(chain, |tree| {
            let unpacked = unpack::unpack(name, content, size, &lower, tree)?;
            if unpacked.diff_id != *diff_id {
                let what = "digest of an unpacked layer";
                return Err(Error::Mismatch {
                    what,
                    expected: diff_id.clone(),
                    actual: unpacked.diff_id,
                });
            }
            let skipped = |r: RejectedEntry| (r.path, r.reason);
            let skipped = unpacked.skipped.into_iter().map(skipped).collect();
            Ok(Metadata {
                bytes: unpacked.bytes,
                diff_id: unpacked.diff_id,
                skipped,
                blob: Some(name.clone()),
            })
        })
    }

    /// Returns whether a layer was unpacked from this blob.
    pub(super) fn comes_from(&self, chain: &Digest, blob: &Digest) -> bool {
        self.metadata(chain)
            .is_some_and(|own| own.blob.as_ref() == Some(blob))
    }

    /// Creates a layer without an archive. `fill` creates the files and returns their total size in bytes.
    pub(crate) fn build(
        &self,
        diff_id: &Digest,
        chain: &Digest,
        fill: impl FnOnce(&Path) -> Result<u64>,
    ) -> Result<u64> {
        self.create(chain, |tree| {
            Ok(Metadata {
                bytes: fill(tree)?,
                diff_id: diff_id.clone(),
                skipped: Vec::new(),
                blob: None,
            })
        })
    }

    fn create(&self, chain: &Digest, fill: impl FnOnce(&Path) -> Result<Metadata>) -> Result<u64> {
        let dir = tempfile::Builder::new()
            .prefix("layer-")
            .tempdir_in(&self.tmp)
            .map_err(Error::file("cannot create a directory in", &self.tmp))?;
        let tree = dir.path().join(TREE);
        fs::create_dir(&tree).map_err(Error::file("cannot create", &tree))?;
        let metadata = fill(&tree)?;
        let bytes = metadata.bytes;
        let text = serde_json::to_vec(&metadata).map_err(|e| Error::malformed(METADATA_FILE, e))?;
        let file = dir.path().join(METADATA_FILE);
        fs::write(&file, text).map_err(Error::file("cannot write", &file))?;
        let target = self.dir.join(chain.hex());
        fs::rename(dir.path(), &target).map_err(Error::file("cannot move a layer to", &target))?;
        // The directory was moved, so there is nothing to delete.
        let _moved = dir.keep();
        Ok(bytes)
    }

    /// Moves all layers to `tmp` for which `keep` returns false. The caller deletes them there.
    pub(super) fn sweep(&self, keep: impl Fn(&Digest) -> bool) -> Result<()> {
        for entry in fs::read_dir(&self.dir).map_err(Error::file("cannot list", &self.dir))? {
            let path = entry.map_err(Error::file("cannot list", &self.dir))?.path();
            let name = path
                .file_name()
                .and_then(|name| name.to_str())
                .unwrap_or_default();
            if format!("sha256:{name}")
                .parse()
                .is_ok_and(|chain| keep(&chain))
            {
                continue;
            }
            host_ops::space::set_aside(&path, &self.tmp, "gone-")
                .map_err(Error::file("cannot move away", &path))?;
        }
        Ok(())
    }

    /// Syncs all unpacked layers. Must be called before they are added to the index.
    pub(crate) fn sync(&self) -> Result<()> {
        let began = std::time::Instant::now();
        let result = rustix::fs::syncfs(&self.for_syncs);
        if began.elapsed() > crate::limits::SLOW_SYNC {
            tracing::warn!(
                "waited {} s for the disk to store images; that includes what other programs have written to it",
                began.elapsed().as_secs()
            );
        }
        result.map_err(Error::file("cannot sync", &self.dir))
    }
}

/// Returns the chain ids of layers, from bottom to top.
pub(crate) fn chain_ids(diff_ids: &[Digest]) -> Vec<Digest> {
    let mut chains: Vec<Digest> = Vec::new();
    for diff_id in diff_ids {
        chains.push(match chains.last() {
            None => diff_id.clone(),
            Some(below) => Digest::of(format!("{below} {diff_id}").as_bytes()),
        });
    }
    chains
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_layers_have_different_chain_ids() {
        let empty = Digest::of(b"");
        let chains = chain_ids(&[empty.clone(), empty.clone(), empty.clone()]);
        assert_eq!(chains[0], empty);
        assert_ne!(chains[1], chains[0]);
        assert_ne!(chains[2], chains[1]);
    }
}
