//! Passes an archive from one thread to another, so that it is never stored.

use std::io::{self, Cursor, Read, Write};
use std::panic::resume_unwind;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};

use crate::digest::Hasher;
use crate::limits::COPY_BUFFER_BYTES;
use crate::{Digest, Error, Result};

/// Full buffers that can wait for the reader.
const BUFFERS: usize = 8;

/// Runs `write` and `read` at the same time. Unlike a pipe of the kernel, this needs no system call for most bytes.
///
/// # Errors
/// The error of the side that failed first.
pub fn through_pipe<T: Send>(
    write: impl FnOnce(&mut dyn Write) -> Result<T> + Send,
    read: impl FnOnce(&mut dyn Read) -> Result<()>,
) -> Result<T> {
    connect(sync_channel(BUFFERS), write, read)
}

/// Like [`through_pipe`], and returns the digest of all that was written. A third thread computes it, because either side can be the slower one.
pub(crate) fn through_hashing_pipe<T: Send>(
    write: impl FnOnce(&mut dyn Write) -> Result<T> + Send,
    read: impl FnOnce(&mut dyn Read) -> Result<()>,
) -> Result<Digest> {
    let (to, written) = sync_channel::<Vec<u8>>(BUFFERS);
    let (hashed, from) = sync_channel(BUFFERS);
    let mut hasher = Hasher::default();
    std::thread::scope(|scope| {
        let mut buffers = written.into_iter().inspect(|buffer| hasher.update(buffer));
        scope.spawn(move || buffers.try_for_each(|buffer| hashed.send(buffer)));
        connect((to, from), write, read)
    })?;
    Ok(hasher.finish())
}

fn connect<T: Send>(
    (to, from): (SyncSender<Vec<u8>>, Receiver<Vec<u8>>),
    write: impl FnOnce(&mut dyn Write) -> Result<T> + Send,
    read: impl FnOnce(&mut dyn Read) -> Result<()>,
) -> Result<T> {
    std::thread::scope(|scope| {
        let writing = scope.spawn(move || {
            let mut writer = Writer {
                to,
                buffer: Vec::new(),
                is_broken: false,
            };
            let written = write(&mut writer);
            let flushed = writer.flush().map_err(Error::io("cannot write an archive"));
            (flushed.and(written), writer.is_broken)
        });
        let mut reader = Reader {
            from,
            buffer: Cursor::default(),
        };
        let was_read = read(&mut reader);
        if was_read.is_ok() {
            // An archive ends with zeros, which the reader may not need.
            reader.from.iter().for_each(drop);
        }
        drop(reader);
        match writing.join().unwrap_or_else(|panic| resume_unwind(panic)) {
            (Err(error), false) => Err(error),
            (written, _) => was_read.and(written),
        }
    })
}

struct Writer {
    to: SyncSender<Vec<u8>>,
    buffer: Vec<u8>,
    /// The reader has failed.
    is_broken: bool,
}

impl Write for Writer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.buffer.len() + bytes.len() > COPY_BUFFER_BYTES {
            self.flush()?;
            self.buffer.reserve(COPY_BUFFER_BYTES);
        }
        self.buffer.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        let sent = self.to.send(std::mem::take(&mut self.buffer));
        self.is_broken = sent.is_err();
        sent.map_err(|_| io::ErrorKind::BrokenPipe.into())
    }
}

struct Reader {
    from: Receiver<Vec<u8>>,
    buffer: Cursor<Vec<u8>>,
}

impl Read for Reader {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        while self.buffer.position() == self.buffer.get_ref().len() as u64 {
            let Ok(next) = self.from.recv() else {
                return Ok(0);
            };
            self.buffer = Cursor::new(next);
        }
        self.buffer.read(bytes)
    }
}
