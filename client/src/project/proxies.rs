//! Passes the HTTP proxies of this host on to builds and containers.

use std::collections::BTreeMap;
use std::sync::Arc;

use cluster::StackSpec;

use crate::project::{docker_settings, variable};
use crate::source::{host_and_port, is_loopback_host};

/// Each variable, with its key under `proxies` in Docker's `config.json`.
const NAMES: [(&str, &str); 5] = [
    ("all_proxy", "allProxy"),
    ("ftp_proxy", "ftpProxy"),
    ("http_proxy", "httpProxy"),
    ("https_proxy", "httpsProxy"),
    ("no_proxy", "noProxy"),
];

type Variables = BTreeMap<String, String>;

/// Returns the proxies in Docker's settings and, with precedence, in the caller's environment.
pub(crate) fn for_builds(host_network: bool) -> impl Iterator<Item = (String, String)> {
    let mut all = of_docker_settings();
    all.extend(variables(|name, _| variable(name)));
    reachable(all, host_network)
}

/// Gives containers the proxies in Docker's settings, unless their service sets the variable. As in Docker Compose, these
/// are not part of a service's hash, so they replace no container.
pub(crate) fn add_to_services(spec: &mut StackSpec) {
    let proxies = of_docker_settings();
    for service in spec.services.values_mut().filter(|_| !proxies.is_empty()) {
        let compose = &mut Arc::make_mut(service).compose;
        let host_network = compose.network_mode.as_deref() == Some("host");
        for (name, value) in reachable(proxies.clone(), host_network) {
            compose.environment.entry(name).or_insert(Some(value));
        }
    }
}

fn of_docker_settings() -> Variables {
    let settings = docker_settings();
    let host = variable("DOCKER_HOST").unwrap_or_else(|| "unix:///var/run/docker.sock".to_owned());
    let all = &settings["proxies"];
    let proxies = all.get(&host).unwrap_or(&all["default"]);
    variables(|_, key| {
        let value = proxies[key].as_str().filter(|value| !value.is_empty());
        value.map(str::to_owned)
    })
}

/// Looks up each variable in both spellings, by its name and its key.
fn variables(value_of: impl Fn(&str, &str) -> Option<String>) -> Variables {
    let names = NAMES
        .into_iter()
        .flat_map(|(name, key)| [(name.to_owned(), key), (name.to_uppercase(), key)]);
    let found = names.filter_map(|(name, key)| value_of(&name, key).map(|value| (name, value)));
    found.collect()
}

/// Drops the proxies on a loopback address, which only processes in the host's network can reach.
fn reachable(all: Variables, host_network: bool) -> impl Iterator<Item = (String, String)> {
    all.into_iter().filter(move |(name, value)| {
        host_network || name.eq_ignore_ascii_case("no_proxy") || !is_loopback(value)
    })
}

fn is_loopback(url: &str) -> bool {
    let server = url
        .trim_end_matches('/')
        .rsplit(['/', '@'])
        .next()
        .unwrap_or(url);
    host_and_port(server).is_ok_and(|(host, _)| is_loopback_host(host))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_proxies_on_this_host_are_loopback() {
        for (url, expect) in [
            ("http://localhost:3128", true),
            ("localhost", true),
            ("http://user:secret@127.0.0.2:3128/", true),
            ("socks5://[::1]:1080", true),
            ("http://[::1]", true),
            ("http://localhost-proxy.corp:3128", false),
            ("http://127.proxy.corp", false),
            ("http://localhost@proxy.corp:3128", false),
            ("10.0.0.1:3128", false),
        ] {
            assert_eq!(is_loopback(url), expect, "{url}");
        }
    }
}
