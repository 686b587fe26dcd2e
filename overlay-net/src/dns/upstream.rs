//! One DNS server outside the engine, with a cache of its answers.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use hickory_proto::op::ResponseCode;
use hickory_proto::rr::{Name, Record, RecordType};
use hickory_resolver::Resolver;
use hickory_resolver::config::{NameServerConfig, ResolveHosts, ResolverConfig};
use hickory_resolver::net::runtime::iocompat::AsyncIoTokioAsStd;
use hickory_resolver::net::runtime::{DnsUdpSocket, RuntimeProvider, TokioRuntimeProvider};
use hickory_resolver::net::{DnsError, NetError};
use tokio::net::UdpSocket;

use crate::lan::Inside;
use crate::limits;

/// Records, and whether the name exists.
pub(super) type Reply = (ResponseCode, Vec<Record>);

pub(super) const FAILURE: Reply = (ResponseCode::ServFail, Vec::new());

pub(super) struct Upstream {
    resolver: Resolver<Sockets>,
}

impl Upstream {
    /// `interface` is the name or number of the link that has the server, for link-local addresses.
    pub(super) fn new(
        ip: IpAddr,
        interface: Option<String>,
        inside: Option<&Inside>,
        config: &resolv_conf::Config,
    ) -> Option<Self> {
        let server = match config.use_vc {
            true => NameServerConfig::tcp(ip),
            false => NameServerConfig::udp_and_tcp(ip),
        };
        let servers = ResolverConfig::from_parts(None, Vec::new(), vec![server]);
        let sockets = Sockets {
            tokio: TokioRuntimeProvider::default(),
            interface,
            inside: inside.cloned(),
        };
        let mut builder = Resolver::builder_with_config(servers, sockets);
        let options = builder.options_mut();
        options.timeout = limits::DNS_FORWARD;
        options.attempts = 0;
        options.cache_size = limits::DNS_CACHE;
        options.use_hosts_file = ResolveHosts::Never;
        // The answer must contain the whole chain of aliases.
        options.preserve_intermediates = true;
        let resolver = builder.build().ok()?;
        Some(Self { resolver })
    }

    pub(super) async fn ask(&self, name: &Name, kind: RecordType, patience: Duration) -> Reply {
        match tokio::time::timeout(patience, self.resolver.lookup(name.clone(), kind)).await {
            Ok(Ok(lookup)) => (ResponseCode::NoError, lookup.answers().to_vec()),
            Ok(Err(NetError::Dns(DnsError::NoRecordsFound(none)))) => {
                (none.response_code, Vec::new())
            }
            Ok(Err(NetError::Dns(DnsError::ResponseCode(code)))) => (code, Vec::new()),
            Ok(Err(_)) | Err(_) => FAILURE,
        }
    }
}

/// Opens sockets on the server's link. The addresses of the resolver library cannot name one.
#[derive(Clone)]
struct Sockets {
    tokio: TokioRuntimeProvider,
    interface: Option<String>,
    /// The namespace to ask from, instead of that of the engine.
    inside: Option<Inside>,
}

type Opening<T> = Pin<Box<dyn Send + Future<Output = io::Result<T>>>>;

impl Sockets {
    fn link(&self) -> Option<u32> {
        let name = self.interface.as_ref()?;
        name.parse().ok().or_else(|| {
            let socket = std::os::unix::net::UnixDatagram::unbound().ok()?;
            rustix::net::netdevice::name_to_index(socket, name).ok()
        })
    }
}

impl RuntimeProvider for Sockets {
    type Handle = <TokioRuntimeProvider as RuntimeProvider>::Handle;
    type Timer = <TokioRuntimeProvider as RuntimeProvider>::Timer;
    type Tcp = <TokioRuntimeProvider as RuntimeProvider>::Tcp;
    type Udp = Connected;

    fn create_handle(&self) -> Self::Handle {
        self.tokio.create_handle()
    }

    fn connect_tcp(
        &self,
        server: SocketAddr,
        own: Option<SocketAddr>,
        wait: Option<Duration>,
    ) -> Opening<Self::Tcp> {
        if let Some(inside) = self.inside.clone() {
            return Box::pin(async move { inside.connect(server).await.map(AsyncIoTokioAsStd) });
        }
        self.tokio
            .connect_tcp(on_link(server, self.link()), own, wait)
    }

    fn bind_udp(&self, own: SocketAddr, server: SocketAddr) -> Opening<Connected> {
        let server = on_link(server, self.link());
        let inside = self.inside.clone();
        Box::pin(async move {
            let socket = match inside {
                Some(inside) => inside.bind_udp(own)?,
                None => UdpSocket::bind(own).await?,
            };
            // This also binds the socket to the link.
            socket.connect(server).await?;
            Ok(Connected(socket))
        })
    }
}

/// A socket that reports a closed port at once. Those of the resolver library wait for their time limit.
struct Connected(UdpSocket);

#[async_trait::async_trait]
impl DnsUdpSocket for Connected {
    type Time = <UdpSocket as DnsUdpSocket>::Time;

    fn poll_recv_from(
        &self,
        context: &mut Context<'_>,
        bytes: &mut [u8],
    ) -> Poll<io::Result<(usize, SocketAddr)>> {
        DnsUdpSocket::poll_recv_from(&self.0, context, bytes)
    }

    async fn recv_from(&self, bytes: &mut [u8]) -> io::Result<(usize, SocketAddr)> {
        self.0.recv_from(bytes).await
    }

    fn poll_send_to(
        &self,
        context: &mut Context<'_>,
        bytes: &[u8],
        _: SocketAddr,
    ) -> Poll<io::Result<usize>> {
        self.0.poll_send(context, bytes)
    }
}

fn on_link(mut server: SocketAddr, link: Option<u32>) -> SocketAddr {
    if let (SocketAddr::V6(server), Some(link)) = (&mut server, link) {
        server.set_scope_id(link);
    }
    server
}
