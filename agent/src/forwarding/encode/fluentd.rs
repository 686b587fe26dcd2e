//! Encodes lines in the message mode of Fluentd's forward protocol: the MessagePack array `[tag, time, record, options]`.

use std::collections::BTreeMap;

use rmp::encode::{self, ByteBuf};
use runtime::LogLine;

use super::{Encoder, stream_name};

/// The extension type whose eight bytes are seconds and nanoseconds.
const EVENT_TIME: i8 = 0;

impl Encoder {
    pub(super) fn fluentd(&mut self, line: &LogLine, has_subseconds: bool) -> Vec<u8> {
        self.next_message_id();
        let mut message = ByteBuf::new();
        let Ok(_) = encode::write_array_len(&mut message, 4);
        let Ok(()) = encode::write_str(&mut message, &self.tag);
        let seconds = (line.at_ms / 1000) as u32;
        if has_subseconds {
            let nanos = (line.at_ms % 1000) as u32 * 1_000_000;
            let Ok(_) = encode::write_ext_meta(&mut message, 8, EVENT_TIME);
            let time = [seconds, nanos].map(u32::to_be_bytes);
            message.as_mut_vec().extend(time.as_flattened());
        } else {
            let Ok(()) = encode::write_u32(&mut message, seconds);
        }
        let text = String::from_utf8_lossy(&line.bytes);
        let mut record = BTreeMap::from([("log", &*text), ("source", stream_name(line.stream))]);
        record.extend(self.fields.iter().map(|(name, value)| (&**name, &**value)));
        add_map(&mut message, record);
        add_map(&mut message, BTreeMap::new());
        message.into_vec()
    }

    /// Replaces the empty options of the last message with a request for an acknowledgment, and returns the expected
    /// answer. A server handles the messages of a connection in order, so that answer covers all of them.
    pub(super) fn request_fluentd_ack(&self, messages: &mut Vec<u8>) -> Vec<u8> {
        let chunk = api::hex::base64(&u128::from(self.message_id).to_be_bytes());
        let mut options = ByteBuf::new();
        add_map(&mut options, BTreeMap::from([("chunk", &*chunk)]));
        messages.pop();
        messages.extend(options.as_slice());
        chunk.into_bytes()
    }
}

fn add_map(message: &mut ByteBuf, map: BTreeMap<&str, &str>) {
    let Ok(_) = encode::write_map_len(message, map.len() as u32);
    for text in map.into_iter().flat_map(<[&str; 2]>::from) {
        let Ok(()) = encode::write_str(message, text);
    }
}
