//! Decides which headers pass the proxy, and tells the service about the client.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, Version, header};
use ipnet::IpNet;

const FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
const HOST: HeaderName = HeaderName::from_static("x-forwarded-host");
const PORT: HeaderName = HeaderName::from_static("x-forwarded-port");
const PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");
const REAL_IP: HeaderName = HeaderName::from_static("x-real-ip");
pub(crate) const METHOD: HeaderName = HeaderName::from_static("x-forwarded-method");
pub(crate) const PREFIX: HeaderName = HeaderName::from_static("x-forwarded-prefix");
pub(crate) const URI: HeaderName = HeaderName::from_static("x-forwarded-uri");
pub(crate) const USER: HeaderName = HeaderName::from_static("x-forwarded-user");

/// The prefixes of headers from which login services read the requested URL.
const TARGET_CLAIMS: [&str; 4] = ["forwarded", "x-forwarded-", "x-original-", "x-rewrite-"];

/// The claims that a trusted proxy may make. They describe the connection and the URL, but never a user: most load
/// balancers pass unknown headers on from any client. Even a trusted proxy may not notice another spelling.
const RELAYED_CLAIMS: [&str; 9] = [
    "forwarded",
    "x-forwarded-for",
    "x-forwarded-host",
    "x-forwarded-port",
    "x-forwarded-prefix",
    "x-forwarded-proto",
    "x-forwarded-scheme",
    "x-forwarded-ssl",
    "x-real-ip",
];
/// The protocols to which no connection may switch. They would carry further requests past the routes.
const REFUSED_UPGRADES: [&str; 4] = ["h2c", "h2", "http", "tls"];

/// The other end of a connection.
pub(crate) struct Peer {
    address: IpAddr,
    /// The address as a header value. All requests of the connection share it.
    text: HeaderValue,
    is_tls: bool,
}

impl Peer {
    pub(crate) fn new(address: IpAddr, is_tls: bool) -> Self {
        // A listener for both IP versions reports IPv4 addresses as IPv6.
        let address = address.to_canonical();
        Self {
            address,
            text: address_value(address),
            is_tls,
        }
    }
}

fn address_value(address: IpAddr) -> HeaderValue {
    HeaderValue::try_from(address.to_string()).expect("an address is printable")
}

/// The sender of a request, as seen through trusted proxies.
#[derive(Clone, Copy)]
pub(crate) struct Origin {
    pub(crate) address: IpAddr,
    pub(crate) is_https: bool,
    is_relayed: bool,
}

impl Origin {
    pub(crate) fn new(peer: &Peer, headers: &HeaderMap, trusted: &[IpNet]) -> Self {
        let is_trusted = |address: IpAddr| trusted.iter().any(|net| net.contains(&address));
        let mut origin = Self {
            address: peer.address,
            is_https: peer.is_tls,
            is_relayed: is_trusted(peer.address),
        };
        if origin.is_relayed {
            // Each proxy appends its peer. Everything before the last untrusted address is that client's own claim.
            let mut hops = list(headers, FOR).rev();
            while let Some(hop) = hops.next().filter(|_| is_trusted(origin.address)) {
                origin.address = parse_hop(hop);
            }
            if let Some(scheme) = list(headers, PROTO).next() {
                // Traefik describes a WebSocket with its own scheme.
                origin.is_https =
                    scheme.eq_ignore_ascii_case(b"https") || scheme.eq_ignore_ascii_case(b"wss");
            }
        }
        origin
    }

    pub(crate) fn scheme(self) -> &'static str {
        if self.is_https { "https" } else { "http" }
    }
}

/// Returns `0.0.0.0` for a hop that is not an address. The address of the proxy could be on an address list.
fn parse_hop(hop: &[u8]) -> IpAddr {
    let hop = str::from_utf8(hop).unwrap_or_default();
    let with_port = |_| hop.parse().map(|address: SocketAddr| address.ip());
    let address = hop.parse().or_else(with_port);
    address.map_or(Ipv4Addr::UNSPECIFIED.into(), |ip| ip.to_canonical())
}

/// Returns the items of all headers with a name.
pub(crate) fn list(
    headers: &HeaderMap,
    name: HeaderName,
) -> impl DoubleEndedIterator<Item = &[u8]> {
    let values = headers.get_all(name).into_iter();
    let items = values.flat_map(|value| value.as_bytes().split(|byte| *byte == b','));
    items.map(<[u8]>::trim_ascii)
}

pub(crate) fn has_item(headers: &HeaderMap, name: HeaderName, item: &str) -> bool {
    list(headers, name).any(|found| found.eq_ignore_ascii_case(item.as_bytes()))
}

pub(crate) fn is_hop_by_hop(name: &HeaderName) -> bool {
    matches!(
        name.as_str(),
        "connection"
            | "keep-alive"
            | "proxy-authenticate"
            | "proxy-authorization"
            | "proxy-connection"
            | "te"
            | "transfer-encoding"
            | "upgrade"
    )
}

/// Removes the headers that concern only one connection, and those that `is_unwanted` names.
fn remove(headers: &mut HeaderMap, is_unwanted: impl Fn(&HeaderName) -> bool) {
    let named = list(headers, header::CONNECTION).filter_map(|name| str::from_utf8(name).ok());
    // Most messages name only `keep-alive`, and have no such header.
    let named = named.filter(|name| headers.contains_key(*name));
    for name in Vec::from_iter(named.map(str::to_owned)) {
        headers.remove(name);
    }
    headers.remove(header::CONNECTION);
    let is_removed = |name: &&HeaderName| is_hop_by_hop(name) || is_unwanted(name);
    for name in Vec::from_iter(headers.keys().filter(is_removed).cloned()) {
        headers.remove(name);
    }
}

/// Returns whether two names are the same to a service that turns headers into variables, as CGI and PHP do.
fn is_alike(name: &[u8], other: &[u8]) -> bool {
    let is_separator = |byte: &u8| !byte.is_ascii_alphanumeric();
    let is_same = |(a, b)| a == b || (is_separator(a) && is_separator(b));
    name.len() == other.len() && name.iter().zip(other).all(is_same)
}

/// Returns whether a header makes a claim that its sender may not make.
fn is_forged(name: &HeaderName, origin: Origin, login_headers: &[HeaderName]) -> bool {
    let is_allowed = origin.is_relayed && RELAYED_CLAIMS.contains(&name.as_str());
    let name: &[u8] = name.as_ref();
    let start = name.get(..12).unwrap_or_default();
    let is_claim =
        is_alike(start, b"x-forwarded-") || is_alike(name, b"x-real-ip") || name == b"forwarded";
    (is_claim && !is_allowed)
        || login_headers.iter().any(|own| is_alike(name, own.as_ref()))
        // CGI turns this header into `HTTP_PROXY`.
        || name == b"proxy"
}

/// Returns the protocols to which a request asks to switch, if it may.
pub(crate) fn wanted_upgrade(request: &Parts) -> Option<HeaderValue> {
    upgrade(&request.headers).filter(|_| request.version == Version::HTTP_11)
}

/// Returns the protocols of a request or a response that switches, unless one of them is refused.
pub(crate) fn upgrade(headers: &HeaderMap) -> Option<HeaderValue> {
    let protocols = headers.get(header::UPGRADE)?;
    let is_refused = |protocol: &[u8]| {
        let name = protocol
            .split(|byte| *byte == b'/')
            .next()
            .unwrap_or_default();
        let mut refused = REFUSED_UPGRADES.iter();
        refused.any(|refused| name.trim_ascii().eq_ignore_ascii_case(refused.as_bytes()))
    };
    let is_allowed = has_item(headers, header::CONNECTION, "upgrade")
        && !list(headers, header::UPGRADE).any(is_refused);
    is_allowed.then(|| protocols.clone())
}

pub(crate) fn set_upgrade(headers: &mut HeaderMap, protocols: HeaderValue) {
    headers.insert(header::CONNECTION, HeaderValue::from_static("upgrade"));
    headers.insert(header::UPGRADE, protocols);
}

/// Removes the headers of a request that must not reach a service.
pub(crate) fn clean_request(headers: &mut HeaderMap, origin: Origin, login_headers: &[HeaderName]) {
    let takes_trailers = has_item(headers, header::TE, "trailers");
    // hyper answers `Expect` itself, once the body is read.
    remove(headers, |name| {
        name == header::EXPECT || is_forged(name, origin, login_headers)
    });
    if takes_trailers {
        headers.insert(header::TE, HeaderValue::from_static("trailers"));
    }
    // HTTP/2 splits this header, and HTTP/1.1 allows only one.
    if headers.get_all(header::COOKIE).iter().nth(1).is_some() {
        let joined = join(headers.get_all(header::COOKIE), "; ");
        headers.insert(header::COOKIE, joined);
    }
}

pub(crate) fn clean_response(headers: &mut HeaderMap) {
    // The encoding has decided where the body ends, so a length beside it is wrong.
    let is_encoded = headers.contains_key(header::TRANSFER_ENCODING);
    remove(headers, |name| is_encoded && name == header::CONTENT_LENGTH);
}

/// Describes the client in a cleaned request. The descriptions from a trusted proxy stay.
pub(crate) fn describe_client(
    headers: &mut HeaderMap,
    peer: &Peer,
    origin: Origin,
    (host, port): (HeaderValue, Option<u16>),
) {
    let hops = match origin.is_relayed {
        true => join(headers.get_all(FOR).iter().chain([&peer.text]), ", "),
        false => peer.text.clone(),
    };
    let address = match origin.address == peer.address {
        true => peer.text.clone(),
        false => address_value(origin.address),
    };
    let port = match port {
        Some(port) => port.into(),
        None => HeaderValue::from_static(if origin.is_https { "443" } else { "80" }),
    };
    let scheme = HeaderValue::from_static(origin.scheme());
    headers.insert(FOR, hops);
    headers.insert(REAL_IP, address);
    headers.insert(PROTO, scheme);
    headers.entry(PORT).or_insert(port);
    headers.entry(HOST).or_insert_with(|| host.clone());
    headers.insert(header::HOST, host);
}

/// Makes the headers of a described request name only the host that selected its route.
///
/// A login service picks its access rule by these headers. A trusted load balancer may have passed them on from the
/// client, who could otherwise get a protected route checked against the rule of a public one.
pub(crate) fn describe_target(headers: &mut HeaderMap, scheme: &'static str) -> Option<()> {
    let (name, port) = crate::host::parse(headers.get(header::HOST)?.to_str().ok()?)?;
    let host = match port {
        Some(port) => format!("{name}:{port}"),
        None => name.to_string(),
    };
    let host = HeaderValue::try_from(host).ok()?;
    remove(headers, |name| {
        let has_prefix = |prefix: &&str| {
            let start = name.as_str().get(..prefix.len()).unwrap_or_default();
            is_alike(start.as_bytes(), prefix.as_bytes())
        };
        *name != FOR && TARGET_CLAIMS.iter().any(has_prefix)
    });
    let default_port = if scheme == "https" { 443 } else { 80 };
    headers.insert(PORT, port.unwrap_or(default_port).into());
    headers.insert(PROTO, HeaderValue::from_static(scheme));
    headers.insert(HOST, host.clone());
    headers.insert(header::HOST, host);
    Some(())
}

fn join<'a>(values: impl IntoIterator<Item = &'a HeaderValue>, separator: &str) -> HeaderValue {
    let values = Vec::from_iter(values.into_iter().map(HeaderValue::as_bytes));
    HeaderValue::try_from(values.join(separator.as_bytes())).expect("the parts are valid")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> HeaderMap {
        let fields = text.split('|').filter_map(|field| field.split_once(": "));
        HeaderMap::from_iter(fields.map(|(k, v)| (k.parse().unwrap(), v.parse().unwrap())))
    }

    fn origin(peer: &str, headers: &HeaderMap) -> Origin {
        let peer = Peer::new(peer.parse().unwrap(), false);
        Origin::new(&peer, headers, &["10.0.0.0/8".parse().unwrap()])
    }

    #[test]
    fn the_client_is_the_last_untrusted_hop() {
        for (peer, hops, expect) in [
            ("192.0.2.1", "10.0.0.2", "192.0.2.1"),
            ("::ffff:10.0.0.1", "192.0.2.1", "192.0.2.1"),
            ("10.0.0.1", "10.9.9.9, 192.0.2.1, 10.0.0.2", "192.0.2.1"),
            ("10.0.0.1", "a|x-forwarded-for: 192.0.2.1", "192.0.2.1"),
            ("10.0.0.1", "[2001:db8::1]:5", "2001:db8::1"),
            ("10.0.0.1", "10.0.0.2", "10.0.0.2"),
            ("10.0.0.1", "10.0.0.2, unknown", "0.0.0.0"),
        ] {
            let found = origin(peer, &parse(&format!("x-forwarded-for: {hops}"))).address;
            assert_eq!(found.to_string(), expect, "{hops}");
        }
    }

    #[test]
    fn requests_lose_forged_and_hop_by_hop_headers() {
        let (client, proxy) = ("192.0.2.1", "10.0.0.1");
        let claims = "x-forwarded-prefix: a|forwarded: a|x-real-ip: a";
        let variants = "x_forwarded_for: a|x-forwarded-client_cert: a|x.real.ip: a";
        let logins = "remote-user: a|remote_user: a|remote.user: a";
        for (peer, sent, expect) in [
            (client, claims, ""),
            (proxy, claims, claims),
            (client, variants, ""),
            (proxy, variants, ""),
            (proxy, logins, ""),
            (
                proxy,
                "x-forwarded-user: a|x-forwarded-email: a|x-forwarded-client-cert: a",
                "",
            ),
            (client, "remote-users: a|a_b: c", "remote-users: a|a_b: c"),
            (client, "connection: a|connection: b, C|a: 1|c: 1", ""),
            (client, "upgrade: h2c|keep-alive: 1|proxy: a", ""),
            (client, "te: gzip, trailers", "te: trailers"),
            (client, "cookie: a=1|cookie: b=2", "cookie: a=1; b=2"),
        ] {
            let mut headers = parse(sent);
            let origin = origin(peer, &headers);
            clean_request(&mut headers, origin, &["remote-user".parse().unwrap()]);
            assert_eq!(headers, parse(expect), "{sent}");
        }
    }

    #[test]
    fn an_encoded_response_loses_its_length() {
        let mut headers = parse("transfer-encoding: chunked|content-length: 1|a: b");
        clean_response(&mut headers);
        assert_eq!(headers, parse("a: b"));
    }
}
