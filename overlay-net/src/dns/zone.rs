//! Resolves names for a namespace. Pure functions.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use crate::spec::{DnsView, Names, NetnsId, NetworkId, ZoneChanges};

/// The domain of the engine. Names below it are never forwarded.
const DOMAIN: &str = "orc.internal";

/// The type of a query.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    V4,
    V6,
    /// The name for an address.
    Reverse(IpAddr),
    Other,
}

/// The result of a query.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Resolution {
    Addresses(Vec<IpAddr>),
    Name(String),
    /// The name exists, but not with records of this type. The answer must not be "no such name", because some
    /// resolvers would then also discard the answer for the other address family.
    NoData,
    NxDomain,
    /// The name does not belong to the engine: forward the query.
    Forward,
    /// A single word that is not the name of a service: look for it in the search domains.
    Search,
    /// The namespace is unknown.
    Refused,
}

/// The names of a network.
#[derive(Debug, Default)]
struct Zone {
    services: BTreeMap<String, Names>,
    /// The services that have each name.
    owners: BTreeMap<String, BTreeSet<String>>,
}

impl Zone {
    fn remove(&mut self, service: &str) {
        let old = self.services.remove(service).unwrap_or_default();
        for name in old.names.into_keys().chain(old.host_names.into_keys()) {
            if let Entry::Occupied(mut owners) = self.owners.entry(name) {
                owners.get_mut().remove(service);
                if owners.get().is_empty() {
                    owners.remove();
                }
            }
        }
    }

    fn add(&mut self, service: String, mut new: Names) {
        for names in [&mut new.names, &mut new.host_names] {
            for (name, addresses) in std::mem::take(names) {
                let name = plain(&name);
                let owners = self.owners.entry(name.clone()).or_default();
                owners.insert(service.clone());
                names.entry(name).or_default().extend(addresses);
            }
        }
        self.services.insert(service, new);
    }

    /// Returns the addresses of a name among the services of a group, or among all. `None` means that none has the name.
    fn get(&self, group: Option<&str>, name: &str) -> Option<BTreeSet<IpAddr>> {
        let owners = self.owners.get(name)?.iter();
        let owners = owners.filter_map(|owner| self.services.get(owner));
        let owners = owners.filter(|owner| match group {
            Some(_) => owner.group.as_deref() == group,
            None => !owner.is_private || owner.group.iter().any(|group| name.contains(group)),
        });
        merge(owners.clone().filter_map(|owner| owner.names.get(name)))
            .or_else(|| merge(owners.filter_map(|owner| owner.host_names.get(name))))
    }

    fn name_of(&self, address: IpAddr) -> Option<&String> {
        let mut services = self.services.values();
        services.find_map(|service| service.reverse.get(&address))
    }
}

/// All zones and views.
#[derive(Debug, Default)]
pub(super) struct Directory {
    zones: BTreeMap<NetworkId, Zone>,
    views: BTreeMap<NetnsId, DnsView>,
}

impl Directory {
    pub(super) fn change_zone(&mut self, network: &str, changes: ZoneChanges) {
        let zone = self.zones.entry(network.to_owned()).or_default();
        for (service, names) in changes {
            zone.remove(&service);
            if let Some(names) = names {
                zone.add(service, names);
            }
        }
        if zone.services.is_empty() {
            self.zones.remove(network);
        }
    }

    pub(super) fn set_view(&mut self, netns: &str, view: Option<DnsView>) {
        match view {
            Some(view) => {
                let aliases = view
                    .aliases
                    .iter()
                    .map(|(name, other)| (plain(name), plain(other)))
                    .collect();
                self.views
                    .insert(netns.to_owned(), DnsView { aliases, ..view })
            }
            None => self.views.remove(netns),
        };
    }

    /// Resolves `name` (lower case, no final dot) for a namespace.
    pub(super) fn look_up(&self, netns: &str, name: &str, kind: Kind) -> Resolution {
        let Some(view) = self.views.get(netns) else {
            return Resolution::Refused;
        };
        let meaning = match kind {
            Kind::Reverse(ip) => self.reverse(view, ip),
            _ => self.forward(view, name, kind),
        };
        match meaning {
            // A query could send data to an outside server (CVE-2024-29018).
            Resolution::Forward | Resolution::Search if view.isolated => Resolution::NxDomain,
            meaning => meaning,
        }
    }

    fn forward(&self, view: &DnsView, name: &str, kind: Kind) -> Resolution {
        let name = view.aliases.get(name).map_or(name, String::as_str);
        let fallback = || {
            let (_, other) = view.fallback.as_ref().filter(|(own, _)| own == name)?;
            self.find(view, other)
        };
        let found = match self.find(view, name) {
            Some(addresses) if !addresses.is_empty() => Some(addresses),
            nothing => fallback().or(nothing),
        };
        let Some(found) = found else {
            let is_of_group = |network| {
                self.zones
                    .get(network)?
                    .get(Some(view.group.as_ref()?), name)
            };
            let is_unknown_word =
                !name.contains('.') && view.networks.iter().find_map(is_of_group).is_none();
            return if is_ours(name) && is_unknown_word && kind != Kind::Other {
                Resolution::Search
            } else if is_ours(name) {
                Resolution::NxDomain
            } else {
                Resolution::Forward
            };
        };
        let mut seen = BTreeSet::new();
        let wanted = |ip: &IpAddr| match kind {
            Kind::V4 => ip.is_ipv4(),
            Kind::V6 => ip.is_ipv6(),
            _ => false,
        };
        let addresses: Vec<_> = found
            .into_iter()
            .filter(wanted)
            .filter(|ip| seen.insert(*ip))
            .collect();
        if addresses.is_empty() {
            Resolution::NoData
        } else {
            Resolution::Addresses(addresses)
        }
    }

    /// Returns the addresses of `NAME`, or else of `NAME.NETWORK`, or `None` if the name does not exist.
    fn find(&self, view: &DnsView, name: &str) -> Option<Vec<IpAddr>> {
        let find_in = |networks: &[NetworkId]| {
            let zones = networks
                .iter()
                .filter_map(|network| self.zones.get(network));
            addresses(&Vec::from_iter(zones), view.group.as_deref(), name)
        };
        find_in(&view.encrypted)
            .or_else(|| find_in(&view.networks))
            .or_else(|| {
                view.networks.iter().find_map(|network| {
                    let zone = self.zones.get(network)?;
                    addresses(&[zone], view.group.as_deref(), name_in(name, network)?)
                })
            })
    }

    /// Returns the servers and search domains for other queries of a namespace.
    pub(super) fn resolvers(&self, netns: &str) -> (Vec<IpAddr>, Vec<String>) {
        self.views
            .get(netns)
            .map(|view| (view.resolvers.clone(), view.search.clone()))
            .unwrap_or_default()
    }

    fn reverse(&self, view: &DnsView, ip: IpAddr) -> Resolution {
        let visible = view
            .networks
            .iter()
            .filter_map(|network| self.zones.get(network));
        match visible.filter_map(|zone| zone.name_of(ip)).next() {
            Some(name) => Resolution::Name(name.clone()),
            // The name belongs to a container in another network: do not resolve or forward it.
            None if self.zones.values().any(|zone| zone.name_of(ip).is_some()) => {
                Resolution::NxDomain
            }
            None => Resolution::Forward,
        }
    }
}

/// Returns the addresses of a name in several zones. If the namespace's own group has the name, only this group counts,
/// even while it has no address. Otherwise a service that restarts could be confused with another one of the same name.
fn addresses(zones: &[&Zone], group: Option<&str>, name: &str) -> Option<Vec<IpAddr>> {
    let lists = |group| Vec::from_iter(zones.iter().filter_map(|zone| zone.get(group, name)));
    let own = group.map(|_| lists(group)).filter(|own| !own.is_empty());
    let lists = own.unwrap_or_else(|| lists(None));
    Some(Vec::from_iter(lists.into_iter().flatten())).filter(|addresses| !addresses.is_empty())
}

/// Returns the addresses of all lists, or `None` without any list.
fn merge<'a>(lists: impl Iterator<Item = &'a BTreeSet<IpAddr>>) -> Option<BTreeSet<IpAddr>> {
    lists.fold(None, |all, list| {
        let mut all: BTreeSet<IpAddr> = all.unwrap_or_default();
        all.extend(list);
        Some(all)
    })
}

/// Returns `web` for `web.NETWORK`.
fn name_in<'n>(name: &'n str, network: &str) -> Option<&'n str> {
    let (name, suffix) = name.split_at_checked(name.len().checked_sub(network.len())?)?;
    name.strip_suffix('.')
        .filter(|_| suffix.eq_ignore_ascii_case(network))
}

/// Returns whether only the engine can know this name: single words, `tasks.<word>` and the engine's domain.
fn is_ours(name: &str) -> bool {
    let word = name.strip_prefix("tasks.").unwrap_or(name);
    let domain = name
        .strip_suffix(DOMAIN)
        .is_some_and(|rest| rest.is_empty() || rest.ends_with('.'));
    !name.is_empty() && (!word.contains('.') || domain)
}

fn plain(name: &str) -> String {
    name.trim_end_matches('.').to_ascii_lowercase()
}

#[cfg(test)]
#[path = "zone_tests.rs"]
mod tests;
