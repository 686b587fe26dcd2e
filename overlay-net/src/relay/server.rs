//! The relay's process: it answers engines, and listens on the ports that they publish.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::fd::OwnedFd;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use rustix::net::{SocketType, sockopt};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, UdpSocket, UnixListener, UnixStream};
use tokio::sync::Mutex;
use tokio::task::JoinSet;

use super::cable::{self, INTERCEPTED, Outer, Way};
use super::handshake::Gate;
use super::tcp;
use crate::limits::{PROXY_BACKLOG, RELAY_RETRY};
use crate::link::sysctl;
use crate::link::watch::register;
use crate::spec::Protocol;
use crate::udp::{self, Ends, FlowSockets};

/// The ports of the inner namespace that published ones lead to. The kernel takes its own from above them.
const INNER_PORTS: std::ops::Range<u16> = 1_024..32_768;

/// A protocol, an address of the host (`None` means all), and a port.
type Key = (Protocol, Option<IpAddr>, u16);

struct Published {
    inner_port: u16,
    has_ipv6: Arc<AtomicBool>,
    listeners: JoinSet<()>,
}

pub(crate) struct Relay {
    outer: Outer,
    published: BTreeMap<Key, Published>,
    /// The kernel remembers flows for a while, so a port is used again as late as possible.
    inner_ports: std::iter::Cycle<std::ops::Range<u16>>,
}

/// Runs the relay until the last engine has left, and the last container. `any_container` returns a pidfd while there is one.
/// An engine must be waiting at `listener`.
pub fn serve(
    run_dir: &Path,
    listener: std::os::unix::net::UnixListener,
    any_container: impl Fn() -> Option<OwnedFd>,
) -> io::Result<()> {
    listener.set_nonblocking(true)?;
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?
        .block_on(async {
            let listener = UnixListener::from_std(listener)?;
            let (relay, _outward) = match start(run_dir) {
                Ok((relay, outward)) => (Arc::new(Mutex::new(relay)), outward),
                Err(reason) => {
                    return listener
                        .accept()
                        .await?
                        .0
                        .write_all(format!("{reason}\n").as_bytes())
                        .await;
                }
            };
            let (mut engines, mut is_first) = (JoinSet::new(), true);
            loop {
                let unused = async {
                    while engines.join_next().await.is_some() {}
                    while let Some(container) = any_container() {
                        drop(register(container)?.readable().await?);
                    }
                    std::fs::remove_file(super::socket_path(run_dir))
                };
                let (engine, _) = tokio::select! {
                    biased;
                    engine = accept(&listener) => engine,
                    removed = unused, if !std::mem::take(&mut is_first) => return removed,
                };
                engines.spawn(answer(engine, relay.clone()));
            }
        })
}

async fn accept(listener: &UnixListener) -> (UnixStream, tokio::net::unix::SocketAddr) {
    loop {
        match listener.accept().await {
            Ok(engine) => return engine,
            // Descriptors or memory have run out, and nothing reports their return.
            Err(_) => tokio::time::sleep(RELAY_RETRY).await,
        }
    }
}

pub(crate) fn start(run_dir: &Path) -> Result<(Relay, JoinSet<()>), String> {
    cable::lay(run_dir).map_err(|error| error.with_cause())?;
    let (outer, mut outward) = (Outer::start(run_dir), JoinSet::new());
    for protocol in [Protocol::Tcp, Protocol::Udp] {
        let key = (protocol, None, INTERCEPTED);
        listen(key, &Way::Out, &outer, &mut outward)
            .map_err(|error| format!("cannot listen for containers: {error}"))?;
    }
    // The rules of a killed relay's ports stay until the engine replaces them, and must not get the connections of others.
    let mut inner_ports = INNER_PORTS.cycle();
    inner_ports.nth(std::process::id() as usize * 7_919 % INNER_PORTS.len());
    let relay = Relay {
        outer,
        published: BTreeMap::new(),
        inner_ports,
    };
    Ok((relay, outward))
}

async fn answer(engine: UnixStream, relay: Arc<Mutex<Relay>>) -> io::Result<()> {
    let mut engine = BufReader::new(engine);
    let mut reply = std::process::id().to_string();
    loop {
        engine.write_all(format!("{reply}\n").as_bytes()).await?;
        let mut line = String::new();
        if engine.read_line(&mut line).await? == 0 || !line.ends_with('\n') {
            return Ok(());
        }
        let wanted: Option<Vec<_>> = line.split_whitespace().map(parse).collect();
        let wanted = wanted.ok_or(io::ErrorKind::InvalidData)?;
        let mut relay = relay.lock().await;
        let keys = std::collections::BTreeSet::from_iter(wanted.iter().map(|(key, _)| *key));
        // Old ports are released before new ones are taken.
        for (_, mut old) in
            Vec::from_iter(relay.published.extract_if(.., |key, _| !keys.contains(key)))
        {
            old.listeners.shutdown().await;
        }
        let answers =
            wanted
                .into_iter()
                .map(|(key, has_ipv6)| match relay.publish(key, has_ipv6) {
                    Ok(port) => port.to_string(),
                    Err(error) => format!("-{}", error.raw_os_error().unwrap_or(libc::EIO)),
                });
        reply = Vec::from_iter(answers).join(" ");
    }
}

fn parse(word: &str) -> Option<(Key, bool)> {
    let [protocol, ip, port, family] =
        <[&str; 4]>::try_from(Vec::from_iter(word.split(','))).ok()?;
    let protocol = if protocol == "udp" {
        Protocol::Udp
    } else {
        Protocol::Tcp
    };
    Some((
        (protocol, ip.parse().ok(), port.parse().ok()?),
        family == "6",
    ))
}

impl Relay {
    fn publish(&mut self, key: Key, has_ipv6: bool) -> io::Result<u16> {
        if let Some(known) = self.published.get(&key) {
            known.has_ipv6.store(has_ipv6, Ordering::Relaxed);
            return Ok(known.inner_port);
        }
        let is_free = |port: &u16| {
            self.published
                .values()
                .all(|known| known.inner_port != *port)
        };
        let inner_port = self
            .inner_ports
            .by_ref()
            .take(INNER_PORTS.len())
            .find(is_free);
        let inner_port = inner_port.ok_or(rustix::io::Errno::MFILE)?;
        let (has_ipv6, mut listeners) = (Arc::new(AtomicBool::new(has_ipv6)), JoinSet::new());
        listen(
            key,
            &Way::In(inner_port, has_ipv6.clone()),
            &self.outer,
            &mut listeners,
        )?;
        self.published.insert(
            key,
            Published {
                inner_port,
                has_ipv6,
                listeners,
            },
        );
        Ok(inner_port)
    }
}

fn listen(
    (protocol, ip, port): Key,
    way: &Way,
    outer: &Outer,
    listeners: &mut JoinSet<()>,
) -> io::Result<()> {
    let all = [
        Some(Ipv4Addr::UNSPECIFIED.into()),
        sysctl::has_ipv6().then_some(Ipv6Addr::UNSPECIFIED.into()),
    ];
    let kind = if protocol == Protocol::Tcp {
        SocketType::STREAM
    } else {
        SocketType::DGRAM
    };
    let bind = |ip: IpAddr| {
        let socket = match way {
            Way::In(..) => cable::socket(ip, kind)?,
            Way::Out => outer.socket(ip, kind)?,
        };
        // Closed connections must not block a TCP port. A published UDP port would be shared with other programs.
        sockopt::set_socket_reuseaddr(
            &socket,
            protocol == Protocol::Tcp || matches!(way, Way::Out),
        )?;
        rustix::net::bind(&socket, &SocketAddr::new(ip, port))?;
        match protocol {
            Protocol::Tcp => rustix::net::listen(&socket, PROXY_BACKLOG)?,
            Protocol::Udp => udp::report_destinations(&socket, ip)?,
        }
        Ok(socket)
    };
    let addresses = if ip.is_some() { [ip, None] } else { all };
    for socket in addresses
        .into_iter()
        .flatten()
        .map(bind)
        .collect::<io::Result<Vec<OwnedFd>>>()?
    {
        let (way, outer) = (way.clone(), outer.clone());
        match protocol {
            Protocol::Tcp if matches!(way, Way::Out) => {
                listeners.spawn(Gate::new(socket, outer)?.serve())
            }
            Protocol::Tcp => listeners.spawn(tcp::serve(
                TcpListener::from_std(socket.into())?,
                way,
                outer,
            )),
            Protocol::Udp => {
                let listener = UdpSocket::from_std(socket.into())?;
                let open = move |ends: Ends| open_flow(&way, &outer, ends);
                listeners.spawn(udp::serve(listener, open, |_| true))
            }
        };
    }
    Ok(())
}

fn open_flow(way: &Way, outer: &Outer, (client, to): Ends) -> io::Result<FlowSockets> {
    let (server, address) = way.open(outer, SocketType::DGRAM, client, to)?;
    let near = match way {
        Way::In(..) => None,
        // Answers must come from the port that the container sent to.
        Way::Out => {
            let near = outer.socket(to.ip(), SocketType::DGRAM)?;
            sockopt::set_socket_reuseaddr(&near, true)?;
            rustix::net::bind(&near, &to)?;
            Some(near)
        }
    };
    Ok(FlowSockets {
        server,
        address,
        near,
    })
}
