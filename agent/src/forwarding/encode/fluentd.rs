//! Encodes lines in the message mode of Fluentd's forward protocol: the MessagePack array `[tag, time, record, options]`.

use std::collections::BTreeMap;

use rmp::encode::{self, ByteBuf};
use runtime::LogLine;

use super::{Encoder, stream_name};

/// The extension type whose eight bytes are seconds and nanoseconds.
const EVENT_TIME: i8 = 0;

/// The length of the last field of a message: 16 bytes in Base64.
const CHUNK_ID_BYTES: usize = 24;

impl Encoder {
    pub(super) fn fluentd(&mut self, line: &LogLine, has_subseconds: bool) -> Vec<u8> {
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
        // A server may drop one message without closing the connection, so each gets its own acknowledgment.
        let chunk = self
            .wants_ack()
            .then(|| api::hex::base64(&u128::from(self.next_message_id()).to_be_bytes()));
        add_map(
            &mut message,
            chunk
                .iter()
                .map(|chunk| ("chunk", chunk.as_str()))
                .collect(),
        );
        message.into_vec()
    }
}

/// Returns the text with which a server acknowledges a message that asks for that.
pub(super) fn ack_of(message: &[u8]) -> &[u8] {
    &message[message.len() - CHUNK_ID_BYTES..]
}

fn add_map(message: &mut ByteBuf, map: BTreeMap<&str, &str>) {
    let Ok(_) = encode::write_map_len(message, map.len() as u32);
    for text in map.into_iter().flat_map(<[&str; 2]>::from) {
        let Ok(()) = encode::write_str(message, text);
    }
}
