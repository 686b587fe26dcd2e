//! Chooses the proxy for a URL by the rules of Go programs such as Docker.

use std::net::{IpAddr, SocketAddr};

use ipnet::IpNet;
use reqwest::Url;

/// The proxy settings of a process.
pub(crate) struct Proxies {
    http: Option<Url>,
    https: Option<Url>,
    /// The value of `NO_PROXY`, in lowercase.
    exceptions: String,
}

impl Proxies {
    pub(crate) fn from_env() -> Self {
        Self::from_variables(|name| std::env::var(name).ok())
    }

    fn from_variables(variable: impl Fn(&str) -> Option<String>) -> Self {
        let value = |name: &str| {
            let mut values = [variable(name), variable(&name.to_lowercase())].into_iter();
            values.find_map(|value| value.filter(|value| !value.is_empty()))
        };
        let proxy = |name| parse_proxy(&value(name).or_else(|| value("ALL_PROXY"))?);
        Self {
            http: proxy("HTTP_PROXY"),
            https: proxy("HTTPS_PROXY"),
            exceptions: value("NO_PROXY").unwrap_or_default().to_lowercase(),
        }
    }

    /// Returns `None` if the connection is direct.
    pub(crate) fn for_url(&self, url: &Url) -> Option<&Url> {
        let mut exceptions = self.exceptions.split(',').map(str::trim);
        if is_loopback(url) || exceptions.any(|entry| is_exempt(url, entry)) {
            return None;
        }
        match url.scheme() {
            "https" => self.https.as_ref(),
            _ => self.http.as_ref(),
        }
    }
}

fn parse_proxy(text: &str) -> Option<Url> {
    let url = match text.split_once("://") {
        None => format!("http://{text}"),
        // Go lets the proxy resolve the name, which a host behind it often cannot do.
        Some(("socks5", rest)) => format!("socks5h://{rest}"),
        Some(_) => text.to_owned(),
    };
    let url = Url::parse(&url).ok()?;
    let schemes = ["http", "https", "socks4", "socks4a", "socks5h"];
    schemes.contains(&url.scheme()).then_some(url)
}

/// Returns whether a URL names this machine.
#[must_use]
pub fn is_loopback(url: &Url) -> bool {
    url.host_str() == Some("localhost") || address(url).is_some_and(|ip| ip.is_loopback())
}

fn address(url: &Url) -> Option<IpAddr> {
    url.host_str()?.trim_matches(['[', ']']).parse().ok()
}

/// Returns whether one entry of `NO_PROXY` covers a URL.
fn is_exempt(url: &Url, entry: &str) -> bool {
    let port = url.port_or_known_default();
    if entry == "*" {
        return true;
    }
    if let Some(address) = address(url) {
        let with_port = port.map(|port| SocketAddr::new(address, port));
        return entry.trim_matches(['[', ']']).parse() == Ok(address)
            || entry.parse().is_ok_and(|net: IpNet| net.contains(&address))
            || entry.parse().is_ok_and(|both| Some(both) == with_port);
    }
    let domain = match entry.rsplit_once(':') {
        Some((domain, listed)) if listed.parse().ok() == port => domain,
        Some(_) => return false,
        None => entry,
    };
    let host = url.host_str().unwrap_or_default();
    let is_below = |domain: &str| {
        let rest = host.strip_suffix(domain).filter(|_| !domain.is_empty());
        rest.is_some_and(|rest| rest.ends_with('.'))
    };
    match domain.strip_prefix("*.") {
        Some(domain) => is_below(domain),
        // As in curl, but unlike in Go, an entry with a leading dot also covers the domain itself.
        None => {
            let domain = domain.trim_start_matches('.');
            host == domain || is_below(domain)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn proxy_of(url: &str, variables: &[(&str, &str)]) -> String {
        let proxies = Proxies::from_variables(|name| {
            let found = variables.iter().find(|(key, _)| *key == name);
            found.map(|(_, value)| (*value).to_owned())
        });
        let proxy = proxies.for_url(&url.parse().unwrap());
        proxy.map(Url::to_string).unwrap_or_default()
    }

    #[test]
    fn no_proxy_covers_domains_ports_addresses_and_subnets() {
        for (entries, host, is_direct) in [
            ("", "a.test", false),
            ("", "a.test.", false),
            ("", "localhost:5000", true),
            ("", "127.0.0.2", true),
            ("", "[::1]", true),
            ("*", "a.test", true),
            ("*", "10.0.0.1", true),
            ("b.test, A.Test", "a.test", true),
            ("corp.test", "hub.corp.test", true),
            ("corp.test", "othercorp.test", false),
            (".corp.test", "hub.corp.test", true),
            (".corp.test", "corp.test", true),
            ("*.corp.test", "a.hub.corp.test:5000", true),
            ("*.corp.test", "corp.test", false),
            ("*.corp.test", "corp.test.example", false),
            ("a.test:5000", "a.test:5000", true),
            ("a.test:5000", "a.test", false),
            ("a.test:443", "a.test", true),
            ("10.0.0.1", "10.0.0.1:5000", true),
            ("0.0.1", "10.0.0.1", false),
            ("10.0.0.1:5000", "10.0.0.1:5000", true),
            ("10.0.0.1:5000", "10.0.0.1", false),
            ("10.0.0.0/8", "10.2.3.4", true),
            ("10.0.0.0/8", "11.2.3.4", false),
            ("fd00::1", "[fd00::1]", true),
            ("[fd00::1]:443", "[fd00::1]", true),
            ("fd00::/8", "[fd00::1]", true),
        ] {
            let variables = [("HTTPS_PROXY", "proxy:1"), ("NO_PROXY", entries)];
            let proxy = proxy_of(&format!("https://{host}"), &variables);
            assert_eq!(proxy.is_empty(), is_direct, "{host} with `{entries}`");
        }
    }

    #[test]
    fn each_scheme_has_its_variables() {
        let https = |variables: &[_]| proxy_of("https://a.test", variables);
        assert_eq!(https(&[("HTTP_PROXY", "a:1")]), "");
        assert_eq!(https(&[("all_proxy", "a:1")]), "http://a:1/");
        let both = [("HTTPS_PROXY", "a:1"), ("https_proxy", "b:1")];
        assert_eq!(https(&both), "http://a:1/");
        let empty = [("HTTPS_PROXY", ""), ("https_proxy", "b:1")];
        assert_eq!(https(&empty), "http://b:1/");
        let socks = [("HTTPS_PROXY", "socks5://u:p@a:1")];
        assert_eq!(https(&socks), "socks5h://u:p@a:1");
        let http = proxy_of("http://a.test", &[("http_proxy", "https://a:1")]);
        assert_eq!(http, "https://a:1/");
    }
}
