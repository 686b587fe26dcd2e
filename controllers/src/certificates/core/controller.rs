//! Chooses the hosts to work on.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cluster::routes::{AcmeSettings, Certificate};
use cluster::{ServiceKey, State, Timestamp, Version};

use super::Work;
use crate::certificates::limits::ORDERS_AT_ONCE;
use crate::{Agenda, Controller, Input};

/// Work for one host, with everything that it needs from the state.
pub(crate) struct Assignment {
    pub(crate) host: String,
    pub(crate) work: Work,
    pub(crate) record: Certificate,
    pub(crate) settings: Arc<AcmeSettings>,
    /// The reason why the host must not order now.
    pub(crate) obstacle: Option<&'static str>,
}

#[derive(Default)]
pub(crate) struct CertificateController {
    /// The version of the routes from which `settings` and `wanted` were derived.
    version: Version,
    has_proxy: bool,
    settings: Arc<AcmeSettings>,
    wanted: BTreeSet<String>,
    previews: BTreeSet<String>,
    /// The earliest times for work that leaves no pause in the state, such as a failed DNS lookup.
    not_before: BTreeMap<(String, Work), Timestamp>,
}

impl Controller for CertificateController {
    type Key = (String, Work);
    type Work = Assignment;
    /// When the same work makes sense again.
    type Answer = Timestamp;

    const PAUSE_MS: u64 = 100;

    fn decide(&mut self, input: &Input<'_>, agenda: &mut Agenda<Self>) {
        if input.state.is_drill() {
            return;
        }
        self.refresh(input.state);
        // An order is no longer due once it has recorded its attempt, and it may have a DNS record to remove.
        agenda.keep(|_| true);
        // A domain and its wildcard have the same DNS record, and some providers keep only one value for it.
        let domain = |host: &str| host.trim_start_matches("*.").to_owned();
        let mut busy = BTreeSet::from_iter(agenda.running().iter().map(|(host, _)| domain(host)));
        // Previews take turns, so that they leave room for production, and each sees the orders before it.
        let mut is_preview_busy =
            (agenda.running().iter()).any(|(host, _)| self.previews.contains(host));
        let records = &input.state.certificates;
        for (due_at, host, work) in self.schedule(input.state) {
            let is_preview = self.previews.contains(host);
            if due_at > input.now {
                agenda.wake_by(Some(due_at));
            } else if !(is_preview && is_preview_busy)
                && busy.len() < ORDERS_AT_ONCE
                && busy.insert(domain(host))
            {
                is_preview_busy |= is_preview;
                let others = records.iter().filter(|(other, _)| *other != host);
                let others = is_preview.then(|| others.map(|(_, record)| record));
                agenda.run(
                    (host.clone(), work),
                    Assignment {
                        host: host.clone(),
                        work,
                        record: records.get(host).cloned().unwrap_or_default(),
                        settings: self.settings.clone(),
                        obstacle: others.and_then(|all| super::preview_obstacle(all, input.now)),
                    },
                );
            }
        }
    }

    fn record(&mut self, key: Self::Key, not_before: Timestamp) {
        self.not_before.insert(key, not_before);
    }
}

impl CertificateController {
    fn refresh(&mut self, state: &State) {
        let has_proxy = can_answer_challenges(state);
        if self.version == state.routing.version && self.has_proxy == has_proxy {
            return;
        }
        self.version = state.routing.version;
        self.has_proxy = has_proxy;
        self.wanted = state.certified_hosts();
        self.previews = state.preview_hosts();
        self.not_before
            .retain(|(host, _), _| self.wanted.contains(host));
        if *self.settings != state.routing.settings.acme {
            self.settings = Arc::new(state.routing.settings.acme.clone());
            self.not_before.clear();
        }
    }

    /// Returns the next work for each host, the most urgent first.
    fn schedule<'a>(&'a self, state: &'a State) -> Vec<(Timestamp, &'a String, Work)> {
        let provable = self
            .wanted
            .iter()
            .filter(|host| self.has_proxy || self.settings.uses_dns(host));
        let unwanted = state
            .certificates
            .keys()
            .filter(|host| !self.wanted.contains(*host));
        let no_record = Certificate::default();
        let mut schedule = Vec::new();
        for host in provable.chain(unwanted) {
            let record = state.certificates.get(host).unwrap_or(&no_record);
            for (due_at, work) in super::work(
                record,
                self.wanted.contains(host),
                self.settings.directory(),
            ) {
                let not_before = self
                    .not_before
                    .get(&(host.clone(), work))
                    .copied()
                    .unwrap_or_default();
                schedule.push((due_at.max(not_before), host, work));
            }
        }
        schedule.sort_unstable();
        schedule
    }
}

fn can_answer_challenges(state: &State) -> bool {
    // New ports belong to no proxy until the first new one takes over. A challenge before that would waste an attempt.
    let is_changing_ports = state.service(&ServiceKey::proxy()).is_some_and(|proxy| {
        proxy
            .former
            .as_ref()
            .is_some_and(|former| former.spec.compose.ports != proxy.spec.compose.ports)
    });
    !is_changing_ports && !state.ready_proxies().is_empty()
}
