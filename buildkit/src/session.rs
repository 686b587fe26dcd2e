//! Calls the services that a client offers to its builds.

use std::os::fd::AsRawFd;
use std::path::Path;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures_util::future::BoxFuture;
use futures_util::stream::{self, BoxStream, Stream, StreamExt, TryStreamExt};
use http::uri::{PathAndQuery, Uri};
use hyper::body::Incoming;
use hyper::client::conn::http2::{SendRequest, handshake};
use hyper::rt::{Read, Write};
use hyper_util::rt::{TokioExecutor, TokioIo};
use prost::Message;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::net::{UnixListener, UnixStream};
use tokio::task::JoinSet;
use tonic::body::Body;
use tonic::codec::BufferSettings;
use tonic::metadata::MetadataMap;
use tonic::{Code, Streaming};
use tonic_prost::{ProstCodec, ProstDecoder};

use crate::limits::{AGENT_CONNECTIONS, MESSAGE_BYTES};
use crate::proto::{Data, Empty, Login, Name};
use crate::register::Register;
use crate::{Result, Server, error, sha256, while_doing};

/// The answers to a call, which begins when they are polled.
pub(crate) type Answers<T> = BoxStream<'static, Result<T>>;

pub(crate) struct Session {
    /// Names the client's main context: the name of its directory, and an id of the client.
    pub(crate) shared_key: String,
    sender: Sender,
}

#[derive(Clone)]
struct Sender(SendRequest<Body>);

impl tower::Service<http::Request<Body>> for Sender {
    type Response = http::Response<Incoming>;
    type Error = hyper::Error;
    type Future = BoxFuture<'static, hyper::Result<Self::Response>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<hyper::Result<()>> {
        self.0.poll_ready(context)
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        Box::pin(self.0.send_request(request))
    }
}

pub(crate) async fn serve(
    sessions: &Register<Arc<Session>>,
    connection: impl Read + Write + Unpin + Send + 'static,
    headers: &http::HeaderMap,
) {
    let header = |name: &str| {
        let value = headers.get(format!("x-docker-expose-session-{name}"));
        String::from_utf8_lossy(value.map_or(&[], |value| value.as_bytes())).into_owned()
    };
    let Ok((sender, connection)) = handshake(TokioExecutor::new(), connection).await else {
        return;
    };
    let session = Session {
        shared_key: header("sharedkey"),
        sender: Sender(sender),
    };
    if let Some(_entry) = sessions.add(&header("uuid"), Arc::new(session)) {
        // An error only means that the client has disconnected.
        let _ = connection.await;
    }
}

/// Serves a session whose connection travels in the messages of a call. Returns the answers of that call.
pub(crate) fn tunnel(
    server: Arc<Server>,
    headers: http::HeaderMap,
    body: Incoming,
) -> impl Stream<Item = Data> {
    let decoder = ProstDecoder::<Data>::new(BufferSettings::default());
    let mut parts = Streaming::new_request(decoder, body, None, Some(MESSAGE_BYTES));
    let (near, far) = tokio::io::duplex(api::limits::CHUNK_BYTES);
    let (reader, mut writer) = tokio::io::split(near);
    host_ops::task::spawn(async move {
        let received = async {
            while let Ok(Some(part)) = parts.message().await {
                writer.write_all(&part.data).await?;
            }
            writer.shutdown().await
        };
        tokio::select! {
            _ = received => {}
            () = serve(&server.sessions, TokioIo::new(far), &headers) => {}
        }
    });
    messages(reader)
}

/// Returns the bytes of a connection as messages.
fn messages(reader: impl AsyncRead + Unpin) -> impl Stream<Item = Data> {
    stream::unfold(reader, |mut reader| async move {
        let mut data = Vec::with_capacity(api::limits::CHUNK_BYTES);
        let count = reader.read_buf(&mut data).await.ok()?;
        (count > 0).then_some((Data { data }, reader))
    })
}

/// Returns the metadata of a call.
pub(crate) fn metadata<'a>(
    pairs: impl IntoIterator<Item = (&'static str, &'a str)>,
) -> Result<MetadataMap> {
    let mut metadata = MetadataMap::new();
    for (key, value) in pairs {
        let invalid = |_| {
            error(format!(
                "cannot send `{}` to the client",
                value.escape_debug()
            ))
        };
        metadata.append(key, value.parse().map_err(invalid)?);
    }
    Ok(metadata)
}

impl Session {
    pub(crate) fn call<Q: Message + 'static, A: Message + Default + 'static>(
        &self,
        path: &'static str,
        metadata: MetadataMap,
        requests: impl Stream<Item = Q> + Send + 'static,
    ) -> Answers<A> {
        let origin = Uri::from_static("http://localhost");
        let mut grpc = tonic::client::Grpc::with_origin(self.sender.clone(), origin)
            .max_decoding_message_size(MESSAGE_BYTES);
        let request = tonic::Request::from_parts(metadata, Default::default(), requests.boxed());
        let answers: BoxFuture<'static, Result<Streaming<A>>> = Box::pin(async move {
            grpc.ready()
                .await
                .map_err(|_| error("the client has disconnected"))?;
            let path = PathAndQuery::from_static(path);
            let answers = grpc.streaming(request, path, ProstCodec::<Q, A>::default());
            Ok(answers.await?.into_inner())
        });
        stream::once(answers).try_flatten().boxed()
    }

    /// Asks about the object with a name.
    pub(crate) fn ask<A: Message + Default + 'static>(
        &self,
        path: &'static str,
        metadata: MetadataMap,
        name: &str,
    ) -> Answers<A> {
        let name = name.to_owned();
        self.call(path, metadata, stream::iter([Name { name }]))
    }

    /// Asks a question that has one answer.
    async fn ask_once<A: Message + Default + 'static>(
        &self,
        path: &'static str,
        name: &str,
    ) -> Result<Option<A>> {
        self.ask(path, MetadataMap::new(), name).try_next().await
    }

    pub(crate) async fn secret(&self, id: &str) -> Result<Option<Vec<u8>>> {
        let path = "/moby.buildkit.secrets.v1.Secrets/GetSecret";
        match self.ask_once::<Data>(path, id).await {
            Ok(secret) => Ok(secret.map(|secret| secret.data)),
            Err(status) if matches!(status.code(), Code::NotFound | Code::Unimplemented) => {
                Ok(None)
            }
            Err(status) => Err(while_doing(format!("cannot read secret `{id}`"))(status)),
        }
    }

    /// Returns whether the client's verifier has a policy. buildx offers one without any for each remote context, and only
    /// that verifier accepts an empty question.
    pub(crate) async fn has_policy(&self) -> bool {
        let path = "/moby.buildkit.v1.sourcepolicy.policysession.PolicyVerifier/CheckPolicy";
        self.ask_once::<Empty>(path, "").await.is_err()
    }

    /// Returns the client's login for a registry, if it has one.
    pub(crate) async fn login(&self, host: &str) -> Result<Option<Login>> {
        let path = "/moby.filesync.v1.Auth/Credentials";
        match self.ask_once::<Login>(path, host).await {
            Err(status) if status.code() == Code::Unimplemented => Ok(None),
            login => Ok(login?.filter(|login| !login.secret.is_empty())),
        }
    }

    /// Opens a socket in `directory` that leads to an SSH agent of the client, until `tasks` is dropped. Returns its path, if the
    /// client has that agent.
    pub(crate) async fn agent(
        self: &Arc<Self>,
        id: &str,
        directory: &Path,
        tasks: &mut JoinSet<()>,
    ) -> Result<Option<String>> {
        let path = "/moby.sshforward.v1.SSH/CheckAgent";
        // The error for a missing agent has no code of its own.
        if self.ask_once::<Empty>(path, id).await.is_err() {
            return Ok(None);
        }
        // The directory's own path may be too long for the address of a socket.
        let (directory, pid) = (std::fs::File::open(directory)?, std::process::id());
        let path = format!("/proc/{pid}/fd/{}/{}", directory.as_raw_fd(), sha256(id));
        let (listener, session) = (UnixListener::bind(&path)?, self.clone());
        let metadata = metadata([("buildkit.ssh.id", id)])?;
        tasks.spawn(async move {
            let (_directory, mut connections) = (directory, JoinSet::new());
            while let Ok((connection, _)) = listener.accept().await {
                while connections.try_join_next().is_some() {}
                if connections.len() < AGENT_CONNECTIONS {
                    connections.spawn(session.clone().forward(connection, metadata.clone()));
                }
            }
        });
        Ok(Some(path))
    }

    async fn forward(self: Arc<Self>, connection: UnixStream, metadata: MetadataMap) -> Result {
        let (reader, mut writer) = connection.into_split();
        let path = "/moby.sshforward.v1.SSH/ForwardAgent";
        let mut answers = self.call::<_, Data>(path, metadata, messages(reader));
        while let Some(answer) = answers.try_next().await? {
            writer.write_all(&answer.data).await?;
        }
        Ok(())
    }
}
