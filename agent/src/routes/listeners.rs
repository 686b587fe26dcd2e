//! Finds routes whose port is not the one on which their service listens.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, PoisonError};

use cluster::ServiceKey;

/// The processes and ports that were right once. Reading the kernel's sockets is slow, so those are not checked again.
#[derive(Default)]
pub(crate) struct Listeners(Mutex<BTreeSet<(u32, u16)>>);

impl Listeners {
    /// Returns [`cluster::routes::ProxyStatus::closed_ports`] for these services, ports and processes.
    pub(crate) fn check(&self, routed: Vec<(ServiceKey, u16, u32)>) -> BTreeMap<String, String> {
        let mut right = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let (known, mut closed) = (std::mem::take(&mut *right), BTreeMap::new());
        for (key, port, pid) in routed {
            let (open, local) = match known.contains(&(pid, port)) {
                true => ([port].into(), BTreeSet::new()),
                false => overlay_net::listening_ports(pid),
            };
            let (name, others) = (
                &key.service,
                Vec::from_iter(open.iter().map(u16::to_string)),
            );
            let reason = if open.contains(&port) {
                right.insert((pid, port));
                continue;
            } else if local.contains(&port) {
                format!(
                    "`{name}` listens on port {port} only on localhost inside its container; let it listen on 0.0.0.0"
                )
            } else if open.is_empty() {
                // It may still be starting.
                continue;
            } else {
                format!(
                    "`{name}` does not listen on port {port}, but on {}",
                    others.join(", ")
                )
            };
            closed.insert(format!("{key}:{port}"), reason);
        }
        closed
    }
}
