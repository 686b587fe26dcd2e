//! Writes to standard output and standard error. No other module does.

use std::io::{self, ErrorKind, Write};
use std::sync::atomic::{AtomicBool, Ordering};

const KILLED_BY_SIGPIPE: i32 = 141;

static HAS_ARCHIVE: AtomicBool = AtomicBool::new(false);

/// Keeps progress away from standard output, where it would damage an archive.
pub(crate) fn reserve_stdout() {
    HAS_ARCHIVE.store(true, Ordering::Relaxed);
}

/// Writes data to standard output and flushes it. If the reader has closed the pipe, as `head` does, the process exits.
pub(crate) fn stdout(bytes: &[u8]) {
    write_or_exit(bytes, 0);
}

/// Writes the output of a command in a container. If the pipe is closed, its exit code stays unknown, so that is not a success.
pub(crate) fn command_stdout(bytes: &[u8]) {
    write_or_exit(bytes, KILLED_BY_SIGPIPE);
}

/// Writes a text to standard error.
pub(crate) fn stderr(text: &str) {
    stderr_bytes(text.as_bytes());
}

/// Writes progress to standard error, or to standard output if `COMPOSE_STATUS_STDOUT` is set.
pub(crate) fn status(text: &str) {
    let wanted = std::env::var("COMPOSE_STATUS_STDOUT");
    match wanted
        .is_ok_and(|value| matches!(value.to_ascii_lowercase().as_str(), "1" | "true" | "yes"))
    {
        true if !HAS_ARCHIVE.load(Ordering::Relaxed) => stdout(text.as_bytes()),
        _ => stderr(text),
    }
}

/// Writes bytes to standard error.
pub(crate) fn stderr_bytes(bytes: &[u8]) {
    // If this fails, there is no way to report it.
    let _ = io::stderr().lock().write_all(bytes);
}

#[expect(
    clippy::exit,
    reason = "nobody reads the output, and the kernel closes all files"
)]
fn write_or_exit(bytes: &[u8], closed_pipe_code: i32) {
    let mut stream = io::stdout().lock();
    match stream.write_all(bytes).and_then(|()| stream.flush()) {
        Err(error) if error.kind() == ErrorKind::BrokenPipe => std::process::exit(closed_pipe_code),
        Err(error) => {
            stderr(&format!(
                "error: cannot write to standard output: {error}\n"
            ));
            std::process::exit(1);
        }
        Ok(()) => {}
    }
}

/// Closes standard output, so that its reader sees the end. Later output is discarded.
pub(crate) fn close_stdout() {
    let null = std::fs::OpenOptions::new().write(true).open("/dev/null");
    // If this fails, the reader waits until this process exits.
    let _ = null.map(rustix::stdio::dup2_stdout);
}
