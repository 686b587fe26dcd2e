//! Completes a container's TCP handshake only after the destination has accepted the connection.
//!
//! The kernel would answer a SYN at once. So a filter hides each SYN from the listener, and a raw socket reads it instead.
//! Once the relay has connected, it sends that SYN again with a mark that passes the filter. Otherwise it sends a reset.
//! nftables could hold the packet in a queue, but many kernels lack that feature.

use std::collections::HashMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::OwnedFd;
use std::sync::Arc;

use nix::sys::socket::{setsockopt, sockopt::Mark};
use rustix::net::{SocketType, sockopt};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{oneshot, watch};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::cable::{Outer, Way, attach_filter};
use super::tcp;
use crate::limits::{RELAY_BUFFER, RELAY_CONNECTIONS, RELAY_HANDSHAKE, RELAY_RETRY};
use crate::link::requests::octets;
use crate::link::watch::register;
use crate::udp::{self, Ends};

/// The mark of the relay's own packets. The kernel clears the marks of those that come through the cable.
const RELAYED: u32 = 1;

/// The lengths of a TCP header without options, and of IPv4 and TCP headers with all options.
const SHORTEST_HEADER: usize = 20;
const LONGEST_HEADERS: usize = 120;
/// The position of the flags in a TCP header.
const FLAGS: usize = 13;
const SYN: u8 = 0x02;
const RST: u8 = 0x04;
const ACK: u8 = 0x10;

/// The sockets that get the connections of containers, for one IP version.
pub(super) struct Gate {
    listener: TcpListener,
    raw: Arc<AsyncFd<OwnedFd>>,
    outer: Outer,
}

/// A connection that the listener has not accepted yet.
struct Attempt {
    /// The TCP header of the container's latest SYN.
    syn: watch::Sender<Vec<u8>>,
    accepted: oneshot::Sender<TcpStream>,
}

impl Gate {
    pub(super) fn new(listener: OwnedFd, outer: Outer) -> io::Result<Self> {
        attach_filter(&listener, &syn_filter(false, false))?;
        let listener = TcpListener::from_std(listener.into())?;
        let like = listener.local_addr()?.ip();
        let raw = outer.socket(like, SocketType::RAW)?;
        attach_filter(&raw, &syn_filter(like.is_ipv4(), true))?;
        setsockopt(&raw, Mark, &RELAYED)?;
        sockopt::set_socket_recv_buffer_size(&raw, RELAY_BUFFER)?;
        udp::report_destinations(&raw, like)?;
        Ok(Self {
            listener,
            raw: Arc::new(register(raw)?),
            outer,
        })
    }

    pub(super) async fn serve(self) {
        let (mut attempts, mut running) = (HashMap::<Ends, Attempt>::new(), JoinSet::new());
        let is_over = |attempt: &Attempt| attempt.syn.is_closed();
        loop {
            tokio::select! {
                // A repeated SYN that is read after its connection was accepted would open a second one.
                biased;
                Some(Ok(ends)) = running.join_next() => {
                    if attempts.get(&ends).is_some_and(is_over) {
                        attempts.remove(&ends);
                    }
                }
                Ok(received) = self.raw.async_io(Interest::READABLE, receive_syn) => {
                    let Some((ends, header)) = received else {
                        continue;
                    };
                    match attempts.get(&ends) {
                        Some(attempt) if !is_over(attempt) => drop(attempt.syn.send_replace(header)),
                        // The container will repeat its SYN.
                        _ if running.len() >= RELAY_CONNECTIONS => {}
                        _ => {
                            let (attempt, connection) = self.connect(ends, header);
                            attempts.insert(ends, attempt);
                            running.spawn(connection);
                        }
                    }
                }
                accepted = self.listener.accept() => {
                    let Ok((client, from)) = accepted else {
                        // Descriptors or memory have run out, and nothing reports their return.
                        sleep(RELAY_RETRY).await;
                        continue;
                    };
                    let attempt = client.local_addr().ok().and_then(|to| attempts.remove(&(from, to)));
                    let unclaimed = match attempt {
                        Some(attempt) => attempt.accepted.send(client).err(),
                        None => Some(client),
                    };
                    if let Some(client) = unclaimed {
                        let _ = client.set_zero_linger();
                    }
                }
            }
        }
    }

    /// Returns an attempt, and the task that answers its SYN and then carries the connection.
    fn connect(
        &self,
        ends: Ends,
        header: Vec<u8>,
    ) -> (Attempt, impl Future<Output = Ends> + use<>) {
        let (syn, mut latest_syn) = watch::channel(header);
        let (accepted, client) = oneshot::channel();
        let (raw, outer) = (self.raw.clone(), self.outer.clone());
        let (container, destination) = ends;
        let connection = async move {
            let Ok(server) = tcp::connect(&Way::Out, &outer, container, destination).await else {
                send(
                    &raw,
                    destination,
                    container,
                    reset_for(&latest_syn.borrow()),
                );
                return ends;
            };
            let handshake = async {
                loop {
                    let header = latest_syn.borrow_and_update().clone();
                    send(&raw, container, destination, header);
                    // The container repeats its SYN if the answer is lost.
                    if latest_syn.changed().await.is_err() {
                        return client.await;
                    }
                }
            };
            match timeout(RELAY_HANDSHAKE, handshake).await {
                Ok(Ok(client)) => tcp::carry(&client, &server).await,
                _ => drop(server.set_zero_linger()),
            }
            ends
        };
        (Attempt { syn, accepted }, connection)
    }
}

/// Returns a BPF program that keeps either only the SYNs of containers, or all other packets.
fn syn_filter(has_ipv4_header: bool, keeps_syns: bool) -> [libc::sock_filter; 8] {
    use libc::{
        BPF_ABS, BPF_ALU, BPF_AND, BPF_B, BPF_IMM, BPF_IND, BPF_JEQ, BPF_JMP, BPF_LD, BPF_LDX,
        BPF_MSH, BPF_RET, BPF_W,
    };
    let step = |code: u32, k: u32, skip_unless_equal: u8| libc::sock_filter {
        code: code as u16,
        jt: 0,
        jf: skip_unless_equal,
        k,
    };
    let verdict = |keeps: bool| step(BPF_RET, if keeps { u32::MAX } else { 0 }, 0);
    let mark = (libc::SKF_AD_OFF + libc::SKF_AD_MARK).cast_unsigned();
    let tcp_offset = match has_ipv4_header {
        true => BPF_B | BPF_MSH,
        false => BPF_IMM,
    };
    [
        step(BPF_LD | BPF_W | BPF_ABS, mark, 0),
        step(BPF_JMP | BPF_JEQ, 0, 5),
        step(BPF_LDX | tcp_offset, 0, 0),
        step(BPF_LD | BPF_B | BPF_IND, FLAGS as u32, 0),
        step(BPF_ALU | BPF_AND, (SYN | ACK).into(), 0),
        step(BPF_JMP | BPF_JEQ, SYN.into(), 1),
        verdict(keeps_syns),
        verdict(!keeps_syns),
    ]
}

/// Reads a packet, and returns its ends and its TCP header if it is a valid SYN.
fn receive_syn(raw: &OwnedFd) -> io::Result<Option<(Ends, Vec<u8>)>> {
    let mut packet = [0; LONGEST_HEADERS];
    match udp::receive(raw, &mut packet) {
        Ok((length, ends)) => Ok(parse_syn(&packet[..length], ends)),
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => Err(error),
        Err(_) => Ok(None),
    }
}

fn parse_syn(packet: &[u8], (mut from, to): Ends) -> Option<(Ends, Vec<u8>)> {
    // A raw socket gets the IP header only with IPv4.
    let segment = match from.ip() {
        IpAddr::V4(_) => packet.get(usize::from(packet.first()? & 0xf) * 4..)?,
        IpAddr::V6(_) => packet,
    };
    // A client sends the data of its SYN again after the handshake.
    let header = segment.get(..usize::from(segment.get(12)? >> 4) * 4)?;
    if header.len() < SHORTEST_HEADER || header[FLAGS] & (SYN | RST | ACK) != SYN {
        return None;
    }
    from.set_port(u16::from_be_bytes([header[0], header[1]]));
    Some(((from, to), header.to_vec()))
}

/// Returns the TCP header that refuses a SYN.
fn reset_for(syn: &[u8]) -> Vec<u8> {
    let sequence = u32::from_be_bytes([syn[4], syn[5], syn[6], syn[7]]);
    let mut header = vec![0; SHORTEST_HEADER];
    header[..2].copy_from_slice(&syn[2..4]);
    header[2..4].copy_from_slice(&syn[..2]);
    header[8..12].copy_from_slice(&sequence.wrapping_add(1).to_be_bytes());
    header[12] = (SHORTEST_HEADER as u8 / 4) << 4;
    header[FLAGS] = RST | ACK;
    header
}

/// Sends a TCP header. A received one needs a new checksum too, because virtual interfaces leave it unfinished.
fn send(raw: &AsyncFd<OwnedFd>, from: SocketAddr, to: SocketAddr, mut header: Vec<u8>) {
    header[16..18].fill(0);
    let covered = [&octets(from.ip())[..], &octets(to.ip()), &header].concat();
    let mut sum = libc::IPPROTO_TCP as u32 + header.len() as u32;
    for word in covered.as_chunks::<2>().0 {
        sum += u32::from(u16::from_be_bytes(*word));
    }
    while sum > 0xffff {
        sum = (sum & 0xffff) + (sum >> 16);
    }
    header[16..18].copy_from_slice(&(!(sum as u16)).to_be_bytes());
    // A raw socket takes no port. If the packet is lost, the container repeats its SYN.
    let _ = udp::send(raw.get_ref(), &header, (SocketAddr::new(to.ip(), 0), from));
}
