//! Turns on IP forwarding for containers, without making the host a router for other hosts.
//!
//! If forwarding was off, the engine turns it on and drops packets between interfaces that are not bridges of
//! containers. If it was on, the host is meant to be a router, and nothing is dropped.

use crate::Result;
use crate::host::Host;
use crate::link::sysctl;
use crate::nft::names::{GUARDED, ROUTED, SAME};
use crate::nft::routing::{is_bridge_of_an_engine, needs_forwarding};
use crate::nft::{Datum, Element, Family, Value};
use crate::tables::Entry;

/// The sysctl of each address family.
const SWITCHES: [(Family, &str); 2] = [
    (Family::V4, "net/ipv4/ip_forward"),
    (Family::V6, "net/ipv6/conf/all/forwarding"),
];

/// The owner of the table elements.
const OWNER: &str = "forwarding";

impl Host {
    /// Turns on forwarding. The rules are added first, so that the host is never an open router.
    pub(crate) fn prepare_machine(&mut self, v6: bool) -> Result<()> {
        let switches = SWITCHES
            .iter()
            .filter(|(family, _)| v6 || *family == Family::V4);
        let guarded = self.tables.guarded_by_others()?;
        for (family, switch) in switches {
            // Another engine turned forwarding on. The engine that stops last must turn it off.
            if sysctl::read(switch).as_deref() == Some("0") || guarded.contains(&family.number()) {
                self.journal.remember(switch, "0")?;
            }
        }
        self.guard_forwarding()?;
        self.journal.set("net/ipv4/ip_forward", "1")?;
        // The kernel would tell neighbours of a shared bridge to talk past it; `all` and the bridge's own are or-ed.
        self.journal.set("net/ipv4/conf/all/send_redirects", "0")?;
        if v6 && sysctl::read("net/ipv6/conf/all/forwarding").as_deref() == Some("0") {
            // Interfaces that learned their default route from a router's advertisement would stop doing so.
            for interface in sysctl::entries("net/ipv6/conf") {
                let accept = format!("net/ipv6/conf/{interface}/accept_ra");
                if sysctl::read(&accept).as_deref() == Some("1") {
                    self.journal.set(&accept, "2")?;
                }
            }
            self.journal.set("net/ipv6/conf/all/forwarding", "1")?;
        }
        Ok(())
    }

    /// Turns on forwarding again during a repair.
    pub(crate) fn restore_forwarding(&mut self, v6: bool) -> Result<()> {
        let was_on = !self.observed.bridges().is_empty() || self.overlay_mtu().is_some();
        if was_on && sysctl::read("net/ipv4/ip_forward").as_deref() == Some("0") {
            tracing::warn!(
                "another program turned IP forwarding off; turning it on again for containers only"
            );
        }
        self.prepare_machine(v6)
    }

    /// Updates the rules for packets between other interfaces.
    fn guard_forwarding(&mut self) -> Result<()> {
        let entry = self.forwarding_entry();
        if self.tables.is_absent() && entry == Entry::default() {
            return Ok(());
        }
        self.tables.update([(OWNER.to_owned(), Some(entry))].into())
    }

    fn forwarding_entry(&self) -> Entry {
        let mut entry = Entry::default();
        let turned_on = |switch: &str| self.journal.former(switch).as_deref() == Some("0");
        for (family, _) in SWITCHES.iter().filter(|(_, switch)| turned_on(switch)) {
            entry.inet.insert(Element::new(
                GUARDED,
                vec![Datum::NfProto(family.number())],
                Value::None,
            ));
        }
        if entry.inet.is_empty() {
            return entry;
        }
        for bridge in &self.observed.foreign_bridges {
            let name = Datum::Ifname(bridge.clone());
            if needs_forwarding(bridge) {
                entry
                    .inet
                    .insert(Element::new(ROUTED, vec![name.clone()], Value::None));
            }
            entry
                .inet
                .insert(Element::new(SAME, vec![name.clone(), name], Value::None));
        }
        entry
    }

    /// Removes all settings and rules after the last network was removed, unless other engines or nodes need them.
    pub(crate) fn clean_up_if_empty(&mut self) -> Result<()> {
        if !self.observed.bridges().is_empty() || self.overlay_mtu().is_some() {
            return Ok(());
        }
        self.condition.record_firewall(None);
        self.remove_overlay_remains()?;
        self.balancer.clear();
        self.relay_ports(&Default::default())?;
        self.refresh_observed()?;
        let others = &self.observed.foreign_bridges;
        if others.iter().any(|bridge| is_bridge_of_an_engine(bridge)) {
            // The other engine has its own rules, and remembers that forwarding was off.
            self.tables.remove()?;
            return self.journal.forget();
        }
        let entry = self.forwarding_entry();
        if others.iter().any(|bridge| needs_forwarding(bridge)) && entry != Entry::default() {
            return self.tables.keep_only(OWNER, entry);
        }
        self.tables.remove()?;
        self.journal.restore()
    }
}
