//! The server's side of gRPC. The calls are so few that they need no generated service.

use std::convert::Infallible;

use bytes::{BufMut, Bytes};
use futures_util::stream::{self, BoxStream, Stream, StreamExt};
use http::{HeaderMap, HeaderValue};
use http_body_util::{BodyExt, Limited, StreamBody};
use hyper::body::{Frame, Incoming};
use prost::Message;
use tonic::body::Body;

use crate::limits::MESSAGE_BYTES;
use crate::{Result, error};

/// Bytes before a message: a flag for compression, and the length.
const PREFIX_BYTES: usize = 5;

pub(crate) type Response = http::Response<Body>;

/// Reads the request of a call.
pub(crate) async fn read<T: Message + Default>(body: Incoming) -> Result<T> {
    let body = Limited::new(body, MESSAGE_BYTES).collect().await;
    let body = body.map_err(|_| {
        let limit = MESSAGE_BYTES >> 20;
        error(format!(
            "cannot read the request: it is incomplete, or larger than {limit} MiB"
        ))
    })?;
    match body.to_bytes().split_at_checked(PREFIX_BYTES) {
        Some(([0, ..], message)) => {
            T::decode(message).map_err(|cause| error(format!("cannot read the request: {cause}")))
        }
        _ => Err(error("cannot read the request: it is empty or compressed")),
    }
}

pub(crate) fn one(message: &impl Message) -> Result<Response> {
    Ok(respond(stream::iter([frame(message)]).boxed()))
}

pub(crate) fn many<T: Message>(
    messages: impl Stream<Item = T> + Send + 'static,
) -> Result<Response> {
    Ok(respond(messages.map(|message| frame(&message)).boxed()))
}

fn frame(message: &impl Message) -> Frame<Bytes> {
    let (mut bytes, message) = (vec![0], message.encode_to_vec());
    bytes.put_u32(message.len().try_into().unwrap_or(u32::MAX));
    bytes.extend(message);
    Frame::data(bytes.into())
}

fn respond(frames: BoxStream<'static, Frame<Bytes>>) -> Response {
    let mut trailers = HeaderMap::new();
    trailers.insert("grpc-status", HeaderValue::from_static("0"));
    let frames = frames.chain(stream::iter([Frame::trailers(trailers)]));
    let mut response = Response::new(Body::new(StreamBody::new(frames.map(Ok::<_, Infallible>))));
    let kind = HeaderValue::from_static("application/grpc");
    response.headers_mut().insert("content-type", kind);
    response
}
