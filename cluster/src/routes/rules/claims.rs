//! Gives each host and path to one stack. A second stack can have it only while it takes it over.

use std::collections::{BTreeMap, BTreeSet};

use compose_spec::Route;

use crate::apply::{conflict, conflict_with_hint};
use crate::routes::claim_of;
use crate::{Refusal, ServiceKey, StackName, State, limits};

/// The services that have a host and path, each with whether it takes them over.
type Owners = BTreeMap<ServiceKey, bool>;

impl State {
    /// Refuses the routes of a stack if they are too many, or if another stack has one of them.
    pub(crate) fn check_claims(&self, stack: &StackName, routes: &[Route]) -> Result<(), Refusal> {
        let claims = self.claimed_routes();
        let is_other = |key: &ServiceKey| key.stack != *stack;
        let of_others = claims.values().filter(|owners| owners.keys().any(is_other));
        if of_others.count() + routes.len() > limits::ROUTES {
            return Err(conflict(format!(
                "there would be more than {} routes, which is the limit",
                limits::ROUTES
            )));
        }
        let dashboard = self.dashboard.as_ref().filter(|_| !stack.is_dashboard());
        // A route for any path of that host would get the cookies of the dashboard's users.
        if let Some(route) = routes
            .iter()
            .find(|route| dashboard.is_some_and(|dashboard| dashboard.host == route.host))
        {
            let message = format!("the host `{}` belongs to the dashboard", route.host);
            return Err(conflict_with_hint(message, "choose another host"));
        }
        let may_take_over = self.restricted_directory(stack).is_none();
        let taken_over = routes
            .iter()
            .filter(|route| route.takes_over && may_take_over);
        let taken_over = BTreeSet::from_iter(taken_over.map(claim_of));
        for claim in routes.iter().map(claim_of) {
            let Some(owners) = claims.get(&claim) else {
                continue;
            };
            let rivals = || owners.iter().filter(|(key, _)| is_other(key));
            let successor = rivals().find(|(_, takes_over)| **takes_over);
            let (rival, hint) = match (taken_over.contains(&claim), successor) {
                (true, _) => (successor, "remove `takeover` or the route there first"),
                // The stack that loses a route can still be deployed.
                (false, Some(_)) if !owners.keys().all(is_other) => continue,
                (false, _) if may_take_over => (
                    rivals().next_back(),
                    "remove it there first, choose another host or `path`, or add `takeover: true` to move it here",
                ),
                (false, _) => (
                    rivals().next_back(),
                    "remove it there first, or choose another host or `path`",
                ),
            };
            if let Some((owner, _)) = rival {
                let message = format!("the route `{claim}` belongs to {}", owner.describe());
                return Err(conflict_with_hint(message, hint));
            }
        }
        Ok(())
    }

    /// Refuses a host for the dashboard if a stack has a route for any of its paths.
    pub(crate) fn check_host_is_unused(&self, host: &str) -> Result<(), Refusal> {
        let claims = self.claimed_routes().into_iter();
        let of_host = claims.filter(|(claim, _)| claim.split('/').next() == Some(host));
        match of_host
            .flat_map(|(_, owners)| owners.into_keys())
            .find(|key| !key.stack.is_dashboard())
        {
            Some(owner) => Err(conflict_with_hint(
                format!("{} has a route for `{host}`", owner.describe()),
                "the dashboard needs a host of its own",
            )),
            None => Ok(()),
        }
    }

    /// Returns the owners of each route that runs, or that an update or a rollback may bring back.
    pub(crate) fn claimed_routes(&self) -> BTreeMap<String, Owners> {
        let mut claims = BTreeMap::<_, Owners>::new();
        for (key, service) in self.services().filter(|(_, service)| !service.removing) {
            for route in service.specs().flat_map(|spec| spec.routes()) {
                let owners = claims.entry(claim_of(&route)).or_default();
                *owners.entry(key.clone()).or_default() |= route.takes_over;
            }
        }
        claims
    }
}
