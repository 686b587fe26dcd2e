//! Creates an image from another image and the files that a container wrote: `orc commit`.

use std::fs::File;
use std::io::{Seek, SeekFrom};
use std::path::Path;

use serde_json::{Map, Value, json};

use super::digest::copy_hashed;
use super::store::{Blob, chain_ids};
use super::{Digest, Error, ImageStore, Reference, Result, config, limits};
use crate::copy::Tree;
use crate::digest::Hasher;
use crate::registry::manifest::check_layer_count;

/// Options for [`ImageStore::commit_changes`].
#[derive(Clone, Debug, Default)]
pub struct CommitOptions {
    /// The image that the container was created from.
    pub parent: String,
    /// The new image's name. `None` creates an image without a name.
    pub reference: Option<String>,
    /// Creation time (RFC 3339).
    pub created: String,
    pub author: String,
    pub message: String,
    /// Moves the files instead of copying them, and does not wait for the disk. The container must have exited, and must not
    /// start again.
    pub move_files: bool,
    /// Fields that replace or extend the parent's `config`, named as in the OCI image specification.
    pub config: Map<String, Value>,
}

impl ImageStore {
    /// Creates an image from the parent's layers and `upper`, the writable layer of a stopped or paused container.
    /// Returns the image's id. Blocking.
    ///
    /// # Errors
    /// [`Error::NotFound`], [`Error::Reference`], [`Error::Limit`], or an I/O error.
    pub fn commit_changes(&self, upper: &Path, options: &CommitOptions) -> Result<String> {
        let name = options
            .reference
            .as_deref()
            .map(str::parse::<Reference>)
            .transpose()?;
        let _ingest = self.begin_ingest();
        let (parent, record) = self.record(&options.parent)?;
        let blob = match options.move_files {
            true => None,
            false => Some(self.pack_layer(upper)?),
        };
        let (diff_id, bytes) = match &blob {
            Some(blob) => (blob.digest.clone(), blob.size),
            None => hash_layer(upper)?,
        };
        let json = self.blobs().read(&parent, limits::CONFIG_BYTES)?;
        let malformed = |error: serde_json::Error| Error::malformed("image configuration", error);
        let mut config: Value = serde_json::from_slice(&json).map_err(malformed)?;
        update_config(&mut config, options, &diff_id);
        let config = config.to_string().into_bytes();
        let parsed = config::parse_new(&config)?;
        check_layer_count(parsed.diff_ids.len())?;
        // The layers of a stacked image have the chain ids of the images that they come from.
        let below = record.layers.iter().map(|layer| layer.chain.clone());
        let chains = Vec::from_iter(below.chain(chain_ids(&parsed.diff_ids).pop()));
        let layer = match &blob {
            Some(blob) => self.unpack(blob, &diff_id, &chains)?,
            None => self.move_layer(upper, &diff_id, &chains, bytes)?,
        };
        let layers = record.layers.into_iter().chain([layer]).collect();
        if options.move_files {
            let id = self.blobs().write_step(&config)?;
            self.add_step(&id, layers, name.as_ref())?;
            return Ok(id.to_string());
        }
        let id = self.blobs().write(&config)?;
        let names: Vec<_> = name.into_iter().map(|name| (name.into(), None)).collect();
        self.commit(&id, layers, &names)?;
        Ok(id.to_string())
    }

    /// Packs the files as an uncompressed layer, whose blob digest therefore equals its diff id.
    fn pack_layer(&self, upper: &Path) -> Result<Blob> {
        let failed = Error::io("cannot pack the container's changes");
        let file = tempfile::Builder::new()
            .prefix("commit-")
            .tempfile_in(self.tmp());
        let mut file = file.map_err(Error::file("cannot create a file in", self.tmp()))?;
        Tree::open(upper)
            .and_then(|tree| tree.pack_layer(file.as_file_mut()))
            .map_err(unreadable)?;
        let content: &mut File = file.as_file_mut();
        let hashed = content
            .seek(SeekFrom::Start(0))
            .and_then(|_| copy_hashed(content, &mut std::io::sink(), limits::LAYER_BYTES));
        let (digest, size) = hashed.map_err(failed)?;
        self.blobs().adopt(file.path(), &digest)?;
        Ok(Blob { digest, size })
    }
}

/// Returns the digest that the layer's archive would have, and the total size of its files.
fn hash_layer(upper: &Path) -> Result<(Digest, u64)> {
    let mut hasher = Hasher::default();
    let packed = crate::copy::through_pipe(
        |archive| Tree::open(upper)?.pack_layer(archive),
        |archive| {
            std::io::copy(archive, &mut hasher)
                .map(drop)
                .map_err(Error::io("cannot hash a layer"))
        },
    );
    let bytes = packed.map_err(unreadable)?;
    Ok((hasher.finish(), bytes))
}

fn unreadable(error: Error) -> Error {
    Error::malformed("the container's changes", crate::error::chain(&error))
}

/// Adds the options and the new layer to an image configuration.
pub(crate) fn update_config(config: &mut Value, options: &CommitOptions, diff_id: &Digest) {
    let Some(image) = config.as_object_mut() else {
        return;
    };
    image.insert("created".to_owned(), json!(options.created));
    if !options.author.is_empty() {
        image.insert("author".to_owned(), json!(options.author));
    }
    if let Some(fields) = image
        .entry("config")
        .or_insert_with(|| json!({}))
        .as_object_mut()
    {
        fields.extend(options.config.clone());
    }
    let diff_ids = image
        .get_mut("rootfs")
        .and_then(|rootfs| rootfs.get_mut("diff_ids"));
    if let Some(diff_ids) = diff_ids.and_then(Value::as_array_mut) {
        diff_ids.push(json!(diff_id));
    }
    let entry =
        json!({"created": options.created, "author": options.author, "comment": options.message});
    if let Some(history) = image
        .entry("history")
        .or_insert_with(|| json!([]))
        .as_array_mut()
    {
        history.push(entry);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unchanged_fields_of_a_configuration_are_kept() {
        let mut config = json!({
            "os": "linux", "config": {"Env": ["A=b"], "User": "x"}, "rootfs": {"type": "layers", "diff_ids": []},
        });
        let fields = json!({"User": "y", "Cmd": ["run"]});
        let options = CommitOptions {
            created: "2026-01-02T03:04:05Z".to_owned(),
            message: "why".to_owned(),
            config: fields.as_object().cloned().unwrap_or_default(),
            ..CommitOptions::default()
        };
        let diff_id = Digest::of(b"layer");
        update_config(&mut config, &options, &diff_id);
        assert_eq!(
            config["config"],
            json!({"Env": ["A=b"], "User": "y", "Cmd": ["run"]})
        );
        assert_eq!(config["rootfs"]["diff_ids"], json!([diff_id]));
        assert_eq!(config["history"][0]["comment"], "why");
        assert!(config.get("author").is_none());
    }
}
