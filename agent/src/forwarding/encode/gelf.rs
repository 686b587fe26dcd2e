//! Encodes lines in the Graylog Extended Log Format (GELF) 1.1.

use cluster::compose_spec::log_forwarding::Compression;
use runtime::LogLine;
use serde_json::json;

use super::{Encoder, severity};

/// The size of a datagram that passes most networks without fragmentation.
const DATAGRAM_BYTES: usize = 1420;
const CHUNK_MAGIC: [u8; 2] = [0x1e, 0x0f];
/// A chunk starts with the magic bytes, the message's ID, its own index and the number of chunks.
const CHUNK_DATA_BYTES: usize = DATAGRAM_BYTES - 12;
/// The protocol's limit for one message.
const CHUNKS: usize = 128;

impl Encoder {
    /// Returns the datagrams of `text`, or one frame for TCP.
    pub(super) fn gelf(
        &mut self,
        line: &LogLine,
        text: &str,
        compression: Compression,
        level: u32,
    ) -> Vec<Vec<u8>> {
        let mut message = json!({
            "version": "1.1",
            "host": self.hostname,
            "short_message": text,
            "timestamp": line.at_ms as f64 / 1000.0,
            "level": severity(line),
        });
        for (name, value) in &self.fields {
            message[name] = json!(value);
        }
        let mut bytes = message.to_string().into_bytes();
        if !self.address.is_datagram() {
            bytes.push(0);
            return vec![bytes];
        }
        let bytes = match compression {
            Compression::None => bytes,
            Compression::Gzip => images::gzip_message(&bytes, level),
            Compression::Zlib => images::zlib_message(&bytes, level),
        };
        if bytes.len() <= DATAGRAM_BYTES {
            return vec![bytes];
        }
        let count = bytes.len().div_ceil(CHUNK_DATA_BYTES);
        if count > CHUNKS {
            // JSON escapes can make a text six times as long. The fields alone always fit.
            let (first, second) = text.split_at(text.ceil_char_boundary(text.len() / 2));
            return [first, second]
                .map(|half| self.gelf(line, half, compression, level))
                .concat();
        }
        let id = self.next_message_id().to_be_bytes();
        let chunks = bytes.chunks(CHUNK_DATA_BYTES).zip(0_u8..);
        chunks
            .map(|(data, index)| [&CHUNK_MAGIC[..], &id, &[index, count as u8], data].concat())
            .collect()
    }
}
