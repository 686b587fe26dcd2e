//! Prints log lines with the name of their container.

use std::collections::BTreeMap;

use anstyle::AnsiColor;
use client::logs::Printer;

use super::escape::printable;
use super::{paint, raw};

/// The colours of names, in the order of their first use.
const COLORS: [AnsiColor; 10] = [
    AnsiColor::Cyan,
    AnsiColor::Yellow,
    AnsiColor::Green,
    AnsiColor::Magenta,
    AnsiColor::Blue,
    AnsiColor::BrightCyan,
    AnsiColor::BrightYellow,
    AnsiColor::BrightGreen,
    AnsiColor::BrightMagenta,
    AnsiColor::BrightBlue,
];

/// The format of log lines.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct LogStyle {
    /// Print the name before each line.
    pub(crate) prefix: bool,
    /// Print the time before each line.
    pub(crate) timestamps: bool,
    /// Print names in colours.
    pub(crate) color: bool,
}

/// Prints log lines.
pub(crate) struct LogPrinter {
    style: LogStyle,
    /// The colour of each known name.
    names: BTreeMap<String, AnsiColor>,
    width: usize,
    /// Whether a container's standard error goes to standard error, as in `up` but not in `logs`.
    separates_streams: bool,
}

impl LogPrinter {
    /// Creates a printer. Names that are known now determine the width of the first column.
    pub(crate) fn new(style: LogStyle, names: impl IntoIterator<Item = String>) -> Self {
        let mut printer = Self {
            style,
            names: BTreeMap::new(),
            width: 0,
            separates_streams: false,
        };
        for name in names {
            printer.color_of(&name);
        }
        printer
    }

    /// Makes the printer write a container's standard error to standard error.
    pub(crate) fn with_separate_streams(mut self) -> Self {
        self.separates_streams = true;
        self
    }

    /// Prints an event of a container between the log lines.
    pub(crate) fn note(&mut self, name: &str, text: &str) {
        let color = self.color_of(name);
        raw::stdout(format!("{}\n", paint(&printable(text), color, self.style.color)).as_bytes());
    }

    fn color_of(&mut self, name: &str) -> AnsiColor {
        let next = COLORS[self.names.len() % COLORS.len()];
        self.width = self.width.max(name.chars().count());
        *self.names.entry(name.to_owned()).or_insert(next)
    }

    fn format(&mut self, name: &str, time: &str, line: &[u8]) -> Vec<u8> {
        let mut text = Vec::new();
        if self.style.prefix {
            let color = self.color_of(name);
            let prefix = format!("{name:<width$}  | ", width = self.width);
            text.extend_from_slice(paint(&prefix, color, self.style.color).as_bytes());
        }
        if self.style.timestamps {
            text.extend_from_slice(time.as_bytes());
            text.push(b' ');
        }
        text.extend_from_slice(line);
        if !line.ends_with(b"\n") {
            text.push(b'\n');
        }
        text
    }
}

impl Printer for LogPrinter {
    /// Prints one line to standard output, adding a line end if it has none.
    fn line(&mut self, name: &str, time: &str, line: &[u8]) {
        let text = self.format(name, time, line);
        raw::stdout(&text);
    }

    fn error_line(&mut self, name: &str, time: &str, line: &[u8]) {
        let text = self.format(name, time, line);
        match self.separates_streams {
            true => raw::stderr_bytes(&text),
            false => raw::stdout(&text),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_padded_to_the_longest() {
        let style = LogStyle {
            prefix: true,
            ..LogStyle::default()
        };
        let mut printer = LogPrinter::new(style, ["web-1".to_owned(), "database-1".to_owned()]);
        assert_eq!(printer.format("web-1", "", b"hi\n"), b"web-1       | hi\n");
        assert_eq!(
            printer.format("database-1", "", b"hi"),
            b"database-1  | hi\n"
        );
        let style = LogStyle {
            timestamps: true,
            ..LogStyle::default()
        };
        let mut without_names = LogPrinter::new(style, []);
        assert_eq!(
            without_names.format("web-1", "2026-01-01T00:00:00Z", b"hi\n"),
            b"2026-01-01T00:00:00Z hi\n"
        );
    }
}
