//! Copies images between the store and a Docker daemon.

use std::io::Write;
use std::path::Path;
use std::time::Duration;

use api::chunks::{ChunkReader, ChunkWriter};
use bollard::query_parameters::ImportImageOptions;
use bollard::query_parameters::{ExportImageOptions, InspectImageOptions};
use futures_util::{StreamExt, TryStreamExt};
use images::{ImageStore, PullPolicy, Reference, blocking};
use runtime::{Error, Result};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use super::{Docker, connect, failed};
use crate::limits::{DOCKER_ANSWER_MS, STREAM_PARTS};
use crate::pull::on_own_thread;

impl Docker {
    /// Gives Docker an image of the store, unless it has it. Returns Docker's id for it. The image gets no name there, so
    /// that it replaces none of the user's, and `docker image prune` removes it when it is unused.
    pub(super) async fn provide_image(&self, reference: &str) -> Result<String> {
        let store = self.store.images().clone();
        let of_store = |source| Error::Image {
            id: reference.to_owned(),
            source: Box::new(source),
        };
        let (images, name) = (store.clone(), reference.to_owned());
        // This creates the holder's image when it is first needed.
        let image = on_own_thread(async move || {
            images
                .ensure(&name, PullPolicy::Never, &Default::default(), |_| {})
                .await
        });
        let id = image.await.map_err(of_store)?.id;
        let mut known = self.copied.lock().await;
        let in_docker = known.get(&id).unwrap_or(&id).clone();
        if self
            .api
            .inspect_image(&in_docker, None::<InspectImageOptions>)
            .await
            .is_ok()
        {
            return Ok(in_docker);
        }
        let (parts, archive) = mpsc::channel(STREAM_PARTS);
        let ids = [id.clone()];
        let save = blocking(move || {
            let mut sink = ChunkWriter::new(parts, bytes::Bytes::from);
            store.save(&ids, &mut sink)?;
            sink.flush().map_err(|source| images::Error::Io {
                doing: "cannot send the image to Docker",
                source,
            })
        });
        let body = bollard::body_stream(ReceiverStream::new(archive));
        let load = self
            .api
            .import_image(
                ImportImageOptions {
                    quiet: true,
                    ..Default::default()
                },
                body,
                None,
            )
            .try_collect::<Vec<_>>();
        let (saved, loaded) = tokio::join!(save, load);
        // Each side fails if the other does, so the error has both reasons.
        let lines = match (saved, loaded) {
            (Err(ours), Err(theirs)) => {
                return Err(Error::Host {
                    reason: format!("{}; {}", crate::chain(&ours), failed(reference)(theirs)),
                });
            }
            (saved, loaded) => saved
                .map_err(of_store)
                .and(loaded.map_err(failed(reference)))?,
        };
        // Docker has other ids for the built-in image, and for all with the store of containerd.
        let named = lines.iter().find_map(|line| {
            line.stream
                .as_ref()?
                .trim()
                .strip_prefix("Loaded image ID: ")
        });
        let in_docker = named.unwrap_or(&id).to_owned();
        known.insert(id, in_docker.clone());
        Ok(in_docker)
    }
}

/// An image that a Docker daemon can export.
pub(crate) struct Export {
    api: bollard::Docker,
    reference: Reference,
    /// The image's id in Docker.
    id: String,
}

impl Export {
    /// Returns Docker's image of this name if the store should take it: the store has none, its own is a copy of an image
    /// that Docker has replaced since, or Docker has a newer build. An image from a registry stays.
    pub(crate) async fn find(socket: &Path, reference: &str, store: &ImageStore) -> Option<Self> {
        let stored = store.get(reference).ok()?;
        let reference: Reference = reference.parse().ok()?;
        let copied_id = store.docker_id(&reference.clone().into());
        let is_pulled = stored.as_ref().is_some_and(|image| image.digest.is_some());
        if is_pulled || images::is_demo(&reference) {
            return None;
        }
        let api = connect(socket).ok()?;
        let name = reference.to_string();
        let image = tokio::time::timeout(
            Duration::from_millis(DOCKER_ANSWER_MS),
            api.inspect_image(&name, None::<InspectImageOptions>),
        )
        .await
        .ok()?
        .ok()?;
        let id = image.id?;
        let time = |text: Option<&str>| text?.parse::<jiff::Timestamp>().ok();
        let is_wanted = match (stored, copied_id) {
            (None, _) => true,
            (Some(_), Some(copied_id)) => copied_id != id,
            (Some(stored), None) => {
                stored.id != id && time(image.created.as_deref()) > time(stored.created.as_deref())
            }
        };
        (is_wanted && image.architecture? == images::ARCHITECTURE).then_some(Self {
            api,
            reference,
            id,
        })
    }

    /// Copies the image into the store.
    pub(crate) async fn copy_to(self, store: ImageStore) -> images::Result<()> {
        let (parts, archive) = mpsc::channel(STREAM_PARTS);
        let mut exported = self
            .api
            .export_image(&self.reference.to_string(), None::<ExportImageOptions>);
        let load = blocking(move || {
            let name = self.reference.into();
            store.load_first(ChunkReader::new(archive), None, Some(&name))?;
            store.set_docker_id(&name, self.id)
        });
        let export = async move {
            while let Some(part) = exported.next().await {
                if parts.send(part?.into()).await.is_err() {
                    break;
                }
            }
            Ok::<_, bollard::errors::Error>(())
        };
        let (exported, loaded) = tokio::join!(export, load);
        exported.map_err(|error| images::Error::Io {
            doing: "cannot export the image",
            source: std::io::Error::other(error),
        })?;
        loaded
    }
}
