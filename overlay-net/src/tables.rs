//! Updates this engine's two tables in the kernel.
//!
//! An entry belongs to an owner: a network, an endpoint, a VIP or a published port. A change is one transaction with
//! only the differences. If the kernel rejects it, another program changed the tables, and they are replaced.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use crate::link::Links;
use crate::link::watch::{Own, Sources};
use crate::netlink::{self, Socket};
use crate::nft::kernel::{self, Lacks};
use crate::nft::names::{V4, V6};
use crate::nft::table::{balance_chain, skeleton};
use crate::nft::{Element, Family, Names, Transaction, foreign, relay};
use crate::{Error, Result};

/// A chain that must exist before an element can refer to it: the `*_be*` map and the number of backends.
pub(crate) type NeededChain = (&'static str, usize);

/// The elements and chains of one owner.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Entry {
    /// Elements of the `inet` table.
    pub(crate) inet: BTreeSet<Element>,
    /// Elements of the `bridge` table.
    pub(crate) bridge: BTreeSet<Element>,
    /// Chains that the elements refer to.
    pub(crate) chains: BTreeSet<NeededChain>,
}

/// The new entries by owner; `None` removes the entry.
pub(crate) type Changes = BTreeMap<String, Option<Entry>>;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Presence {
    Absent,
    /// Created by a previous engine with this id. The content is unknown, and is used until it is replaced.
    Inherited,
    Installed,
}

/// The tables, and their last known content.
#[derive(Debug)]
pub(crate) struct Tables {
    socket: Socket,
    names: Names,
    presence: Presence,
    entries: BTreeMap<String, Entry>,
    /// Whether the kernel rejected the last attempt to install `entries`.
    is_behind: bool,
    chains: BTreeSet<NeededChain>,
    pub(crate) lacks: Lacks,
    /// Without `fib`: the addresses of the host that the sets have.
    local: BTreeSet<IpAddr>,
    is_relayed: bool,
}

impl Tables {
    /// Checks for tables of a previous engine, without changing them.
    pub(crate) fn open(names: &Names, is_relayed: bool) -> Result<Tables> {
        let open = |source| Error::system("open nftables netlink", source);
        let socket = Socket::open(netlink::Family::Netfilter, 0).map_err(open)?;
        socket.enlarge_send_buffer().map_err(open)?;
        let mut tables = Tables {
            socket,
            names: names.clone(),
            presence: Presence::Absent,
            entries: BTreeMap::new(),
            is_behind: false,
            chains: BTreeSet::new(),
            lacks: Lacks::default(),
            local: BTreeSet::new(),
            is_relayed,
        };
        let count = tables.count()?;
        if count > 0 {
            tables.presence = Presence::Inherited;
        }
        if count == 1 {
            tables.lacks = Lacks::probe(&mut tables.socket, &names.table());
        }
        Ok(tables)
    }

    /// Opens sockets that report changes by other programs. `links` changes links and routes for this engine.
    pub(crate) fn watch(&self, links: &Links) -> Result<Sources> {
        let failed = |source| Error::system("name the netlink sockets", source);
        let own = Own {
            filter: self.socket.port().map_err(failed)?,
            links: links.port().map_err(failed)?,
        };
        Sources::open(&self.names, own)
    }

    /// Returns whether the engine has no tables in the kernel.
    pub(crate) fn is_absent(&self) -> bool {
        self.presence == Presence::Absent
    }

    /// Returns whether the content is known, because this process wrote it.
    pub(crate) fn is_installed(&self) -> bool {
        self.presence == Presence::Installed
    }

    /// Returns whether the kernel may lack entries, which only [`Tables::install`] would add.
    pub(crate) fn needs_install(&self) -> bool {
        self.presence == Presence::Inherited || self.is_behind
    }

    /// Returns whether the tables still exist.
    pub(crate) fn are_intact(&mut self) -> Result<bool> {
        Ok(self.count()? == self.families().count())
    }

    /// Changes the entries of these owners, in one transaction.
    pub(crate) fn update(&mut self, changes: Changes) -> Result<()> {
        let transaction = self.difference(&changes);
        self.filter_ports(changes.values().flatten())?;
        let chains: Vec<_> = changes
            .values()
            .flatten()
            .flat_map(|entry| entry.chains.iter().copied())
            .collect();
        for (owner, entry) in changes {
            match entry {
                Some(entry) => self.entries.insert(owner, entry),
                None => self.entries.remove(&owner),
            };
        }
        if self.presence == Presence::Absent {
            return self.install();
        }
        match (transaction.commit(&mut self.socket)).and_then(|()| self.follow_addresses()) {
            Ok(()) => {
                self.chains.extend(chains);
                Ok(())
            }
            // A different version created the tables. They stay until the first call of `set_balancer`, because new
            // tables without its ports would interrupt connections.
            Err(error) if self.presence == Presence::Inherited => {
                tracing::debug!("keeping the packet filter of an earlier engine: {error}");
                Ok(())
            }
            Err(error) => {
                tracing::warn!("another program changed the packet filter; restoring it: {error}");
                self.install()
            }
        }
    }

    /// Replaces both tables in one transaction, so that no packet sees an intermediate state.
    pub(crate) fn install(&mut self) -> Result<()> {
        if let Err(error) = self.replace() {
            let lacks = Lacks::probe(&mut self.socket, &self.names.table());
            if std::mem::replace(&mut self.lacks, lacks) == lacks {
                return Err(error);
            }
            tracing::info!("working without some parts of nftables: {lacks:?}");
            self.replace()?;
            self.filter_ports(self.entries.values())?;
        }
        foreign::add_user_table(&mut self.socket)
    }

    fn replace(&mut self) -> Result<()> {
        self.is_behind = true;
        let mut transaction = Transaction::new();
        let name = self.names.table();
        let needed = self
            .entries
            .values()
            .flat_map(|entry| entry.chains.iter().copied())
            .collect();
        let (inet, bridge) = merge(self.entries.values());
        let tables = skeleton(&self.names).map(|table| self.lacks.adapt(table));
        for table in tables.iter().flatten() {
            transaction.remove_table(table.family, &name);
            transaction.add_table(table);
        }
        self.add_chains(&mut transaction, &needed);
        for (family, elements) in self.families().zip([inet, bridge]) {
            transaction.add_elements(family, &name, elements);
        }
        let local = self.set_local(&mut transaction, &BTreeSet::new())?;
        transaction.commit(&mut self.socket)?;
        (self.chains, self.local) = (needed, local);
        self.presence = Presence::Installed;
        self.is_behind = false;
        Ok(())
    }

    /// Updates the sets that stand in for `fib`, after the addresses of the host have changed.
    pub(crate) fn follow_addresses(&mut self) -> Result<()> {
        let mut transaction = Transaction::new();
        let local = self.set_local(&mut transaction, &self.local)?;
        transaction.commit(&mut self.socket)?;
        self.local = local;
        Ok(())
    }

    fn set_local(
        &self,
        into: &mut Transaction,
        known: &BTreeSet<IpAddr>,
    ) -> Result<BTreeSet<IpAddr>> {
        if !self.lacks.fib {
            return Ok(BTreeSet::new());
        }
        let all = BTreeSet::from_iter(links()?.addresses()?.into_iter().map(|(_, ip)| ip));
        if all != *known {
            kernel::set_local(into, &self.names.table(), &all);
            if self.is_relayed {
                kernel::set_local(into, relay::TABLE, &all);
            }
        }
        Ok(all)
    }

    /// Does the work of the table for bridges, if the kernel cannot have one.
    fn filter_ports<'e>(&self, entries: impl Iterator<Item = &'e Entry>) -> Result<()> {
        if !self.lacks.bridge_table {
            return Ok(());
        }
        let mut links = links()?;
        entries
            .into_iter()
            .try_for_each(|entry| links.filter_port(&entry.bridge))
    }

    fn families(&self) -> impl Iterator<Item = Family> + use<> {
        let bridge = (!self.lacks.bridge_table).then_some(Family::Bridge);
        [Family::Inet].into_iter().chain(bridge)
    }

    /// Removes all entries except that of one owner.
    pub(crate) fn keep_only(&mut self, owner: &str, entry: Entry) -> Result<()> {
        self.entries = [(owner.to_owned(), entry)].into();
        self.install()?;
        foreign::withdraw(&mut self.socket, &self.names)
    }

    /// Removes both tables, and the engine's rules in chains of other programs.
    pub(crate) fn remove(&mut self) -> Result<()> {
        if self.presence != Presence::Absent {
            let mut transaction = Transaction::new();
            for family in self.families() {
                transaction.remove_table(family, &self.names.table());
            }
            transaction.commit(&mut self.socket)?;
        }
        self.presence = Presence::Absent;
        self.entries.clear();
        self.chains.clear();
        foreign::remove_unused_user_table(&mut self.socket, &self.names)?;
        foreign::withdraw(&mut self.socket, &self.names)
    }

    /// Adds rules for the engine's packets to chains of other programs that drop packets by default.
    pub(crate) fn accept_in_foreign_chains(&mut self) -> Result<()> {
        let changed = foreign::pass_through(&mut self.socket, &self.names)?;
        if changed > 0 {
            tracing::info!(
                "another program's packet filter drops forwarded packets; added a rule that accepts those of containers"
            );
        }
        Ok(())
    }

    /// Returns a chain of another program that rejects the engine's packets.
    pub(crate) fn rejecting_chain(&mut self) -> Option<crate::Firewall> {
        crate::nft::rejects::find(&mut self.socket, &self.names)
            .inspect_err(|error| tracing::debug!("cannot read the packet filter: {error}"))
            .ok()?
    }

    /// Returns the address families for which another engine turned on forwarding.
    pub(crate) fn guarded_by_others(&mut self) -> Result<BTreeSet<u8>> {
        foreign::guarded_by_others(&mut self.socket, &self.names)
            .map_err(|source| Error::system("list the packet filter's elements", source))
    }

    fn count(&mut self) -> Result<usize> {
        foreign::own_tables(&mut self.socket, &self.names)
            .map_err(|source| Error::system("list the packet filter's tables", source))
    }

    fn difference(&self, changes: &Changes) -> Transaction {
        let former = merge(changes.keys().filter_map(|owner| self.entries.get(owner)));
        let wanted = merge(changes.values().flatten());
        let needed: BTreeSet<_> = changes
            .values()
            .flatten()
            .flat_map(|entry| entry.chains.difference(&self.chains))
            .copied()
            .collect();
        let name = self.names.table();
        let mut transaction = Transaction::new();
        self.add_chains(&mut transaction, &needed);
        let pairs = [(&former.0, &wanted.0), (&former.1, &wanted.1)];
        for (family, (former, wanted)) in self.families().zip(pairs) {
            transaction.remove_elements(family, &name, former.difference(wanted).copied());
            transaction.add_elements(family, &name, wanted.difference(former).copied());
        }
        transaction
    }

    fn add_chains(&self, transaction: &mut Transaction, needed: &BTreeSet<NeededChain>) {
        for (map, slots) in needed {
            let names = if [V4.vip_be, V4.any_be, V4.addr_be].contains(map) {
                &V4
            } else {
                &V6
            };
            transaction.add_chain(
                Family::Inet,
                &self.names.table(),
                &balance_chain(names, map, *slots),
            );
        }
    }
}

fn links() -> Result<Links> {
    Links::open().map_err(|source| Error::system("open route netlink", source))
}

/// Returns all elements of several entries, in the order of their sets.
fn merge<'a>(
    entries: impl Iterator<Item = &'a Entry>,
) -> (BTreeSet<&'a Element>, BTreeSet<&'a Element>) {
    let mut all = (BTreeSet::new(), BTreeSet::new());
    for entry in entries {
        all.0.extend(&entry.inet);
        all.1.extend(&entry.bridge);
    }
    all
}
