//! Connects clients to a container's streams.
//!
//! A slow client must not block the container, so the shim buffers its output up to a limit and then disconnects it;
//! the client can read the rest in the log. Only a client that attached before the start gets everything: the
//! container waits for it, like a program in a pipeline.

use std::collections::VecDeque;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use rustix::io::Errno;

use crate::limits;
use crate::status::Stream;

/// A pipe that may be full, and the bytes that still have to be written to it.
pub(super) struct BufferedPipe {
    pipe: OwnedFd,
    buffer: VecDeque<u8>,
}

impl BufferedPipe {
    pub(super) fn new(pipe: OwnedFd) -> io::Result<BufferedPipe> {
        rustix::io::ioctl_fionbio(&pipe, true)?;
        Ok(BufferedPipe {
            pipe,
            buffer: VecDeque::new(),
        })
    }

    pub(super) fn fd(&self) -> BorrowedFd<'_> {
        self.pipe.as_fd()
    }

    pub(super) fn has_buffered(&self) -> bool {
        !self.buffer.is_empty()
    }

    /// Writes bytes to the pipe, and buffers what does not fit.
    ///
    /// # Errors
    /// Fails if the reader has closed the pipe or is too slow.
    pub(super) fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.write_unlimited(bytes)?;
        match self.buffer.len() > limits::ATTACH_BUFFER_BYTES {
            true => Err(io::Error::other("the reader is too slow")),
            false => Ok(()),
        }
    }

    /// Like `write`, but buffers any amount.
    ///
    /// # Errors
    /// Fails if the reader has closed the pipe.
    fn write_unlimited(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.buffer.extend(bytes);
        self.flush()
    }

    /// Enlarges the pipe so that all buffered bytes fit, and can be read after this process has exited.
    ///
    /// # Errors
    /// Fails if the reader has closed the pipe, or if the kernel does not allow a pipe of that size.
    fn leave_unread_output(&mut self) -> io::Result<()> {
        if self.has_buffered() {
            let size = rustix::pipe::fcntl_getpipe_size(&self.pipe)?;
            // Doubled, because partly filled pages also count towards the size.
            rustix::pipe::fcntl_setpipe_size(&self.pipe, 2 * (size + self.buffer.len()))?;
        }
        self.flush()
    }

    pub(super) fn flush(&mut self) -> io::Result<()> {
        while self.has_buffered() {
            match rustix::io::write(&self.pipe, self.buffer.as_slices().0) {
                Ok(count) => drop(self.buffer.drain(..count)),
                Err(Errno::AGAIN) => return Ok(()),
                Err(Errno::INTR) => {}
                Err(error) => return Err(error.into()),
            }
        }
        // Frees the memory of a burst, because a host runs many shims.
        self.buffer = VecDeque::new();
        Ok(())
    }
}

/// One attached client.
pub(super) struct Attachment {
    /// The connection that made the request.
    pub(super) connection: u64,
    stdout: BufferedPipe,
    stderr: BufferedPipe,
    /// The client's input for the container.
    pub(super) stdin: Option<OwnedFd>,
    /// Whether the end of `stdin` leaves the container's input open.
    pub(super) keeps_stdin: bool,
    /// Whether the container waits until the client has read everything.
    lossless: bool,
}

impl Attachment {
    /// `fds`: where to write output and errors, and with `with_input` where to read input.
    pub(super) fn new(
        connection: u64,
        fds: Vec<OwnedFd>,
        with_input: bool,
        lossless: bool,
    ) -> io::Result<Attachment> {
        let mut fds = fds.into_iter();
        let mut next = || {
            fds.next()
                .ok_or_else(|| io::Error::other("a descriptor is missing"))
        };
        let (stdout, stderr) = (BufferedPipe::new(next()?)?, BufferedPipe::new(next()?)?);
        let stdin = with_input.then(next).transpose()?;
        if let Some(stdin) = &stdin {
            rustix::io::ioctl_fionbio(stdin, true)?;
        }
        Ok(Attachment {
            connection,
            stdout,
            stderr,
            stdin,
            keeps_stdin: false,
            lossless,
        })
    }

    pub(super) fn write(&mut self, stream: Stream, bytes: &[u8]) -> io::Result<()> {
        let pipe = match stream {
            Stream::Stdout => &mut self.stdout,
            Stream::Stderr => &mut self.stderr,
        };
        if self.lossless {
            pipe.write_unlimited(bytes)
        } else {
            pipe.write(bytes)
        }
    }

    /// Returns whether the container must wait until this client has read more.
    pub(super) fn blocks_container(&self) -> bool {
        self.lossless && self.full_pipes().next().is_some()
    }

    /// Leaves all unread output in the pipes, so that the client can read it after the shim has exited.
    ///
    /// # Errors
    /// Fails if the client has closed a pipe, or if the kernel does not allow a pipe of that size.
    pub(super) fn leave_unread_output(&mut self) -> io::Result<()> {
        self.stdout.leave_unread_output()?;
        self.stderr.leave_unread_output()
    }

    pub(super) fn flush(&mut self) -> io::Result<()> {
        self.stdout.flush()?;
        self.stderr.flush()
    }

    /// Returns the pipes that have no room for the buffered output.
    pub(super) fn full_pipes(&self) -> impl Iterator<Item = BorrowedFd<'_>> {
        [&self.stdout, &self.stderr]
            .into_iter()
            .filter(|pipe| pipe.has_buffered())
            .map(BufferedPipe::fd)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slow_readers_get_everything_and_stuck_ones_are_disconnected() {
        let (read, write) = io::pipe().unwrap();
        let mut pipe = BufferedPipe::new(write.into()).unwrap();
        let piece = [7; 64 << 10];
        for _ in 0..4 {
            pipe.write(&piece).unwrap();
        }
        assert!(pipe.has_buffered());
        let mut read = read;
        let mut got = vec![0; 3 * piece.len()];
        io::Read::read_exact(&mut read, &mut got[..piece.len()]).unwrap();
        pipe.flush().unwrap();
        let cut_off = (0..100).find_map(|_| pipe.write(&piece).err()).unwrap();
        assert!(cut_off.to_string().contains("too slow"));
        drop(read);
        assert!(pipe.write(b"x").is_err());
    }

    #[test]
    fn unread_output_remains_after_the_writer_exits() {
        let (mut read, write) = io::pipe().unwrap();
        let mut pipe = BufferedPipe::new(write.into()).unwrap();
        for _ in 0..300 {
            pipe.write_unlimited(&[7; 1_000]).unwrap();
        }
        assert!(pipe.has_buffered());
        pipe.leave_unread_output().unwrap();
        drop(pipe);
        let mut got = Vec::new();
        assert_eq!(io::Read::read_to_end(&mut read, &mut got).unwrap(), 300_000);
    }
}
