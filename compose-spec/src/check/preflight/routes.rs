//! Checks `x-routes` against the rest of the project.

use std::collections::BTreeMap;

use super::Checker;
use crate::diagnostic::{Code, Diagnostic};
use crate::project::{Project, ROUTES, Route};
use crate::unknown_name_hint;
use crate::yaml::node::Node;

/// The routes of the services that were checked so far.
#[derive(Default)]
pub(super) struct Seen {
    /// The service of each route without `share`, and whether the route is a redirect.
    owners: BTreeMap<String, (String, bool)>,
    /// The sum of each route's shares, with the service and the index of the last one.
    shares: BTreeMap<String, (u32, String, String)>,
    /// The secret with the certificate of each host.
    certificates: BTreeMap<String, String>,
}

impl Seen {
    /// Reports the shares of routes that no service has. A selection of services may lack the route, so it gets no report.
    pub(super) fn lone_shares(&self, project: &Project, tree: &Node) -> Vec<Diagnostic> {
        let declared = tree.get("services").into_iter().flat_map(Node::entries);
        let is_whole = declared.count() == project.services.len();
        let is_lone = |id: &String| {
            self.owners
                .get(id)
                .map_or(is_whole, |(_, redirects)| *redirects)
        };
        let lone = self.shares.iter().filter(|(id, _)| is_lone(id));
        let report = |(id, (_, service, index)): (&String, &(u32, String, String))| {
            let message = format!(
                "service `{service}` takes a share of `{id}`, but no service has that route"
            );
            let place = tree.locate(&["services", service, ROUTES, index, "share"]);
            Diagnostic::error(Code::Value, place, message)
                .hint("one of the services must have the route without `share`")
        };
        lone.map(report).collect()
    }
}

impl Checker<'_> {
    pub(super) fn check_routes(&mut self, project: &Project, seen: &mut Seen) {
        let routes = self.service.routes().unwrap_or_else(|error| {
            self.add_rule_error(&error);
            Vec::new()
        });
        if routes.iter().any(|route| route.redirect.is_none()) {
            self.check_reachable(project);
        }
        for (index, route) in routes.iter().enumerate() {
            self.check_references(project, &index.to_string(), route);
            self.check_claim(seen, &index.to_string(), route);
            for (rule, rewrite) in route.rewrites.iter().enumerate() {
                if let Err(error) = rewrite.check_pattern(index, rule) {
                    self.add_rule_error(&error);
                }
            }
        }
    }

    fn check_reachable(&mut self, project: &Project) {
        let (service, name) = (self.service, self.name);
        let is_internal = |key: &String| project.networks.get(key).is_some_and(|own| own.internal);
        let (reason, hint) = match service.network_mode.as_deref() {
            None if !service.networks.is_empty() && service.networks.keys().all(is_internal) => (
                "it has only internal networks".to_owned(),
                "add a network without `internal: true`",
            ),
            Some(mode) if matches!(mode, "" | "host" | "none") || mode.contains(':') => (
                format!("it has `network_mode: {mode}`"),
                "move the route to a service that has its own IP address",
            ),
            _ => return,
        };
        self.add(
            &[ROUTES],
            format!("the proxy cannot reach service `{name}`, because {reason}"),
            hint,
        );
    }

    fn check_references(&mut self, project: &Project, index: &str, route: &Route) {
        let own_login = route.login.as_ref().filter(|login| login.stack.is_none());
        for (section, name, path) in [
            (
                "secrets",
                route.certificate.as_ref(),
                &[ROUTES, index, "certificate"][..],
            ),
            (
                "secrets",
                route.users.as_ref(),
                &[ROUTES, index, "auth", "basic"],
            ),
            (
                "services",
                own_login.map(|login| &login.service),
                &[ROUTES, index, "auth", "forward"],
            ),
        ] {
            let declared = self.tree.get(section).into_iter().flat_map(Node::entries);
            let declared = Vec::from_iter(declared.map(|(key, _)| key));
            if let Some(name) = name.filter(|name| !declared.contains(&name.as_str())) {
                let message = format!(
                    "`{}` refers to `{name}`, which is not defined",
                    self.attribute(path)
                );
                self.add(path, message, unknown_name_hint(section, name, declared));
            }
        }
        let login = own_login.and_then(|login| project.services.get_key_value(&login.service));
        if let Some((name, service)) = login {
            let (tree, findings) = (self.tree, &mut *self.findings);
            Checker {
                name,
                service,
                tree,
                findings,
            }
            .check_reachable(project);
        }
    }

    /// Checks that a host and path have one route, and that a host has one certificate.
    fn check_claim(&mut self, seen: &mut Seen, index: &str, route: &Route) {
        let id = route.id();
        if let Some(share) = route.share {
            let sum = share + seen.shares.get(&id).map_or(0, |(sum, ..)| *sum);
            if sum > 100 {
                self.add(
                    &[ROUTES, index, "share"],
                    format!("the shares of `{id}` add up to {sum}%"),
                    "",
                );
            }
            seen.shares
                .insert(id, (sum, self.name.to_owned(), index.to_owned()));
        } else if let Some((other, _)) =
            (seen.owners).insert(id.clone(), (self.name.to_owned(), route.redirect.is_some()))
        {
            let hint = match other == self.name {
                true => "to replace the routes of an earlier file, write `x-routes: !override`",
                false => "give one of them another `path`, or a `share` such as `5%`",
            };
            self.add(
                &[ROUTES, index],
                format!("service `{other}` already has the route `{id}`"),
                hint,
            );
        }
        if let Some(secret) = &route.certificate
            && let Some(other) = seen.certificates.insert(route.host.clone(), secret.clone())
            && other != *secret
        {
            let message = format!("`{}` already has the certificate `{other}`", route.host);
            self.add(&[ROUTES, index, "certificate"], message, "");
        }
    }
}
