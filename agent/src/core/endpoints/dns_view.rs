//! Decides which names a task can resolve.

use std::collections::BTreeMap;

use cluster::compose_spec::Service;
use cluster::{Network, NetworkName, StackName, Task};
use overlay_net::DnsView;

use super::is_internal;
use super::names::link_name;
use crate::core::translate::network_id;

/// Returns the DNS view of a task: its networks, links and resolvers.
///
/// A link is an alias of a name in these networks, and is resolved at each query. `links` refer to
/// services, `external_links` to containers of any stack. As in Docker, a container that does not
/// exist yet has no address.
#[must_use]
pub(crate) fn dns_view(task: &Task, networks: &BTreeMap<NetworkName, Network>) -> DnsView {
    let (compose, stack) = (&task.spec.compose, &task.service.stack);
    let own: Vec<&NetworkName> = task
        .endpoints
        .iter()
        .map(|endpoint| &endpoint.network)
        .collect();
    let only_shared = own.len() == 1 && own[0].is_shared();
    DnsView {
        networks: own.iter().map(|network| network_id(network)).collect(),
        encrypted: own
            .iter()
            .filter(|name| {
                networks
                    .get(name)
                    .is_some_and(|network| network.spec.is_encrypted())
            })
            .map(|name| network_id(name))
            .collect(),
        aliases: if only_shared {
            shared_links(stack, compose)
        } else {
            links(compose)
        },
        fallback: Some((
            task.service.service.to_lowercase(),
            link_name(&task.container_name(), None).to_lowercase(),
        )),
        group: Some(stack.0.clone()),
        // Containers with invalid resolvers are refused.
        resolvers: compose
            .dns
            .iter()
            .filter_map(|server| server.parse().ok())
            .collect(),
        search: compose.dns_search.clone(),
        isolated: !own.iter().any(|name| {
            networks
                .get(name)
                .is_some_and(|network| !is_internal(network))
        }),
    }
}

/// Returns the links of a service by their aliases.
fn links(service: &Service) -> BTreeMap<String, String> {
    let links = service
        .links
        .iter()
        .chain(&service.external_links)
        .filter_map(|link| link.split_once(':'));
    links
        .map(|(name, alias)| (alias.to_owned(), name.to_owned()))
        .collect()
}

/// Returns the links of a service that is only in the network that all stacks share, where no other
/// names exist.
fn shared_links(stack: &StackName, service: &Service) -> BTreeMap<String, String> {
    let links = service.links.iter().map(|link| (link, Some(stack)));
    let links = links.chain(service.external_links.iter().map(|link| (link, None)));
    let alias = |(link, stack): (&String, Option<&StackName>)| {
        let (name, alias) = link.split_once(':').unwrap_or((link, link));
        (alias.to_owned(), link_name(name, stack))
    };
    links.map(alias).collect()
}
