//! Passes the proxies of this host on to the steps of a build.

use crate::project::variable;

const NAMES: [&str; 5] = [
    "all_proxy",
    "ftp_proxy",
    "http_proxy",
    "https_proxy",
    "no_proxy",
];

/// Returns the caller's proxy variables. Only steps in the host's network can reach a proxy on a loopback address.
pub(super) fn of_host(host_network: bool) -> impl Iterator<Item = (String, String)> {
    let names = NAMES
        .into_iter()
        .flat_map(|name| [name.to_owned(), name.to_uppercase()]);
    let all = names.filter_map(|name| variable(&name).map(|value| (name, value)));
    all.filter(move |(name, value)| {
        host_network || name.eq_ignore_ascii_case("no_proxy") || !is_loopback(value)
    })
}

fn is_loopback(url: &str) -> bool {
    let host = url
        .trim_end_matches('/')
        .rsplit(['/', '@'])
        .next()
        .unwrap_or(url);
    ["127.", "localhost", "[::1]"]
        .iter()
        .any(|start| host.starts_with(start))
}
