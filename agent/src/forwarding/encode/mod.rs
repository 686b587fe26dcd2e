//! Encodes lines in the wire formats of Docker's log drivers and of Grafana's Loki plugin.

mod fluentd;
mod gelf;
mod loki;
mod syslog;
#[cfg(test)]
pub(super) mod tests;

use std::collections::{BTreeMap, VecDeque};

use cluster::compose_spec::log_forwarding::{Address, Forwarding, Protocol};
use jiff::tz::TimeZone;
use runtime::limits::{LOG_LINE_BYTES, WHOLE_LINE_BYTES};
use runtime::{LogLine, Stream};

use super::job::{Job, hostname};
use crate::limits::FORWARDING_DATAGRAM_LINE_BYTES;

/// Messages that are sent together.
#[derive(Default)]
pub(super) struct Batch {
    pub(super) messages: VecDeque<Message>,
    /// The size of all messages.
    pub(super) bytes: usize,
}

impl Batch {
    pub(super) fn extend(&mut self, messages: impl IntoIterator<Item = Message>) {
        for message in messages {
            self.bytes += message.bytes.len();
            self.messages.push_back(message);
        }
    }

    /// Returns the messages before the middle byte, the message with that byte, and the rest. A very long message
    /// therefore ends up alone.
    pub(super) fn split(self) -> [Self; 3] {
        let middle = self.bytes / 2;
        let mut parts = <[Self; 3]>::default();
        let mut end = 0;
        for message in self.messages {
            let start = end;
            end += message.bytes.len();
            let index = usize::from(end > middle) + usize::from(start > middle);
            parts[index].extend([message]);
        }
        parts
    }

    pub(super) fn pop_front(&mut self) {
        let first = self.messages.pop_front();
        self.bytes -= first.map_or(0, |message| message.bytes.len());
    }
}

/// A datagram, a framed message, or an entry of a Loki stream.
pub(super) struct Message {
    pub(super) stream: Stream,
    /// The time of its line.
    pub(super) at_ms: u64,
    pub(super) bytes: Vec<u8>,
}

pub(super) struct Encoder {
    protocol: Protocol,
    address: Address,
    tag: String,
    fields: BTreeMap<String, String>,
    hostname: String,
    time_zone: TimeZone,
    /// Identifies the last chunked GELF message or Fluentd message. It starts at a random number.
    message_id: u64,
}

impl Encoder {
    pub(super) fn new(job: &Job, settings: &Forwarding) -> Self {
        // This cannot fail on the kernels that orc supports.
        let random: [u8; 8] = host_ops::random::bytes().unwrap_or_default();
        let mut tag = job.tag.clone();
        let mut time_zone = TimeZone::UTC;
        if matches!(settings.protocol, Protocol::Syslog { .. }) {
            // A space would end the tag in a syslog header.
            tag = tag.replace(char::is_whitespace, "_");
            time_zone = TimeZone::system();
        }
        Self {
            protocol: settings.protocol.clone(),
            address: settings.address.clone(),
            tag,
            fields: job.fields.clone(),
            hostname: hostname(),
            time_zone,
            message_id: u64::from_ne_bytes(random),
        }
    }

    /// Returns the size up to which the records of a long line are joined.
    pub(super) fn longest_line(&self) -> usize {
        match (&self.protocol, self.address.is_datagram()) {
            // Syslog servers cut a long message, or close the connection.
            (Protocol::Syslog { .. }, _) => LOG_LINE_BYTES,
            (_, true) => FORWARDING_DATAGRAM_LINE_BYTES,
            (_, false) => WHOLE_LINE_BYTES,
        }
    }

    pub(super) fn encode(&mut self, line: &LogLine, batch: &mut Batch) {
        let messages = match self.protocol {
            // Docker's drivers skip these lines, too.
            Protocol::Syslog { .. } | Protocol::Gelf { .. } if line.bytes.is_empty() => return,
            Protocol::Loki(_) if line.bytes.trim_ascii().is_empty() => return,
            Protocol::Journal => vec![self.journal(line)],
            Protocol::Syslog { format, facility } => vec![self.syslog(line, format, facility)],
            Protocol::Gelf { compression, level } => {
                let text = String::from_utf8_lossy(&line.bytes);
                self.gelf(line, &text, compression, level)
            }
            Protocol::Fluentd { has_subseconds, .. } => vec![self.fluentd(line, has_subseconds)],
            Protocol::Loki(_) => vec![loki::entry(line)],
        };
        let LogLine { stream, at_ms, .. } = *line;
        batch.extend(messages.into_iter().map(|bytes| Message {
            stream,
            at_ms,
            bytes,
        }));
    }

    /// Returns the bytes of a batch for a connection, and the text with which the collector acknowledges its last message, if it does.
    pub(super) fn stream_bytes(&self, batch: &Batch) -> (Vec<u8>, Option<Vec<u8>>) {
        let mut bytes = Vec::with_capacity(batch.bytes);
        for message in &batch.messages {
            bytes.extend_from_slice(&message.bytes);
        }
        let ack = self.wants_ack().then(|| fluentd::ack_of(&bytes).to_vec());
        (bytes, ack)
    }

    /// Returns whether the collector is asked to acknowledge the batches on a stream.
    pub(super) fn wants_ack(&self) -> bool {
        matches!(
            self.protocol,
            Protocol::Fluentd {
                wants_ack: true,
                ..
            }
        )
    }

    fn next_message_id(&mut self) -> u64 {
        self.message_id = self.message_id.wrapping_add(1);
        self.message_id
    }
}

pub(super) fn timestamp(ms: u64) -> jiff::Timestamp {
    jiff::Timestamp::from_millisecond(ms.cast_signed()).unwrap_or_default()
}

/// Returns the syslog severity of a line: "informational" or "error".
fn severity(line: &LogLine) -> u8 {
    match line.stream {
        Stream::Stdout => 6,
        Stream::Stderr => 3,
    }
}

fn stream_name(stream: Stream) -> &'static str {
    match stream {
        Stream::Stdout => "stdout",
        Stream::Stderr => "stderr",
    }
}
