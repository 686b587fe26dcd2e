//! Opens the connection to a collector.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::os::fd::AsFd;
use std::path::Path;

use cluster::compose_spec::log_forwarding::{Address, Endpoint, Forwarding, Protocol, Tls};
use outbound::{Identity, Trust};
use tokio::net::{TcpStream, UdpSocket, UnixDatagram, UnixStream};

use super::http;
use super::stream::ByteStream;
use super::transport::{Connection, Datagrams, Io};
use crate::limits::FORWARDING_PEM_BYTES;

pub(super) async fn connect(settings: &Forwarding, failures: u32) -> io::Result<Connection> {
    let (endpoint, tls) = match &settings.address {
        Address::UnixDatagram(path) => {
            let socket = UnixDatagram::unbound()?;
            socket.connect(path)?;
            return Ok(Connection::Datagrams(Datagrams::Unix(socket)));
        }
        Address::UnixStream(path) => {
            let io = Box::new(UnixStream::connect(path).await?);
            return Ok(Connection::Stream(ByteStream::new(io, None)));
        }
        Address::Udp(endpoint) => {
            let socket = connect_udp(endpoint, failures).await?;
            return Ok(Connection::Datagrams(Datagrams::Udp(socket)));
        }
        Address::Tcp(endpoint) => (endpoint, None),
        Address::Tls { endpoint, tls } => (endpoint, Some(tls)),
    };
    let loki = match &settings.protocol {
        Protocol::Loki(loki) => Some(loki),
        _ => None,
    };
    let proxy = loki.and_then(|loki| loki.proxy.as_ref());
    let first_hop = proxy.map_or(endpoint, |proxy| &proxy.endpoint);
    let socket = TcpStream::connect((first_hop.host.as_str(), first_hop.port)).await;
    let mut socket = socket.map_err(explained(&first_hop.host))?;
    socket.set_nodelay(true)?;
    let tcp = Some(std::net::TcpStream::from(
        socket.as_fd().try_clone_to_owned()?,
    ));
    let io: Box<dyn Io> = match tls {
        None => Box::new(socket),
        Some(tls) => {
            if let Some(proxy) = proxy {
                http::open_tunnel(&mut socket, proxy, endpoint).await?;
            }
            let files = Tls::clone(tls);
            let client = host_ops::task::spawn_blocking(move || read_tls(&files)).await??;
            let name = tls.server_name.as_ref().unwrap_or(&endpoint.host);
            let stream = client.connect(socket, name).await;
            Box::new(stream.map_err(explained(name))?)
        }
    };
    Ok(match loki {
        Some(loki) => Connection::Http(http::Connection::open(io, loki).await?),
        None => Connection::Stream(ByteStream::new(io, tcp)),
    })
}

/// Returns a function that gives an error of a connection to `host` the wording that all clients share.
fn explained(host: &str) -> impl Fn(io::Error) -> io::Error {
    move |error| io::Error::new(error.kind(), outbound::Failure::of(&error, host).reason)
}

/// Connects to one of the host's addresses, and to another one after each failure.
async fn connect_udp(endpoint: &Endpoint, failures: u32) -> io::Result<UdpSocket> {
    let found = tokio::net::lookup_host((endpoint.host.as_str(), endpoint.port)).await?;
    let mut addresses = Vec::from_iter(found);
    addresses.sort_by_key(std::net::SocketAddr::is_ipv6);
    let address = addresses.get(failures as usize % addresses.len().max(1));
    let address = *address.ok_or_else(|| io::Error::other("the name has no address"))?;
    let any: IpAddr = match address.is_ipv4() {
        true => Ipv4Addr::UNSPECIFIED.into(),
        false => Ipv6Addr::UNSPECIFIED.into(),
    };
    let socket = UdpSocket::bind((any, 0)).await?;
    socket.connect(address).await?;
    Ok(socket)
}

/// Reads the files again for each connection, so that renewed certificates take effect.
fn read_tls(tls: &Tls) -> io::Result<outbound::Tls> {
    let read = |path: &str| {
        host_ops::file::read_regular(Path::new(path), FORWARDING_PEM_BYTES)
            .map_err(|error| io::Error::other(format!("cannot read `{path}`: {error}")))
    };
    let read_option = |path: &Option<String>| path.as_deref().map(read).transpose();
    let identity = read_option(&tls.certificate_file)?.zip(read_option(&tls.key_file)?);
    let identity = identity.map(|(chain, key)| Identity::from_pem(&chain, &key));
    let ca_file = || {
        let Some(path) = &tls.ca_file else {
            return Ok(Vec::new());
        };
        let pem = read(path)?;
        match String::from_utf8_lossy(&pem).contains("-----BEGIN CERTIFICATE-----") {
            true => Ok(pem),
            false => Err(io::Error::other(format!("`{path}` has no PEM certificate"))),
        }
    };
    let trust = match (tls.skips_verification, tls.trusts_only_ca_file) {
        (true, _) => Trust::Anyone,
        (false, true) => Trust::Only(ca_file()?),
        (false, false) => Trust::SystemAnd(ca_file()?),
    };
    let identity = identity.transpose()?;
    Ok(outbound::Tls { trust, identity })
}
