//! Passes an archive from one thread to another, so that it is never stored.

use std::io::{self, Cursor, Read, Write};
use std::panic::resume_unwind;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};

use crate::limits::COPY_BUFFER_BYTES;
use crate::{Error, Result};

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
    let (to, from) = sync_channel(BUFFERS);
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
