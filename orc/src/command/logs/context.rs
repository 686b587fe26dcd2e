//! Prints the lines around the matches of `--grep`, as `grep -C` does.
//!
//! The nodes send all lines for this, and the filter runs here. Unlike a node, it sees each log as one sequence, from old
//! lines to new ones and across reconnections.

use std::collections::{BTreeMap, VecDeque};

use client::logs::Printer;
use host_ops::line_pattern::LinePattern;

/// The number of lines to show around each match.
#[derive(Clone, Copy, Debug)]
pub(super) struct Context {
    pub(super) before: usize,
    pub(super) after: usize,
}

/// Counts the lines of each container.
#[derive(Default)]
pub(super) struct Counter(pub(super) BTreeMap<String, u64>);

impl Printer for Counter {
    fn line(&mut self, name: &str, _: &str, _: &[u8]) {
        *self.0.entry(name.to_owned()).or_default() += 1;
    }
}

/// A printer that can mark omitted lines.
pub(super) trait GroupPrinter: Printer {
    fn separator(&mut self);
}

/// Passes on the matching lines of each container, and their context.
pub(super) struct ContextFilter<P> {
    printer: P,
    search: LinePattern,
    context: Context,
    containers: BTreeMap<String, Container>,
    has_printed: bool,
}

#[derive(Default)]
struct Container {
    /// Old matches that are outside of `--tail`.
    matches_to_skip: u64,
    /// The latest lines that were not printed, with their times.
    unprinted: VecDeque<(String, Vec<u8>)>,
    /// The number of lines that still belong to the last match.
    lines_after: usize,
    /// Whether no line was omitted since the last printed one.
    is_contiguous: bool,
}

impl<P> ContextFilter<P> {
    pub(super) fn new(printer: P, search: LinePattern, context: Context) -> Self {
        Self {
            printer,
            search,
            context,
            containers: BTreeMap::new(),
            has_printed: false,
        }
    }

    /// Ignores all but the last `tail` of the counted matches of each container.
    pub(super) fn keep_last(&mut self, tail: u64, matches: Counter) {
        for (name, count) in matches.0 {
            self.containers.entry(name).or_default().matches_to_skip = count.saturating_sub(tail);
        }
    }
}

impl<P: GroupPrinter> Printer for ContextFilter<P> {
    fn line(&mut self, name: &str, time: &str, line: &[u8]) {
        let container = self.containers.entry(name.to_owned()).or_default();
        let mut is_match = (self.search).is_match(line.strip_suffix(b"\n").unwrap_or(line));
        if is_match && container.matches_to_skip > 0 {
            container.matches_to_skip -= 1;
            is_match = false;
        }
        if is_match {
            if self.has_printed && !container.is_contiguous {
                self.printer.separator();
            }
            for (time, line) in container.unprinted.drain(..) {
                self.printer.line(name, &time, &line);
            }
            self.printer.line(name, time, line);
            self.has_printed = true;
            container.is_contiguous = true;
            container.lines_after = self.context.after;
        } else if container.lines_after > 0 {
            container.lines_after -= 1;
            self.printer.line(name, time, line);
        } else {
            (container.unprinted).push_back((time.to_owned(), line.to_vec()));
            if container.unprinted.len() > self.context.before {
                container.unprinted.pop_front();
                container.is_contiguous = false;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Recorder(Vec<String>);

    impl Printer for Recorder {
        fn line(&mut self, name: &str, _: &str, line: &[u8]) {
            (self.0).push(format!("{name}{}", String::from_utf8_lossy(line).trim()));
        }
    }

    impl GroupPrinter for Recorder {
        fn separator(&mut self) {
            self.0.push("--".to_owned());
        }
    }

    #[test]
    fn each_match_gets_the_context_of_its_own_container() {
        // The first letter of each word is the container, and a line that ends with `!` matches.
        for (lines, before, after, tail, expect) in [
            ("a1 a2 a3! a4 a5", 1, 1, None, "a2 a3! a4"),
            ("a1! a2 a3 a4!", 0, 1, None, "a1! a2 -- a4!"),
            ("a1! a2 a3 a4!", 1, 1, None, "a1! a2 a3 a4!"),
            ("a1! a2! a3 a4", 5, 1, None, "a1! a2! a3"),
            ("a1 b1 a2! b2 a3", 1, 1, None, "a1 a2! a3"),
            ("a1! b1 b2!", 1, 0, None, "a1! -- b1 b2!"),
            ("a1! a2 a3 a4! a5", 1, 1, Some(1), "a3 a4! a5"),
            ("a1 a2", 1, 1, None, ""),
        ] {
            let search = LinePattern::new("!$").unwrap();
            let mut filter =
                ContextFilter::new(Recorder(Vec::new()), search, Context { before, after });
            if let Some(tail) = tail {
                let count = lines.matches('!').count() as u64;
                filter.keep_last(tail, Counter([("a".to_owned(), count)].into()));
            }
            for (name, text) in lines.split(' ').map(|word| word.split_at(1)) {
                filter.line(name, "", format!("{text}\n").as_bytes());
            }
            assert_eq!(filter.printer.0.join(" "), expect, "{lines}");
        }
    }
}
