//! Decides which hosts may use plain HTTP or an unverified certificate: those under `insecure-registries` in Docker's
//! `daemon.json`.
//!
//! As in Docker, a name matches only with the same port, and a subnet matches every port of every host with an address in it.

use std::net::SocketAddr;
use std::path::Path;

use ipnet::IpNet;
use reqwest::Url;
use serde_json::Value;

use super::daemon;
use crate::Credentials;
use crate::reference::check_registry;

const KEY: &str = "insecure-registries";

/// Returns the valid entries of `insecure-registries` in a file. Only the subnets contain a `/`. Blocking.
#[must_use]
pub fn insecure_registries(docker_daemon: &Path) -> Vec<String> {
    let list = InsecureRegistries::read(docker_daemon);
    let subnets = list.subnets.iter().map(IpNet::to_string);
    list.names.into_iter().chain(subnets).collect()
}

/// The content of the setting.
#[derive(Default)]
pub(super) struct InsecureRegistries {
    /// `HOST` or `HOST:PORT`.
    names: Vec<String>,
    subnets: Vec<IpNet>,
    /// One message for each entry that is ignored.
    pub(super) warnings: Vec<String>,
    /// Why the whole file is ignored.
    file_error: Option<String>,
    /// The file and the node, for messages. `None` if the caller has no such file.
    location: Option<String>,
}

/// The reason why a host counts as insecure.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Listed {
    ByName,
    /// The host's addresses in the listed subnets. Its other addresses must not be used.
    BySubnet {
        addresses: Vec<SocketAddr>,
    },
}

impl InsecureRegistries {
    /// Reads the setting. Blocking.
    pub(super) fn of(credentials: &Credentials) -> InsecureRegistries {
        let Some(path) = &credentials.docker_daemon else {
            return InsecureRegistries::default();
        };
        let mut list = InsecureRegistries::read(path);
        let node = credentials.node_name.as_ref();
        let node = node.map_or_else(String::new, |name| format!(" on node `{name}`"));
        list.location = Some(format!("`{}`{node}", path.display()));
        list
    }

    fn read(path: &Path) -> InsecureRegistries {
        let mut list = InsecureRegistries::default();
        let file = path.display();
        match daemon::setting(path, KEY) {
            Ok(Value::Null) => {}
            Ok(Value::Array(entries)) => {
                for entry in entries {
                    let text = entry.as_str();
                    if text.and_then(|text| list.add(text)).is_none() {
                        let text = text.map_or_else(|| entry.to_string(), str::to_owned);
                        // A password must not reach a log.
                        let shown = text.rsplit('@').next().unwrap_or_default();
                        list.warnings.push(format!(
                            "ignoring `{shown}` under `{KEY}` in `{file}`: an entry must be `HOST`, `HOST:PORT` or a subnet such as `10.0.0.0/8`"
                        ));
                    }
                }
            }
            Ok(_) => {
                let warning = format!("ignoring `{KEY}` in `{file}`: it must be a list");
                list.warnings.push(warning);
            }
            Err(error) => list.file_error = Some(format!("cannot read `{file}`: {error}")),
        }
        list
    }

    /// Adds an entry. Returns `None` if it is invalid.
    fn add(&mut self, entry: &str) -> Option<()> {
        // Docker ignores these two schemes.
        let entry = match entry.split_once("://") {
            Some((scheme, rest)) if matches!(&*scheme.to_lowercase(), "http" | "https") => rest,
            _ => entry,
        };
        if entry.contains('/') {
            self.subnets.push(entry.parse::<IpNet>().ok()?.trunc());
        } else {
            check_registry(entry).ok()?;
            Url::parse(&format!("https://{entry}")).ok()?;
            self.names.push(entry.to_owned());
        }
        Some(())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.names.is_empty() && self.subnets.is_empty()
    }

    /// Returns whether the host of a URL is listed. Blocking, because it resolves the host's name if there are subnets.
    pub(super) fn find(&self, url: &Url) -> Option<Listed> {
        let is_same_origin = |name: &String| {
            let listed = Url::parse(&format!("{}://{name}", url.scheme()));
            listed.is_ok_and(|listed| listed.origin() == url.origin())
        };
        if self.names.iter().any(is_same_origin) {
            return Some(Listed::ByName);
        }
        if self.subnets.is_empty() {
            return None;
        }
        let mut addresses = match url.host_str()? {
            "localhost" => outbound::localhost(url.port_or_known_default()?).to_vec(),
            _ => url.socket_addrs(|| None).ok()?,
        };
        addresses.retain(|address| {
            let mut subnets = self.subnets.iter();
            subnets.any(|subnet| subnet.contains(&address.ip().to_canonical()))
        });
        (!addresses.is_empty()).then_some(Listed::BySubnet { addresses })
    }

    /// Returns the end of an error message, which says how to list these hosts, and what is wrong with the current list.
    pub(super) fn advice(&self, hosts: &[&str]) -> String {
        let Some(location) = &self.location else {
            return String::new();
        };
        let hosts = hosts.join("` and `");
        let mut text = format!(
            "; to allow plain HTTP or an untrusted certificate, add `{hosts}` to `{KEY}` in {location}"
        );
        for problem in self.file_error.iter().chain(&self.warnings) {
            text.push_str(&format!("; {problem}"));
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn file_with(setting: Value) -> tempfile::NamedTempFile {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, json!({KEY: setting}).to_string()).unwrap();
        file
    }

    #[test]
    fn names_match_with_their_port_and_subnets_with_any_port() {
        for (entry, url, is_listed) in [
            ("a.test", "https://a.test/v2/", true),
            ("A.test", "http://a.test/v2/", true),
            ("a.test", "https://a.test:5000", false),
            ("a.test", "https://b.a.test", false),
            ("a.test:5000", "http://a.test:5000", true),
            ("a.test:5000", "http://a.test", false),
            ("a.test:80", "http://a.test", true),
            ("HTTP://a.test:5000", "https://a.test:5000", true),
            ("[fd00:0::1]:5000", "http://[fd00::1]:5000", true),
            ("10.1.2.3/16", "http://10.1.255.1:5000", true),
            ("10.1.0.0/16", "http://10.2.0.1", false),
            ("10.1.0.1/32", "http://[::ffff:10.1.0.1]", true),
            ("0.0.0.0/0", "http://192.0.2.1", true),
            ("0.0.0.0/0", "http://[fd00::1]", false),
            ("fd00::/64", "https://[fd00::1]:5000", true),
            ("fd00::/64", "https://[fd00:0:0:1::1]", false),
        ] {
            let list = InsecureRegistries::read(file_with(json!([entry])).path());
            assert!(list.warnings.is_empty(), "{entry}");
            let found = list.find(&url.parse().unwrap());
            assert_eq!(found.is_some(), is_listed, "{entry} {url}");
        }
    }

    #[test]
    fn a_subnet_allows_only_the_addresses_of_a_host_that_it_contains() {
        let list = InsecureRegistries::read(file_with(json!(["127.0.0.0/8"])).path());
        let addresses = vec!["127.0.0.1:5000".parse().unwrap()];
        let found = list.find(&"http://localhost:5000".parse().unwrap());
        assert_eq!(found, Some(Listed::BySubnet { addresses }));
    }

    #[test]
    fn an_invalid_entry_causes_a_warning_and_leaves_the_others_valid() {
        for entry in [
            json!(""),
            json!("*.test"),
            json!("a.test:port"),
            json!("a.test/path"),
            json!("ftp://a.test"),
            json!("10.0.0.0/33"),
            json!("me:secret@a.test"),
            json!(5000),
        ] {
            let file = file_with(json!([entry, "10.1.2.3/8", "http://z.test"]));
            assert_eq!(insecure_registries(file.path()), ["z.test", "10.0.0.0/8"]);
            let warnings = InsecureRegistries::read(file.path()).warnings.concat();
            assert!(warnings.contains("an entry must be"), "{entry}");
            assert!(!warnings.contains("secret"), "{warnings}");
        }
    }

    #[test]
    fn the_advice_says_why_the_setting_is_ignored() {
        let file = file_with(json!("a.test"));
        let credentials = Credentials {
            docker_daemon: Some(file.path().to_owned()),
            ..Credentials::default()
        };
        let advice = || InsecureRegistries::of(&credentials).advice(&["a.test"]);
        assert!(advice().contains("it must be a list"), "{}", advice());
        std::fs::write(&file, "{").unwrap();
        assert!(advice().contains("cannot read"), "{}", advice());
    }
}
