//! Encodes lines for Loki's push API: a protobuf `PushRequest` inside a Snappy block.

use runtime::{LogLine, Stream};

use super::{Batch, Encoder, stream_name};

/// The tag of a Snappy literal whose length follows in two bytes, and the most that it can hold.
const LITERAL: u8 = 61 << 2;
const LITERAL_BYTES: usize = 1 << 16;

/// Returns the `entries` field of a stream for one line.
pub(super) fn entry(line: &LogLine) -> Vec<u8> {
    // Loki sorts by time, and drops a line whose time and text it has already. The log's times are milliseconds, so the
    // record's number fills the rest. That keeps equal lines apart, while a line that is sent again is still recognized.
    let nanos = line.at_ms % 1000 * 1_000_000 + line.seq % 1_000_000;
    let mut time = Vec::new();
    for (field, value) in [(1, line.at_ms / 1000), (2, nanos)] {
        time.push(field << 3);
        add_varint(&mut time, value);
    }
    let mut entry = Vec::new();
    add_field(&mut entry, 1, &time);
    add_field(
        &mut entry,
        2,
        String::from_utf8_lossy(&line.bytes).as_bytes(),
    );
    let mut field = Vec::new();
    add_field(&mut field, 2, &entry);
    field
}

impl Encoder {
    /// Returns the body of the request for a batch.
    pub(in crate::forwarding) fn loki_request(&self, batch: &Batch) -> Vec<u8> {
        let mut request = Vec::new();
        for source in [Stream::Stdout, Stream::Stderr] {
            let mut stream = Vec::new();
            add_field(&mut stream, 1, self.loki_labels(source).as_bytes());
            let without_entries = stream.len();
            for entry in batch.messages.iter().filter(|entry| entry.stream == source) {
                stream.extend_from_slice(&entry.bytes);
            }
            if stream.len() > without_entries {
                add_field(&mut request, 1, &stream);
            }
        }
        // A block may consist of literals only, which needs no compressor.
        let mut block = Vec::new();
        add_varint(&mut block, request.len() as u64);
        for literal in request.chunks(LITERAL_BYTES) {
            block.push(LITERAL);
            block.extend(((literal.len() - 1) as u16).to_le_bytes());
            block.extend_from_slice(literal);
        }
        block
    }

    /// Returns a stream's labels in the syntax of Prometheus, whose strings accept the escapes of JSON.
    fn loki_labels(&self, source: Stream) -> String {
        let mut text = "{".to_owned();
        for (name, value) in &self.fields {
            text += &format!("{name}={}, ", serde_json::json!(value));
        }
        format!("{text}source=\"{}\"}}", stream_name(source))
    }
}

/// Adds a length-delimited field.
fn add_field(message: &mut Vec<u8>, number: u8, value: &[u8]) {
    message.push((number << 3) | 2);
    add_varint(message, value.len() as u64);
    message.extend_from_slice(value);
}

fn add_varint(message: &mut Vec<u8>, mut value: u64) {
    while value >= 0x80 {
        message.push(value as u8 | 0x80);
        value >>= 7;
    }
    message.push(value as u8);
}
