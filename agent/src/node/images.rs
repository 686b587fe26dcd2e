//! Pulls, lists, loads, saves and removes images on this node.

use std::io::Write;
use std::sync::Arc;

use api::chunks::{ChunkReader, ChunkWriter};
use api::node::{
    Done, Image, ImageBytes, ImageFromDockerRequest, ImageListReply, ImageListRequest,
    ImageProgress, ImagePullRequest, ImageRemoveRequest, ImageResolveReply, ImageResolveRequest,
    ImageSaveRequest, ImageTagRequest,
};
use futures_util::TryFutureExt;
use images::{
    Credentials, Error, ImageStore, ImageSummary, PullPolicy, PullProgress, Variant, blocking,
};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use super::Answers;
use crate::chain;
use crate::limits::STREAM_PARTS;
use crate::logins::StoredLogins;
use crate::obtain;
use crate::peers::Peers;
use crate::pull_tracker::{PullTracker, Transfer};

/// Pulls an image and reports the progress.
pub(super) fn stream_pull(
    images: ImageStore,
    peers: Peers,
    credentials: Credentials,
    stored_logins: Option<StoredLogins>,
    tracker: PullTracker,
    request: ImagePullRequest,
) -> Answers<ImageProgress> {
    let (answers, stream) = mpsc::channel(STREAM_PARTS);
    let credentials = with_config(credentials, request.docker_config, request.environment);
    host_ops::task::spawn(async move {
        let (policy, peers) = match request.always {
            // A copy from another node would look like the newest image while the registry is down.
            true => (PullPolicy::Always, Peers::default()),
            false => (PullPolicy::Missing, peers),
        };
        // Progress that a slow client does not read in time is outdated, so it is dropped.
        let takes = answers.clone();
        let progress = move |progress: &PullProgress, transfer: Transfer| {
            drop(takes.try_send(Ok(progress_message(progress, transfer))));
        };
        let request = obtain::Request {
            images: images.clone(),
            peers,
            reference: request.reference,
            credentials,
            stored_logins,
            tracker,
            progress: Arc::new(progress),
        };
        let pulled = request.obtain(policy).await;
        let last = pulled.map_err(|error| status(&error)).and_then(|image| {
            let summary = images.list().map_err(|error| status(&error))?;
            let found = summary.into_iter().find(|summary| summary.id == image.id);
            let image = found.map(message);
            Ok(ImageProgress {
                message: "ready".to_owned(),
                image,
                ..ImageProgress::default()
            })
        });
        // The client may have disconnected.
        let _ = answers.send(last).await;
    });
    Box::pin(ReceiverStream::new(stream))
}

/// Copies an image from Docker if only Docker has it, or has replaced it.
pub(super) fn copy_from_docker(
    images: ImageStore,
    request: ImageFromDockerRequest,
) -> Answers<ImageProgress> {
    let (answers, stream) = mpsc::channel(STREAM_PARTS);
    host_ops::task::spawn(async move {
        let ImageFromDockerRequest { reference, socket } = request;
        let export =
            crate::backend::docker::images::Export::find(socket.as_ref(), &reference, &images);
        if let Some(export) = export.await {
            // The client may have disconnected.
            let _ = answers.send(Ok(ImageProgress::default())).await;
            if let Err(error) = export.copy_to(images).await {
                let _ = answers.send(Err(status(&error))).await;
            }
        }
    });
    Box::pin(ReceiverStream::new(stream))
}

/// Asks the registry for the current digest of a reference.
pub(super) async fn resolve(
    images: ImageStore,
    credentials: Credentials,
    stored_logins: Option<StoredLogins>,
    request: ImageResolveRequest,
) -> Result<ImageResolveReply, Status> {
    let mut credentials = with_config(credentials, request.docker_config, request.environment);
    if let Some(logins) = stored_logins {
        credentials = logins.add_to(credentials, &request.reference).await;
    }
    let resolving = crate::pull::on_own_thread(async move || {
        let architecture = match request.architecture.as_str() {
            "" => images::ARCHITECTURE,
            other => other,
        };
        let architecture = request.finds_id.then_some(architecture);
        (images.resolve(&request.reference, architecture, &credentials)).await
    });
    let (pinned, id) = resolving.await.map_err(|error| status(&error))?;
    Ok(ImageResolveReply {
        pinned: pinned.to_string(),
        id: id.map(|id| id.to_string()).unwrap_or_default(),
    })
}

/// Uses the client's `config.json` and variables instead of the engine's, if there are any.
pub(super) fn with_config(
    mut credentials: Credentials,
    docker_config: String,
    environment: impl IntoIterator<Item = (String, String)>,
) -> Credentials {
    for (name, value) in environment {
        match name == api::SENT_LOGINS {
            true => credentials.sent_logins = serde_json::from_str(&value).unwrap_or_default(),
            false => credentials.environment.extend([(name, value)]),
        }
    }
    if !docker_config.is_empty() {
        credentials.docker_config = Some(docker_config.into());
    }
    credentials
}

fn progress_message(progress: &PullProgress, transfer: Transfer) -> ImageProgress {
    let message = match progress {
        PullProgress::Resolving | PullProgress::Warning { .. } => "asking the registry".to_owned(),
        PullProgress::Retrying { reason, delay_ms } => {
            format!("retrying in {delay_ms} ms: {reason}")
        }
        // Layers are downloaded and unpacked at the same time.
        _ if transfer.done < transfer.total => "pulling".to_owned(),
        _ => "unpacking".to_owned(),
    };
    ImageProgress {
        message,
        warning: match progress {
            PullProgress::Warning { text } => text.clone(),
            _ => String::new(),
        },
        done_bytes: transfer.done,
        total_bytes: transfer.total,
        ..ImageProgress::default()
    }
}

/// Returns all images, or those that match a name or an id.
pub(super) async fn list(
    images: ImageStore,
    request: ImageListRequest,
) -> Result<ImageListReply, Status> {
    blocking(move || {
        let store = &images;
        let mut is_local = false;
        let (all, labels) = match &request.reference {
            None => (images.list()?, Vec::new()),
            Some(reference) => match images.get(reference)? {
                None => return Ok(ImageListReply::default()),
                Some(image) => {
                    let labels = image
                        .config
                        .labels
                        .iter()
                        .map(|(name, value)| format!("{name}={value}"));
                    is_local = image.digest.is_none();
                    let mut found = images.list_one(&image.id)?;
                    // A summary has the first name's digest, and that name may belong to a build.
                    for summary in &mut found {
                        summary.digest = summary.digest.take().or(image.digest.clone());
                    }
                    (found, labels.collect())
                }
            },
        };
        let describe = |summary: ImageSummary| {
            let config = request
                .with_config
                .then(|| images.config_json(&summary.id))
                .transpose()?;
            let layers = request.with_config.then(|| images.layer_bytes(&summary.id));
            Ok(Image {
                layer_bytes: layers.and_then(Result::ok).unwrap_or_default(),
                labels: labels.clone(),
                is_local,
                config_json: config.unwrap_or_default(),
                ..message(summary)
            })
        };
        let images = all
            .into_iter()
            .filter_map(|image| without_cache(image, request.reference.is_some()))
            .map(describe)
            .collect::<Result<_, Error>>()?;
        let kept = match request.reference {
            Some(_) => Vec::new(),
            None => Vec::from_iter(store.kept()),
        };
        Ok(ImageListReply { images, kept })
    })
    .map_err(|error| status(&error))
    .await
}

/// Loads images from an archive. Returns them with their names in the archive.
pub(super) async fn load(
    images: ImageStore,
    mut parts: Streaming<ImageBytes>,
) -> Result<ImageListReply, Status> {
    let (bytes, archive) = mpsc::channel(STREAM_PARTS);
    let loading = host_ops::task::spawn(blocking(move || {
        let loaded = images.load(ChunkReader::new(archive))?;
        let all = images.list()?.into_iter().map(message);
        let mut found = Vec::new();
        for mut image in all {
            image.references.retain(|name| loaded.contains(name));
            if !image.references.is_empty() || loaded.contains(&image.id) {
                found.push(image);
            }
        }
        Ok(reply(found))
    }));
    while let Some(part) = parts.message().await? {
        // The store has all it needs, or has refused the archive.
        if bytes.send(part.data).await.is_err() {
            break;
        }
    }
    drop(bytes);
    loading
        .await
        .map_err(|error| Status::internal(error.to_string()))?
        .map_err(|error| status(&error))
}

/// Sends an archive of images.
pub(super) async fn save(
    images: ImageStore,
    peers: &Peers,
    request: tonic::Request<ImageSaveRequest>,
) -> Answers<ImageBytes> {
    let known = request.metadata().get(crate::peers::KNOWN_LAYERS);
    let known = known.and_then(|own| own.to_str().ok()?.parse().ok());
    let turn = match (known, &request.get_ref().references[..]) {
        (Some(_), [id]) => peers.turns.take(id, || images.id_of(id).is_some()).await,
        _ => None,
    };
    let (answers, stream) = mpsc::channel(STREAM_PARTS);
    host_ops::task::spawn(async move {
        let sink = ChunkWriter::new(answers.clone(), |data| Ok(ImageBytes { data }));
        let saved = blocking(move || {
            let (mut sink, _turn) = (sink, turn);
            images.save_above(&request.get_ref().references, known.unwrap_or(0), &mut sink)?;
            sink.flush().map_err(|source| Error::Io {
                doing: "cannot send the archive",
                source,
            })
        });
        if let Err(error) = saved.await {
            // The client may have disconnected.
            let _ = answers.send(Err(status(&error))).await;
        }
    });
    Box::pin(ReceiverStream::new(stream))
}

/// Gives an image another name. A missing id is copied from another node under that name, because the keeper may remove
/// a copy without a name at any time.
pub(super) async fn tag(
    images: ImageStore,
    peers: &Peers,
    request: ImageTagRequest,
) -> Result<Done, Status> {
    let tag = || {
        let (images, request) = (images.clone(), request.clone());
        blocking(move || images.tag(&request.reference, &request.name))
    };
    let tagged = match tag().await {
        Err(Error::NotFound { .. }) if request.reference.parse::<images::Digest>().is_ok() => {
            let names = (request.reference.as_str(), request.name.as_str());
            let copied = peers.copy_as(&images, names, crate::peers::From::AnyNode, &|_| {});
            copied.and_then(|_| tag()).await
        }
        other => other,
    };
    tagged.map(|()| Done {}).map_err(|error| status(&error))
}

/// Removes names of images, and images without names. Returns what was removed.
pub(super) async fn remove(
    images: ImageStore,
    request: ImageRemoveRequest,
) -> Result<ImageListReply, Status> {
    blocking(move || {
        let mut gone = Vec::new();
        for result in images.remove_all(&request.references, request.force)? {
            let removed = match request.skips_refused {
                true => result.unwrap_or_default(),
                false => result?,
            };
            let id = removed.deleted.unwrap_or_default();
            let names = removed.untagged.into_iter();
            gone.push(Image {
                id,
                references: Vec::from_iter(
                    names.filter(|name| !name.starts_with(crate::peers::COPY)),
                ),
                ..Image::default()
            });
        }
        Ok(reply(gone))
    })
    .map_err(|error| status(&error))
    .await
}

fn reply(images: Vec<Image>) -> ImageListReply {
    let kept = Vec::new();
    ImageListReply { images, kept }
}

/// Hides the build cache: its names, and images that have no other name, unless the user `has_asked` for this one.
fn without_cache(mut image: ImageSummary, has_asked: bool) -> Option<ImageSummary> {
    let is_cache = |name: &String| name.starts_with(crate::build::CACHE);
    let is_hidden = !image.references.is_empty() && image.references.iter().all(is_cache);
    image.references.retain(|name| !is_cache(name));
    (has_asked || !is_hidden).then_some(image)
}

pub(super) fn status(error: &Error) -> Status {
    let message = chain(error);
    if let Some((refusal, hint)) = error.login_hint() {
        return api::refusal::status(tonic::Code::FailedPrecondition, &refusal, Some(&hint));
    }
    match error {
        Error::NotFound { .. } | Error::NotPresent { .. } => Status::not_found(message),
        Error::Reference { .. } | Error::Digest { .. } | Error::Ambiguous { .. } => {
            Status::invalid_argument(message)
        }
        Error::InUse { .. }
        | Error::BuiltIn { .. }
        | Error::NoArchive { .. }
        | Error::Push { .. }
        | Error::Login { .. } => Status::failed_precondition(message),
        Error::Registry { .. } => Status::unavailable(message),
        _ => Status::internal(message),
    }
}

fn message(summary: ImageSummary) -> Image {
    Image {
        id: summary.id,
        references: summary
            .references
            .iter()
            .filter(|reference| !reference.starts_with(crate::peers::COPY))
            .map(|reference| familiar(reference))
            .collect(),
        size_bytes: summary.size,
        created_at_ms: summary.created.as_deref().and_then(unix_ms).unwrap_or(0),
        digests: summary.digest.into_iter().collect(),
        named_at_ms: summary.named_at_ms,
        ..Image::default()
    }
}

/// Returns the short form of a name, as users write it. The store has full names.
fn familiar(reference: &str) -> String {
    reference
        .parse::<Variant>()
        .map_or_else(|_| reference.to_owned(), |parsed| parsed.familiar())
}

/// Converts a UTC time such as `2026-01-02T03:04:05.678Z` to milliseconds since 1970.
fn unix_ms(text: &str) -> Option<u64> {
    text.parse::<jiff::Timestamp>()
        .ok()?
        .as_millisecond()
        .try_into()
        .ok()
}

#[cfg(test)]
mod tests {
    use super::unix_ms;

    #[test]
    fn dates_of_images() {
        for (text, expected) in [
            ("1970-01-01T00:00:00Z", Some(0)),
            ("2000-02-29T12:00:00.5Z", Some(951_825_600_500)),
            ("2026-11-20T23:36:00Z", Some(1_795_217_760_000)),
            ("0001-01-01T00:00:00Z", None),
            ("2026-13-01T00:00:00Z", None),
            ("yesterday", None),
            ("", None),
        ] {
            assert_eq!(unix_ms(text), expected, "{text}");
        }
    }
}
