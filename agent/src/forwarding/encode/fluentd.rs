//! Encodes lines in the message mode of Fluentd's forward protocol: the MessagePack array `[tag, time, record, options]`.

use std::collections::BTreeMap;

use runtime::LogLine;

use super::{Encoder, stream_name};

const ARRAY_OF_FOUR: u8 = 0x94;
/// The number of entries is added to it.
const SHORT_MAP: u8 = 0x80;
const MAP_32: u8 = 0xdf;
/// The length is added to it.
const SHORT_STRING: u8 = 0xa0;
const STRING_32: u8 = 0xdb;
const UINT_32: u8 = 0xce;
/// Eight bytes of the extension type 0, which are seconds and nanoseconds.
const EVENT_TIME: [u8; 2] = [0xd7, 0];

impl Encoder {
    pub(super) fn fluentd(&mut self, line: &LogLine, has_subseconds: bool) -> Vec<u8> {
        self.next_message_id();
        let mut message = vec![ARRAY_OF_FOUR];
        add_string(&mut message, &self.tag);
        let seconds = ((line.at_ms / 1000) as u32).to_be_bytes();
        if has_subseconds {
            let nanos = (line.at_ms % 1000) as u32 * 1_000_000;
            message.extend(
                EVENT_TIME
                    .into_iter()
                    .chain(seconds)
                    .chain(nanos.to_be_bytes()),
            );
        } else {
            message.push(UINT_32);
            message.extend(seconds);
        }
        let text = String::from_utf8_lossy(&line.bytes);
        let mut record = BTreeMap::from([("log", &*text), ("source", stream_name(line.stream))]);
        record.extend(
            self.fields
                .iter()
                .map(|(name, value)| (name.as_str(), value.as_str())),
        );
        add_length(&mut message, record.len(), (SHORT_MAP, 16), MAP_32);
        for (name, value) in record {
            add_string(&mut message, name);
            add_string(&mut message, value);
        }
        message.push(SHORT_MAP);
        message
    }

    /// Replaces the empty options of the last message with a request for an acknowledgment, and returns the expected
    /// answer. A server handles the messages of a connection in order, so that answer covers all of them.
    pub(super) fn request_fluentd_ack(&self, messages: &mut Vec<u8>) -> Vec<u8> {
        let chunk = api::hex::base64(&u128::from(self.message_id).to_be_bytes());
        messages.pop();
        messages.push(SHORT_MAP + 1);
        add_string(messages, "chunk");
        add_string(messages, &chunk);
        chunk.into_bytes()
    }
}

fn add_string(message: &mut Vec<u8>, text: &str) {
    add_length(message, text.len(), (SHORT_STRING, 32), STRING_32);
    message.extend_from_slice(text.as_bytes());
}

/// Adds a type and a length. The short form, with its limit, has both in one byte.
fn add_length(message: &mut Vec<u8>, length: usize, (short, limit): (u8, usize), long: u8) {
    if length < limit {
        message.push(short + length as u8);
    } else {
        message.push(long);
        message.extend((length as u32).to_be_bytes());
    }
}
