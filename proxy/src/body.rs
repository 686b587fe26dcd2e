//! The bodies of requests and responses. They pass each frame on as it arrives, including trailers.

use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use hyper::body::{Body, Frame, Incoming, SizeHint};

use crate::connection::{Client, Exchange};
use crate::pool::Lease;

type Polled = Poll<Option<hyper::Result<Frame<Bytes>>>>;

/// The body of a request on its way to a backend. The default is empty.
#[derive(Default)]
pub(crate) struct Upload(Option<(Incoming, Rc<Client>)>);

impl Upload {
    pub(crate) fn new(body: Incoming, client: &Rc<Client>) -> Self {
        Self((!body.is_end_stream()).then(|| (body, client.clone())))
    }
}

impl Body for Upload {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Polled {
        let Some((body, client)) = &mut self.0 else {
            return Poll::Ready(None);
        };
        let frame = ready!(Pin::new(body).poll_frame(context));
        client.note_progress();
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.0.as_ref().is_none_or(|(body, _)| body.is_end_stream())
    }

    fn size_hint(&self) -> SizeHint {
        let body = self.0.as_ref();
        body.map_or(SizeHint::with_exact(0), |(body, _)| body.size_hint())
    }
}

/// The source of a response's body.
pub(crate) enum Content {
    /// The rest of a text from the proxy itself.
    Text(Bytes),
    Backend {
        body: Incoming,
        /// Keeps other requests off the connection.
        _lease: Lease,
    },
}

/// The body of a response on its way to the client. The request ends when hyper drops it.
pub(crate) struct Download {
    pub(crate) content: Content,
    pub(crate) exchange: Exchange,
}

impl Body for Download {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Polled {
        let frame = match &mut self.content {
            Content::Text(text) if text.is_empty() => None,
            Content::Text(text) => Some(Ok(Frame::data(std::mem::take(text)))),
            Content::Backend { body, .. } => ready!(Pin::new(body).poll_frame(context)),
        };
        if let Some(Ok(frame)) = &frame {
            self.exchange
                .note_sent(frame.data_ref().map_or(0, Bytes::len));
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        match &self.content {
            Content::Text(text) => text.is_empty(),
            Content::Backend { body, .. } => body.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match &self.content {
            Content::Text(text) => SizeHint::with_exact(text.len() as u64),
            Content::Backend { body, .. } => body.size_hint(),
        }
    }
}
