//! Writes images to an archive.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{Read, Seek, Write};

use serde_json::{Value, json};
use tar::{Builder, EntryType, Header};

use super::{
    CONTAINERD_NAME, DOCKER_MANIFEST, DockerImage, OCI_INDEX, OCI_LAYOUT, OCI_LAYOUT_CONTENT,
    OCI_NAME, blob_path,
};
use crate::push::Compressed;
use crate::store::{Blob, Record};
use crate::{Digest, Error, ImageStore, Reference, Result, limits};

pub(crate) const MANIFEST_TYPE: &str = "application/vnd.oci.image.manifest.v1+json";
const INDEX_TYPE: &str = "application/vnd.oci.image.index.v1+json";
const CONFIG_TYPE: &str = "application/vnd.oci.image.config.v1+json";
const LAYER_TYPE: &str = "application/vnd.oci.image.layer.v1.tar";

impl ImageStore {
    /// Writes images, selected by name or id, to an archive that both `docker load` and OCI tools can read.
    /// An image with the built-in layer has another id there. Blocking.
    ///
    /// # Errors
    /// [`Error::NotFound`], or an I/O error.
    pub fn save(&self, references: &[String], archive: impl Write) -> Result<()> {
        let images = self.select(references)?;
        let mut writer = Writer {
            tar: Builder::new(archive),
            written: BTreeSet::new(),
        };
        writer.bytes(OCI_LAYOUT, OCI_LAYOUT_CONTENT.as_bytes())?;
        // Apptainer creates no directories by itself.
        writer.bytes("blobs/", &[])?;
        writer.bytes("blobs/sha256/", &[])?;
        let (mut docker, mut oci) = (Vec::new(), Vec::new());
        for (id, (record, names)) in &images {
            let mut config = self.blobs().read(id, limits::CONFIG_BYTES)?;
            let (mut layers, mut paths) = (Vec::new(), Vec::new());
            for layer in &record.layers {
                let archive = layer
                    .blob
                    .clone()
                    .map_or_else(|| self.compress(layer), |blob| Ok(Compressed::Stored(blob)));
                let (descriptor, blob) = match archive? {
                    Compressed::Stored(blob) => (self.write_layer(&mut writer, &blob)?, blob),
                    Compressed::BuiltIn {
                        mut file,
                        blob,
                        diff_id,
                    } => {
                        if writer.written.insert(blob.digest.clone()) {
                            file.rewind().map_err(Error::io("cannot read a layer"))?;
                            writer.entry(&blob_path(&blob.digest), blob.size, &mut file)?;
                        }
                        let text = String::from_utf8_lossy(&config);
                        config = text
                            .replace(&layer.diff_id.to_string(), &diff_id.to_string())
                            .into();
                        (
                            json!({"mediaType": format!("{LAYER_TYPE}+gzip"), "digest": blob.digest, "size": blob.size}),
                            blob,
                        )
                    }
                };
                layers.push(descriptor);
                paths.push(blob_path(&blob.digest));
            }
            let id = &Digest::of(&config);
            writer.blob_bytes(id, &config)?;
            let descriptor = Blob {
                digest: id.clone(),
                size: config.len() as u64,
            };
            let manifest = manifest(&descriptor, &layers);
            let digest = Digest::of(manifest.as_bytes());
            writer.blob_bytes(&digest, manifest.as_bytes())?;
            oci.extend(entries(&digest, manifest.len(), names));
            docker.push(DockerImage {
                config: blob_path(id),
                repo_tags: Some(names.iter().map(Reference::familiar).collect()),
                layers: paths,
            });
        }
        let index = json!({"schemaVersion": 2, "mediaType": INDEX_TYPE, "manifests": oci});
        writer.bytes(OCI_INDEX, index.to_string().as_bytes())?;
        let docker =
            serde_json::to_vec(&docker).map_err(|e| Error::malformed(DOCKER_MANIFEST, e))?;
        writer.bytes(DOCKER_MANIFEST, &docker)?;
        writer.finish()
    }

    /// Returns each selected image once, with the names that selected it.
    fn select(&self, references: &[String]) -> Result<BTreeMap<Digest, (Record, Vec<Reference>)>> {
        let mut images: BTreeMap<Digest, (Record, Vec<Reference>)> = BTreeMap::new();
        for text in references {
            let (id, record) = self.record(text)?;
            let (_, names) = images.entry(id).or_insert_with(|| (record, Vec::new()));
            // Ignore ids, although some of them are also valid names.
            if let Ok(name) = text.parse::<Reference>()
                && self.named(&name)?.is_some()
                && !names.contains(&name)
            {
                names.push(name);
            }
        }
        Ok(images)
    }

    /// Writes a layer's blob, if it was not written for another image. Returns its descriptor.
    fn write_layer<W: Write>(&self, writer: &mut Writer<W>, blob: &Blob) -> Result<Value> {
        if writer.written.insert(blob.digest.clone()) {
            let (mut content, size) = self.blobs().open_blob(&blob.digest)?;
            writer.entry(&blob_path(&blob.digest), size, &mut content)?;
        }
        self.descriptor(blob)
    }

    /// Returns the entry of a layer in a manifest.
    pub(crate) fn descriptor(&self, blob: &Blob) -> Result<Value> {
        let (mut content, size) = self.blobs().open_blob(&blob.digest)?;
        let start = std::io::BufRead::fill_buf(&mut content);
        let compression = compression(start.map_err(Error::io("cannot read a layer"))?);
        let media_type = format!("{LAYER_TYPE}{compression}");
        Ok(json!({"mediaType": media_type, "digest": blob.digest, "size": size}))
    }
}

/// Returns the manifest of an image. `layers` are their descriptors.
pub(crate) fn manifest(config: &Blob, layers: &[Value]) -> String {
    let manifest = json!({
        "schemaVersion": 2,
        "mediaType": MANIFEST_TYPE,
        "config": {"mediaType": CONFIG_TYPE, "digest": config.digest, "size": config.size},
        "layers": layers,
    });
    manifest.to_string()
}

/// Returns the index entries of an image: one per name, or one without a name.
fn entries(digest: &Digest, size: usize, names: &[Reference]) -> Vec<Value> {
    let entry = |annotations: Value| json!({"mediaType": MANIFEST_TYPE, "digest": digest, "size": size, "annotations": annotations});
    if names.is_empty() {
        return vec![json!({"mediaType": MANIFEST_TYPE, "digest": digest, "size": size})];
    }
    let annotations =
        |name: &Reference| json!({CONTAINERD_NAME: name.to_string(), OCI_NAME: name.tag()});
    names.iter().map(|name| entry(annotations(name))).collect()
}

/// Returns the suffix of a layer's media type.
fn compression(start: &[u8]) -> &'static str {
    match start {
        [0x1f, 0x8b, ..] => "+gzip",
        [0x28, 0xb5, 0x2f, 0xfd, ..] => "+zstd",
        _ => "",
    }
}

struct Writer<W: Write> {
    tar: Builder<W>,
    written: BTreeSet<Digest>,
}

impl<W: Write> Writer<W> {
    fn bytes(&mut self, name: &str, content: &[u8]) -> Result<()> {
        self.entry(name, content.len() as u64, &mut &*content)
    }

    fn blob_bytes(&mut self, digest: &Digest, content: &[u8]) -> Result<()> {
        if self.written.insert(digest.clone()) {
            self.bytes(&blob_path(digest), content)?;
        }
        Ok(())
    }

    /// Writes a file without time and owner, so that the same images always result in the same archive.
    fn entry(&mut self, name: &str, size: u64, content: &mut dyn Read) -> Result<()> {
        let mut header = Header::new_ustar();
        let (kind, mode) = match name.ends_with('/') {
            true => (EntryType::Directory, 0o755),
            false => (EntryType::Regular, 0o644),
        };
        header.set_entry_type(kind);
        header.set_size(size);
        header.set_mode(mode);
        header.set_mtime(0);
        self.tar
            .append_data(&mut header, name, content)
            .map_err(Error::io("cannot write the archive"))
    }

    fn finish(self) -> Result<()> {
        let mut output = self
            .tar
            .into_inner()
            .map_err(Error::io("cannot write the archive"))?;
        output
            .flush()
            .map_err(Error::io("cannot write the archive"))
    }
}
