//! Reads manifests and indexes. The formats of OCI and Docker (`v2s2`) differ only in their media types.

use serde::Deserialize;

use super::platform::{self, Platform};
use crate::blobs::Blob;
use crate::{Digest, Error, Result, limits};

pub(crate) const MANIFEST_TYPE: &str = "application/vnd.oci.image.manifest.v1+json";

/// The media types to request from registries.
pub(super) const ACCEPT: [&str; 4] = [
    "application/vnd.oci.image.index.v1+json",
    "application/vnd.docker.distribution.manifest.list.v2+json",
    "application/vnd.oci.image.manifest.v1+json",
    "application/vnd.docker.distribution.manifest.v2+json",
];

/// The document that a reference points to.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Manifest {
    Image(ImageManifest),
    /// The digest of the entry for this machine.
    Index(Digest),
}

/// The manifest of an image for one platform.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct ImageManifest {
    pub(crate) config: Blob,
    /// From bottom to top.
    pub(crate) layers: Vec<Blob>,
}

/// Reads a manifest or an index.
///
/// # Errors
/// [`Error::Limit`] and [`Error::Malformed`]. A document that could be read as both is malformed: scanners and
/// runtimes could disagree about its type (CVE-2021-41190).
pub(crate) fn parse(json: &[u8], architecture: &str) -> Result<Manifest> {
    if json.len() as u64 > limits::MANIFEST_BYTES {
        return Err(Error::Limit {
            what: "size of the manifest".into(),
            limit: limits::MANIFEST_BYTES,
        });
    }
    let document: Document = serde_json::from_slice(json).map_err(|e| bad(e.to_string()))?;
    if document.schema_version != Some(2) {
        return Err(bad(
            "only schema version 2 is supported; push the image again with a newer builder",
        ));
    }
    match (document.config, document.layers, document.manifests) {
        (None, None, Some(entries)) => index(entries, architecture).map(Manifest::Index),
        (Some(config), Some(layers), None) => image(config, layers).map(Manifest::Image),
        (None, None, None) => Err(bad("it is neither an image nor an index")),
        _ => Err(bad("it could be read as an image and as an index")),
    }
}

/// Returns the processors of an index, each with the digest of its manifest. Other documents have none.
pub(crate) fn processors(json: &[u8]) -> impl Iterator<Item = (String, Digest)> + use<> {
    let document = serde_json::from_slice::<Document>(json).ok();
    let entries = document.and_then(|document| document.manifests);
    (entries.into_iter().flatten())
        .filter_map(|entry| Some((entry.platform?.processor()?, entry.digest.parse().ok()?)))
}

fn index(entries: Vec<Entry>, architecture: &str) -> Result<Digest> {
    if entries.len() > limits::INDEX_ENTRIES {
        return Err(Error::Limit {
            what: "entries of the index".into(),
            limit: limits::INDEX_ENTRIES as u64,
        });
    }
    let (digests, platforms): (Vec<_>, Vec<_>) =
        entries.into_iter().map(|e| (e.digest, e.platform)).unzip();
    let Some(position) = platform::choose(&platforms, architecture) else {
        let names = platform::names(&platforms);
        return Err(bad(format!(
            "no image for linux/{architecture}; available: {names}"
        )));
    };
    digests[position].parse()
}

/// Refuses an image with too many layers.
pub(crate) fn check_layer_count(layers: usize) -> Result<()> {
    if layers > limits::LAYERS {
        return Err(Error::Limit {
            what: "number of layers".into(),
            limit: limits::LAYERS as u64,
        });
    }
    Ok(())
}

fn image(config: Descriptor, layers: Vec<Descriptor>) -> Result<ImageManifest> {
    check_layer_count(layers.len())?;
    let config = config.check(limits::CONFIG_BYTES)?;
    let layers = layers
        .into_iter()
        .map(|layer| layer.check(limits::BLOB_BYTES))
        .collect::<Result<_>>()?;
    Ok(ImageManifest { config, layers })
}

fn bad(reason: impl Into<String>) -> Error {
    Error::Malformed {
        what: "manifest".to_owned(),
        reason: reason.into(),
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Document {
    schema_version: Option<u32>,
    config: Option<Descriptor>,
    layers: Option<Vec<Descriptor>>,
    manifests: Option<Vec<Entry>>,
}

#[derive(Deserialize)]
struct Entry {
    digest: String,
    platform: Option<Platform>,
}

/// `urls` is ignored on purpose: blobs are only downloaded from the registry itself. The media type is ignored too,
/// because the compression of a layer is detected from its first bytes.
#[derive(Deserialize)]
struct Descriptor {
    digest: Digest,
    size: u64,
}

impl Descriptor {
    fn check(self, limit: u64) -> Result<Blob> {
        if self.size > limit {
            return Err(Error::Limit {
                what: format!("size of {}", self.digest),
                limit,
            });
        }
        Ok(Blob {
            digest: self.digest,
            size: self.size,
        })
    }
}

/// Says why a chain of indexes was not followed to its manifest.
pub(crate) fn nested_too_deeply() -> String {
    let limit = crate::limits::INDEX_DEPTH - 1;
    format!("too many nested indexes; the limit is {limit}")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn descriptor(content: &str, size: u64) -> String {
        format!(
            r#"{{"mediaType": "m", "digest": "{}", "size": {size}}}"#,
            Digest::of(content.as_bytes())
        )
    }

    fn check(json: &str, expect: Result<Manifest, &str>) {
        match (parse(json.as_bytes(), "amd64"), expect) {
            (Ok(got), Ok(expect)) => assert_eq!(got, expect, "{json}"),
            (Err(error), Err(part)) => assert!(error.to_string().contains(part), "{json}: {error}"),
            (got, expect) => panic!("{json}: {got:?} instead of {expect:?}"),
        }
    }

    #[test]
    fn images_and_indexes_are_distinguished() {
        let blob = |content: &str, size| Blob {
            digest: Digest::of(content.as_bytes()),
            size,
        };
        let (config, layer) = (descriptor("c", 1), descriptor("l", 2));
        check(
            &format!(r#"{{"schemaVersion": 2, "config": {config}, "layers": [{layer}]}}"#),
            Ok(Manifest::Image(ImageManifest {
                config: blob("c", 1),
                layers: vec![blob("l", 2)],
            })),
        );
        let entry = |content: &str, platform: &str| {
            let digest = Digest::of(content.as_bytes());
            format!(
                r#"{{"digest": "{digest}", "platform": {{"os": "linux", "architecture": "{platform}"}}}}"#
            )
        };
        let entries = [entry("a", "arm64"), entry("b", "amd64")].join(",");
        check(
            &format!(r#"{{"schemaVersion": 2, "manifests": [{entries}]}}"#),
            Ok(Manifest::Index(Digest::of(b"b"))),
        );
        check(
            &format!(
                r#"{{"schemaVersion": 2, "manifests": [{}]}}"#,
                entry("a", "arm64")
            ),
            Err("linux/arm64"),
        );
        check(
            &format!(
                r#"{{"schemaVersion": 2, "config": {config}, "layers": [], "manifests": []}}"#
            ),
            Err("as an image and as an index"),
        );
    }

    #[test]
    fn invalid_manifests_are_rejected() {
        check("{}", Err("schema version"));
        check(
            r#"{"schemaVersion": 1, "fsLayers": []}"#,
            Err("schema version"),
        );
        check(r#"{"schemaVersion": 2}"#, Err("neither"));
        check("[", Err("manifest"));
        let config = descriptor("c", 1);
        let big = descriptor("l", u64::MAX);
        check(
            &format!(r#"{{"schemaVersion": 2, "config": {config}, "layers": [{big}]}}"#),
            Err("exceeds"),
        );
        let many = vec![descriptor("l", 1); limits::LAYERS + 1].join(",");
        check(
            &format!(r#"{{"schemaVersion": 2, "config": {config}, "layers": [{many}]}}"#),
            Err("number of layers"),
        );
        let negative = config.replace("\"size\": 1", "\"size\": -1");
        check(
            &format!(r#"{{"schemaVersion": 2, "config": {negative}, "layers": []}}"#),
            Err("manifest"),
        );
    }
}
