//! Reads a container's log from a cursor, and joins the records of long lines.

use futures_util::StreamExt;
use runtime::limits::LOG_LINE_BYTES;
use runtime::{LogCopy, LogLine, LogQuery, Runtime, Stream};
use tokio::sync::watch;

use super::store::Cursor;
use crate::backend::Lines;

/// Where a log is, before and after the removal of its container.
pub(super) struct Source {
    pub(super) runtime: Runtime,
    pub(super) id: String,
    pub(super) copy: LogCopy,
    pub(super) is_removed: watch::Receiver<bool>,
}

pub(super) struct Reader {
    source: Source,
    records: Option<Lines>,
    reads_copy: bool,
    pub(super) joiner: Joiner,
}

impl Reader {
    pub(super) fn new(source: Source, cursor: Cursor, longest_line: usize) -> Self {
        Self {
            source,
            records: None,
            reads_copy: false,
            joiner: Joiner::new(cursor, longest_line),
        }
    }

    /// Returns the record that follows the last one that [`Reader::joiner`] has taken, or `None` at the end of a removed
    /// container's log. Cancel safe. After an error, the next call opens the log again.
    pub(super) async fn next(&mut self) -> runtime::Result<Option<LogLine>> {
        let source = &mut self.source;
        loop {
            if !self.reads_copy && *source.is_removed.borrow_and_update() {
                self.reads_copy = true;
                self.records = None;
            }
            let query = LogQuery {
                after_seq: Some(self.joiner.last),
                follow: true,
                ..LogQuery::default()
            };
            let reads_copy = self.reads_copy;
            let records = self.records.get_or_insert_with(|| -> Lines {
                match reads_copy {
                    true => Box::pin(source.copy.clone().lines(query, None)),
                    false => Box::pin(source.runtime.logs(&source.id, query)),
                }
            });
            let record = tokio::select! {
                record = records.next() => record.transpose(),
                Ok(()) = source.is_removed.changed(), if !reads_copy => continue,
            };
            // The container's own files may have disappeared during the read.
            if !reads_copy && *source.is_removed.borrow() {
                continue;
            }
            if record.is_err() {
                self.records = None;
            }
            return record;
        }
    }
}

/// Turns records into lines, and knows the cursor that applies once those lines are sent.
pub(super) struct Joiner {
    /// The cursor when reading began.
    start: Cursor,
    /// The number of the last record.
    last: u64,
    /// For each stream, the beginning of a long line, with the number and the time of its first record.
    begun: [Option<LogLine>; 2],
    longest_line: usize,
}

impl Joiner {
    fn new(start: Cursor, longest_line: usize) -> Self {
        Self {
            start,
            last: start.oldest(),
            begun: [None, None],
            longest_line,
        }
    }

    /// Adds the lines that a record completes to `lines`. Returns how many records before it are missing.
    pub(super) fn take(&mut self, mut record: LogLine, lines: &mut Vec<LogLine>) -> u64 {
        let expected = self.last.max(self.start.newest()) + 1;
        let missing = record.seq.saturating_sub(expected);
        if missing > 0 {
            self.finish(lines);
            // Whoever searches the collector for these lines should find out why they are not there.
            let text =
                format!("orc: log rotation removed {missing} lines before they were forwarded");
            lines.push(LogLine {
                at_ms: record.at_ms,
                stream: Stream::Stderr,
                bytes: text.into_bytes(),
                seq: record.seq - 1,
                partial: false,
            });
        }
        self.last = record.seq;
        let stream = record.stream as usize;
        if record.seq <= self.start.0[stream] {
            return missing;
        }
        // A record can be a few bytes longer than usual, because it ends with a whole character.
        let is_full =
            |line: &mut LogLine| line.bytes.len() + record.bytes.len() > self.longest_line;
        lines.extend(self.begun[stream].take_if(is_full));
        if let Some(mut line) = self.begun[stream].take() {
            line.bytes.append(&mut record.bytes);
            line.partial = record.partial;
            record = line;
        }
        match record.partial && record.bytes.len() + LOG_LINE_BYTES <= self.longest_line {
            true => self.begun[stream] = Some(record),
            false => lines.push(record),
        }
        missing
    }

    /// Adds the lines whose end will never come.
    pub(super) fn finish(&mut self, lines: &mut Vec<LogLine>) {
        lines.extend(self.begun.iter_mut().filter_map(Option::take));
    }

    pub(super) fn last(&self) -> u64 {
        self.last
    }

    pub(super) fn cursor(&self) -> Cursor {
        Cursor([0, 1].map(|stream| match &self.begun[stream] {
            Some(line) => line.seq - 1,
            None => self.last.max(self.start.0[stream]),
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Takes records such as `3oP:text`, and returns the lines.
    fn take(joiner: &mut Joiner, records: &str) -> Vec<String> {
        let mut lines = Vec::new();
        for record in records.split(' ') {
            let (head, text) = record.split_once(':').unwrap();
            let record = LogLine {
                at_ms: 0,
                stream: [Stream::Stdout, Stream::Stderr][usize::from(head.contains('e'))],
                bytes: text.into(),
                seq: head[..1].parse().unwrap(),
                partial: head.contains('P'),
            };
            joiner.take(record, &mut lines);
        }
        let text = |line: LogLine| String::from_utf8(line.bytes).unwrap();
        lines.into_iter().map(text).collect()
    }

    #[test]
    fn a_restart_in_the_middle_of_a_long_line_repeats_nothing() {
        let mut joiner = Joiner::new(Cursor::at(0), 2 * LOG_LINE_BYTES);
        assert_eq!(take(&mut joiner, "1o:a 2oP:b 3e:c"), ["a", "c"]);
        assert_eq!(joiner.cursor(), Cursor([1, 3]));
        let mut joiner = Joiner::new(joiner.cursor(), 2 * LOG_LINE_BYTES);
        assert_eq!(take(&mut joiner, "2oP:b 3e:c 4o:d"), ["bd"]);
        assert_eq!(joiner.cursor(), Cursor::at(4));
    }

    #[test]
    fn a_line_is_not_joined_beyond_the_limit_or_across_a_gap() {
        let mut joiner = Joiner::new(Cursor::at(0), LOG_LINE_BYTES + 1);
        assert_eq!(take(&mut joiner, "1oP:a 2oP:b 3o:c"), ["ab", "c"]);
        let notice = "orc: log rotation removed 3 lines before they were forwarded";
        assert_eq!(take(&mut joiner, "4oP:d 8o:e"), ["d", notice, "e"]);
        let mut joiner = Joiner::new(Cursor::at(0), LOG_LINE_BYTES + 1);
        let long = "x".repeat(LOG_LINE_BYTES + 1);
        assert_eq!(take(&mut joiner, &format!("1oP:a 2o:{long}")), ["a", &long]);
    }
}
