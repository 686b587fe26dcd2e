//! Uploads the parts of an image to a registry.
//!
//! A blob is sent in one request, as Docker does it, because not every registry accepts several. After a broken connection,
//! the registry says how much has arrived, and only the rest is sent. If the registry refuses that, the upload begins again.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use reqwest::{Method, Response, StatusCode, Url, header};
use tokio::sync::mpsc;

use super::Registry;
use super::http::{self, Auth, Request};
use super::retry::{Attempts, Failure};
use crate::blobs::Blob;
use crate::{Digest, Error, PullProgress, Reference, Result, limits};

/// Size of the parts in which a file is read.
const PART: usize = 128 << 10;
/// Parts that are read before the connection takes them.
const PARTS: usize = 4;

/// An upload that the registry has begun.
struct Session {
    /// Where the next request goes.
    url: Url,
    /// Bytes that have arrived.
    received: u64,
}

impl Registry<'_> {
    /// Returns whether the registry has a blob.
    pub(crate) async fn has(&self, digest: &Digest) -> Result<bool> {
        let name = digest.to_string();
        let request = || async {
            let url = self.url("blobs", &name)?;
            let response = self.send(Request::new(Method::HEAD, url)).await?;
            match response.status().as_u16() {
                // The registry redirects to the place of the blob, which needs no check.
                200..=399 => Ok(true),
                404 => Ok(false),
                _ => http::check(response).await.map(|_| true),
            }
        };
        self.with_retries(request).await
    }

    /// Uploads a blob from a file.
    pub(crate) async fn upload(&self, blob: &Blob, file: &Path) -> Result<()> {
        let (mut attempts, mut session) = (Attempts::default(), None);
        let (mut can_resume, mut stalls) = (true, 0);
        loop {
            let before = session.as_ref().map_or(0, |known: &Session| known.received);
            let Err(mut failure) = self.continue_upload(blob, file, &mut session).await else {
                return Ok(());
            };
            // Some registries refuse the rest with a status, and others close the connection.
            let is_refused = !failure.is_transient || stalls == limits::UPLOAD_STALLS;
            if before > 0 && is_refused && !failure.is_unauthorized {
                (can_resume, failure.is_transient) = (false, true);
                attempts.progressed();
            }
            session = session.filter(|_| can_resume);
            if let Some(known) = &mut session {
                match self.ask(known.url.clone()).await {
                    Ok(current) if current.received > before => {
                        attempts.progressed();
                        (*known, stalls) = (current, 0);
                    }
                    Ok(current) if current.received > 0 => (*known, stalls) = (current, stalls + 1),
                    // There is nothing to resume, and Gitea refuses all further data in a broken session.
                    _ => session = None,
                }
            }
            let failure = self.refresh_token(failure).await;
            let next = attempts.wait(failure, self.progress).await;
            next.map_err(|failure| self.error(failure))?;
        }
    }

    /// Sends the rest of a blob, and completes the upload.
    async fn continue_upload(
        &self,
        blob: &Blob,
        file: &Path,
        session: &mut Option<Session>,
    ) -> Result<(), Failure> {
        let (mut url, start) = match session {
            Some(known) => (known.url.clone(), known.received),
            None => {
                let begin = Request::new(Method::POST, self.url("blobs", "uploads/")?);
                let response = self.send(begin).await?;
                let url = next_url(&http::check(response).await?)?;
                let received = 0;
                *session = Some(Session {
                    url: url.clone(),
                    received,
                });
                (url, received)
            }
        };
        if start < blob.size {
            let sent = Arc::new(AtomicU64::new(start));
            let mut request = Request::new(Method::PATCH, url);
            // `watch` notices silence.
            request.patience = Duration::MAX;
            request.header(header::CONTENT_TYPE, "application/octet-stream");
            if start > 0 {
                let range = format!("{start}-{}", blob.size - 1);
                request.header(header::CONTENT_RANGE, &range);
            }
            request.body = Some(reqwest::Body::wrap(FileBody::read(
                file.to_owned(),
                start,
                blob.size,
                sent.clone(),
            )));
            let response = self.watch(blob, &sent, self.send(request)).await?;
            url = next_url(&http::check(response).await?)?;
        }
        url.query_pairs_mut()
            .append_pair("digest", &blob.digest.to_string());
        let mut complete = Request::new(Method::PUT, url);
        complete.patience = limits::UPLOAD_TIMEOUT;
        http::check(self.send(complete).await?).await.map(drop)
    }

    /// Reports how much was sent while a request runs.
    async fn watch(
        &self,
        blob: &Blob,
        sent: &AtomicU64,
        request: impl Future<Output = Result<Response, Failure>>,
    ) -> Result<Response, Failure> {
        let mut request = std::pin::pin!(request);
        let (mut last, mut idle) = (0, std::time::Instant::now());
        loop {
            tokio::select! {
                response = &mut request => return response,
                // Reports the progress, and notices an upload that has stopped.
                () = tokio::time::sleep(limits::UPLOAD_REPORT) => {}
            }
            let done = sent.load(Ordering::Relaxed);
            if done > last {
                (last, idle) = (done, std::time::Instant::now());
            } else if idle.elapsed() > limits::UPLOAD_TIMEOUT {
                return Err(Failure::transient("it stopped receiving data"));
            }
            (self.progress)(PullProgress::Uploading {
                layer: blob.digest.clone(),
                done,
                total: blob.size,
            });
        }
    }

    /// Asks the registry how much of a blob it has received.
    async fn ask(&self, url: Url) -> Result<Session, Failure> {
        let response = self.send(Request::new(Method::GET, url.clone())).await?;
        let response = http::check(response).await?;
        let range = response.headers().get(header::RANGE);
        // `0-99`: the first 100 bytes. Registries also send `0-0` if there are none.
        let last = range
            .and_then(|range| range.to_str().ok()?.rsplit('-').next()?.parse().ok())
            .unwrap_or(0);
        Ok(Session {
            url: next_url(&response).unwrap_or(url),
            received: if last == 0 { 0 } else { last + 1 },
        })
    }

    /// Stores a manifest under the tag of the reference, and returns its digest.
    pub(crate) async fn put_manifest(&self, json: &str, media_type: &str) -> Result<Digest> {
        let tag = self.reference.tag().unwrap_or("latest");
        self.put_manifest_as(tag, json, media_type).await
    }

    /// Does the same under that tag, or under the manifest's digest.
    pub(crate) async fn put_manifest_as(
        &self,
        name: &str,
        json: &str,
        media_type: &str,
    ) -> Result<Digest> {
        let digest = Digest::of(json.as_bytes());
        let request = || async {
            let mut request = Request::new(Method::PUT, self.url("manifests", name)?);
            request.header(header::CONTENT_TYPE, media_type);
            request.body = Some(json.to_owned().into());
            let response = http::check(self.send(request).await?).await?;
            if response.status() == StatusCode::CREATED {
                return Ok(());
            }
            // A maintenance page, or a reverse proxy without a route, answers 200 to everything.
            match self.manifest(name.parse().ok().as_ref()).await {
                Ok((_, stored)) if stored == digest => Ok(()),
                Err(failure) if failure.is_transient || failure.is_unauthorized => Err(failure),
                _ => Err(Failure::permanent(
                    "the server has not stored the manifest; check that the address leads to a registry",
                )),
            }
        };
        self.with_retries(request).await?;
        Ok(digest)
    }

    /// Sends a request with the credentials, unless it goes to another host.
    async fn send(&self, request: Request) -> Result<Response, Failure> {
        let is_registry = request.url.origin() == self.base.origin();
        let auth = if is_registry {
            self.auth()
        } else {
            Auth::Anonymous
        };
        self.http.send(request, &auth).await
    }
}

/// Returns where the next request of an upload goes.
fn next_url(response: &Response) -> Result<Url, Failure> {
    let location = response.headers().get(header::LOCATION);
    let url = location.and_then(|location| response.url().join(location.to_str().ok()?).ok());
    url.ok_or_else(|| Failure::permanent("it does not say where to upload to"))
}

/// The rest of a file as the body of a request. A thread reads it, so that a slow disk does not delay other requests.
struct FileBody {
    parts: mpsc::Receiver<io::Result<Bytes>>,
    left: u64,
    sent: Arc<AtomicU64>,
}

impl FileBody {
    fn read(path: PathBuf, start: u64, size: u64, sent: Arc<AtomicU64>) -> FileBody {
        let (sender, parts) = mpsc::channel(PARTS);
        let read = move || -> io::Result<()> {
            let mut file = File::open(path)?;
            file.seek(SeekFrom::Start(start))?;
            loop {
                let mut part = Vec::with_capacity(PART);
                let count = file.by_ref().take(PART as u64).read_to_end(&mut part)?;
                if count == 0 || sender.blocking_send(Ok(part.into())).is_err() {
                    return Ok(());
                }
            }
        };
        // An error ends the body early, so the request fails.
        host_ops::task::spawn_blocking(read);
        FileBody {
            parts,
            left: size - start,
            sent,
        }
    }
}

impl Body for FileBody {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        Poll::Ready(match ready!(self.parts.poll_recv(context)) {
            Some(Ok(part)) => {
                let bytes = part.len() as u64;
                self.left = self.left.saturating_sub(bytes);
                self.sent.fetch_add(bytes, Ordering::Relaxed);
                Some(Ok(Frame::data(part)))
            }
            Some(Err(error)) => Some(Err(error)),
            None if self.left > 0 => Some(Err(io::ErrorKind::UnexpectedEof.into())),
            None => None,
        })
    }

    fn is_end_stream(&self) -> bool {
        self.left == 0
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.left)
    }
}

/// Reads a name to push to.
pub(crate) fn tagged(name: &str) -> Result<Reference> {
    let reference: Reference = name.parse()?;
    match reference.digest() {
        None => Ok(reference),
        Some(_) => Err(Error::Reference {
            reference: name.to_owned(),
            reason: "an image is pushed by its tag, without a digest",
        }),
    }
}

pub(crate) fn push_error(reference: &Reference, error: Error) -> Error {
    match error {
        Error::Registry { reason, .. } => Error::Push {
            reference: reference.familiar(),
            reason,
        },
        other => other,
    }
}
