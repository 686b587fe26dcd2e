//! Finds the lines of a log that match a pattern. It joins the records of a long line first.

use std::collections::VecDeque;

use host_ops::line_pattern::{ESCAPE, LinePattern};
use memchr::{memchr, memchr_iter, memmem, memrchr};

use super::parse;
use crate::limits::WHOLE_LINE_BYTES;
use crate::status::LogLine;

/// A search in one log. Clone it for each further log, before it has seen a record.
#[derive(Clone, Debug)]
pub struct LogSearch {
    pattern: LinePattern,
    /// The beginning of a long line, by stream.
    begun: [Vec<u8>; 2],
}

impl LogSearch {
    /// Compiles a regular expression. An empty one finds all lines.
    ///
    /// # Errors
    /// Returns why the pattern is invalid.
    pub fn new(pattern: &str) -> Result<Self, String> {
        Ok(Self {
            pattern: LinePattern::new(pattern)?,
            begun: Default::default(),
        })
    }

    /// Takes the next record, and returns the line that it ends if that matches.
    pub fn take(&mut self, mut record: LogLine) -> Option<LogLine> {
        let begun = &mut self.begun[record.stream as usize];
        if record.partial || !begun.is_empty() {
            begun.append(&mut record.bytes);
            if record.partial && begun.len() < WHOLE_LINE_BYTES {
                return None;
            }
            record.bytes = std::mem::take(begun);
        }
        self.pattern.is_match(&record.bytes).then_some(record)
    }

    /// Takes records, each with its line feed. Where it can, it parses only those that contain one of the literals.
    pub(super) fn scan(&mut self, records: &[u8], found: &mut VecDeque<LogLine>) {
        // An escape code or the end of a record could be in the middle of a literal.
        let literals = self.pattern.literals.clone().filter(|_| {
            self.begun.iter().all(Vec::is_empty)
                && memchr(ESCAPE, records).is_none()
                && memmem::find(records, b" P ").is_none()
        });
        let mut start = 0;
        let Some(literals) = literals else {
            for end in memchr_iter(b'\n', records) {
                found.extend(parse(&records[start..end]).and_then(|record| self.take(record)));
                start = end + 1;
            }
            return;
        };
        while let Some(hit) = literals.find(records, (start..records.len()).into())
            && let Some(rest) = memchr(b'\n', &records[hit.start..])
        {
            let first = memrchr(b'\n', &records[..hit.start]).map_or(0, |before| before + 1);
            start = hit.start + rest + 1;
            found.extend(parse(&records[first..start - 1]).and_then(|record| self.take(record)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_sees_whole_lines_without_their_heads_and_colours() {
        let plain = "1 1700 o F error: disk\n2 1700 e F an error\n3 1700 o F took 12 ms\r\n";
        let coloured = "1 5 o F time\x1b[31mout\x1b[0m\n2 5 o F 31m\n";
        let long = "1 5 o P time\n2 5 e F out\n3 5 o F out\n";
        for (records, pattern, expect) in [
            (plain, "", &[1, 2, 3][..]),
            (plain, "error", &[1, 2]),
            (plain, "^error", &[1]),
            (plain, "error$|ms$", &[2, 3]),
            (plain, r"\d+ ms", &[3]),
            (plain, "(?i)DISK|TOOK", &[1, 3]),
            (plain, "1700|o F", &[]),
            (plain, r"disk\s+2", &[]),
            (coloured, "timeout", &[1]),
            (coloured, "31m", &[2]),
            (long, "timeout", &[3]),
            (long, "^out", &[2]),
        ] {
            for parts in [vec![records], records.split_inclusive('\n').collect()] {
                let (mut search, mut found) = (LogSearch::new(pattern).unwrap(), VecDeque::new());
                parts
                    .iter()
                    .for_each(|part| search.scan(part.as_bytes(), &mut found));
                let numbers = Vec::from_iter(found.iter().map(|line| line.seq));
                assert_eq!(numbers, expect, "{pattern} in {parts:?}");
            }
        }
    }

    #[test]
    fn a_bad_pattern_gets_its_reason() {
        for (pattern, expect) in [
            ("a(b", "unclosed group at character 2"),
            (
                r"(\w{900}){900}",
                "it repeats too much for the memory limit of 4 MiB",
            ),
            (&"a".repeat(2_000), "it is longer than 1024 bytes"),
        ] {
            assert_eq!(LogSearch::new(pattern).unwrap_err(), expect);
        }
    }
}
