//! Finds the parent interfaces of networks, and creates those for VLANs and for networks without one.
//!
//! The alias of a parent that the engine has created names the engine and one network that uses it.

use crate::host::Host;
use crate::link::requests::Requests;
use crate::link::{Link, sysctl};
use crate::spec::NetworkId;
use crate::{Error, Result, plan};

use super::Lan;

impl Host {
    /// Returns the parent interface of a network, if it is up.
    pub(super) fn parent(&mut self, id: &str) -> Result<Link> {
        let lan = &self.lans.networks[id].clone();
        let name = self.parent_name(lan);
        let existing = self.links.get(&name).ok();
        if let Some(link) = existing.as_ref().filter(|link| link.up) {
            return Ok(link.clone());
        }
        let is_foreign = existing.iter().any(|link| self.owner_of(link).is_none());
        let base = match &lan.link.vlan {
            _ if is_foreign => return Err(unavailable(lan, &name, true)),
            Some((base, id)) => match self.links.get(base) {
                Ok(link) if link.up => Some((link, *id)),
                found => return Err(unavailable(lan, base, found.is_ok())),
            },
            None if lan.link.parent.is_some() => return Err(unavailable(lan, &name, false)),
            None => None,
        };
        let link = match existing {
            Some(link) => link,
            None => self.create_parent(&name, base, &lan.spec.id)?,
        };
        // The host only passes frames on, and must not configure an address for itself.
        sysctl::write_if_known(&format!("net/ipv6/conf/{name}/disable_ipv6"), "1")?;
        let mut requests = Requests::default();
        requests.up(link.index);
        self.links.apply(requests)?;
        self.links.get(&name)
    }

    /// Creates a parent under a temporary name, by which the next engine finds and removes it after a crash.
    fn create_parent(&mut self, name: &str, vlan: Option<(Link, u16)>, id: &str) -> Result<Link> {
        let temporary = self.temporary_name();
        match vlan {
            Some((base, vlan_id)) => self.links.add_vlan(&temporary, &base, vlan_id)?,
            None => self.links.add_dead_end(&temporary)?,
        }
        let mut requests = Requests::default();
        let index = self.links.get(&temporary)?.index;
        requests.rename(index, name, &self.parent_alias(id));
        let renamed = self.links.apply(requests);
        self.links.remove(&[&temporary], self.names.group())?;
        renamed?;
        self.links.get(name)
    }

    /// Removes the parents that the engine has created for a network, unless a network still needs them.
    pub(super) fn release_parents(&mut self, id: &str) -> Result<()> {
        let mut links = self.links.list()?;
        links.retain(|link| self.owner_of(link) == Some(id));
        for link in links {
            let mut lans = self.lans.networks.values();
            match lans.find(|lan| self.parent_name(lan) == link.name) {
                Some(user) => {
                    let mut requests = Requests::default();
                    requests.alias(link.index, &self.parent_alias(&user.spec.id));
                    self.links.apply(requests)?;
                }
                None => self.links.remove(&[&link.name], self.names.group())?,
            }
        }
        Ok(())
    }

    /// Returns the networks for which the engine has created a parent.
    pub(crate) fn networks_with_own_parent(&mut self) -> Result<Vec<NetworkId>> {
        let links = self.links.list()?;
        let owners = links.iter().filter_map(|link| self.owner_of(link));
        Ok(owners.map(str::to_owned).collect())
    }

    /// Returns the name of a link that is not complete yet.
    pub(super) fn temporary_name(&self) -> String {
        format!("{}-new", self.names.port_prefix())
    }

    fn parent_name(&self, lan: &Lan) -> String {
        lan.link.parent.clone().unwrap_or_else(|| {
            // Interface names have at most 15 characters, which leaves six after the prefix.
            let suffix = plan::hash(&lan.spec.id) & 0xf_ffff;
            format!("{}p{suffix:05x}", self.names.prefix())
        })
    }

    fn parent_alias(&self, id: &str) -> String {
        format!("{} parent {id}", self.names.table())
    }

    /// Returns the network for which the engine has created a link.
    fn owner_of<'a>(&self, link: &'a Link) -> Option<&'a str> {
        link.alias.as_deref()?.strip_prefix(&self.parent_alias(""))
    }
}

fn unavailable(lan: &Lan, interface: &str, exists: bool) -> Error {
    let reason = match exists {
        true => format!("is down; run `ip link set {interface} up`"),
        false => "does not exist on this host".to_owned(),
    };
    Error::Unavailable(format!(
        "network `{}` is waiting for its parent interface `{interface}`, which {reason}",
        lan.spec.id
    ))
}
