//! Forwards log lines to syslog (RFC 3164, RFC 5424) or systemd's journal.
//!
//! Each line is a datagram, sent without blocking, so that a slow or missing log service never stops a container.

use std::io;
use std::net::{SocketAddr, ToSocketAddrs, UdpSocket};
use std::os::unix::net::UnixDatagram;
use std::path::{Path, PathBuf};

use crate::config::{Forward, SyslogAddress, SyslogFormat};
use crate::error::{Error, Result};
use crate::status::{LogLine, Stream};

/// The socket of systemd's journal.
const JOURNAL: &str = "/run/systemd/journal/socket";
/// Severities of RFC 5424.
const ERROR: u8 = 3;
const INFORMATION: u8 = 6;

pub(super) struct Forwarder {
    socket: Socket,
    target: Forward,
    host: String,
}

enum Socket {
    /// The path is resolved for each line, so that a restarted log service is found.
    Unix(UnixDatagram, PathBuf),
    Udp(UdpSocket, SocketAddr),
}

impl Forwarder {
    /// Opens a socket to the log service.
    ///
    /// # Errors
    /// Fails if the service does not listen, or if its host name cannot be resolved.
    pub(super) fn open(target: &Forward) -> Result<Forwarder> {
        let socket = match target {
            Forward::Journal { .. } => unix(Path::new(JOURNAL))?,
            Forward::Syslog {
                to: SyslogAddress::Unix(path),
                ..
            } => unix(path)?,
            Forward::Syslog {
                to: SyslogAddress::Udp(address),
                ..
            } => udp(address).map_err(Error::system(format!(
                "cannot reach the syslog at `{address}`"
            )))?,
        };
        let host = rustix::system::uname()
            .nodename()
            .to_string_lossy()
            .into_owned();
        Ok(Forwarder {
            socket,
            target: target.clone(),
            host,
        })
    }

    /// Sends one line, whose text is `bytes`; `line.bytes` is not used.
    pub(super) fn send(&self, line: &LogLine, bytes: &[u8]) {
        let message = match &self.target {
            Forward::Journal { fields } => journal(fields, line, bytes),
            Forward::Syslog {
                format,
                facility,
                tag,
                ..
            } => syslog(&head(*format, *facility, tag, &self.host, line), bytes),
        };
        // Errors are ignored: the container's own log has the line anyway.
        let _ = match &self.socket {
            Socket::Unix(socket, path) => socket.send_to(&message, path),
            Socket::Udp(socket, address) => socket.send_to(&message, address),
        };
    }
}

fn unix(path: &Path) -> Result<Socket> {
    let open = || -> io::Result<UnixDatagram> {
        let socket = UnixDatagram::unbound()?;
        // Only connecting shows whether the service listens.
        UnixDatagram::unbound()?.connect(path)?;
        socket.set_nonblocking(true)?;
        Ok(socket)
    };
    let socket = open().map_err(Error::file("cannot connect to the log service at", path))?;
    Ok(Socket::Unix(socket, path.to_owned()))
}

fn udp(address: &str) -> io::Result<Socket> {
    let resolved = address.to_socket_addrs()?.next();
    let address = resolved.ok_or_else(|| io::Error::other("the name has no address"))?;
    let any: SocketAddr = if address.is_ipv4() {
        ([0, 0, 0, 0], 0).into()
    } else {
        ([0_u16; 8], 0).into()
    };
    let socket = UdpSocket::bind(any)?;
    socket.set_nonblocking(true)?;
    Ok(Socket::Udp(socket, address))
}

fn severity(line: &LogLine) -> u8 {
    match line.stream {
        Stream::Stdout => INFORMATION,
        Stream::Stderr => ERROR,
    }
}

fn syslog(head: &str, bytes: &[u8]) -> Vec<u8> {
    [head.as_bytes(), bytes].concat()
}

/// Returns everything that precedes the text of a syslog message. Times are UTC.
fn head(format: SyslogFormat, facility: u8, tag: &str, host: &str, line: &LogLine) -> String {
    let priority = u32::from(facility) * 8 + u32::from(severity(line));
    let pid = std::process::id();
    let time = jiff::Timestamp::from_millisecond(line.at_ms.cast_signed()).unwrap_or_default();
    let (short, long) = (time.strftime("%b %e %T"), time.strftime("%FT%T"));
    let micros = time.subsec_microsecond();
    match format {
        SyslogFormat::Local => format!("<{priority}>{short} {tag}[{pid}]: "),
        SyslogFormat::Rfc3164 => format!("<{priority}>{short} {host} {tag}[{pid}]: "),
        SyslogFormat::Rfc5424 => format!("<{priority}>1 {long}Z {host} {tag} {pid} {tag} - "),
        SyslogFormat::Rfc5424Micro => {
            format!("<{priority}>1 {long}.{micros:06}Z {host} {tag} {pid} {tag} - ")
        }
    }
}

/// Formats a line for the journal's native protocol: `NAME=value`, or the length before a value with line feeds.
fn journal(fields: &[(String, String)], line: &LogLine, bytes: &[u8]) -> Vec<u8> {
    let mut message = format!("PRIORITY={}\n", severity(line)).into_bytes();
    for (name, value) in fields.iter().filter(|(_, value)| !value.contains('\n')) {
        message.extend_from_slice(format!("{name}={value}\n").as_bytes());
    }
    if line.partial {
        message.extend_from_slice(b"CONTAINER_PARTIAL_MESSAGE=true\n");
    }
    message.extend_from_slice(b"MESSAGE\n");
    message.extend_from_slice(&(bytes.len() as u64).to_le_bytes());
    message.extend_from_slice(bytes);
    message.push(b'\n');
    message
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(at_ms: u64, stream: Stream) -> LogLine {
        LogLine {
            at_ms,
            stream,
            bytes: Vec::new(),
            seq: 1,
            partial: false,
        }
    }

    #[test]
    fn messages_begin_with_the_header_of_their_format() {
        let pid = std::process::id();
        let check = |format: SyslogFormat, expect: &str| {
            let head = head(
                format,
                3,
                "web",
                "box",
                &line(1_709_251_199_123, Stream::Stdout),
            );
            assert_eq!(head, expect.replace("PID", &pid.to_string()));
        };
        // The last second of a leap day.
        check(SyslogFormat::Local, "<30>Feb 29 23:59:59 web[PID]: ");
        check(SyslogFormat::Rfc3164, "<30>Feb 29 23:59:59 box web[PID]: ");
        check(
            SyslogFormat::Rfc5424,
            "<30>1 2024-02-29T23:59:59Z box web PID web - ",
        );
        check(
            SyslogFormat::Rfc5424Micro,
            "<30>1 2024-02-29T23:59:59.123000Z box web PID web - ",
        );
        let first = head(
            SyslogFormat::Local,
            1,
            "web",
            "box",
            &line(0, Stream::Stderr),
        );
        assert!(first.starts_with("<11>Jan  1 00:00:00 "), "{first}");
    }

    #[test]
    fn journal_messages_have_fields_and_any_bytes_as_text() {
        let fields = [("CONTAINER_NAME".to_owned(), "web".to_owned())];
        let message = journal(&fields, &line(0, Stream::Stderr), b"a\nb");
        assert_eq!(
            message,
            b"PRIORITY=3\nCONTAINER_NAME=web\nMESSAGE\n\x03\0\0\0\0\0\0\0a\nb\n"
        );
    }
}
