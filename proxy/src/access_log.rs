//! Writes the lines about requests and errors. A thread does the writing, so that a slow reader delays no request.

use std::fmt::Write as _;
use std::io::{self, BufWriter, Write};
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{self, Receiver, SyncSender};
use std::thread::JoinHandle;
use std::time::Duration;

use http::request::Parts;
use http::{HeaderValue, header};

use crate::limits::{LOG_LINES, LOG_TEXT_BYTES};

#[derive(Clone)]
pub(crate) struct AccessLog {
    lines: SyncSender<String>,
    dropped: Arc<AtomicU64>,
}

impl AccessLog {
    /// Starts the thread, which exits once all clones of the log are dropped.
    pub(crate) fn start(sink: Box<dyn Write + Send>) -> io::Result<(Self, JoinHandle<()>)> {
        let (lines, receiver) = mpsc::sync_channel(LOG_LINES);
        let dropped = Arc::new(AtomicU64::new(0));
        let log = Self {
            lines,
            dropped: dropped.clone(),
        };
        let thread = std::thread::Builder::new().name("access-log".into());
        let thread = thread.spawn(move || write_all(&receiver, &dropped, sink))?;
        Ok((log, thread))
    }

    pub(crate) fn write(&self, line: String) {
        if self.lines.try_send(line).is_err() {
            self.dropped.fetch_add(1, Ordering::Relaxed);
        }
    }
}

fn write_all(lines: &Receiver<String>, dropped: &AtomicU64, sink: impl Write) {
    let mut sink = BufWriter::new(sink);
    while let Ok(first) = lines.recv() {
        let mut batch = [first].into_iter().chain(lines.try_iter().take(LOG_LINES));
        // A log that cannot be written must not stop the proxy, and has no place for a complaint.
        let _ = batch.try_for_each(|line| sink.write_all(line.as_bytes()));
        if let count @ 1.. = dropped.swap(0, Ordering::Relaxed) {
            let _ = writeln!(sink, "dropped_lines={count}");
        }
        let _ = sink.flush();
    }
}

/// Returns the first part of a line. It omits the query, which often has a token, and the time, which the container's log adds.
pub(crate) fn begin(client: IpAddr, request: &Parts) -> String {
    let header = |name| request.headers.get(name).map(HeaderValue::as_bytes);
    let host = request.uri.authority().map(|host| host.as_str().as_bytes());
    let mut line = format!("client={client} protocol={:?}", request.version);
    for (key, text) in [
        ("method", Some(request.method.as_str().as_bytes())),
        ("host", host.or(header(header::HOST))),
        ("path", Some(request.uri.path().as_bytes())),
        ("agent", header(header::USER_AGENT)),
    ] {
        push_text(&mut line, key, text.unwrap_or_default());
    }
    line
}

/// Adds the result of the request to its line.
pub(crate) fn add_result(line: &mut String, route: &str, status: u16, bytes: u64, took: Duration) {
    push_text(line, "route", route.as_bytes());
    let seconds = took.as_secs_f64();
    let _ = write!(line, " status={status} bytes={bytes} seconds={seconds:.4}");
}

/// Returns the line about an error. `skipped` is the number of similar errors before it that got no line.
pub(crate) fn error(fields: &[(&str, &str)], skipped: u64) -> String {
    let mut line = "error".to_owned();
    if skipped > 0 {
        let _ = write!(line, " skipped={skipped}");
    }
    finish(line, fields)
}

/// Completes a line with those fields that are not empty.
pub(crate) fn finish(mut line: String, fields: &[(&str, &str)]) -> String {
    for (key, text) in fields.iter().filter(|(_, text)| !text.is_empty()) {
        push_text(&mut line, key, text.as_bytes());
    }
    line + "\n"
}

/// Appends a text as printable ASCII in quotes. It can neither end its field or line, nor control a terminal.
fn push_text(line: &mut String, key: &str, text: &[u8]) {
    let text = &text[..text.len().min(LOG_TEXT_BYTES)];
    let escaped = text.escape_ascii().to_string().replace("\\'", "'");
    let _ = write!(line, " {key}=\"{escaped}\"");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_stay_inside_their_quotes() {
        for (text, expect) in [
            ("a\" status=200", r#" k="a\" status=200""#),
            ("a\\", r#" k="a\\""#),
            ("a\r\n\x1b[2J", r#" k="a\r\n\x1b[2J""#),
            ("\u{9b}\u{202e}", r#" k="\xc2\x9b\xe2\x80\xae""#),
        ] {
            let mut line = String::new();
            push_text(&mut line, "k", text.as_bytes());
            assert_eq!(line, expect);
        }
    }

    #[test]
    fn a_full_queue_drops_lines_and_says_how_many() {
        let (lines, receiver) = mpsc::sync_channel(1);
        let dropped = Arc::<AtomicU64>::default();
        let log = AccessLog {
            lines,
            dropped: dropped.clone(),
        };
        (0..3).for_each(|number| log.write(format!("{number}\n")));
        drop(log);
        let mut written = Vec::new();
        write_all(&receiver, &dropped, &mut written);
        assert_eq!(written, b"0\ndropped_lines=2\n");
    }
}
