//! `demo resolve`, and a DNS client for the other tools.
//!
//! It sends its own queries, because a static C library resolves names differently
//! on different hosts, and because tests must see all addresses and the exact error.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use hickory_proto::op::{Message, MessageType, OpCode, Query, ResponseCode};
use hickory_proto::rr::{Name, RData, RecordType};
use tokio::net::UdpSocket;
use tokio::time::timeout;

use super::{Outcome, block_on, limits, required};
use crate::raw;

/// Prints the addresses of names and the names of addresses, one per line.
pub(super) fn run(args: &[String]) -> Outcome {
    required(args, 0, "a name")?;
    block_on(async {
        for name in args {
            for line in lookup(name).await? {
                raw::stdout(format!("{line}\n").as_bytes());
            }
        }
        Ok(0)
    })
}

async fn lookup(name: &str) -> Result<Vec<String>, String> {
    if let Ok(address) = name.parse::<IpAddr>() {
        let answers = query(&Name::from(address).to_ascii(), RecordType::PTR).await?;
        let names = answers.into_iter().filter_map(|answer| match answer {
            RData::PTR(name) => Some(name.to_ascii().trim_end_matches('.').to_owned()),
            _ => None,
        });
        return Ok(names.collect());
    }
    let mut found: Vec<String> = addresses(name)
        .await?
        .iter()
        .map(IpAddr::to_string)
        .collect();
    found.sort_unstable();
    Ok(found)
}

/// Returns the addresses of a name in the order of their source: `/etc/hosts`, A records, AAAA
/// records.
pub(super) async fn addresses(name: &str) -> Result<Vec<IpAddr>, String> {
    if let Ok(address) = name.parse() {
        return Ok(vec![address]);
    }
    let hosts = std::fs::read_to_string("/etc/hosts").unwrap_or_default();
    let mut found = in_hosts(&hosts, name);
    if found.is_empty() {
        for kind in [RecordType::A, RecordType::AAAA] {
            found.extend(query(name, kind).await?.iter().filter_map(RData::ip_addr));
        }
    }
    if found.is_empty() {
        Err(format!("{name}: no address"))
    } else {
        Ok(found)
    }
}

fn in_hosts(hosts: &str, name: &str) -> Vec<IpAddr> {
    let lines = hosts
        .lines()
        .map(|line| line.split('#').next().unwrap_or_default());
    lines
        .filter_map(|line| {
            let mut words = line.split_whitespace();
            let address = words.next()?.parse().ok()?;
            words
                .any(|word| word.eq_ignore_ascii_case(name))
                .then_some(address)
        })
        .collect()
}

/// Queries the servers of `/etc/resolv.conf` in turn.
async fn query(name: &str, kind: RecordType) -> Result<Vec<RData>, String> {
    let config = std::fs::read_to_string("/etc/resolv.conf").unwrap_or_default();
    let mut servers: Vec<IpAddr> = config
        .lines()
        .filter_map(|line| line.strip_prefix("nameserver")?.trim().parse().ok())
        .collect();
    if servers.is_empty() {
        servers.push(IpAddr::from([127, 0, 0, 11]));
    }
    let mut last = String::new();
    for _ in 0..limits::DNS_ATTEMPTS {
        for server in &servers {
            match timeout(limits::DNS_ANSWER, query_server(*server, name, kind)).await {
                Ok(Ok(reply)) => return decode(&reply).map_err(|error| format!("{name}: {error}")),
                Ok(Err(error)) => last = error.to_string(),
                Err(_) => last = format!("{server} does not answer"),
            }
        }
    }
    Err(format!("{name}: {last}"))
}

async fn query_server(server: IpAddr, name: &str, kind: RecordType) -> std::io::Result<Vec<u8>> {
    let any: IpAddr = if server.is_ipv4() {
        Ipv4Addr::UNSPECIFIED.into()
    } else {
        Ipv6Addr::UNSPECIFIED.into()
    };
    let socket = UdpSocket::bind(SocketAddr::new(any, 0)).await?;
    socket.connect(SocketAddr::new(server, 53)).await?;
    // The source port, which the kernel chose at random, is the ID of the query.
    let id = socket.local_addr()?.port();
    let mut message = Message::new(id, MessageType::Query, OpCode::Query);
    message.metadata.recursion_desired = true;
    message.add_query(Query::query(
        Name::from_ascii(name).map_err(std::io::Error::other)?,
        kind,
    ));
    socket
        .send(&message.to_vec().map_err(std::io::Error::other)?)
        .await?;
    let mut reply = vec![0; limits::DNS_MESSAGE];
    loop {
        let length = socket.recv(&mut reply).await?;
        if reply[..length].starts_with(&id.to_be_bytes()) {
            reply.truncate(length);
            return Ok(reply);
        }
    }
}

fn decode(reply: &[u8]) -> Result<Vec<RData>, String> {
    let reply = Message::from_vec(reply).map_err(|error| format!("invalid answer: {error}"))?;
    match reply.metadata.response_code {
        ResponseCode::NoError => Ok(reply
            .answers
            .into_iter()
            .map(|record| record.data)
            .collect()),
        ResponseCode::NXDomain => Err("NXDOMAIN: no such name".to_owned()),
        ResponseCode::ServFail => Err("SERVFAIL: the server failed".to_owned()),
        ResponseCode::Refused => Err("REFUSED: the server refuses the query".to_owned()),
        code => Err(format!("the server returned an error: {code}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_in_hosts_ignore_case_and_comments() {
        let hosts = "127.0.0.1 localhost # here\n::1 localhost\n10.0.0.9 db Cache\n";
        assert_eq!(in_hosts(hosts, "cache"), [IpAddr::from([10, 0, 0, 9])]);
        assert_eq!(in_hosts(hosts, "localhost").len(), 2);
        assert!(in_hosts(hosts, "here").is_empty());
    }
}
