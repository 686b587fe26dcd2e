//! Measures `metric: requests`. The proxies count for routes, so the leader divides their sums among the replicas.

use std::collections::BTreeMap;

use client::Client;
use cluster::compose_spec::Metric;
use cluster::load::{Reading, Readings};
use cluster::routes::{Overview, ProxyStatus};
use cluster::{NodeId, ServiceKey, Version};
use scheduler::load::Watched;

/// The last report of each node, with its time.
#[derive(Default)]
pub(crate) struct Requests(BTreeMap<NodeId, (u64, ProxyStatus)>);

impl Requests {
    /// Returns the requests per second of each replica that scales by them.
    pub(crate) async fn read(
        &mut self,
        client: &mut Client,
        services: &[Watched],
        now_ms: u64,
    ) -> Readings {
        let counted = |service: &Watched| {
            Vec::from_iter(
                service
                    .queries()
                    .filter(|(.., metric)| *metric == Metric::requests()),
            )
        };
        if services.iter().all(|service| counted(service).is_empty()) {
            self.0.clear();
            return Readings::new();
        }
        let overview = client.routes_overview().await.unwrap_or_default();
        let statuses = client
            .proxy_statuses(overview.proxies.keys().copied(), Version::default())
            .await;
        let rates = self.rates(&overview, statuses, now_ms);
        let of_service = |service: &Watched| {
            let tasks = counted(service);
            let mean = rates
                .as_ref()
                .map(|rates| rates.get(service.key()).unwrap_or(&0.0) / tasks.len() as f64);
            let reading = mean.map(|value| Reading {
                value,
                is_counter: false,
                at_ms: now_ms,
            });
            let reading =
                reading.ok_or_else(|| "not every proxy has reported its requests".to_owned());
            tasks
                .into_iter()
                .map(move |(_, task, metric)| (task, metric, reading.clone()))
        };
        services.iter().flat_map(of_service).collect()
    }

    /// Returns the rate of each service. It is unknown if a node lacks two reports, because too low a sum would remove replicas.
    fn rates(
        &mut self,
        overview: &Overview,
        statuses: BTreeMap<NodeId, ProxyStatus>,
        now_ms: u64,
    ) -> Option<BTreeMap<ServiceKey, f64>> {
        let new = statuses
            .into_iter()
            .map(|(node, status)| (node, (now_ms, status)));
        let before = std::mem::replace(&mut self.0, new.collect());
        let mut rates = BTreeMap::new();
        for node in overview.proxies.keys() {
            let ((then_ms, old), (_, new)) = before.get(node).zip(self.0.get(node))?;
            for (id, traffic) in &new.traffic {
                // The count begins again with a new proxy.
                let count = traffic
                    .requests
                    .checked_sub(old.traffic.get(id).map_or(0, |own| own.requests))?;
                let rate = count as f64 * 1e3 / now_ms.saturating_sub(*then_ms).max(1) as f64;
                for own in overview
                    .routes
                    .get(id)
                    .into_iter()
                    .flat_map(|route| &route.targets)
                {
                    *rates.entry(own.target.service.clone()).or_default() +=
                        rate * f64::from(own.target.share) / 100.0;
                }
            }
        }
        (!overview.proxies.is_empty()).then_some(rates)
    }
}
