//! Reads the header with which a TCP load balancer names its client: the PROXY protocol, versions 1 and 2.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;

use crate::limits::PROXY_HEADER_BYTES;

const SIGNATURE_1: &[u8] = b"PROXY ";
const SIGNATURE_2: &[u8] = b"\r\n\r\n\0\r\nQUIT\n";
/// The longest line of version 1, by its specification.
const LINE_BYTES: usize = 107;
/// Stands for a client without an IP address. The address of the load balancer could be on an address list.
const UNKNOWN: IpAddr = IpAddr::V4(Ipv4Addr::UNSPECIFIED);

/// Returns whether a health check may begin with a header. No method of such a request begins with these bytes.
pub(crate) async fn is_next(stream: &TcpStream) -> io::Result<bool> {
    let mut first = [0];
    stream.peek(&mut first).await?;
    Ok([SIGNATURE_1[0], SIGNATURE_2[0]].contains(&first[0]))
}

/// Waits for the first bytes of a connection, and returns whether they are the beginning of a header.
pub(crate) async fn has_signature(stream: &TcpStream) -> bool {
    let mut start = [0; SIGNATURE_2.len()];
    let _ = stream.peek(&mut start).await;
    start.starts_with(SIGNATURE_1) || start == SIGNATURE_2
}

/// Reads exactly the header. Returns the client's address, or `None` if the load balancer connects for itself.
pub(crate) async fn read(stream: &mut TcpStream) -> io::Result<Option<IpAddr>> {
    // No header is shorter.
    let mut start = [0; SIGNATURE_2.len()];
    stream.read_exact(&mut start).await?;
    if start.starts_with(SIGNATURE_1) {
        let line = read_line(stream, start.to_vec()).await?;
        return parse_line(&line).map(Some).ok_or_else(malformed);
    }
    if start != SIGNATURE_2 {
        return Err(invalid("the connection does not begin with a PROXY header"));
    }
    let mut fields = [0; 4];
    stream.read_exact(&mut fields).await?;
    let [command, family, length @ ..] = fields;
    let length = usize::from(u16::from_be_bytes(length));
    if length > PROXY_HEADER_BYTES {
        return Err(invalid("the PROXY header is too long; the limit is 4 KiB"));
    }
    let mut addresses = vec![0; length];
    stream.read_exact(&mut addresses).await?;
    match command {
        0x20 => Ok(None),
        0x21 => parse_block(family, &addresses)
            .map(Some)
            .ok_or_else(malformed),
        _ => Err(malformed()),
    }
}

/// Completes a line, and leaves the bytes after it in the socket.
async fn read_line(stream: &mut TcpStream, mut line: Vec<u8>) -> io::Result<Vec<u8>> {
    let mut buffer = [0; LINE_BYTES];
    while !line.ends_with(b"\n") {
        let room = &mut buffer[line.len()..];
        if room.is_empty() {
            return Err(malformed());
        }
        let available = stream.peek(room).await?;
        let end = room[..available].iter().position(|byte| *byte == b'\n');
        // At the end of the stream, reading one byte fails.
        let part = &mut room[..end.map_or(available.max(1), |end| end + 1)];
        stream.read_exact(part).await?;
        line.extend_from_slice(part);
    }
    Ok(line)
}

fn parse_line(line: &[u8]) -> Option<IpAddr> {
    let line = str::from_utf8(line).ok()?.strip_suffix("\r\n")?;
    match Vec::from_iter(line.split(' '))[..] {
        [_, "UNKNOWN", ..] => Some(UNKNOWN),
        [_, family @ ("TCP4" | "TCP6"), from, to, from_port, to_port] => {
            let address = |text: &str| {
                let address = text.parse::<IpAddr>().ok();
                address.filter(|address| address.is_ipv4() == (family == "TCP4"))
            };
            from_port.parse::<u16>().and(to_port.parse::<u16>()).ok()?;
            address(to).and(address(from))
        }
        _ => None,
    }
}

/// Parses the addresses of version 2. The source comes first, followed by the destination and both ports.
fn parse_block(family: u8, block: &[u8]) -> Option<IpAddr> {
    match family >> 4 {
        1 => Some(Ipv4Addr::from(*block.get(..12)?.first_chunk::<4>()?).into()),
        2 => Some(Ipv6Addr::from(*block.get(..36)?.first_chunk::<16>()?).into()),
        // Unspecified, or a Unix socket.
        0 | 3 => Some(UNKNOWN),
        _ => None,
    }
}

fn malformed() -> io::Error {
    invalid("the PROXY header is malformed")
}

fn invalid(message: &'static str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_names_its_source() {
        for (line, expect) in [
            ("TCP4 192.0.2.1 192.0.2.2 1 80\r\n", Some("192.0.2.1")),
            ("TCP6 2001:db8::1 ::1 1 80\r\n", Some("2001:db8::1")),
            ("UNKNOWN\r\n", Some("0.0.0.0")),
            ("TCP4 2001:db8::1 ::1 1 80\r\n", None),
            ("TCP4 192.0.2.1 192.0.2.2 1 65536\r\n", None),
            ("TCP4 192.0.2.1 192.0.2.2 1 80\n", None),
            ("TCP4 192.0.2.1\r\n", None),
        ] {
            let found = parse_line(format!("PROXY {line}").as_bytes());
            assert_eq!(found, expect.map(|text| text.parse().unwrap()), "{line}");
        }
    }

    #[test]
    fn a_block_needs_all_addresses_of_its_family() {
        let block = [1; 36];
        assert_eq!(parse_block(0x11, &block), Some([1; 4].into()));
        assert_eq!(parse_block(0x21, &block), Some([1_u8; 16].into()));
        assert_eq!(parse_block(0x21, &block[1..]), None);
        assert_eq!(parse_block(0x41, &block), None);
    }
}
