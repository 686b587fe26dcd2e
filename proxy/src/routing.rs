//! Compiles a table for lookups. Only changed routes and certificates are parsed.

use std::borrow::Cow;
use std::collections::HashMap;
use std::sync::Arc;

use http::HeaderName;
use rustls::sign::CertifiedKey;
use serde::{Deserialize, Serialize};

use crate::host::HostMap;
use crate::rate_limit::Buckets;
use crate::rule::Rule;
use crate::{Table, tls};

/// An entry of a table that the proxy cannot use.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Problem {
    /// The route serves no request.
    Route { id: String, reason: String },
    /// The name keeps its previous certificate, if this process has had one.
    Certificate { name: String, reason: String },
}

/// A compiled table.
#[derive(Default)]
pub(crate) struct Routing {
    pub(crate) table: Arc<Table>,
    /// One rule for each route, in the order of their ids.
    pub(crate) rules: Vec<Arc<Rule>>,
    hosts: HostMap<Host>,
    pub(crate) keys: HostMap<Option<Arc<CertifiedKey>>>,
    pub(crate) problems: Vec<Problem>,
    parsed: HashMap<String, Parsed>,
    /// All tables share these, so that a change of a route gives no client new requests.
    pub(crate) buckets: Arc<Buckets>,
}

/// The routes of a host name.
#[derive(Default)]
struct Host {
    /// Indexes into [`Routing::rules`], with the longest prefix first.
    rules: Vec<usize>,
    /// The headers of all logins of the host. A service behind an open and a restricted route cannot tell which one a request took.
    login_headers: Vec<HeaderName>,
}

/// The result of parsing a certificate.
#[derive(Clone, Default)]
struct Parsed {
    /// The last usable certificate of the name.
    key: Option<Arc<CertifiedKey>>,
    error: Option<String>,
}

#[derive(Debug, PartialEq)]
pub(crate) enum Match<'a> {
    /// The index of the rule, and the path after its prefix.
    Rule(usize, &'a str),
    /// A service could take the path for that of a restricted route.
    Ambiguous,
}

impl Routing {
    /// Compiles the table that follows this one. Blocks while it parses keys.
    pub(crate) fn next(&self, table: Table) -> Self {
        let table = Arc::new(table);
        let mut next = Self {
            table: table.clone(),
            buckets: self.buckets.clone(),
            ..Self::default()
        };
        for (id, route) in &table.routes {
            let old = self.rules.binary_search_by(|rule| rule.id.cmp(id));
            let rule = match old.map(|index| &self.rules[index]) {
                Ok(old) if old.route == *route => old.clone(),
                _ => Arc::new(Rule::new(id, route)),
            };
            if let Err(reason) = next.add_rule(rule) {
                let id = id.clone();
                next.problems.push(Problem::Route { id, reason });
            }
        }
        for (name, certificate) in &table.certificates {
            let mut parsed = self.parsed.get(name).cloned().unwrap_or_default();
            if self.table.certificates.get(name) != Some(certificate) {
                let key = tls::parse(certificate);
                parsed.error = key.map(|key| parsed.key = Some(key)).err();
            }
            let added = next.keys.entry(name).map(|key| key.clone_from(&parsed.key));
            if let Some(reason) = added.err().or_else(|| parsed.error.clone()) {
                let name = name.clone();
                next.problems.push(Problem::Certificate { name, reason });
            }
            next.parsed.insert(name.clone(), parsed);
        }
        next
    }

    fn add_rule(&mut self, rule: Arc<Rule>) -> Result<(), String> {
        let index = self.rules.len();
        self.rules.push(rule);
        let (rules, rule) = (&self.rules, &self.rules[index]);
        let host = self.hosts.entry(&rule.route.host)?;
        let mut others = host.rules.iter().map(|other| &rules[*other]);
        if let Some(other) = others.find(|other| other.prefix == rule.prefix) {
            return Err(format!("route `{}` has the same host and path", other.id));
        }
        let is_longer = |other: &usize| rules[*other].prefix.rank() >= rule.prefix.rank();
        let place = host.rules.partition_point(is_longer);
        host.rules.insert(place, index);
        host.login_headers.extend(rule.login_headers().cloned());
        rule.policy.as_ref().map(drop).map_err(String::clone)
    }

    /// Finds the rule for a name and a resolved path. The rules of a wildcard get the paths for which the name itself has
    /// none. Also returns the [`Host::login_headers`] of the hosts that were asked.
    pub(crate) fn find<'a>(
        &self,
        name: &str,
        path: &'a str,
    ) -> Option<(Cow<'_, [HeaderName]>, Match<'a>)> {
        let mut login_headers = Cow::Borrowed(&[][..]);
        for host in self.hosts.matches(name) {
            match login_headers.is_empty() {
                true => login_headers = Cow::Borrowed(&host.login_headers[..]),
                false => login_headers
                    .to_mut()
                    .extend_from_slice(&host.login_headers),
            }
            if let Some(found) = self.find_in(host, path, |_| true) {
                return Some((login_headers, found));
            }
        }
        None
    }

    /// Finds the rule that is responsible for a path to which the rule `used` has mapped a request.
    pub(crate) fn find_mapped<'a>(
        &self,
        name: &str,
        path: &'a str,
        used: &Rule,
    ) -> Option<Match<'a>> {
        // Another spelling gets around nothing if the request has met the same restrictions.
        let counts = |rule: &Rule| {
            rule.shares_paths_with(used)
                && (rule.restrictions() != used.restrictions() || rule.prefix.strip(path).is_some())
        };
        let mut hosts = self.hosts.matches(name);
        hosts.find_map(|host| self.find_in(host, path, counts))
    }

    fn find_in<'a>(
        &self,
        host: &Host,
        path: &'a str,
        counts: impl Fn(&Rule) -> bool,
    ) -> Option<Match<'a>> {
        // `/admin/` resembles the exact path `/admin`. That is harmless if its own route has the same restrictions.
        let mut similar = Vec::new();
        for &index in &host.rules {
            let rule = &self.rules[index];
            if !counts(rule) {
                continue;
            }
            if let Some(rest) = rule.prefix.strip(path) {
                let is_alike = |other: &&Arc<Rule>| other.restrictions() == rule.restrictions();
                let is_safe = similar.iter().all(is_alike);
                return Some(if is_safe {
                    Match::Rule(index, rest)
                } else {
                    Match::Ambiguous
                });
            }
            if rule.is_restricted() && rule.prefix.resembles(path) {
                if !rule.route.options.is_exact {
                    return Some(Match::Ambiguous);
                }
                similar.push(rule);
            }
        }
        (!similar.is_empty()).then_some(Match::Ambiguous)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::support::certificate;

    fn compile(routes: &str) -> Routing {
        let json = format!(r#"{{"routes":{routes}}}"#);
        Routing::default().next(serde_json::from_str(&json).unwrap())
    }

    #[test]
    fn the_longest_prefix_wins_unless_the_path_is_ambiguous() {
        let routing = compile(
            r#"{"0":{"host":"a"}, "1":{"host":"a","path":"/api/v2"}, "2":{"host":"a","path":"/api"},
                "3":{"host":"a","path":"/admin","allow":[]}, "4":{"host":"b","path":"/b"},
                "5":{"host":"*.c"}, "6":{"host":"www.c","path":"/b","auth":{"forward":{"service":"a","port":1,"path":"/","headers":["user"]}}},
                "7":{"host":"a","path":"/api","options":{"is_exact":true}},
                "8":{"host":"a","path":"/key/","allow":[],"options":{"is_exact":true}},
                "9":{"host":"d","allow":[]}, "a":{"host":"d","path":"/e","allow":[],"options":{"is_exact":true}}}"#,
        );
        for (host, path, expect) in [
            ("a", "/api/v2/x", Match::Rule(1, "/x")),
            ("a", "/api/v22", Match::Rule(2, "/v22")),
            ("a", "/API", Match::Rule(0, "/API")),
            ("a", "/%61dmin", Match::Rule(3, "")),
            ("a", "/administer", Match::Rule(0, "/administer")),
            ("a", "/Admin", Match::Ambiguous),
            ("a", "/admin%2fx", Match::Ambiguous),
            ("www.c", "/b", Match::Rule(6, "")),
            ("www.c", "/", Match::Rule(5, "/")),
            ("a", "/api", Match::Rule(7, "")),
            ("a", "/api/", Match::Rule(2, "/")),
            ("a", "/key/", Match::Rule(8, "/")),
            ("d", "/e/", Match::Rule(9, "/e/")),
            ("a", "/key", Match::Ambiguous),
            ("a", "/key/x", Match::Rule(0, "/key/x")),
        ] {
            assert_eq!(routing.find(host, path).unwrap().1, expect, "{path}");
        }
        assert!(routing.find("b", "/").is_none());
        assert_eq!(routing.find("www.c", "/").unwrap().0[..], ["user"]);
    }

    #[test]
    fn a_second_route_for_a_host_and_path_is_reported() {
        let routing = compile(r#"{"0":{"host":"a","path":"/b"}, "1":{"host":"A","path":"/b/"}}"#);
        let (id, reason) = ("1".into(), "route `0` has the same host and path".into());
        assert_eq!(routing.problems, [Problem::Route { id, reason }]);
    }

    #[test]
    fn a_name_keeps_its_parsed_key_until_a_usable_one_replaces_it() {
        let key = |routing: &Routing| routing.keys.get("a").cloned().flatten().unwrap();
        let table = |certificate| Table {
            certificates: [("a".to_owned(), Arc::new(certificate))].into(),
            ..Table::default()
        };
        let (good, mut mismatched) = (certificate("a"), certificate("a"));
        mismatched.key.clone_from(&good.key);
        let first = Routing::default().next(table(good.clone()));
        assert!(Arc::ptr_eq(&key(&first), &key(&first.next(table(good)))));

        let broken = first.next(table(mismatched.clone()));
        let still_broken = broken.next(table(mismatched));
        assert!(Arc::ptr_eq(&key(&first), &key(&still_broken)));
        assert_eq!(still_broken.problems.len(), 1);

        let renewed = still_broken.next(table(certificate("a")));
        assert!(!Arc::ptr_eq(&key(&first), &key(&renewed)));
        assert_eq!(renewed.problems, []);
    }

    #[test]
    fn fuzz_tables_are_compiled_or_refused() {
        crate::fuzz::bytes(&[include_str!("tests/table-1.json")], |json| {
            if let Ok(table) = serde_json::from_slice::<Table>(json) {
                let routes = table.routes.len();
                assert_eq!(Routing::default().next(table).rules.len(), routes);
            }
        });
    }
}
