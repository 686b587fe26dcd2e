//! Gets the certificates for the hosts of routes from an ACME authority, and renews them. Only the leader does this.
//!
//! ```text
//! state ──► core: what is due? ──► attempt ──► authority
//!   ▲                                 │
//!   └── attempts, challenges, results ┘
//! ```
//!
//! Invariant: an attempt is in the state before the authority hears of it, so no restart and no new leader shortens a pause.
//! Invariant: only hosts in the specs get an order, never a name that a client has sent.

mod attempt;
mod authority;
mod core;
mod limits;
mod proof;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use api::now;
use client::Client;
use cluster::routes::{AcmeSettings, Certificate};
use cluster::{ServiceKey, State, Timestamp, Version};
use tokio::task::JoinSet;
use tonic::Status;

use crate::attempt::{Attempt, Shared};
use crate::core::Work;
use crate::limits::{LONGEST_SLEEP, LOOK_PAUSE, ORDERS_AT_ONCE};

/// The part of the state that decides about orders.
#[derive(Default)]
struct View {
    /// The version of the routes, and whether a proxy answers on the chosen ports.
    key: (Version, bool),
    settings: Arc<AcmeSettings>,
    wanted: BTreeSet<String>,
    known: BTreeMap<String, Certificate>,
}

impl View {
    /// Returns the view unless it still has this key.
    fn of(state: &State, known: (Version, bool)) -> Option<Self> {
        // New ports belong to no proxy until the first new one takes over. A proof before that would waste an attempt.
        let is_moving = state.service(&ServiceKey::proxy()).is_some_and(|own| {
            let mut former = own.former.iter();
            former.any(|old| old.spec.compose.ports != own.spec.compose.ports)
        });
        let answers = !is_moving && !state.ready_proxies().is_empty();
        let key = (state.routing.version, answers);
        (key != known).then(|| Self {
            key,
            settings: state.routing.settings.acme.clone().into(),
            wanted: state.certified_hosts(),
            known: BTreeMap::clone(&state.certificates),
        })
    }

    /// Returns the next work for each host, with its time. `looks` has the times that only this leader knows.
    fn work(&self, looks: &Looks) -> Vec<(Timestamp, &String, Work)> {
        let unwanted = self
            .known
            .keys()
            .filter(|host| !self.wanted.contains(*host));
        let is_possible = |host: &&String| self.key.1 || self.settings.uses_dns(host);
        let hosts = self.wanted.iter().filter(is_possible).chain(unwanted);
        let mut all = Vec::new();
        for host in hosts {
            let record = self.known.get(host).cloned().unwrap_or_default();
            for (at, work) in core::work(
                &record,
                self.wanted.contains(host),
                self.settings.directory(),
            ) {
                let earliest = looks
                    .get(&(host.clone(), work))
                    .copied()
                    .unwrap_or_default();
                all.push((at.max(earliest), host, work));
            }
        }
        all.sort();
        all
    }
}

/// The earliest times for work that has left no pause in the state.
type Looks = BTreeMap<(String, Work), Timestamp>;

/// Runs until the manager stops. Drop the future when it stops leading. `client` must reach all nodes.
///
/// # Errors
/// The manager has stopped.
pub async fn lead(state: manager::Sources, client: Client) -> Result<(), Status> {
    let (mut changes, shared) = (state.changes().await?, Shared::new(state.clone(), client));
    let (mut view, mut looks) = (View::default(), Looks::new());
    let (mut running, mut busy) = (JoinSet::new(), BTreeSet::new());
    loop {
        changes.mark_unchanged();
        let key = view.key;
        if let Some(new) = state.read(move |state| View::of(state, key)).await? {
            looks.retain(|(host, _), _| new.wanted.contains(host) && new.settings == view.settings);
            view = new;
        }
        let (now, mut wake_at) = (now(), None);
        for (at, host, work) in view.work(&looks) {
            if at > now {
                wake_at = wake_at.or(Some(at));
            } else if busy.len() < ORDERS_AT_ONCE && busy.insert(host.clone()) {
                let record = view.known.get(host).cloned().unwrap_or_default();
                let attempt = Attempt::new(&shared, view.settings.clone(), host, record);
                let key = (host.clone(), work);
                running.spawn(async move { (attempt.perform(work).await, key) });
            }
        }
        let sleep = wake_at.map(|at| Duration::from_millis(at.ms_since(now)).min(LONGEST_SLEEP));
        tokio::select! {
            Some(Ok((pause, key))) = running.join_next() => {
                busy.remove(&key.0);
                looks.insert(key, self::now().plus_ms(pause));
            }
            changed = changes.changed() => {
                changed.map_err(|_| Status::unavailable("the manager has stopped"))?;
                // This joins a burst of changes into one look.
                tokio::time::sleep(LOOK_PAUSE).await;
            }
            // The time is that of a renewal, or the end of a pause.
            () = tokio::time::sleep(sleep.unwrap_or_default()), if sleep.is_some() => {}
        }
    }
}
