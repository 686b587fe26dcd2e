//! Brings contexts to the engine. It keeps a copy of each directory, and this module a list of the copy's files, so a client
//! sends only the files whose size, time or mode has changed.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use api::node::context_part::Kind;
use api::node::{ContextPart, ContextStart, OpenedContext};
use futures_util::future::try_join;
use futures_util::{TryStreamExt, stream};
use prost::Message;
use serde_json::Value;
use tokio::io::AsyncWriteExt;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;

use crate::files::ARCHIVE_END;
use crate::limits::{
    BATCH_BYTES, BATCH_FILES, BLOBS, CONTENT_BYTES, LISTING_BYTES, LISTINGS, MESSAGE_BYTES,
    STREAM_PARTS,
};
use crate::progress::Step;
use crate::proto::{Blob, Data, File, Listing};
use crate::session::{Session, metadata};
use crate::transfer::{Filter, Transfer};
use crate::{Result, Server, error, sha256};

const TRANSFERRING: &str = "transferring context:";

/// A directory of the engine. It stays as it is while the stream is open.
pub(crate) struct Held {
    pub(crate) directory: String,
    _stream: Streaming<OpenedContext>,
}

impl Held {
    /// Waits for the answer that names the directory.
    pub(crate) async fn of(mut stream: Streaming<OpenedContext>) -> Result<Self> {
        let opened = stream
            .message()
            .await?
            .ok_or_else(|| error("the engine has not stored it"))?;
        Ok(Self {
            directory: opened.directory,
            _stream: stream,
        })
    }
}

/// The sending side of a `SendContext`.
struct Upload {
    parts: mpsc::Sender<ContextPart>,
    waiting: Vec<u8>,
}

impl Upload {
    async fn begin(
        server: &Server,
        start: ContextStart,
    ) -> Result<(Self, OpenedContext, Streaming<OpenedContext>)> {
        let (parts, queue) = mpsc::channel(STREAM_PARTS);
        let waiting = Vec::new();
        let (upload, mut node) = (Self { parts, waiting }, server.client.node.clone());
        upload.send(Kind::Start(start)).await;
        let call = node.send_context(ReceiverStream::new(queue));
        let mut answers = call.await?.into_inner();
        let first = answers.message().await?.unwrap_or_default();
        Ok((upload, first, answers))
    }

    async fn send(&self, kind: Kind) {
        // If the engine has failed, its answer says why.
        let _ = self.parts.send(ContextPart { kind: Some(kind) }).await;
    }

    async fn write(&mut self, bytes: &[u8]) {
        for part in bytes.chunks(api::limits::CHUNK_BYTES) {
            self.waiting.extend_from_slice(part);
            if self.waiting.len() >= api::limits::CHUNK_BYTES {
                let data = std::mem::take(&mut self.waiting);
                self.send(Kind::Data(data)).await;
            }
        }
    }

    async fn end(mut self) {
        let data = std::mem::take(&mut self.waiting);
        self.send(Kind::Data(data)).await;
        self.send(Kind::End(true)).await;
    }
}

/// A directory of a client.
pub(crate) struct Directory<'a> {
    pub(crate) session: &'a Session,
    pub(crate) name: &'a str,
    /// Tells it from other directories, as far as the client says where it is.
    pub(crate) place: String,
    pub(crate) filter: Filter,
}

impl Directory<'_> {
    pub(crate) async fn receive(&self, server: &Server, step: &mut Step<'_>) -> Result<Held> {
        let (mut transfer, mut files) =
            Transfer::open(self.session, self.name, &self.filter).await?;
        let bytes = files
            .iter()
            .map(File::content_bytes)
            .fold(0, u64::saturating_add);
        if bytes > CONTENT_BYTES {
            let limit = CONTENT_BYTES >> 30;
            return Err(error(format!(
                "it has more than {limit} GiB; exclude files with `.dockerignore`"
            )));
        }
        files.iter_mut().for_each(forget_details);
        let key = sha256(format!("{:?}", (&self.place, self.name, &self.filter)));
        let (listing, path) = (Listing { files }, server.listings.join(&key));
        let before = host_ops::file::read_regular(&path, LISTING_BYTES).unwrap_or_default();
        let now = listing.encode_to_vec();
        let start = ContextStart {
            key,
            base: sha256(&before),
            state: sha256(&now),
        };
        let (upload, answer, answers) = Upload::begin(server, start).await?;
        let held = if answer.directory.is_empty() {
            let base = Listing::decode(&before[..])
                .ok()
                .filter(|_| answer.has_base)
                .unwrap_or_default();
            let sent = send_changes(&mut transfer, &listing.files, &base.files, upload, step);
            try_join(sent, Held::of(answers)).await?.1
        } else {
            Held {
                directory: answer.directory,
                _stream: answers,
            }
        };
        // Without the list, the next build only sends more.
        let _ = remember(&server.listings, &path, &now);
        step.count(TRANSFERRING, transfer.bytes, 0);
        transfer.end().await.map(|()| held)
    }
}

/// Removes what a copy does not keep, so that a change to it sends nothing.
fn forget_details(file: &mut File) {
    (file.uid, file.gid) = (0, 0);
    file.attributes
        .retain(|name, _| name.starts_with("user.") || name == "security.capability");
    if file.kind().is_dir() {
        (file.size, file.modified_ns) = (0, 0);
    }
}

/// Stores a list, and removes the oldest ones.
fn remember(directory: &Path, path: &Path, listing: &[u8]) -> std::io::Result<()> {
    std::fs::create_dir_all(directory)?;
    host_ops::file::replace_with(path, listing, 0o600, false)?;
    let mut all = Vec::from_iter(std::fs::read_dir(directory)?.flatten());
    all.sort_by_cached_key(|entry| entry.metadata().and_then(|found| found.modified()).ok());
    all.iter()
        .rev()
        .skip(LISTINGS)
        .try_for_each(|old| std::fs::remove_file(old.path()))
}

/// Sends the difference between two lists as a tar archive.
async fn send_changes(
    transfer: &mut Transfer,
    files: &[File],
    base: &[File],
    mut upload: Upload,
    step: &mut Step<'_>,
) -> Result {
    let paths = BTreeSet::from_iter(files.iter().map(|file| &file.path));
    // A directory is removed after its content.
    for file in base.iter().rev().filter(|file| !paths.contains(&file.path)) {
        upload.send(Kind::Removed(file.path.clone())).await;
    }
    let known = BTreeMap::from_iter(base.iter().map(|file| (&file.path, file)));
    let is_changed = |index: &usize| known.get(&files[*index].path) != Some(&&files[*index]);
    for batch in batches(files, (0..files.len()).filter(is_changed).collect()) {
        for index in batch
            .iter()
            .filter(|index| files[**index].content_bytes() > 0)
        {
            transfer.request(files, *index).await;
        }
        // The client mixes the parts of several files, so only a single file can pass straight through.
        let mut contents = if batch.len() > 1 {
            transfer.contents(files).await?
        } else {
            BTreeMap::new()
        };
        for index in batch {
            upload.write(&files[index].header()?).await;
            upload
                .write(&contents.remove(&index).unwrap_or_default())
                .await;
            while let Some((_, data)) = transfer.part(files).await? {
                upload.write(&data).await;
                step.count(TRANSFERRING, transfer.bytes, 0);
            }
            upload.write(files[index].padding()).await;
        }
        step.count(TRANSFERRING, transfer.bytes, 0);
    }
    upload.write(&ARCHIVE_END).await;
    upload.end().await;
    Ok(())
}

/// Groups the files that are requested together.
fn batches(files: &[File], indexes: Vec<usize>) -> Vec<Vec<usize>> {
    let (mut batches, mut bytes) = (Vec::<Vec<usize>>::new(), 0);
    for index in indexes {
        bytes += files[index].content_bytes();
        match batches.last_mut() {
            Some(batch) if batch.len() < BATCH_FILES && bytes <= BATCH_BYTES => batch.push(index),
            _ => {
                bytes = files[index].content_bytes();
                batches.push(vec![index]);
            }
        }
    }
    batches
}

/// Receives the archive that a client reads from its standard input.
pub(crate) async fn receive_archive(
    server: &Server,
    session: &Session,
    path: &str,
    step: &mut Step<'_>,
) -> Result<Held> {
    let metadata = metadata([("urlpath", path)])?;
    let mut parts =
        session.call::<Data, Data>("/moby.upload.v1.Upload/Pull", metadata, stream::empty());
    let ((mut upload, _, answers), mut bytes) =
        (Upload::begin(server, ContextStart::default()).await?, 0);
    let sent = async {
        while let Some(Data { data }) = parts.try_next().await? {
            upload.write(&data).await;
            bytes += data.len() as u64;
            step.count(TRANSFERRING, bytes, 0);
        }
        upload.end().await;
        Ok(())
    };
    Ok(try_join(sent, Held::of(answers)).await?.1)
}

/// Copies the blobs of an image from an OCI layout of the client into `directory`. `source` is `STORE:TAG@DIGEST`.
/// Returns the context for the builder, which checks the blobs.
pub(crate) async fn receive_layout(
    session: &Session,
    source: &str,
    directory: &Path,
    step: &mut Step<'_>,
) -> Result<String> {
    let (store, top) = source.split_once('@').unwrap_or_default();
    let store = format!("oci:{}", store.split(':').next().unwrap_or_default());
    let (blobs, mut bytes) = (directory.join("blobs/sha256"), 0);
    std::fs::create_dir_all(&blobs)?;
    let (mut wanted, mut seen) = (vec![(top.to_owned(), true)], BTreeSet::new());
    while let Some((digest, is_manifest)) = wanted.pop() {
        let name = digest
            .strip_prefix("sha256:")
            .filter(|hex| hex.len() == 64 && api::hex::decode(hex).is_some());
        let path = blobs.join(name.ok_or_else(|| error(format!("`{digest}` is not a digest")))?);
        if !seen.insert(digest.clone()) {
            continue;
        }
        let metadata = metadata([("buildkit-attachable-store-id", store.as_str())])?;
        let mut parts = session.ask(
            "/containerd.services.content.v1.Content/Read",
            metadata,
            &digest,
        );
        let mut file = tokio::fs::File::create(&path).await?;
        while let Some(Blob { data }) = parts.try_next().await? {
            bytes += data.len() as u64;
            if bytes > CONTENT_BYTES {
                return Err(error(format!(
                    "it has more than {} GiB",
                    CONTENT_BYTES >> 30
                )));
            }
            file.write_all(&data).await?;
            step.count(TRANSFERRING, bytes, 0);
        }
        file.flush().await?;
        if is_manifest {
            wanted.extend(references(&host_ops::file::read_regular(
                &path,
                MESSAGE_BYTES,
            )?));
        }
        if seen.len() + wanted.len() > BLOBS {
            return Err(error(format!("it has more than {BLOBS} blobs")));
        }
    }
    let size = std::fs::metadata(blobs.join(top.trim_start_matches("sha256:")))?.len();
    let index =
        serde_json::json!({"schemaVersion": 2, "manifests": [{"digest": top, "size": size}]});
    std::fs::write(directory.join("index.json"), index.to_string())?;
    std::fs::write(
        directory.join("oci-layout"),
        r#"{"imageLayoutVersion":"1.0.0"}"#,
    )?;
    Ok(format!("oci-layout://{}@{top}", directory.display()))
}

/// Returns the digests in a manifest or an index, and whether each one is a manifest.
fn references(manifest: &[u8]) -> Vec<(String, bool)> {
    let json: Value = serde_json::from_slice(manifest).unwrap_or_default();
    let list = |name: &str| json[name].as_array().into_iter().flatten();
    let blobs = list("layers")
        .chain([&json["config"]])
        .map(|entry| (entry, false));
    let all = blobs.chain(list("manifests").map(|entry| (entry, true)));
    all.filter_map(|(entry, is_manifest)| Some((entry["digest"].as_str()?.to_owned(), is_manifest)))
        .collect()
}
