//! Forwards queries for other names as the host's C library would: to one server after the other, with the settings of
//! `/etc/resolv.conf`. It asks from the engine's own namespace, unless it was created for another one.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::os::unix::fs::MetadataExt;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use hickory_proto::op::{Query, ResponseCode};
use hickory_proto::rr::rdata::CNAME;
use hickory_proto::rr::{Name, RData, Record, RecordType};
use resolv_conf::{Config, ScopedIp};

use super::upstream::{FAILURE, Reply, Upstream};
use crate::lan::Inside;
use crate::limits;

const RESOLV_CONF: &str = "/etc/resolv.conf";

#[derive(Default)]
pub(super) struct Forwarder {
    known: Mutex<Known>,
    inside: Option<Inside>,
}

#[derive(Default)]
struct Known {
    /// Identifies the content of `/etc/resolv.conf`.
    file: Option<(u64, i64, i64)>,
    /// By the servers that a service names.
    servers: BTreeMap<Vec<IpAddr>, Arc<Servers>>,
}

/// Servers in their order, with the host's settings.
pub(super) struct Servers {
    list: Vec<Upstream>,
    timeout: Duration,
    domains: Vec<String>,
}

impl std::fmt::Debug for Forwarder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Forwarder")
    }
}

impl Forwarder {
    /// Creates a forwarder that asks from the namespace of a container.
    pub(super) fn from_inside(inside: Inside) -> Self {
        Self {
            known: Mutex::default(),
            inside: Some(inside),
        }
    }

    /// Returns these servers, or those of the host if the list is empty.
    pub(super) fn servers(&self, named: &[IpAddr]) -> Arc<Servers> {
        let file = std::fs::metadata(RESOLV_CONF).ok();
        let file = file.map(|file| (file.ino(), file.ctime(), file.ctime_nsec()));
        let mut known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        if known.file != file || known.servers.len() >= limits::DNS_RESOLVERS {
            (known.file, known.servers) = (file, BTreeMap::new());
        }
        let servers = known.servers.entry(named.to_vec());
        servers
            .or_insert_with(|| Arc::new(Servers::new(named, self.inside.as_ref())))
            .clone()
    }
}

impl Servers {
    fn new(named: &[IpAddr], inside: Option<&Inside>) -> Self {
        let text = std::fs::read(RESOLV_CONF).unwrap_or_default();
        // The C library skips invalid lines, too.
        let (mut config, _) = Config::parse_with_errors(&text);
        config.glibc_normalize();
        let addresses = match named {
            [] => config.get_nameservers_or_local(),
            named => named.iter().copied().map(ScopedIp::from).collect(),
        };
        let list = addresses.into_iter().filter_map(|address| match address {
            ScopedIp::V4(ip) => Upstream::new(ip.into(), None, inside, &config),
            ScopedIp::V6(ip, interface) => Upstream::new(ip.into(), interface, inside, &config),
        });
        Self {
            list: list.collect(),
            timeout: Duration::from_secs(config.timeout.max(1).into()).min(limits::DNS_FORWARD),
            domains: config.get_last_search_or_domain().cloned().collect(),
        }
    }

    /// Returns the answer of the first server that neither fails nor refuses.
    pub(super) async fn ask(&self, name: &Name, kind: RecordType) -> Reply {
        let mut reply = FAILURE;
        for (index, server) in self.list.iter().enumerate() {
            // The container waits as long as the host, and the next server needs a part of that time.
            let is_last = index + 1 == self.list.len();
            let patience = if is_last {
                self.timeout
            } else {
                self.timeout * 4 / 5
            };
            reply = server.ask(name, kind, patience).await;
            if matches!(reply.0, ResponseCode::NoError | ResponseCode::NXDomain) {
                break;
            }
        }
        reply
    }

    /// Looks for a single word in these search domains, or in those of the host if the list is empty. With `ndots:0`, the C
    /// library of Alpine does not do this itself.
    pub(super) async fn search(&self, query: &Query, domains: &[String]) -> Reply {
        let domains = if domains.is_empty() {
            &self.domains
        } else {
            domains
        };
        let names = domains.iter().filter_map(|domain| {
            let domain = Name::from_ascii(domain)
                .ok()
                .filter(|name| !name.is_root())?;
            query.name().clone().append_domain(&domain).ok()
        });
        let mut code = ResponseCode::NXDomain;
        for name in names {
            match self.ask(&name, query.query_type()).await {
                (ResponseCode::NoError, mut records) if !records.is_empty() => {
                    // A service can get this name at any time, so the alias must not be cached.
                    let alias = RData::CNAME(CNAME(name));
                    records.insert(0, Record::from_rdata(query.name().clone(), 0, alias));
                    return (ResponseCode::NoError, records);
                }
                (ResponseCode::NXDomain, _) => {}
                (other, _) => code = other,
            }
        }
        (code, Vec::new())
    }
}
