//! Finds networks, including Docker's own three.

use std::collections::BTreeSet;
use std::net::IpAddr;

use cluster::Network;

use super::ids;
use super::view::View;
use crate::error::{Error, Result};

/// The networks that always exist, with their drivers.
pub(crate) const PREDEFINED: [(&str, &str); 3] =
    [("bridge", "bridge"), ("host", "host"), ("none", "null")];

pub(crate) fn is_predefined(name: &str) -> bool {
    PREDEFINED.iter().any(|(own, _)| *own == name)
}

pub(crate) fn names(view: &View) -> BTreeSet<&str> {
    PREDEFINED
        .iter()
        .map(|(name, _)| *name)
        .chain(view.networks.keys().map(|name| name.0.as_str()))
        .collect()
}

/// Returns the name of a network, given that name or the beginning of its id.
pub(crate) fn find(view: &View, text: &str) -> Result<String> {
    let names = names(view);
    let mut by_id = names
        .iter()
        .filter(|name| !text.is_empty() && ids::network(name).starts_with(text));
    match names
        .get(text)
        .map_or_else(|| (by_id.next(), by_id.next()), |name| (Some(name), None))
    {
        (Some(name), None) => Ok((*name).to_owned()),
        (Some(_), Some(_)) => Err(Error::invalid(format!("network {text} is ambiguous"))),
        (None, _) => Err(Error::not_found(format!("network {text} not found"))),
    }
}

pub(crate) fn prefix_length(network: &Network, address: IpAddr) -> Option<u8> {
    network
        .subnets()
        .find(|subnet| subnet.contains(&address))
        .map(|subnet| subnet.prefix_len())
}
