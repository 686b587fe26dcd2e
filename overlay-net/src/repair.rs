//! Compares the kernel's network with the desired one, retries until they match, and keeps what it cannot repair as the
//! host's [`Fault`].

use std::time::Duration;

use tokio::sync::watch;

use crate::host::Host;
use crate::limits::{REPAIR_RETRY, REPAIR_RETRY_LONGEST, UNREPORTED_REPAIR_FAILURES};
use crate::link::watch::Reports;
use crate::nft::foreign::Damage;
use crate::plan::{self, NetOp};
use crate::worker::Worker;
use crate::{Error, Result};

/// The reason why containers on this host may be cut off.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Fault {
    /// The engine cannot set up the network for this reason, and keeps trying.
    Broken(String),
    /// The host's firewall seems to stop forwarded packets.
    Firewall(Firewall),
}

/// A firewall that the engine must not change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Firewall {
    /// Names the firewall in a sentence, such as `firewalld`.
    pub name: String,
    /// The shell command that lets this engine's packets pass.
    pub command: String,
}

/// The results of the last attempts to set up the network.
#[derive(Debug, Default)]
pub(crate) struct Condition {
    /// The number of repairs that have failed in a row, and the last error.
    repair: Option<(u32, String)>,
    /// The error of the last [`Host::set_balancer`], which its caller retries.
    balancer: Option<String>,
    firewall: Option<Firewall>,
    pub(crate) fault: watch::Sender<Option<Fault>>,
}

impl Condition {
    pub(crate) fn record_balancer(&mut self, error: Option<&Error>) {
        self.balancer = error.map(Error::with_cause);
        self.publish();
    }

    pub(crate) fn record_firewall(&mut self, firewall: Option<Firewall>) {
        self.firewall = firewall;
        self.publish();
    }

    fn record_repair(&mut self, error: Option<&Error>) {
        let (failures, previous) = self.repair.take().unwrap_or_default();
        match error.map(Error::with_cause) {
            Some(cause) => {
                if cause != previous {
                    tracing::warn!("cannot repair the network yet: {cause}");
                }
                self.repair = Some((failures.saturating_add(1), cause));
            }
            None if failures > 0 => tracing::info!("repaired the network"),
            None => {}
        }
        self.publish();
    }

    fn publish(&self) {
        let lasting = self
            .repair
            .as_ref()
            .filter(|(failures, _)| *failures > UNREPORTED_REPAIR_FAILURES);
        let cause = lasting.map(|(_, cause)| cause).or(self.balancer.as_ref());
        let fault = match cause {
            Some(cause) => Some(Fault::Broken(cause.clone())),
            None => self.firewall.clone().map(Fault::Firewall),
        };
        self.fault
            .send_if_modified(|known| std::mem::replace(known, fault.clone()) != fault);
    }
}

/// Repairs the network after each report of the kernel, until the worker stops.
pub(crate) async fn run(
    mut reports: Reports,
    worker: Worker,
    mut fault: watch::Receiver<Option<Fault>>,
) {
    let mut unrepaired = Damage::None;
    let mut pause = REPAIR_RETRY;
    loop {
        // The kernel reports neither the end of a failure nor a change of the legacy packet filter.
        let must_retry = unrepaired != Damage::None || fault.borrow_and_update().is_some();
        let reported = tokio::select! {
            damage = reports.next() => match damage {
                Ok(damage) => damage,
                Err(_) => return,
            },
            () = wait_if(must_retry, pause) => Damage::Order,
            Ok(()) = fault.changed() => continue,
        };
        let damage = unrepaired.max(reported.max(reports.settle().await));
        unrepaired = match worker.run(move |host| host.repair(damage)).await {
            Ok(()) => Damage::None,
            Err(Error::Closed) => return,
            // The tables remember whether they must still be replaced.
            Err(_) => damage.min(Damage::Perhaps),
        };
        pause = match must_retry {
            true => REPAIR_RETRY_LONGEST.min(2 * pause),
            false => REPAIR_RETRY,
        };
    }
}

async fn wait_if(is_needed: bool, pause: Duration) {
    match is_needed {
        true => tokio::time::sleep(pause).await,
        false => std::future::pending().await,
    }
}

impl Host {
    /// Repairs what the damage may have affected, and records the result.
    pub(crate) fn repair(&mut self, damage: Damage) -> Result<()> {
        self.repair_lans();
        let result = match damage {
            Damage::None | Damage::Order => self.restore_order(),
            Damage::Perhaps | Damage::Content => self.restore_all(damage == Damage::Content),
        };
        self.condition.record_repair(result.as_ref().err());
        result
    }

    fn wants_nothing(&self) -> bool {
        self.wanted.networks.is_empty() && self.overlay.is_empty()
    }

    /// Reads the kernel's state again and repairs differences. `has_lost_content` means that another program removed part
    /// of the engine's tables, which cannot be seen from the existence of the tables.
    fn restore_all(&mut self, has_lost_content: bool) -> Result<()> {
        if self.wants_nothing() {
            self.refresh_observed()?;
            return self.restore_order();
        }
        // A step that keeps failing must not hold up the others. The tables come first, because they guard encrypted traffic.
        let tables = self.restore_tables(has_lost_content);
        self.refresh_observed()?;
        let results = [
            tables,
            self.restore_networks(),
            self.restore_overlay(),
            self.check_firewall(),
        ];
        results.into_iter().collect()
    }

    fn restore_tables(&mut self, has_lost_content: bool) -> Result<()> {
        if self.tables.is_installed()
            && (has_lost_content || self.tables.needs_install() || !self.tables.are_intact()?)
        {
            tracing::warn!("another program changed the packet filter; restoring it");
            self.tables.install()?;
        }
        Ok(())
    }

    fn restore_networks(&mut self) -> Result<()> {
        self.restore_forwarding(self.wanted.networks.values().any(|spec| spec.v6.is_some()))?;
        let ops = plan::plan(&self.names, &self.wanted, &self.observed);
        for op in &ops {
            match op {
                // The kernel removes links some time after their namespace, and may report this before it is done.
                NetOp::RemoveLink { .. } => tracing::debug!("cleaning up the network: {op}"),
                _ => tracing::warn!("repairing the network: {op}"),
            }
        }
        self.run(&ops)?;
        self.refresh_bridges()?;
        let entries = self.all_entries()?;
        self.update_tables(entries)
    }

    /// Moves the engine's rules in chains of other programs behind rules that were added later, and notes new addresses.
    fn restore_order(&mut self) -> Result<()> {
        if self.wants_nothing() {
            self.condition.record_firewall(None);
            return Ok(());
        }
        if !self.tables.is_absent() {
            self.update_tables(Default::default())?;
        }
        self.check_firewall()
    }

    /// Lets the engine's packets pass the chains of other programs, and records a firewall that still stops them.
    pub(crate) fn check_firewall(&mut self) -> Result<()> {
        self.tables.accept_in_foreign_chains()?;
        let firewall = self.blocking_firewall();
        self.condition.record_firewall(firewall);
        Ok(())
    }

    /// Returns a firewall that stops the packets of containers, and that the engine cannot change.
    pub(crate) fn blocking_firewall(&mut self) -> Option<Firewall> {
        // The device for other nodes has another name than the bridges.
        let prefix = match self.overlay_mtu() {
            Some(_) => self.names.prefix(),
            None => self.names.bridge_prefix(),
        };
        let drops = crate::legacy::drops(&prefix).unwrap_or_else(|error| {
            tracing::debug!("cannot read the legacy packet filter: {error}");
            false
        });
        let legacy = drops.then(|| Firewall {
            name: "the legacy packet filter".to_owned(),
            command: format!(
                "iptables-legacy -A FORWARD -i {prefix}+ -j ACCEPT && iptables-legacy -A FORWARD -o {prefix}+ -j ACCEPT"
            ),
        });
        legacy.or_else(|| self.tables.rejecting_chain())
    }
}
