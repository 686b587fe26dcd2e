//! Passes requests on to another server without decoding them.

use std::future::poll_fn;

use futures_util::{StreamExt, stream};
use http_body_util::{BodyStream, StreamBody};
use tonic::Status;
use tonic::body::Body;
use tonic::transport::Channel;
use tower::Service;

/// A gRPC request as it travels.
pub type Request = http::Request<Body>;
/// A gRPC response as it travels.
pub type Response = http::Response<Body>;

/// The header in which a node states the highest epoch that it knows.
pub const EPOCH_HEADER: &str = "orc-epoch";
/// The header of an answer that a manager gives without a leader. It contains a warning for users.
pub const STALE_HEADER: &str = "orc-stale";

/// Sends a request over a channel. The call fails as soon as `outdated` is done, even in the middle of a stream.
///
/// # Errors
/// `Unavailable`: the server does not answer, or the channel is outdated.
pub async fn send(
    mut channel: Channel,
    request: Request,
    outdated: impl Future<Output = ()> + Send + 'static,
) -> Result<Response, Status> {
    let lost = || Status::unavailable("lost the connection to the leader");
    let mut outdated = Box::pin(outdated);
    let call = async {
        poll_fn(|context| channel.poll_ready(context)).await?;
        channel.call(request).await
    };
    let response = tokio::select! {
        response = call => response.map_err(|_| lost())?,
        () = &mut outdated => return Err(lost()),
    };
    // An error has no body, and its headers must end the stream.
    if response.headers().contains_key(Status::GRPC_STATUS) {
        return Ok(response.map(|_| Body::empty()));
    }
    Ok(response.map(|body| {
        // A complete response ends with its trailers, so nothing reads the error after them.
        let frames = BodyStream::new(body).take_until(outdated);
        Body::new(StreamBody::new(frames.chain(stream::iter([Err(lost())]))))
    }))
}
