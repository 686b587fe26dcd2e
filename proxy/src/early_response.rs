//! Lets a backend answer before it has read the whole request, as it may with 413 or 401.
//!
//! Such a backend often closes the connection at once. hyper would fail on its next write, although the response is waiting
//! to be read. The rest of the request is therefore discarded, and reading decides the result.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

pub(crate) struct EarlyResponse<T> {
    stream: T,
    /// The kernel reports a reset only once. If a write has received it, the end of the stream must not look orderly.
    was_reset: bool,
}

impl<T> EarlyResponse<T> {
    pub(crate) fn new(stream: T) -> Self {
        let was_reset = false;
        Self { stream, was_reset }
    }

    /// Returns whether a write has failed because the backend has closed the connection.
    #[cold]
    fn note_failure(&mut self, error: &io::Error) -> bool {
        self.was_reset |= error.kind() == io::ErrorKind::ConnectionReset;
        self.was_reset || error.kind() == io::ErrorKind::BrokenPipe
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for EarlyResponse<T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let room = buffer.remaining();
        ready!(Pin::new(&mut self.stream).poll_read(context, buffer))?;
        Poll::Ready(match self.was_reset && buffer.remaining() == room {
            true => Err(io::ErrorKind::ConnectionReset.into()),
            false => Ok(()),
        })
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for EarlyResponse<T> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        match Pin::new(&mut self.stream).poll_write(context, bytes) {
            Poll::Ready(Err(error)) if self.note_failure(&error) => Poll::Ready(Ok(bytes.len())),
            polled => polled,
        }
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match Pin::new(&mut self.stream).poll_write_vectored(context, parts) {
            Poll::Ready(Err(error)) if self.note_failure(&error) => {
                Poll::Ready(Ok(parts.iter().map(|part| part.len()).sum()))
            }
            polled => polled,
        }
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match Pin::new(&mut self.stream).poll_flush(context) {
            Poll::Ready(Err(error)) if self.note_failure(&error) => Poll::Ready(Ok(())),
            polled => polled,
        }
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
