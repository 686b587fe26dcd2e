//! Compose projects in a registry, in the format of `docker compose publish`.
//!
//! A project is a manifest with a layer for each file. Its Compose files become the documents of one [`MAIN_FILE`]. Files for
//! `extends` and environment files keep the names that their annotations give them.

use std::collections::BTreeMap;
use std::io::Write;

use serde::Deserialize;
use serde_json::{Value, json};

use super::manifest::MANIFEST_TYPE;
use super::{Access, Failure, Registry, failed, http};
use crate::blobs::Blob;
use crate::{Credentials, Digest, Error, Reference, Result, limits};

/// The name of the Compose file among [`ProjectFiles`].
pub const MAIN_FILE: &str = "compose.yaml";

const PROJECT_TYPE: &str = "application/vnd.docker.compose.project";
/// Marks a project in registries that know no `artifactType`.
const OLD_CONFIG_TYPE: &str = "application/vnd.docker.compose.config.empty.v1+json";
const CONFIG_TYPE: &str = "application/vnd.oci.empty.v1+json";
const COMPOSE_TYPE: &str = "application/vnd.docker.compose.file+yaml";
const VARIABLES_TYPE: &str = "application/vnd.docker.compose.envfile";
const COMPOSE_NAME: &str = "com.docker.compose.file";
const VARIABLES_NAME: &str = "com.docker.compose.envfile";
const IS_EXTENDED: &str = "com.docker.compose.extends";

/// The content of each file of a project, by a name without directories.
pub type ProjectFiles = BTreeMap<String, Vec<u8>>;

/// A manifest, an index, or an entry of either.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Node {
    media_type: String,
    artifact_type: String,
    digest: String,
    size: u64,
    annotations: BTreeMap<String, String>,
    config: Option<Box<Node>>,
    layers: Vec<Node>,
    manifests: Vec<Node>,
}

/// Downloads a published project. Returns the digest of its manifest, and its files.
///
/// # Errors
/// [`Error::Reference`], or [`Error::Registry`], also if the name belongs to an image.
pub async fn pull_project(name: &str, credentials: &Credentials) -> Result<(Digest, ProjectFiles)> {
    let reference: Reference = name.parse()?;
    let registry = Registry::connect(&reference, Access::Pull, credentials, &|_| {}).await?;
    let read = async |digest: Option<&Digest>| {
        let (json, digest) = registry.with_retries(|| registry.manifest(digest)).await?;
        let node = serde_json::from_slice::<Node>(&json);
        let node = node.map_err(|error| failed(&reference, &format!("invalid manifest: {error}")));
        Ok::<_, Error>((node?, digest))
    };
    let (mut manifest, mut digest) = read(reference.digest()).await?;
    let is_project = |entry: &&Node| entry.artifact_type == PROJECT_TYPE;
    if let Some(entry) = manifest.manifests.iter().rfind(is_project) {
        (manifest, digest) = read(Some(&entry.digest.parse()?)).await?;
    }
    let mut files = ProjectFiles::new();
    for (name, layer) in layers(&manifest).map_err(|reason| failed(&reference, &reason))? {
        let expected = layer.digest.parse()?;
        let content = registry.with_retries(|| registry.small_blob(&expected, layer.size));
        let (content, file) = (content.await?, files.entry(name.to_owned()).or_default());
        if name != MAIN_FILE {
            file.clear();
        }
        add_document(file, &content);
    }
    Ok((digest, files))
}

/// Appends a YAML document to a file, which may be empty.
pub fn add_document(file: &mut Vec<u8>, document: &[u8]) {
    let mut lines = document
        .split(|byte| *byte == b'\n')
        .map(<[u8]>::trim_ascii_end);
    let first = lines.find(|line| !line.is_empty() && !line.starts_with(b"#"));
    match (file.is_empty(), first) {
        (true, _) => {}
        // A second marker would begin an empty document.
        (_, Some(b"---")) => file.push(b'\n'),
        _ => file.extend(b"\n---\n"),
    }
    file.extend(document);
}

/// Returns the layers of a project, each with the name of its file.
fn layers(manifest: &Node) -> Result<Vec<(&str, &Node)>, String> {
    let config = manifest.config.as_ref();
    if manifest.artifact_type != PROJECT_TYPE
        && config.is_none_or(|config| config.media_type != OLD_CONFIG_TYPE)
    {
        return Err("it is not a Compose project; an image belongs in `image:`".to_owned());
    }
    let sizes = manifest.layers.iter().map(|layer| layer.size);
    check_size(manifest.layers.len(), sizes.fold(0, u64::saturating_add))?;
    let mut found = Vec::new();
    for layer in &manifest.layers {
        let annotation = |key: &str| layer.annotations.get(key).map_or("", String::as_str);
        let name = match layer.media_type.as_str() {
            COMPOSE_TYPE if layer.annotations.contains_key(IS_EXTENDED) => annotation(COMPOSE_NAME),
            COMPOSE_TYPE => MAIN_FILE,
            VARIABLES_TYPE => annotation(VARIABLES_NAME),
            _ => continue,
        };
        if ["", ".", ".."].contains(&name) || name.contains(['/', '\0']) {
            return Err(format!("it has a file with the invalid name {name:?}"));
        }
        found.push((name, layer));
    }
    match found.iter().any(|(name, _)| *name == MAIN_FILE) {
        true => Ok(found),
        false => Err("it contains no Compose file".to_owned()),
    }
}

fn check_size(files: usize, bytes: u64) -> Result<(), String> {
    let (most_files, most_bytes) = (limits::LAYERS, limits::PROJECT_BYTES);
    match files > most_files || bytes > most_bytes {
        true => Err(format!(
            "it exceeds the limit of {most_files} files and {} MiB",
            most_bytes >> 20
        )),
        false => Ok(()),
    }
}

/// Uploads a project, and returns the digest of its manifest. Other files are for `extends` if their name ends with `.yaml`, and
/// else environment files.
///
/// `has_artifact_type` chooses between the forms of OCI 1.1 and 1.0. With `None`, the older one follows a refusal.
///
/// # Errors
/// [`Error::Reference`], or [`Error::Push`] with the registry's answer.
pub async fn push_project(
    name: &str,
    files: &ProjectFiles,
    has_artifact_type: Option<bool>,
    credentials: &Credentials,
) -> Result<Digest> {
    let reference = super::tagged(name)?;
    let push = async {
        let bytes = files.values().map(|content| content.len() as u64).sum();
        check_size(files.len(), bytes).map_err(|reason| failed(&reference, &reason))?;
        let registry = Registry::connect(&reference, Access::Push, credentials, &|_| {}).await?;
        let mut layers = Vec::new();
        for (name, content) in files {
            let (media_type, annotations) = match name.as_str() {
                MAIN_FILE => (COMPOSE_TYPE, json!({COMPOSE_NAME: name})),
                _ if name.ends_with(".yaml") => (
                    COMPOSE_TYPE,
                    json!({COMPOSE_NAME: name, IS_EXTENDED: "true"}),
                ),
                _ => (VARIABLES_TYPE, json!({VARIABLES_NAME: name})),
            };
            let mut layer = registry.put_small_blob(content, media_type).await?;
            layer["annotations"] = annotations;
            layers.push(layer);
        }
        // Compose puts `---` before each Compose file that is not the first layer.
        layers.sort_by_key(|layer| layer["annotations"][COMPOSE_NAME] != MAIN_FILE);
        let config = registry.put_small_blob(b"{}", CONFIG_TYPE).await?;
        let old = json!({"schemaVersion": 2, "mediaType": MANIFEST_TYPE, "config": config, "layers": layers});
        let (mut new, mut old) = (old.clone(), old);
        new["artifactType"] = json!(PROJECT_TYPE);
        old["config"]["mediaType"] = json!(OLD_CONFIG_TYPE);
        let put = async |manifest: Value| {
            let json = manifest.to_string();
            registry.put_manifest(&json, MANIFEST_TYPE).await
        };
        match has_artifact_type {
            Some(true) => put(new).await,
            Some(false) => put(old).await,
            None => match put(new).await {
                Err(_) => put(old).await,
                done => done,
            },
        }
    };
    push.await
        .map_err(|error| super::push_error(&reference, error))
}

impl Registry<'_> {
    async fn small_blob(&self, digest: &Digest, size: u64) -> Result<Vec<u8>, Failure> {
        let content = http::read(self.open(digest, 0).await?, "file", size).await?;
        match Digest::of(&content) == *digest {
            true => Ok(content),
            false => Err(Failure::permanent(format!(
                "it sent another file instead of {digest}"
            ))),
        }
    }

    /// Uploads a blob unless the registry has it, and returns its descriptor.
    async fn put_small_blob(&self, content: &[u8], media_type: &str) -> Result<Value> {
        let (digest, size) = (Digest::of(content), content.len() as u64);
        let descriptor = json!({"mediaType": media_type, "digest": digest, "size": size});
        if !self.has(&digest).await? {
            let file = tempfile::NamedTempFile::new()
                .and_then(|mut file| file.write_all(content).map(|()| file))
                .map_err(Error::io("cannot create a temporary file"))?;
            self.upload(&Blob { digest, size }, file.path()).await?;
        }
        Ok(descriptor)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_files_of_a_project_have_plain_names_and_a_limited_size() {
        let main = json!({"mediaType": COMPOSE_TYPE, "annotations": {COMPOSE_NAME: "../a.yaml"}});
        let variables = |name: &str| json!({"mediaType": VARIABLES_TYPE, "annotations": {VARIABLES_NAME: name}});
        let extended = |name: &str| json!({"mediaType": COMPOSE_TYPE, "annotations": {COMPOSE_NAME: name, IS_EXTENDED: "true"}});
        let huge = json!({"mediaType": COMPOSE_TYPE, "size": u64::MAX});
        for (given, expect) in [
            (json!([main, main]), "compose.yaml compose.yaml"),
            (
                json!([main, extended("b.yaml"), variables("c.env"), {"mediaType": "other"}]),
                "compose.yaml b.yaml c.env",
            ),
            (json!([main, variables("../c")]), "invalid name \"../c\""),
            (json!([main, extended("..")]), "invalid name \"..\""),
            (json!([main, extended("/b")]), "invalid name \"/b\""),
            (json!([main, variables("")]), "invalid name \"\""),
            (json!([variables("c.env")]), "contains no Compose file"),
            (json!([huge, huge]), "256 files and 16 MiB"),
            (json!(vec![&main; 257]), "256 files and 16 MiB"),
        ] {
            let manifest = json!({"artifactType": PROJECT_TYPE, "layers": given});
            let manifest = serde_json::from_value(manifest).unwrap();
            let names = |found: Vec<(&str, &Node)>| {
                Vec::from_iter(found.into_iter().map(|(name, _)| name)).join(" ")
            };
            let found = layers(&manifest).map_or_else(|reason| reason, names);
            assert!(found.ends_with(expect), "{found}");
        }
    }
}
