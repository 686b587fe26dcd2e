//! Reads and replaces the gRPC messages in the bodies of a request and its response.

use futures_util::future::{BoxFuture, Shared};
use futures_util::{StreamExt, stream};
use http_body::Frame;
use http_body_util::{BodyExt, BodyStream, StreamBody};
use prost::Message;
use prost::bytes::{BufMut, Bytes, BytesMut};
use tonic::Status;
use tonic::body::Body;

use super::filters::Audience;
use crate::limits::MAX_MESSAGE_BYTES;
use crate::relay::Request;

/// The bytes before each message: a flag for compression, which orc does not use, and the length.
const PREFIX: usize = 5;

/// Is done, with the reason, when a call must end.
pub(super) type End = Shared<BoxFuture<'static, Status>>;

/// A request whose first message can be inspected and replaced.
pub(super) struct Incoming {
    pub(super) head: http::request::Parts,
    /// `None` if it was not read, or if the client has sent none.
    pub(super) message: Option<Bytes>,
    /// The bytes that have arrived after it.
    unread: BytesMut,
    body: Body,
}

impl Incoming {
    pub(super) async fn new(request: Request, needs_message: bool) -> Result<Self, Status> {
        let (head, mut body) = request.into_parts();
        let (mut unread, mut message) = (BytesMut::new(), None);
        while needs_message && message.is_none() {
            match body.frame().await.transpose()? {
                Some(frame) => unread.extend_from_slice(frame.data_ref().map_or(&[], |data| data)),
                None if unread.is_empty() => break,
                None => return Err(Status::invalid_argument("the message is incomplete")),
            }
            if unread
                .first()
                .is_some_and(|is_compressed| *is_compressed != 0)
            {
                return Err(Status::invalid_argument("the message is compressed"));
            }
            if length(&unread).is_some_and(|length| length > MAX_MESSAGE_BYTES) {
                let message = format!("a message can have at most {MAX_MESSAGE_BYTES} bytes");
                return Err(Status::out_of_range(message));
            }
            message = split_message(&mut unread);
        }
        Ok(Self {
            head,
            message,
            unread,
            body,
        })
    }

    pub(super) fn decode<M: Message + Default>(&self) -> Result<M, Status> {
        decode(self.message.as_ref().unwrap_or(&Bytes::new()))
    }

    pub(super) fn replace(&mut self, message: &impl Message) {
        self.message = Some(message.encode_to_vec().into());
    }

    /// Returns the request for the service. Its input fails at `end`, even if the client no longer reads the response.
    pub(super) fn into_request(self, end: End) -> Request {
        let mut start = self.message.as_ref().map(with_prefix).unwrap_or_default();
        start.unsplit(self.unread);
        let start = stream::iter((!start.is_empty()).then(|| Ok(Frame::data(start.freeze()))));
        let rest = stream::unfold(Some((BodyStream::new(self.body), end)), async |state| {
            let (mut frames, end) = state?;
            tokio::select! {
                biased;
                status = end.clone() => Some((Err(status), None)),
                frame = frames.next() => Some((frame?, Some((frames, end)))),
            }
        });
        Request::from_parts(self.head, Body::new(StreamBody::new(start.chain(rest))))
    }
}

/// Returns the body of a response as an audience may see it. It ends with an error at `end`. Each error passes `failed`.
pub(super) fn outgoing<F: Future<Output = Status> + Send>(
    body: Body,
    audience: Audience,
    end: End,
    failed: impl FnOnce(Status) -> F + Send + 'static,
) -> Body {
    let state = Outgoing {
        body,
        audience,
        unread: BytesMut::new(),
    };
    let frames = stream::unfold(Some((state, end, failed)), |state| async {
        let (mut outgoing, end, failed) = state?;
        let next = tokio::select! {
            biased;
            status = end.clone() => Err(status),
            next = outgoing.next() => next,
        };
        // The service may already have answered the failure of its input with an ordinary end.
        let next = end.peek().map_or(next, |status| Err(status.clone()));
        // An error in the body would reset the stream, and the client would not learn the reason.
        Some(match next {
            Ok(frame) => (Ok(frame?), Some((outgoing, end, failed))),
            Err(status) => {
                drop(outgoing);
                (trailers(&failed(status).await), None)
            }
        })
    });
    Body::new(StreamBody::new(frames))
}

struct Outgoing {
    body: Body,
    audience: Audience,
    unread: BytesMut,
}

impl Outgoing {
    async fn next(&mut self) -> Result<Option<Frame<Bytes>>, Status> {
        loop {
            while let Some(message) = split_message(&mut self.unread) {
                if let Some(message) = self.audience.filter(message).await? {
                    return Ok(Some(Frame::data(with_prefix(&message).freeze())));
                }
            }
            let Some(frame) = self.body.frame().await.transpose()? else {
                return Ok(None);
            };
            let status = frame.trailers_ref().and_then(Status::from_header_map);
            if let Some(status) = status.filter(|status| status.code() != tonic::Code::Ok) {
                return Err(status);
            }
            match frame.data_ref().filter(|_| self.audience.has_filter()) {
                Some(data) => self.unread.extend_from_slice(data),
                None => return Ok(Some(frame)),
            }
        }
    }
}

fn trailers(status: &Status) -> Result<Frame<Bytes>, Status> {
    let mut headers = http::HeaderMap::new();
    status.add_header(&mut headers)?;
    Ok(Frame::trailers(headers))
}

/// Returns the length of the first message, once its prefix is complete.
fn length(bytes: &[u8]) -> Option<usize> {
    let &[_, a, b, c, d] = bytes.first_chunk::<PREFIX>()?;
    Some(u32::from_be_bytes([a, b, c, d]) as usize)
}

/// Takes the first message, if it is complete.
fn split_message(bytes: &mut BytesMut) -> Option<Bytes> {
    let end = PREFIX + length(bytes)?;
    (end <= bytes.len()).then(|| bytes.split_to(end).freeze().slice(PREFIX..))
}

fn with_prefix(message: &Bytes) -> BytesMut {
    let mut bytes = BytesMut::with_capacity(PREFIX + message.len());
    bytes.put_u8(0);
    bytes.put_u32(u32::try_from(message.len()).unwrap_or(u32::MAX));
    bytes.put_slice(message);
    bytes
}

pub(super) fn decode<M: Message + Default>(bytes: &Bytes) -> Result<M, Status> {
    M::decode(bytes.clone()).map_err(|error| Status::invalid_argument(error.to_string()))
}
