//! Carries assignments in small messages. The leader copies the shared bytes of an update only when a session can send
//! them, so a slow agent costs little memory.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use cluster::feed::{AssignmentsMessage, Reader, Received};
use cluster::{Notice, Position};
use tokio::sync::mpsc;
use tokio_stream::Stream;
use tonic::Status;

use crate::convert::{optional, to_json};
use crate::dispatch::Assignment;
use crate::limits::ASSIGNMENT_BYTES;

/// The header in which a node names the state that it has seen. The managers read it even if they do not know the node.
const SEEN_HEADER: &str = "orc-seen";

/// Returns a request that a leader refuses if it has lost the state at this position.
pub fn with_seen<T>(message: T, seen: Option<Position>) -> tonic::Request<T> {
    let mut request = tonic::Request::new(message);
    if let Some(Ok(header)) = seen.map(|seen| to_json(&seen).try_into()) {
        request.metadata_mut().insert(SEEN_HEADER, header);
    }
    request
}

/// Returns the position in the headers of a request from [`with_seen`].
#[must_use]
pub fn seen_in(headers: &http::HeaderMap) -> Option<Position> {
    serde_json::from_slice(headers.get(SEEN_HEADER)?.as_bytes()).ok()
}

/// A message in the queue of a session. It is boxed, because an empty queue keeps room for up to 96 of them.
pub type Queued = Result<Box<AssignmentsMessage>, Status>;

/// The leader's end of a session.
pub struct Outgoing {
    queue: mpsc::Receiver<Queued>,
    /// The message that is being sent, with its current part and the position in that part.
    current: Option<(Box<AssignmentsMessage>, usize, usize)>,
    must_yield: bool,
}

impl Outgoing {
    /// Creates the stream for the messages of a queue.
    #[must_use]
    pub fn new(queue: mpsc::Receiver<Queued>) -> Self {
        Self {
            queue,
            current: None,
            must_yield: false,
        }
    }
}

impl Stream for Outgoing {
    type Item = Result<Assignment, Status>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        // tonic joins all messages that are ready in one buffer, which never shrinks.
        if std::mem::take(&mut self.must_yield) {
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        let (message, mut part, mut position) = match self.current.take() {
            Some(current) => current,
            None => match ready!(self.queue.poll_recv(context)?) {
                Some(message) => (message, 0, 0),
                None => return Poll::Ready(None),
            },
        };
        let mut piece = Assignment::default();
        while let Some(bytes) = message.parts.get(part) {
            let end = bytes
                .len()
                .min(position + ASSIGNMENT_BYTES - piece.update.len());
            piece.update.extend_from_slice(&bytes[position..end]);
            if end < bytes.len() {
                (piece.continues, self.must_yield) = (true, true);
                self.current = Some((message, part, end));
                return Poll::Ready(Some(Ok(piece)));
            }
            (part, position) = (part + 1, 0);
        }
        piece.acknowledged = message.acknowledged;
        piece.notice_json = message.notice.as_ref().map(to_json).unwrap_or_default();
        Poll::Ready(Some(Ok(piece)))
    }
}

/// The agent's end of a session.
#[derive(Default)]
pub struct Incoming {
    reader: Reader,
    update: Vec<u8>,
}

impl Incoming {
    /// Prepares for the next session. Returns [`Reader::known_nodes`].
    pub fn restart(&mut self) -> u64 {
        self.update.clear();
        self.reader.known_nodes()
    }

    /// See [`Reader::position`].
    #[must_use]
    pub fn position(&self) -> Option<Position> {
        self.reader.position()
    }

    /// Reads a message. Returns the update that it completes, and its notice.
    ///
    /// # Errors
    /// The message is invalid, or an earlier one is missing. The next session begins with a full copy.
    pub fn read(
        &mut self,
        message: &Assignment,
    ) -> Result<(Option<Received>, Option<Notice>), Status> {
        self.update.extend_from_slice(&message.update);
        let is_whole = !message.continues && !self.update.is_empty();
        let update = is_whole.then(|| self.reader.read(&std::mem::take(&mut self.update)));
        let update = update
            .transpose()
            .map_err(|error| Status::data_loss(error.to_string()))?;
        Ok((update, optional(&message.notice_json, "a notice")?))
    }
}

#[cfg(test)]
mod tests {
    use tokio_stream::StreamExt;

    use super::*;

    #[tokio::test]
    async fn a_large_update_travels_in_pieces_and_is_acknowledged_last() {
        let sizes = [(1, ASSIGNMENT_BYTES), (2, 10), (3, 2 * ASSIGNMENT_BYTES)];
        let parts = Vec::from(sizes.map(|(byte, size)| vec![byte; size].into()));
        let message = AssignmentsMessage {
            parts,
            acknowledged: 7,
            notice: None,
        };
        let (queue, messages) = mpsc::channel(1);
        queue.send(Ok(Box::new(message.clone()))).await.unwrap();
        drop(queue);
        let pieces: Vec<_> = Outgoing::new(messages).map(Result::unwrap).collect().await;
        let shape = pieces
            .iter()
            .map(|piece| (piece.update.len(), piece.continues, piece.acknowledged));
        let full = (ASSIGNMENT_BYTES, true, 0);
        assert_eq!(Vec::from_iter(shape), [full, full, full, (10, false, 7)]);
        assert!(
            pieces
                .into_iter()
                .flat_map(|piece| piece.update)
                .eq(message.parts.concat())
        );
    }
}
