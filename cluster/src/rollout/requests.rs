//! Judges a watched revision by its routes, because healthy containers do not prove that requests work.

use std::collections::BTreeMap;

use crate::limits::WARM_UP_MS;
use crate::routes::{ProxyStatus, Responses, Served};
use crate::{ChangeKind, NodeId, StackName, State, Supervision, Timestamp};

type Proxies = BTreeMap<NodeId, ProxyStatus>;

impl State {
    /// Returns whether the reports of the proxies can decide the result of a revision.
    #[must_use]
    pub fn watches_routes(&self) -> bool {
        self.stacks_with_watched_routes().next().is_some()
    }

    fn stacks_with_watched_routes(&self) -> impl Iterator<Item = &StackName> {
        self.undecided_stacks().filter(|stack| {
            let mut services = self.services_of_revision(stack);
            self.watch_of(stack).is_some() && services.any(|(_, service)| service.spec.has_routes())
        })
    }

    /// Returns the changes that record which watched revisions have broken a route, and which no longer have.
    #[must_use]
    pub fn judge_routes(&self, proxies: &Proxies, now: Timestamp) -> Vec<ChangeKind> {
        if !self.watches_routes() {
            return Vec::new();
        }
        let routes = self.served_routes();
        let change = |stack: &StackName| {
            let mut own = routes
                .iter()
                .filter(|(_, route)| route.owner.stack == *stack && !route.is_alias);
            let fault = own.find_map(|(id, route)| self.new_fault(id, route, proxies, now));
            let is_news = fault.is_some() != self.watch_of(stack)?.route_fault.is_some();
            is_news.then_some(ChangeKind::Supervise {
                stack: stack.clone(),
                revision: self.histories.get(stack)?.newest()?.number,
                step: Supervision::RouteFault(fault),
            })
        };
        self.stacks_with_watched_routes()
            .filter_map(change)
            .collect()
    }

    /// Describes how a route fails, if it has worked since the revision before the newest one, and failed only under that.
    fn new_fault(
        &self,
        id: &str,
        route: &Served,
        proxies: &Proxies,
        now: Timestamp,
    ) -> Option<String> {
        let stack = &route.owner.stack;
        let history = self.histories.get(stack)?;
        let newest = history.deployment()?;
        let Responses { worked_at, errors } = Responses::of(id, proxies.values());
        let has_worked = worked_at? >= history.last_success_before(newest.number)?.at;
        if !has_worked || errors.is_some_and(|errors| errors.first_at < newest.at) {
            return None;
        }
        let url = self.routing.settings.url(&route.route);
        for target in route.targets.iter().filter(|target| target.share > 0) {
            let endpoint = format!("{}:{}", target.service, target.port);
            let mut reports = proxies.values();
            let closed = reports.find_map(|proxy| proxy.closed_ports.get(&endpoint));
            if let Some(reason) = closed.filter(|_| !self.is_excused(&target.service)) {
                return Some(format!("{url}: {reason}"));
            }
        }
        let errors = errors.filter(|errors| errors.are_lasting())?;
        // Errors during or soon after a start or an outage may be its effect.
        if self
            .outages(stack, now)
            .0
            .values()
            .any(|outage| outage.ends_at.is_none())
        {
            return None;
        }
        let replicas = self.judged_tasks(stack).map(|task| self.replica(task));
        let calm_since = replicas
            .filter_map(|replica| replica.undisturbed_since())
            .max()?;
        (errors.last_at > calm_since.plus_ms(WARM_UP_MS)).then(|| format!("{url}: {errors}"))
    }
}
