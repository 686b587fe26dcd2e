//! Encodes lines for syslog (RFC 3164, RFC 5424 and RFC 5425) and for systemd's journal.

use cluster::compose_spec::log_forwarding::{Address, SyslogFormat};
use runtime::LogLine;

use super::{Encoder, severity, timestamp};

impl Encoder {
    pub(super) fn syslog(&self, line: &LogLine, format: SyslogFormat, facility: u8) -> Vec<u8> {
        let priority = u32::from(facility) * 8 + u32::from(severity(line));
        let (host, tag, pid) = (&self.hostname, &self.tag, std::process::id());
        let time = timestamp(line.at_ms).to_zoned_datetime(self.time_zone.clone());
        let short_time = time.strftime("%b %e %T");
        let rfc_5424 = |pattern: &str| {
            let time = time.strftime(pattern).to_string().replace("+00:00", "Z");
            format!("<{priority}>1 {time} {host} {tag} {pid} {tag} - ")
        };
        let head = match format {
            SyslogFormat::Local => format!("<{priority}>{short_time} {tag}[{pid}]: "),
            SyslogFormat::Rfc3164 => format!("<{priority}>{short_time} {host} {tag}[{pid}]: "),
            SyslogFormat::Rfc5424 => rfc_5424("%FT%T%:z"),
            SyslogFormat::Rfc5424Micro => rfc_5424("%FT%T%.6f%:z"),
        };
        let has_length = matches!(self.address, Address::Tls { .. })
            && matches!(format, SyslogFormat::Rfc5424 | SyslogFormat::Rfc5424Micro);
        let length = match has_length {
            true => format!("{} ", head.len() + line.bytes.len() + 1),
            false => String::new(),
        };
        [length.as_bytes(), head.as_bytes(), &line.bytes, b"\n"].concat()
    }

    pub(super) fn journal(&self, line: &LogLine) -> Vec<u8> {
        // The journal records when it receives a line, which is much later after an outage.
        let time = timestamp(line.at_ms);
        let head = format!("PRIORITY={}\nSYSLOG_TIMESTAMP={time}\n", severity(line));
        let mut message = head.into_bytes();
        for (name, value) in &self.fields {
            add_journal_field(&mut message, name, value.as_bytes());
        }
        if line.partial {
            add_journal_field(&mut message, "CONTAINER_PARTIAL_MESSAGE", b"true");
        }
        add_journal_field(&mut message, "MESSAGE", &line.bytes);
        message
    }
}

/// Adds `NAME=value`, or the name and the length before a value that contains a line feed.
fn add_journal_field(message: &mut Vec<u8>, name: &str, value: &[u8]) {
    message.extend_from_slice(name.as_bytes());
    if value.contains(&b'\n') {
        message.push(b'\n');
        message.extend_from_slice(&(value.len() as u64).to_le_bytes());
    } else {
        message.push(b'=');
    }
    message.extend_from_slice(value);
    message.push(b'\n');
}
