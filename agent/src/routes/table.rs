//! Translates orders, their secrets and the addresses of services into the table of a proxy.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::Arc;
use std::time::Duration;

use cluster::compose_spec::ERROR_PAGE_BYTES;
use cluster::routes::{self, Orders, Served};
use cluster::{Timestamp, Version, compose_spec};
use proxy::table::{
    Action, Auth, Backend, Certificate, Cors, Front, Maintenance, Options, Protocol, RateLimit,
    Rewrite, Route, Settings, Table, Target,
};

use super::secrets::Secrets;
use crate::core::RoutePlan;
use crate::limits::ERROR_PAGES_BYTES;

const MISSING: &str = "its secret has not arrived from a manager";
const LOOPBACK: [IpAddr; 2] = [
    IpAddr::V4(Ipv4Addr::LOCALHOST),
    IpAddr::V6(Ipv6Addr::LOCALHOST),
];

/// A table, and what users may ask about it.
#[derive(Clone, Default)]
pub(super) struct Built {
    pub(super) table: Table,
    /// The version of the last orders whose secrets have all arrived.
    pub(super) version: Version,
    /// The reasons why a route or a host lacks something.
    pub(super) problems: BTreeMap<String, String>,
    pub(super) certificates: BTreeMap<String, Parsed>,
    /// The routes that only programs on this host may use.
    local: Vec<String>,
}

#[derive(Clone)]
pub(super) struct Parsed {
    digest: String,
    certificate: Arc<Certificate>,
    pub(super) expires_at: Option<Timestamp>,
}

impl Built {
    /// Returns a table without addresses. A host whose new certificate is missing keeps the one from `before`.
    pub(super) fn of(orders: &Orders, secrets: &Secrets, before: Option<&Self>) -> Self {
        let mut built = Self {
            version: match secrets.is_complete {
                true => orders.version,
                false => before.map(|own| own.version).unwrap_or_default(),
            },
            ..Self::default()
        };
        built.table.settings = Settings {
            trusted_proxies: orders.trusted_proxies.clone(),
            access_log: orders.access_log,
            https_port: Some(orders.https_port).filter(|port| *port != 443),
            front: front(orders),
        };
        built.table.maintenance = maintenance(orders);
        let challenges = orders.challenges.iter();
        built.table.challenges = challenges
            .map(|(token, answer)| (token.clone(), answer.as_str().into()))
            .collect();
        for (host, digest) in &orders.certificates {
            let old = before.and_then(|own| own.certificates.get(host)).cloned();
            let parsed = match secrets.texts.get(digest) {
                Some(pem) if old.as_ref().is_none_or(|old| old.digest != *digest) => {
                    Some(Parsed::of(digest, pem))
                }
                Some(_) => old,
                None => {
                    built.problems.insert(host.clone(), MISSING.to_owned());
                    old
                }
            };
            if let Some(parsed) = parsed {
                (built.table.certificates).insert(host.clone(), parsed.certificate.clone());
                built.certificates.insert(host.clone(), parsed);
            }
        }
        for (id, served) in &orders.routes {
            let users = served.route.users.as_ref().map(|digest| {
                let text = secrets.texts.get(digest).ok_or_else(|| MISSING.to_owned());
                // Without users, the route admits no client.
                let users = text.and_then(|text| {
                    routes::parse_users(text).map_err(|error| format!("its secret {error}"))
                });
                users
                    .map_err(|problem| built.problems.insert(id.clone(), problem))
                    .unwrap_or_default()
            });
            if let Some(digest) = &served.route.error_page
                && let Err(reason) = built.add_page(digest, secrets)
            {
                let problem = format!("cannot use its error page: {reason}");
                built.problems.entry(id.clone()).or_insert(problem);
            }
            let route = route(served, users, orders);
            built.table.routes.insert(id.clone(), Arc::new(route));
            // Any machine can send a `.localhost` name as its `Host`, so the name alone keeps nobody out.
            let is_local = routes::is_local(&served.route.host) && served.route.allow.is_none();
            if served.is_alias || is_local {
                built.local.push(id.clone());
            }
        }
        built
    }

    fn add_page(&mut self, digest: &str, secrets: &Secrets) -> Result<(), String> {
        let pages = &mut self.table.pages;
        if pages.contains_key(digest) {
            return Ok(());
        }
        let page = (secrets.texts.get(digest)).ok_or("it has not arrived from a manager")?;
        if page.len() > ERROR_PAGE_BYTES {
            return Err(format!("it is larger than {} KiB", ERROR_PAGE_BYTES >> 10));
        }
        if pages.values().map(|page| page.len()).sum::<usize>() + page.len() > ERROR_PAGES_BYTES {
            let limit = ERROR_PAGES_BYTES >> 20;
            return Err(format!("the pages of all stacks exceed {limit} MiB"));
        }
        pages.insert(digest.to_owned(), page.clone());
        Ok(())
    }

    pub(super) fn with_addresses(&self, plan: &RoutePlan) -> Self {
        let mut built = self.clone();
        // The proxy must learn that a service has stopped or started together with its addresses.
        built.table.stopped = plan
            .orders
            .stopped
            .iter()
            .map(ToString::to_string)
            .collect();
        for mode in built.table.maintenance.values_mut() {
            let is_allowed = |address| mode.allow.iter().any(|subnet| subnet.contains(address));
            // The proxy runs in a container, so it sees the programs on this host under other addresses.
            if LOOPBACK.iter().any(is_allowed) {
                Arc::make_mut(mode).allow.extend(&plan.local_clients);
            }
        }
        let backend = |&(address, weight): &(_, u8)| Backend {
            address,
            weight: weight.into(),
            replica: plan.replicas.get(&address).cloned().unwrap_or_default(),
        };
        let services = plan.backends.iter();
        built.table.services = services
            .map(|(key, all)| (key.to_string(), all.iter().map(backend).collect()))
            .collect();
        for id in &self.local {
            if let Some(route) = built.table.routes.get_mut(id) {
                let (allow, mut local) =
                    (&mut Arc::make_mut(route).allow, plan.local_clients.clone());
                local.retain(|own| {
                    allow
                        .as_ref()
                        .is_none_or(|all| all.iter().any(|net| net.contains(own)))
                });
                *allow = Some(local);
            }
        }
        built
    }
}

impl Parsed {
    fn of(digest: &str, pem: &str) -> Self {
        // The proxy takes from each text the sections that it expects there.
        let (chain, key) = (pem.to_owned(), pem.to_owned());
        Self {
            digest: digest.to_owned(),
            certificate: Arc::new(Certificate { chain, key }),
            expires_at: api::x509::Leaf::of_pem(pem.as_bytes()).and_then(|leaf| leaf.expires_at()),
        }
    }
}

fn front(orders: &Orders) -> Front {
    let own = &orders.front;
    Front {
        proxy_protocol: own.proxy_protocol.clone(),
        forwards_standard_ports: orders.forwards_standard_ports,
        idle_timeout: own.idle_timeout_ms.map(Duration::from_millis),
        request_timeout: own.request_timeout_ms.map(Duration::from_millis),
        websocket_timeout: own.websocket_timeout_ms.map(Duration::from_millis),
    }
}

fn maintenance(orders: &Orders) -> BTreeMap<String, Arc<Maintenance>> {
    let translate = |mode: &routes::Maintenance| Maintenance {
        message: mode.message.clone(),
        allow: mode.allow.clone(),
        retry_after_seconds: mode.retry_after_seconds,
    };
    let modes = orders.maintenance.iter();
    modes
        .map(|(stack, mode)| (stack.to_string(), Arc::new(translate(mode))))
        .collect()
}

fn route(served: &Served, users: Option<BTreeMap<String, String>>, orders: &Orders) -> Route {
    let stack = &served.owner.stack;
    let own = served.route.clone();
    let target = |target: &routes::Target| Target {
        service: target.service.to_string(),
        port: target.port,
        protocol: if target.is_h2c {
            Protocol::H2c
        } else if served.https_targets.contains(&target.service) {
            Protocol::Https
        } else {
            Protocol::Http1
        },
        share: target.share,
    };
    let login = served
        .owner
        .login_of(&own)
        .zip(own.login)
        .map(|(key, login)| Auth::Forward {
            service: key.to_string(),
            port: login.port,
            path: login.path,
            headers: login.headers,
        });
    Route {
        host: own.host,
        path: own.path,
        strip_path: own.strip_path,
        action: own.redirect.map_or_else(
            || Action::Forward(served.targets.iter().map(target).collect()),
            Action::Redirect,
        ),
        allow: own.allow,
        auth: users.map(Auth::Basic).or(login),
        request_headers: own.request_headers,
        response_headers: own.response_headers,
        options: options(&served.route),
        page: own.error_page,
        maintenance: (orders.maintenance.contains_key(stack)).then(|| stack.to_string()),
        // Other applications may rely on downloads and WebSockets that outlive a short-lived token.
        rechecks_login: stack.is_dashboard(),
    }
}

fn options(route: &compose_spec::Route) -> Options {
    let rewrite = |rule: &compose_spec::Rewrite| Rewrite {
        pattern: rule.pattern.clone(),
        to: rule.to.clone(),
        redirect_status: rule.redirect_status,
    };
    Options {
        is_plain: route.is_plain,
        is_exact: route.is_exact,
        is_sticky: route.is_sticky,
        max_body_bytes: route.max_body_bytes,
        cors: route.cors.clone().map(|cors| Cors {
            origins: cors.origins,
            methods: cors.methods,
            headers: cors.headers,
            expose_headers: cors.expose_headers,
            credentials: cors.credentials,
            max_age_seconds: cors.max_age_seconds,
        }),
        compresses: route.compresses,
        rate_limit: route.rate_limit.as_ref().map(|limit| RateLimit {
            requests: limit.requests,
            period: Duration::from_millis(limit.period_ms),
            burst: limit.burst,
        }),
        rewrites: route.rewrites.iter().map(rewrite).collect(),
    }
}
