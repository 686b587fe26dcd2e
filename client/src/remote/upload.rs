//! Sends the files of a build to the engine. This host remembers what it has sent, so that only changed files follow.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::fs::{self, Metadata};
use std::io::{self, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use api::chunks::ChunkWriter;
use api::node::context_part::Kind;
use api::node::{ContextPart, ContextStart, ImageBuildRequest, OpenedContext};
use dockerfile::IgnoreFile;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;

use super::{cache_file, files, remember, sha256};
use crate::client::{Client, refusal};
use crate::failure::{Context, Failure, Outcome};

/// A directory of the engine's host. It stays as it is while the stream is open.
pub(crate) type Held = (PathBuf, Streaming<OpenedContext>);
type Parts = mpsc::Sender<ContextPart>;

const QUEUE: usize = 16;

impl Client {
    /// Sends an archive or a Dockerfile, which the engine unpacks.
    pub(crate) async fn send_archive(&mut self, path: &Path) -> Outcome<Held> {
        let mut file =
            fs::File::open(path).doing(|| format!("cannot read `{}`", path.display()))?;
        let send = move |_, parts: &Parts| {
            let mut sink = writer(parts);
            // On macOS, a file in `/dev/fd` shares the position of its descriptor.
            io::Seek::rewind(&mut file)?;
            io::copy(&mut file, &mut sink).and_then(|_| sink.flush())
        };
        self.send_context(path, ContextStart::default(), send).await
    }

    /// Sends the directories of a build to another host, and replaces their paths.
    pub(crate) async fn send_directories(
        &mut self,
        host: &str,
        request: &mut ImageBuildRequest,
        held: &mut Vec<Held>,
    ) -> Outcome {
        let unsendable = [
            (
                !request.ssh.is_empty(),
                "an SSH agent",
                "pass a key as a build secret",
            ),
            (
                request
                    .contexts
                    .values()
                    .any(|value| value.starts_with("oci-layout://")),
                "an OCI layout",
                "load it with `orc image load`, and use `docker-image://NAME`",
            ),
        ];
        if let Some((_, what, hint)) = unsendable.into_iter().find(|(is_used, ..)| *is_used) {
            let message = format!("a build on {host} cannot use {what} of this machine");
            return Err(Failure::new(message).hint(hint));
        }
        let further = request
            .contexts
            .iter_mut()
            .map(|(name, path)| (path, request.context_ignores.get(name)));
        for (path, ignore) in further.chain([(&mut request.context, Some(&request.ignore))]) {
            if path.starts_with('/')
                && held
                    .iter()
                    .all(|(directory, _)| directory != Path::new(path))
            {
                let sent = self
                    .send_directory(
                        host,
                        path.clone().into(),
                        ignore.cloned().unwrap_or_default(),
                    )
                    .await?;
                *path = sent.0.display().to_string();
                held.push(sent);
            }
        }
        Ok(())
    }

    async fn send_directory(&mut self, host: &str, top: PathBuf, ignore: String) -> Outcome<Held> {
        let place = format!(
            "{host}\0{}\0{}\0{ignore}",
            self.site.user_name(),
            top.display()
        );
        let (memory, doing) = (cache_file("contexts", place.as_bytes()), || {
            format!("cannot read the context `{}`", top.display())
        });
        let listed = top.clone();
        let found = host_ops::task::spawn_blocking(move || {
            files::list(&listed, &IgnoreFile::parse(&ignore))
        });
        let found = found.await.doing(doing)?.doing(doing)?;
        let now = Vec::from_iter(
            found
                .iter()
                .flat_map(|(path, metadata)| [line(path, metadata), vec![0]].concat()),
        );
        let before = memory
            .as_ref()
            .and_then(|path| fs::read(path).ok())
            .unwrap_or_default();
        let start = ContextStart {
            key: sha256(place.as_bytes()),
            base: sha256(&before),
            state: sha256(&now),
        };
        let source = top.clone();
        let send = move |has_base, parts: &Parts| {
            send_changes(&source, &found, if has_base { &before } else { &[] }, parts)
        };
        let held = self.send_context(&top, start, send).await?;
        memory.inspect(|path| remember(path, &now));
        Ok(held)
    }

    /// Opens the stream. `send` is called if the engine needs files, and learns whether it has the base.
    async fn send_context(
        &mut self,
        path: &Path,
        start: ContextStart,
        send: impl FnOnce(bool, &Parts) -> io::Result<()> + Send + 'static,
    ) -> Outcome<Held> {
        let doing = || format!("cannot send the context `{}`", path.display());
        let failed = |status| refusal(&doing(), &status);
        let (parts, queue) = mpsc::channel(QUEUE);
        // The channel is new and has room.
        let _ = parts.try_send(part(Kind::Start(start)));
        let mut answers = self
            .node
            .send_context(self.request(ReceiverStream::new(queue)))
            .await
            .map_err(failed)?
            .into_inner();
        let mut answer = answers.message().await.map_err(failed)?.unwrap_or_default();
        if answer.directory.is_empty() {
            let has_base = answer.has_base;
            let send = move || {
                send(has_base, &parts).map(|()| drop(parts.blocking_send(part(Kind::End(true)))))
            };
            let (sent, last) =
                tokio::join!(host_ops::task::spawn_blocking(send), answers.message());
            // If the engine has failed, this side sees a broken pipe.
            match sent.doing(doing)? {
                Err(error) if error.kind() != io::ErrorKind::BrokenPipe => {
                    return Err(error).doing(doing);
                }
                _ => answer = last.map_err(failed)?.ok_or_else(|| Failure::new(doing()))?,
            }
        }
        Ok((answer.directory.into(), answers))
    }
}

fn part(kind: Kind) -> ContextPart {
    ContextPart { kind: Some(kind) }
}

fn writer(parts: &Parts) -> impl Write + use<> {
    ChunkWriter::new(parts.clone(), |data| part(Kind::Data(data)))
}

/// Returns a text that changes whenever a file does. It ends with a space and the path.
fn line(path: &Path, file: &Metadata) -> Vec<u8> {
    let content = (!file.is_dir()).then(|| {
        format!(
            ",{},{},{}.{}",
            file.ino(),
            file.size(),
            file.ctime(),
            file.ctime_nsec()
        )
    });
    [
        format!("{:o}{} ", file.mode(), content.unwrap_or_default()).as_bytes(),
        path.as_os_str().as_bytes(),
    ]
    .concat()
}

/// Sends the difference to the files with these lines.
fn send_changes(
    top: &Path,
    found: &BTreeMap<PathBuf, Metadata>,
    before: &[u8],
    parts: &Parts,
) -> io::Result<()> {
    let lines = || before.split(|byte| *byte == 0);
    // A directory is removed after its content.
    for path in lines()
        .rev()
        .filter_map(|line| line.splitn(2, |byte| *byte == b' ').nth(1))
    {
        if !found.contains_key(Path::new(OsStr::from_bytes(path))) {
            parts
                .blocking_send(part(Kind::Removed(path.to_vec())))
                .map_err(|_| io::ErrorKind::BrokenPipe)?;
        }
    }
    let (known, mut archive) = (
        BTreeSet::from_iter(lines()),
        tar::Builder::new(writer(parts)),
    );
    for (path, metadata) in found
        .iter()
        .skip(1)
        .filter(|(path, metadata)| !known.contains(&line(path, metadata)[..]))
    {
        let (mode, time) = (
            metadata.mode() & 0o7777,
            metadata.mtime().max(0).cast_unsigned(),
        );
        files::read(top, path, metadata, |content| {
            crate::project::bundle::append(&mut archive, path, (mode, time), content)
        })?;
    }
    archive.into_inner()?.flush()
}
