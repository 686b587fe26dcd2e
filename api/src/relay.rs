//! Passes requests on to another server without decoding them.

use std::future::poll_fn;

use futures_util::{StreamExt, stream};
use http_body_util::{BodyExt, BodyStream, Full, StreamBody};
use tonic::Status;
use tonic::body::Body;
use tonic::transport::Channel;
use tower::Service;

use crate::Router;

/// A gRPC request as it travels.
pub type Request = http::Request<Body>;
/// A gRPC response as it travels.
pub type Response = http::Response<Body>;

/// The header with the id of the node that a request is for. Without it, the request is for the node that receives it.
pub const NODE_HEADER: &str = "orc-node";
/// The header in which a node states the highest epoch that it knows.
pub const EPOCH_HEADER: &str = "orc-epoch";
/// The header of an answer that a manager gives without a leader. It contains a warning for users.
pub const STALE_HEADER: &str = "orc-stale";

/// The message of a call that may or may not have reached the leader.
pub const LOST: &str = "lost the connection to the leader";

/// The message of a call that has arrived during an election.
///
/// Do not reword it: clients of other releases compare this text.
pub const NO_LEADER: &str = "there is no leading manager at the moment";

/// Sends a request over a channel. The call fails as soon as `outdated` is done, even in the middle of a stream.
///
/// # Errors
/// `Unavailable`: the server does not answer, or the channel is outdated.
pub async fn send(
    channel: Channel,
    request: Request,
    outdated: impl Future<Output = ()> + Send + 'static,
) -> Result<Response, Status> {
    let response = async { send_plain(channel, request).await.ok() };
    until(response, outdated).await
}

/// Passes on a response until `outdated` is done or the connection breaks, and then fails the call with [`LOST`].
///
/// # Errors
/// That has happened before the response began.
pub async fn until(
    response: impl Future<Output = Option<Response>>,
    outdated: impl Future<Output = ()> + Send + 'static,
) -> Result<Response, Status> {
    let lost = || Status::unavailable(LOST);
    let mut outdated = Box::pin(outdated);
    let response = tokio::select! {
        response = response => response.ok_or_else(lost)?,
        () = &mut outdated => return Err(lost()),
    };
    // An error has no body, and its headers must end the stream.
    if response.headers().contains_key(Status::GRPC_STATUS) {
        return Ok(response.map(|_| Body::empty()));
    }
    // An error in the body would reset the stream, which callers cannot tell from losing their own engine.
    let mut trailers = http::HeaderMap::new();
    lost().add_header(&mut trailers)?;
    Ok(response.map(|body| {
        // A complete response ends with its trailers, so nothing reads the error after them.
        let frames = BodyStream::new(body).take_until(outdated);
        let frames = frames.take_while(|frame| std::future::ready(frame.is_ok()));
        Body::new(StreamBody::new(
            frames.chain(stream::iter([Ok(http_body::Frame::trailers(trailers))])),
        ))
    }))
}

/// Sends a query over a channel, as [`send`] does. Without a complete answer, `local` answers it.
///
/// # Errors
/// The caller has not sent its whole request.
pub async fn ask_or_answer(
    channel: Channel,
    request: Request,
    outdated: impl Future<Output = ()>,
    local: Router,
) -> Result<Response, Status> {
    let (head, body) = request.into_parts();
    let body = body.collect().await?.to_bytes();
    let copy = || Request::from_parts(head.clone(), Body::new(Full::new(body.clone())));
    let ask = async {
        let (head, body) = send_plain(channel, copy()).await.ok()?.into_parts();
        let is_error = head.headers.contains_key(Status::GRPC_STATUS);
        let body = body.collect().await.ok().filter(|_| !is_error)?;
        Some(Response::from_parts(head, Body::new(body)))
    };
    let response = tokio::select! {
        response = ask => response,
        () = outdated => None,
    };
    match response {
        Some(response) => Ok(response),
        None => Ok(local.answer(copy()).await),
    }
}

/// Sends a request over a channel.
///
/// # Errors
/// The server does not answer.
pub async fn send_plain(
    mut channel: Channel,
    request: Request,
) -> Result<Response, tonic::transport::Error> {
    poll_fn(|context| channel.poll_ready(context)).await?;
    channel.call(request).await
}
