//! The routes that are in effect, and the ports that the proxy must reach for them.

use std::collections::{BTreeMap, BTreeSet};

use compose_spec::Route;

use crate::{RunState, Service, ServiceKey, StackName};

/// The parsed routes of all services.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Routes {
    by_service: BTreeMap<ServiceKey, OfService>,
    /// The ports of each service, each with the service whose route needs it.
    ports: BTreeMap<ServiceKey, BTreeSet<(u16, ServiceKey)>>,
    /// The services that are meant to have no running replica, with or without routes.
    stopped: BTreeSet<ServiceKey>,
}

#[derive(Clone, Debug, PartialEq)]
struct OfService {
    /// Whether the service is an orphan, and whether its routes are those of an old version. Such a service loses a
    /// route that has moved within its stack.
    rank: (bool, bool),
    routes: Vec<Route>,
}

impl ServiceKey {
    /// Returns the service that admits the requests for a route of this one.
    #[must_use]
    pub fn login_of(&self, route: &Route) -> Option<Self> {
        let login = route.login.as_ref()?;
        let stack = login.stack.clone().map(StackName);
        Some(Self::new(
            stack.as_ref().unwrap_or(&self.stack),
            &login.service,
        ))
    }
}

impl OfService {
    /// Like published ports, routes belong to the old version until the new one takes over.
    fn of(service: &Service) -> Option<Self> {
        let running = service
            .former
            .as_ref()
            .map_or(&service.spec, |former| &former.spec);
        let routes = running.routes();
        let rank = (service.orphan, service.former.is_some());
        (!service.removing && !routes.is_empty()).then_some(Self { rank, routes })
    }

    fn ports(&self, key: &ServiceKey) -> BTreeSet<(ServiceKey, u16)> {
        let forwarded = self.routes.iter().filter(|route| route.redirect.is_none());
        let logins = self
            .routes
            .iter()
            .filter_map(|route| Some((key.login_of(route)?, route.login.as_ref()?.port)));
        forwarded
            .map(|route| (key.clone(), route.port))
            .chain(logins)
            .collect()
    }
}

/// A global service may lack slots only because no node fits at the moment.
fn is_stopped(service: &Service) -> bool {
    match service.spec.is_global() {
        true => service.run != RunState::Started,
        false => service.started_slots().next().is_none(),
    }
}

impl Routes {
    /// Notes a changed service. If that changes the orders of the proxies, returns the services whose ports may have changed.
    pub(crate) fn update(
        &mut self,
        key: &ServiceKey,
        service: Option<&Service>,
    ) -> Option<Vec<ServiceKey>> {
        let has_stopped_or_started = match service.is_some_and(is_stopped) {
            true => self.stopped.insert(key.clone()),
            false => self.stopped.remove(key),
        };
        let new = service.and_then(OfService::of);
        if self.by_service.get(key) == new.as_ref() {
            return (has_stopped_or_started && self.ports.contains_key(key)).then(Vec::new);
        }
        let before = self
            .by_service
            .remove(key)
            .map(|old| old.ports(key))
            .unwrap_or_default();
        let after = new.as_ref().map(|new| new.ports(key)).unwrap_or_default();
        self.by_service.extend(new.map(|new| (key.clone(), new)));
        for (target, port) in &before {
            super::remove(&mut self.ports, target, &(*port, key.clone()));
        }
        for (target, port) in &after {
            super::insert(&mut self.ports, target, (*port, key.clone()));
        }
        Some(
            (&before ^ &after)
                .into_iter()
                .map(|(target, _)| target)
                .collect(),
        )
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.by_service.is_empty()
    }

    /// Returns all routes with their services. Those that take precedence come first.
    pub(crate) fn all(&self) -> impl Iterator<Item = (&ServiceKey, &Route)> {
        let mut services = Vec::from_iter(&self.by_service);
        services.sort_by_key(|(_, own)| own.rank);
        (services.into_iter())
            .flat_map(|(key, own)| own.routes.iter().map(move |route| (key, route)))
    }

    /// Returns the services behind routes that are meant to have no running replica.
    pub(crate) fn stopped(&self) -> impl Iterator<Item = &ServiceKey> {
        (self.stopped.iter()).filter(|key| self.ports.contains_key(key))
    }

    /// Returns the services whose routes send requests to this one, which need not exist.
    pub(crate) fn users_of(&self, key: &ServiceKey) -> impl Iterator<Item = &ServiceKey> {
        self.ports
            .get(key)
            .into_iter()
            .flatten()
            .map(|(_, user)| user)
    }

    /// Returns the ports of a service that the proxy connects to.
    pub(crate) fn ports_of(&self, key: &ServiceKey) -> BTreeSet<u16> {
        self.ports
            .get(key)
            .into_iter()
            .flatten()
            .map(|(port, _)| *port)
            .collect()
    }
}
