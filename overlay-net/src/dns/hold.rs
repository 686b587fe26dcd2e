//! Keeps the queries of containers while the engine restarts. Without a socket they are refused, and lookups fail at once.
//!
//! Port 53 is free in each namespace, because the engine's rules lead queries past it. These rules end with the engine. So a
//! socket there receives exactly the queries between two engines, whichever release the first one has.

use std::io;
use std::net::{Ipv4Addr, UdpSocket};
use std::path::Path;
use std::time::{Duration, Instant};

use crate::limits::{DNS_FORWARD, DNS_HELD, DNS_PROBE, DNS_QUESTION, DNS_RESUME};
use crate::link::netns::Namespaces;
use crate::nft::container::DNS_ADDRESS;

const SERVER: (Ipv4Addr, u16) = (DNS_ADDRESS, 53);
/// A query without a question. The engine answers it with an error.
const PROBE: [u8; 12] = [0; 12];

/// Calls `restart`, and then passes the queries that have arrived meanwhile to the new engine with this run directory.
/// Containers that use port 53 themselves are left out.
pub fn hold_dns_queries<T>(run_dir: &Path, restart: impl FnOnce() -> T) -> T {
    let namespaces = Namespaces::new(run_dir);
    let listen = || match ask(&PROBE, DNS_PROBE) {
        // The engine serves no names here.
        Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => None,
        _ => UdpSocket::bind(SERVER).ok(),
    };
    let ids = namespaces.list().into_iter();
    let held: Vec<_> = ids
        .filter_map(|id| Some((namespaces.within(&id, || Ok(listen())).ok()??, id)))
        .collect();
    let result = restart();
    let deadline = Instant::now() + DNS_RESUME;
    for (socket, id) in held {
        // The container may be gone. Otherwise it repeats a query that is lost here.
        let _ = namespaces.within(&id, || Ok(pass_on(&socket, deadline)));
    }
    result
}

fn pass_on(socket: &UdpSocket, deadline: Instant) -> io::Result<()> {
    while let Err(error) = ask(&PROBE, DNS_PROBE) {
        if Instant::now() > deadline {
            return Err(error);
        }
    }
    socket.set_nonblocking(true)?;
    let mut buffer = [0; DNS_QUESTION];
    // The threads inherit the namespace.
    std::thread::scope(|scope| {
        for _ in 0..DNS_HELD {
            let Ok((length, client)) = socket.recv_from(&mut buffer) else {
                break;
            };
            let query = buffer[..length].to_vec();
            scope.spawn(move || socket.send_to(&ask(&query, DNS_FORWARD)?, client));
        }
    });
    Ok(())
}

fn ask(query: &[u8], timeout: Duration) -> io::Result<Vec<u8>> {
    let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0))?;
    socket.connect(SERVER)?;
    socket.set_read_timeout(Some(timeout))?;
    socket.send(query)?;
    let mut answer = [0; DNS_QUESTION];
    socket
        .recv(&mut answer)
        .map(|length| answer[..length].to_vec())
}
