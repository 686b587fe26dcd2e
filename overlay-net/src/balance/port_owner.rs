//! Finds the process that uses a port, from the kernel's lists of sockets.

use std::cell::OnceCell;
use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::Path;

use crate::spec::{PortOwner, Protocol};

/// The sockets of a network namespace that wait for clients. The kernel takes milliseconds to list them, so each list is
/// read once, when it is first needed.
pub(crate) struct Listeners {
    tables: &'static str,
    tcp: OnceCell<Vec<(SocketAddr, u64)>>,
    udp: OnceCell<Vec<(SocketAddr, u64)>>,
}

impl Listeners {
    pub(crate) fn of_thread() -> Self {
        Self::at("/proc/thread-self/net")
    }

    /// The main thread is in the namespace of the host.
    pub(crate) fn of_host() -> Self {
        Self::at("/proc/self/net")
    }

    fn at(tables: &'static str) -> Self {
        Self {
            tables,
            tcp: OnceCell::new(),
            udp: OnceCell::new(),
        }
    }

    /// Returns the process that uses the port at this address; `None` means any address.
    pub(crate) fn owner(
        &self,
        protocol: Protocol,
        ip: Option<IpAddr>,
        port: u16,
    ) -> Option<PortOwner> {
        self.sockets(protocol, ip, port)
            .find_map(process_with_socket)
    }

    /// Does the same, but returns pid 0 for an owner that cannot be seen, as from a user namespace.
    pub(crate) fn owner_or_unknown(
        &self,
        protocol: Protocol,
        ip: Option<IpAddr>,
        port: u16,
    ) -> Option<PortOwner> {
        let inode = self.sockets(protocol, ip, port).next()?;
        Some(process_with_socket(inode).unwrap_or(PortOwner {
            pid: 0,
            command: String::new(),
        }))
    }

    fn sockets(
        &self,
        protocol: Protocol,
        ip: Option<IpAddr>,
        port: u16,
    ) -> impl Iterator<Item = u64> {
        let list = match protocol {
            Protocol::Tcp => &self.tcp,
            Protocol::Udp => &self.udp,
        };
        let all = list.get_or_init(|| listeners(self.tables, protocol)).iter();
        all.filter(move |(bound, _)| collides(*bound, ip, port))
            .map(|(_, inode)| *inode)
    }
}

/// Returns the TCP ports on which the network namespace of a process listens for others, and those that only have
/// loopback addresses.
#[must_use]
pub fn listening_ports(pid: u32) -> (BTreeSet<u16>, BTreeSet<u16>) {
    let all = listeners(&format!("/proc/{pid}/net"), Protocol::Tcp);
    let ports = |is_loopback: bool| {
        let found = all
            .iter()
            .filter(|(own, _)| own.ip().is_loopback() == is_loopback);
        BTreeSet::from_iter(found.map(|(own, _)| own.port()))
    };
    (ports(false), &ports(true) - &ports(false))
}

/// Returns whether the network namespace of a process has an open TCP connection with one of these peers.
#[must_use]
pub fn is_connected(pid: u32, peers: &BTreeSet<IpAddr>) -> bool {
    let is_open = |line: &str| {
        let mut fields = line.split_whitespace().skip(2);
        let peer = parse_address(fields.next()?.rsplit_once(':')?.0)?;
        // `TCP_ESTABLISHED` and `TCP_SYN_RECV`.
        Some(peers.contains(&peer) && matches!(fields.next()?, "01" | "03"))
    };
    ["tcp", "tcp6"].iter().any(|file| {
        let text = std::fs::read_to_string(format!("/proc/{pid}/net/{file}")).unwrap_or_default();
        text.lines().any(|line| is_open(line) == Some(true))
    })
}

fn collides(bound: SocketAddr, ip: Option<IpAddr>, port: u16) -> bool {
    let overlaps = |ip: IpAddr| ip.is_unspecified() || ip == bound.ip();
    bound.port() == port && (bound.ip().is_unspecified() || ip.is_none_or(overlaps))
}

fn listeners(tables: &str, protocol: Protocol) -> Vec<(SocketAddr, u64)> {
    let name = match protocol {
        Protocol::Tcp => "tcp",
        Protocol::Udp => "udp",
    };
    let read =
        |file: String| std::fs::read_to_string(Path::new(tables).join(file)).unwrap_or_default();
    // Even for an empty table, the kernel walks a hash table whose size depends on the host's memory.
    let texts = ["", "6"].map(|version| {
        let statistics = read(format!("sockstat{version}"));
        match statistics.contains(&format!("{}{version}: inuse 0", name.to_uppercase())) {
            true => String::new(),
            false => read(format!("{name}{version}")),
        }
    });
    let lines = texts.iter().flat_map(|text| text.lines().skip(1));
    lines.filter_map(|line| listener(line, protocol)).collect()
}

/// Returns the address and the inode of the socket in this line of `/proc/net/tcp` or a similar file, if it waits for clients.
fn listener(line: &str, protocol: Protocol) -> Option<(SocketAddr, u64)> {
    let fields: Vec<_> = line.split_whitespace().collect();
    let (address, number) = fields.get(1)?.rsplit_once(':')?;
    let state = u8::from_str_radix(fields.get(3)?, 16).ok()?;
    /// `TCP_LISTEN`, and `TCP_CLOSE` for UDP.
    const LISTEN: u8 = 10;
    const CLOSE: u8 = 7;
    let waits = state
        == if protocol == Protocol::Tcp {
            LISTEN
        } else {
            CLOSE
        };
    let bound = SocketAddr::new(
        parse_address(address)?,
        u16::from_str_radix(number, 16).ok()?,
    );
    waits.then_some((bound, fields.get(9)?.parse().ok()?))
}

/// Parses an address in groups of four bytes, each in the host's byte order.
fn parse_address(text: &str) -> Option<IpAddr> {
    let word = |at: usize| {
        u32::from_str_radix(text.get(at * 8..at * 8 + 8)?, 16)
            .ok()
            .map(|word| word.to_ne_bytes())
    };
    match text.len() {
        8 => Some(Ipv4Addr::from(word(0)?).into()),
        32 => {
            let words: Option<Vec<_>> = (0..4).map(word).collect();
            let octets: [u8; 16] = words?.concat().try_into().ok()?;
            let ip = Ipv6Addr::from(octets);
            Some(ip.to_ipv4_mapped().map_or(ip.into(), IpAddr::from))
        }
        _ => None,
    }
}

fn process_with_socket(inode: u64) -> Option<PortOwner> {
    let wanted = format!("socket:[{inode}]");
    let processes = std::fs::read_dir("/proc").ok()?.flatten();
    for process in processes {
        let Some(pid) = process
            .file_name()
            .to_str()
            .and_then(|name| name.parse().ok())
        else {
            continue;
        };
        let Ok(files) = std::fs::read_dir(process.path().join("fd")) else {
            continue;
        };
        let holds = |file: std::fs::DirEntry| {
            std::fs::read_link(file.path())
                .is_ok_and(|target| target.as_os_str() == wanted.as_str())
        };
        if files.flatten().any(holds) {
            let command = std::fs::read_to_string(process.path().join("comm")).unwrap_or_default();
            return Some(PortOwner {
                pid,
                command: command.trim().to_owned(),
            });
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bound_inode(line: &str, protocol: Protocol, ip: Option<IpAddr>, port: u16) -> Option<u64> {
        let (bound, inode) = listener(line, protocol)?;
        collides(bound, ip, port).then_some(inode)
    }

    #[test]
    fn a_line_of_proc_net() {
        let listen = "  0: 0100007F:1F90 00000000:0000 0A 00000000:00000000 00:00000000 00000000  0  0 4711 1";
        let at =
            |ip: &str, port| bound_inode(listen, Protocol::Tcp, Some(ip.parse().unwrap()), port);
        assert_eq!(at("127.0.0.1", 8080), Some(4711));
        assert_eq!(at("0.0.0.0", 8080), Some(4711));
        assert_eq!(at("127.0.0.2", 8080), None);
        assert_eq!(at("127.0.0.1", 8081), None);
        assert_eq!(
            bound_inode(&listen.replace(" 0A ", " 01 "), Protocol::Tcp, None, 8080),
            None,
            "connected"
        );
        assert_eq!(bound_inode("", Protocol::Tcp, None, 8080), None);
    }

    #[test]
    fn only_tables_with_sockets_are_read() {
        let tables = tempfile::tempdir().unwrap();
        let write =
            |name: &str, text: &str| std::fs::write(tables.path().join(name), text).unwrap();
        let count = || listeners(tables.path().to_str().unwrap(), Protocol::Tcp).len();
        let table = "heading\n0: 0100007F:1F90 00000000:0000 0A 0:0 00:0 0 0 0 4711 1";
        write("tcp", table);
        write("tcp6", table);
        assert_eq!(count(), 2);
        write("sockstat", "TCP: inuse 10 orphan 0\nUDP: inuse 0 mem 0\n");
        write("sockstat6", "TCP6: inuse 0\nUDP6: inuse 1\n");
        assert_eq!(count(), 1);
    }

    #[test]
    fn addresses() {
        assert_eq!(
            parse_address("0100007F"),
            Some("127.0.0.1".parse().unwrap())
        );
        assert_eq!(
            parse_address("00000000000000000000000001000000"),
            Some("::1".parse().unwrap())
        );
        assert_eq!(
            parse_address("0000000000000000FFFF00000100007F"),
            Some("127.0.0.1".parse().unwrap())
        );
        assert_eq!(parse_address("xyz"), None);
    }

    #[test]
    fn a_listener_of_this_process_is_found() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let owner = Listeners::of_thread()
            .owner(Protocol::Tcp, Some(address.ip()), address.port())
            .unwrap();
        assert_eq!(owner.pid, std::process::id());
        assert!(!owner.command.is_empty());
    }
}
