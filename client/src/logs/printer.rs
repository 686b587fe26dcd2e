//! The receiver of log lines, and the names and times that it is given.

use api::node::LogLine;

/// Prints log lines.
pub trait Printer: Send {
    /// Prints one line; `time` is in RFC 3339.
    fn line(&mut self, name: &str, time: &str, line: &[u8]);

    /// Prints a line that the container wrote to standard error.
    fn error_line(&mut self, name: &str, time: &str, line: &[u8]) {
        self.line(name, time, line);
    }
}

/// Shortens `shop-web-1` to `web-1`, as docker compose does.
pub(super) fn short_name<'a>(stack: &str, container: &'a str) -> &'a str {
    container
        .strip_prefix(&format!("{stack}-"))
        .unwrap_or(container)
}

/// Formats the time of a line as Docker does: RFC 3339 with nanoseconds.
pub(super) fn time(line: &LogLine) -> String {
    let nanos = i128::from(line.at_ms) * 1_000_000 + i128::from(line.at_nanos);
    jiff::Timestamp::from_nanosecond(nanos)
        .map_or_else(|_| "-".to_owned(), |time| format!("{time:.9}"))
}
