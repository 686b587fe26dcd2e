//! Judges a revision by its routes, because healthy containers do not prove that requests work.

use std::collections::{BTreeMap, BTreeSet};

use crate::health::OutageKind;
use crate::limits::{WARM_UP_MS, WATCH_DOWN_MS, WATCH_MS};
use crate::routes::{ProxyStatus, Responses, Served, Target};
use crate::{
    ChangeKind, History, NodeId, RolloutPhase, ServiceKey, StackName, State, Supervision, Timestamp,
};

type Proxies = BTreeMap<NodeId, ProxyStatus>;

fn endpoint(target: &Target) -> String {
    format!("{}:{}", target.service, target.port)
}

/// Returns why a target's port is closed.
fn closed_reason<'a>(target: &Target, proxies: &'a Proxies) -> Option<&'a String> {
    let mut reports = proxies.values();
    reports.find_map(|proxy| proxy.closed_ports.get(&endpoint(target)))
}

impl History {
    /// Returns the revision before the newest deployment, unless a route's errors are older than that deployment.
    fn before_failure(&self, responses: Responses) -> Option<&crate::Revision> {
        let newest = self.deployment()?;
        if (responses.errors).is_some_and(|errors| errors.first_at < newest.at) {
            return None;
        }
        self.last_success_before(newest.number)
    }

    /// Returns why the port behind a route is closed, if the newest deployment is to blame.
    #[must_use]
    pub fn newly_closed_port<'a>(
        &self,
        id: &str,
        target: &Target,
        proxies: &'a Proxies,
    ) -> Option<&'a String> {
        let service = &target.service.service;
        if target.share == 0 || self.excused().contains(service) {
            return None;
        }
        let reason = closed_reason(target, proxies)?;
        let responses = Responses::of(id, proxies.values());
        let previous = self.before_failure(responses)?;
        // The port of an unchanged service may have closed at any time since its last watch.
        let has_worked = responses.worked_at >= Some(previous.at)
            || self.assessment.open_routes.contains(id)
                && self.has_changed_since(previous, service);
        has_worked.then_some(reason)
    }

    /// Returns whether a route belongs in [`super::watch::Assessment::open_routes`] after the latest reports.
    fn is_open_route(&self, id: &str, route: &Served, proxies: &Proxies, now: Timestamp) -> bool {
        // A port that opens later would fail the next release, although that starts just as fast.
        let watch = self.assessment.watch.as_ref();
        let is_early = watch.is_some_and(|watch| now.ms_since(watch.since) < WATCH_DOWN_MS);
        let mut targets = route.targets.iter().filter(|target| target.share > 0);
        targets.all(|target| {
            if closed_reason(target, proxies).is_some() {
                // The record must outlast a bad release, whose successor may have the same fault.
                return self.newly_closed_port(id, target, proxies).is_some();
            }
            let is_open = |proxy: &ProxyStatus| proxy.open_ports.contains(&endpoint(target));
            self.assessment.open_routes.contains(id) || is_early && proxies.values().any(is_open)
        })
    }
}

impl State {
    /// Returns since when a route has been failing because of a stack's newest revision, and how.
    #[must_use]
    pub fn route_fault(&self, stack: &StackName) -> Option<&(Timestamp, String)> {
        self.histories.get(stack)?.assessment.route_fault.as_ref()
    }

    /// Returns whether the reports of the proxies can decide the result of a revision.
    #[must_use]
    pub fn watches_routes(&self) -> bool {
        self.stacks_with_watched_routes().next().is_some()
    }

    fn stacks_with_watched_routes(&self) -> impl Iterator<Item = &StackName> {
        self.undecided_stacks().filter(|stack| {
            let mut services = self.services_of_revision(stack);
            let may_recover = self.route_fault(stack).is_some()
                && self
                    .histories
                    .get(*stack)
                    .is_some_and(|history| history.phase() == RolloutPhase::Failed);
            may_recover
                || self.watch_of(stack).is_some()
                    && services.any(|(_, service)| service.spec.has_routes())
        })
    }

    /// Returns the changes that record which revisions have broken a route, and which no longer have.
    #[must_use]
    pub fn judge_routes(&self, proxies: &Proxies, now: Timestamp) -> Vec<ChangeKind> {
        if !self.watches_routes() {
            return Vec::new();
        }
        let routes = self.served_routes();
        let change = |stack: &StackName| {
            let history = self.histories.get(stack)?;
            let of_stack = routes
                .iter()
                .filter(|(_, route)| route.owner.stack == *stack && !route.is_alias);
            let fault = of_stack
                .clone()
                .find_map(|(id, route)| self.new_fault(id, route, proxies, now));
            let open_routes = (of_stack.clone())
                .filter(|(id, route)| history.is_open_route(id, route, proxies, now))
                .map(|(id, _)| id.clone());
            let open_routes = BTreeSet::from_iter(open_routes);
            let mut errors =
                of_stack.filter_map(|(id, _)| Responses::of(id, proxies.values()).errors);
            let step = if fault.is_some() != self.route_fault(stack).is_some() {
                Supervision::RouteFault(fault)
            } else if self.watch_end(stack, now)?.ms_since(now) < WATCH_MS / 2
                && errors.any(|errors| now.ms_since(errors.last_at) < WATCH_MS)
                && self
                    .outages(stack, now)
                    .0
                    .values()
                    .any(|outage| outage.kind == OutageKind::Host)
            {
                // Whether the release causes the errors shows only after the outage, so the watch goes on.
                Supervision::Retry(Default::default())
            } else if open_routes != history.assessment.open_routes {
                Supervision::OpenRoutes(open_routes)
            } else {
                return None;
            };
            Some(ChangeKind::Supervise {
                stack: stack.clone(),
                revision: history.newest()?.number,
                step,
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
        let url = self.routing.settings.url(&route.route);
        let mut targets = route.targets.iter();
        if let Some(reason) =
            targets.find_map(|target| history.newly_closed_port(id, target, proxies))
        {
            return Some(format!("{url}: {reason}"));
        }
        let responses = Responses::of(id, proxies.values());
        let previous = history.before_failure(responses)?;
        let worked_at = responses.worked_at.filter(|at| *at >= previous.at)?;
        let errors = responses.errors.filter(|errors| errors.are_lasting())?;
        // Errors during or soon after a start or an outage may be its effect.
        let mut outages = self.outages(stack, now).0.into_iter();
        if outages.any(|(name, outage)| {
            outage.ends_at.is_none() && !self.is_needless(&ServiceKey::new(stack, &name), worked_at)
        }) {
            return None;
        }
        let replicas = self.judged_tasks(stack).map(|task| self.replica(task));
        let calm_since = replicas
            .filter_map(|replica| replica.undisturbed_since())
            .max()?;
        (errors.last_at > calm_since.plus_ms(WARM_UP_MS)).then(|| format!("{url}: {errors}"))
    }

    /// Returns whether an unavailable service is meant to have no replicas, or was already down when a route last worked.
    fn is_needless(&self, key: &ServiceKey, worked_at: Timestamp) -> bool {
        let mut tasks = self.tasks_of(key).peekable();
        if tasks.peek().is_none() {
            return self
                .service(key)
                .is_none_or(|service| service.is_skipped() || service.spec.replicas() == 0);
        }
        tasks.all(|task| task.final_exit().is_some_and(|exit| exit.at < worked_at))
    }
}
