//! Finds the routed and published ports on which a service does not listen.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, PoisonError};

use cluster::ServiceKey;

use crate::core::Outcome;
use crate::limits::{LISTEN_START_MS, LISTENER_CACHE_MS};

/// A port on which a ready container should listen.
pub(crate) struct ExpectedPort {
    pub(crate) service: ServiceKey,
    pub(crate) port: u16,
    pub(crate) pid: u32,
    /// The time since the container's start.
    pub(crate) age_ms: u64,
    /// The ports that the image exposes, such as `3000/tcp`.
    pub(crate) exposed: Vec<String>,
}

/// Performs [`crate::core::Action::FindListener`].
pub(crate) fn find(pid: u32, ports: &BTreeSet<u16>) -> Outcome {
    let (open, _) = tokio::task::block_in_place(|| overlay_net::listening_ports(pid));
    Outcome::Listening(!open.is_disjoint(ports))
}

/// The age at which each process last listened on a port. Reading the kernel's sockets is slow, so that counts for a while.
#[derive(Default)]
pub(crate) struct Listeners(Mutex<BTreeMap<(u32, u16), u64>>);

impl Listeners {
    /// Returns the open and the closed ports for a [`cluster::routes::ProxyStatus`].
    /// `ports_of` returns the ports on which a process listens for others, and those only on localhost.
    pub(crate) fn check(
        &self,
        expected: Vec<ExpectedPort>,
        ports_of: impl Fn(u32) -> (BTreeSet<u16>, BTreeSet<u16>),
    ) -> (BTreeSet<String>, BTreeMap<String, String>) {
        let mut listened = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let known = std::mem::take(&mut *listened);
        let mut confirmed = BTreeSet::new();
        let mut closed = BTreeMap::new();
        let mut ports_by_process = BTreeMap::new();
        for ExpectedPort {
            service: key,
            port,
            pid,
            age_ms,
            exposed,
        } in expected
        {
            let endpoint = format!("{key}:{port}");
            if let Some(&listened_at) = known.get(&(pid, port))
                && age_ms.abs_diff(listened_at) < LISTENER_CACHE_MS
            {
                listened.insert((pid, port), listened_at);
                confirmed.insert(endpoint);
                continue;
            }
            let (open, local) = &*ports_by_process.entry(pid).or_insert_with(|| ports_of(pid));
            let name = &key.service;
            let reason = if open.contains(&port) {
                listened.insert((pid, port), age_ms);
                confirmed.insert(endpoint);
                continue;
            } else if local.contains(&port) {
                format!(
                    "`{name}` listens on port {port} only on localhost inside its container; configure it to listen on 0.0.0.0"
                )
            } else if !open.is_empty() {
                let others = Vec::from_iter(open.iter().map(u16::to_string)).join(", ");
                format!("`{name}` does not listen on port {port}, but on {others}")
            } else if port == 80
                && !exposed.is_empty()
                && !exposed.iter().any(|text| text == "80/tcp")
            {
                // That is the default port of routes. Waiting for a slow server would let `up` print a dead URL.
                format!(
                    "`{name}` does not listen on port 80, and its image exposes only {}",
                    exposed.join(", ")
                )
            } else if age_ms >= LISTEN_START_MS {
                format!("`{name}` is running, but nothing listens on port {port}")
            } else {
                continue;
            };
            closed.insert(endpoint, reason);
        }
        (confirmed, closed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sockets_of_a_container_are_read_once_for_all_its_ports() {
        let expected = (8000..8100).map(|port| ExpectedPort {
            service: ServiceKey::proxy(),
            port,
            pid: 7,
            age_ms: 0,
            exposed: Vec::new(),
        });
        let reads = std::cell::Cell::new(0);
        let (open, closed) = Listeners::default().check(expected.collect(), |_| {
            reads.update(|count| count + 1);
            ((8000..8099).collect(), BTreeSet::new())
        });
        assert_eq!((reads.get(), open.len(), closed.len()), (1, 99, 1));
    }

    #[test]
    fn a_server_gets_time_to_start_and_is_missed_if_it_dies_inside_its_container() {
        let listeners = Listeners::default();
        for (seconds, exposed, port, is_closed) in [
            (1, "80/tcp", None, false),
            (1, "3000/tcp", None, true),
            (40, "80/tcp", None, true),
            (41, "3000/tcp", Some(80), false),
            (42, "80/tcp", None, false),
            (60, "80/tcp", None, true),
        ] {
            let routed = vec![ExpectedPort {
                service: ServiceKey::proxy(),
                port: 80,
                pid: 7,
                age_ms: seconds * 1_000,
                exposed: vec![exposed.to_owned()],
            }];
            let (_, closed) =
                listeners.check(routed, |_| (BTreeSet::from_iter(port), BTreeSet::new()));
            assert_eq!(!closed.is_empty(), is_closed, "after {seconds} s");
        }
    }
}
