//! The network between orc and the servers outside: a relay that can fail, and an HTTP proxy.

use std::collections::BTreeSet;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{Ipv4Addr, Shutdown, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use crate::support::Machine;

/// The address of the servers. The relay uses the same ports at other addresses.
pub(super) const SERVERS: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 9);
pub(super) const RELAY: &str = "127.0.0.2";
pub(super) const PROXY: &str = "127.0.0.1:3128";

/// A TLS client needs fewer bytes to finish its handshake, and more to send a request.
const HANDSHAKE_END_BYTES: u64 = 90;

#[derive(Clone, Copy, Default)]
pub(super) enum Mode {
    #[default]
    Working,
    ResetsHalfway,
    Silent,
}

#[derive(Default)]
struct State {
    mode: Mode,
    clients: Vec<TcpStream>,
    tunneled_ports: BTreeSet<u16>,
}

/// Its threads stop with the test process.
#[derive(Clone, Default)]
pub(super) struct Front(Arc<Mutex<State>>);

impl Front {
    pub(super) fn start(machine: &Machine, ports: impl Iterator<Item = u16>) -> Self {
        let front = Self::default();
        for port in ports {
            front.serve(machine, &format!("{RELAY}:{port}"), Self::relay);
        }
        front.serve(machine, PROXY, Self::tunnel);
        front
    }

    /// Changes what new connections experience, and closes the open ones.
    pub(super) fn set(&self, mode: Mode) {
        let mut state = self.state();
        state.mode = mode;
        for client in state.clients.drain(..) {
            let _ = client.shutdown(Shutdown::Both);
        }
    }

    pub(super) fn tunneled_ports(&self) -> BTreeSet<u16> {
        self.state().tunneled_ports.clone()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("no panic")
    }

    fn serve(
        &self,
        machine: &Machine,
        address: &str,
        handle: fn(&Self, &TcpStream) -> io::Result<()>,
    ) {
        let (listener, front) = (machine.listen(address), self.clone());
        let accept = move || {
            for client in listener.incoming().flatten() {
                let front = front.clone();
                std::thread::spawn(move || drop(handle(&front, &client)));
            }
        };
        // Threads inherit the network namespace.
        machine.in_network(|| drop(std::thread::spawn(accept)));
    }

    fn relay(&self, client: &TcpStream) -> io::Result<()> {
        let port = client.local_addr()?.port();
        let mode = self.state().mode;
        if let Mode::ResetsHalfway = mode {
            let mut hello = [0; 4096];
            let limit = client.peek(&mut hello)? as u64 + HANDSHAKE_END_BYTES;
            rustix::net::sockopt::set_socket_linger(client, Some(Duration::ZERO))?;
            return pass_on(client, port, limit);
        }
        self.state().clients.push(client.try_clone()?);
        match mode {
            Mode::Silent => Ok(()),
            _ => pass_on(client, port, u64::MAX),
        }
    }

    fn tunnel(&self, mut client: &TcpStream) -> io::Result<()> {
        let lines = BufReader::new(client).lines().map_while(Result::ok);
        let head = Vec::from_iter(lines.take_while(|line| !line.is_empty())).join(" ");
        let port = head
            .strip_prefix("CONNECT far.test:")
            .and_then(|rest| rest.split(' ').next()?.parse().ok());
        let port = port.ok_or(io::ErrorKind::InvalidData)?;
        self.state().tunneled_ports.insert(port);
        client.write_all(b"HTTP/1.1 200 OK\r\n\r\n")?;
        pass_on(client, port, u64::MAX)
    }
}

/// Connects a client to a server until it has sent `limit` bytes.
fn pass_on(client: &TcpStream, port: u16, limit: u64) -> io::Result<()> {
    let server = TcpStream::connect((SERVERS, port))?;
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let _ = io::copy(&mut &server, &mut &*client);
            if limit == u64::MAX {
                let _ = client.shutdown(Shutdown::Write);
            }
        });
        let _ = io::copy(&mut client.take(limit), &mut &server);
        server.shutdown(Shutdown::Both)
    })
}
