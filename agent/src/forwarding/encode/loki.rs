//! Encodes lines for Loki's push API: a protobuf `PushRequest` inside a Snappy block.

use prost::Message;
use runtime::{LogLine, Stream};

use super::{Batch, Encoder, stream_name};

#[derive(Message)]
struct PushRequest {
    #[prost(message, repeated, tag = "1")]
    streams: Vec<LabeledStream>,
}

#[derive(Message)]
struct LabeledStream {
    #[prost(string, tag = "1")]
    labels: String,
    /// Each is an encoded [`Entry`], which has the same form on the wire.
    #[prost(bytes, repeated, tag = "2")]
    entries: Vec<Vec<u8>>,
}

#[derive(Message)]
struct Entry {
    #[prost(message, required, tag = "1")]
    time: Time,
    #[prost(string, tag = "2")]
    line: String,
}

#[derive(Message)]
struct Time {
    #[prost(uint64, tag = "1")]
    seconds: u64,
    #[prost(uint64, tag = "2")]
    nanos: u64,
}

pub(super) fn entry(line: &LogLine) -> Vec<u8> {
    // Loki sorts by time, and drops a line whose time and text it has already. The log's times are milliseconds, so the
    // record's number fills the rest. That keeps equal lines apart, while a line that is sent again is still recognized.
    let time = Time {
        seconds: line.at_ms / 1000,
        nanos: line.at_ms % 1000 * 1_000_000 + line.seq % 1_000_000,
    };
    let line = String::from_utf8_lossy(&line.bytes).into_owned();
    Entry { time, line }.encode_to_vec()
}

impl Encoder {
    /// Returns the body of the request for a batch.
    pub(in crate::forwarding) fn loki_request(&self, batch: &Batch) -> Vec<u8> {
        let mut streams = Vec::from([Stream::Stdout, Stream::Stderr].map(|source| {
            let entries = batch.messages.iter().filter(|entry| entry.stream == source);
            LabeledStream {
                labels: self.loki_labels(source),
                entries: entries.map(|entry| entry.bytes.clone()).collect(),
            }
        }));
        streams.retain(|stream| !stream.entries.is_empty());
        let request = PushRequest { streams }.encode_to_vec();
        let block = snap::raw::Encoder::new().compress_vec(&request);
        block.expect("a batch is smaller than 4 GiB")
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
