//! Compiles a route into the form that requests use.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use http::uri::PathAndQuery;
use http::{HeaderMap, HeaderName, HeaderValue, Uri, header};
use ipnet::IpNet;

use crate::auth::{Basic, Login};
use crate::cors::Cors;
use crate::headers;
use crate::path::Prefix;
use crate::rate_limit::RateLimit;
use crate::rewrite::Rewrites;
use crate::sticky::Sticky;
use crate::table::{self, Action, Auth, Route, Target};

/// A compiled route. Tables share it for as long as the route is unchanged.
pub(crate) struct Rule {
    pub(crate) id: String,
    pub(crate) route: Arc<Route>,
    pub(crate) prefix: Prefix,
    /// The parsed parts, or the reason why the route refuses all requests.
    pub(crate) policy: Result<Policy, String>,
}

pub(crate) struct Policy {
    pub(crate) basic: Option<Basic>,
    pub(crate) login: Option<Login>,
    /// The value of `X-Forwarded-Prefix`, if the route removes a prefix.
    pub(crate) stripped: Option<HeaderValue>,
    pub(crate) request_headers: Edits,
    pub(crate) response_headers: Edits,
    pub(crate) cors: Option<Cors>,
    pub(crate) sticky: Option<Sticky>,
    pub(crate) rate_limit: Option<RateLimit>,
    pub(crate) rewrites: Rewrites,
}

impl Rule {
    pub(crate) fn new(id: &str, route: &Arc<Route>) -> Self {
        Self {
            id: id.to_owned(),
            route: route.clone(),
            prefix: match route.options.is_exact {
                true => Prefix::exact(&route.path),
                false => Prefix::new(&route.path),
            },
            policy: Policy::new(id, route),
        }
    }

    pub(crate) fn is_restricted(&self) -> bool {
        self.restrictions() != (None, None, None)
    }

    /// Returns the settings that another spelling of the path must not get around.
    pub(crate) fn restrictions(
        &self,
    ) -> (Option<&[IpNet]>, Option<&Auth>, Option<&table::RateLimit>) {
        let route = &self.route;
        (
            route.allow.as_deref(),
            route.auth.as_ref(),
            route.options.rate_limit.as_ref(),
        )
    }

    /// Returns whether this route passes its paths unchanged to a port that another route forwards to.
    pub(crate) fn shares_paths_with(&self, other: &Self) -> bool {
        let (Action::Forward(targets), Action::Forward(others)) =
            (&self.route.action, &other.route.action)
        else {
            return false;
        };
        let is_shared = |target: &Target| {
            let mut others = others.iter();
            others.any(|other| other.service == target.service && other.port == target.port)
        };
        !self.route.strip_path && targets.iter().any(is_shared)
    }

    /// Returns whether another route that maps its requests to the path `base` is an intended exception to this one. An
    /// open route can make an exception only for a part, because it would otherwise void this route's restrictions.
    pub(crate) fn yields_to(&self, other: &Self, base: &str) -> bool {
        let is_protected = match self.has_access_rules() {
            true => other.has_access_rules(),
            false => other.is_restricted(),
        };
        let rest = self.prefix.strip(base);
        rest.is_some_and(|rest| is_protected || !rest.trim_matches('/').is_empty())
    }

    fn has_access_rules(&self) -> bool {
        self.route.allow.is_some() || self.route.auth.is_some()
    }

    pub(crate) fn allows(&self, client: IpAddr) -> bool {
        let allow = self.route.allow.as_ref();
        allow.is_none_or(|networks| networks.iter().any(|network| network.contains(&client)))
    }

    /// Returns the headers that only the route's login service may set.
    pub(crate) fn login_headers(&self) -> impl Iterator<Item = &HeaderName> {
        let logins = self.policy.iter().flat_map(|policy| &policy.login);
        // Credentials claim nothing by themselves, and the login service needs them.
        let is_claim = |name: &&HeaderName| ![header::AUTHORIZATION, header::COOKIE].contains(name);
        logins.flat_map(|login| &login.headers).filter(is_claim)
    }
}

impl Policy {
    fn new(id: &str, route: &Route) -> Result<Self, String> {
        if let Action::Redirect(to) = &route.action {
            check_redirect(to)?;
        }
        let (mut basic, mut login) = (None, None);
        match &route.auth {
            None => {}
            Some(Auth::Basic(users)) => basic = Some(Basic::new(users)?),
            Some(Auth::Forward { path, headers, .. }) => {
                let parsed = PathAndQuery::try_from(path.as_str()).ok();
                let parsed = parsed.filter(|_| path.starts_with('/'));
                let names = headers.iter().map(|name| header_name(name));
                login = Some(Login {
                    uri: parsed.ok_or_else(|| invalid(path, "a path"))?.into(),
                    headers: names.collect::<Result<_, _>>()?,
                });
            }
        }
        let path = route.path.trim_end_matches('/');
        let stripped = (route.strip_path && !path.is_empty()).then(|| path.parse());
        let rate_limit = route.options.rate_limit.as_ref();
        let rate_limit = rate_limit.map(|limit| RateLimit::new(id, limit));
        Ok(Self {
            basic,
            login,
            stripped: stripped.transpose().map_err(|_| invalid(path, "a path"))?,
            request_headers: Edits::new(&route.request_headers)?,
            response_headers: Edits::new(&route.response_headers)?,
            cors: route.options.cors.as_ref().map(Cors::new).transpose()?,
            sticky: route.options.is_sticky.then(|| {
                let cors = route.options.cors.as_ref();
                Sticky::new(id, cors.is_some_and(|cors| cors.credentials))
            }),
            rate_limit: rate_limit.transpose()?,
            rewrites: Rewrites::new(&route.options.rewrites)?,
        })
    }
}

fn check_redirect(to: &str) -> Result<(), String> {
    let url = match to.contains("://") {
        true => Uri::try_from(to),
        false if to.starts_with('/') => Uri::try_from(format!("https://host{to}")),
        false => Uri::try_from(format!("https://{to}")),
    };
    // The request's path and query must be able to follow.
    match url.is_ok_and(|url| url.host().is_some()) && !to.contains(['?', '#']) {
        true => Ok(()),
        false => Err(invalid(to, "a host name or a URL without a query")),
    }
}

fn invalid(text: &str, expected: &str) -> String {
    format!("`{}` is not {expected}", text.escape_debug())
}

fn header_name(text: &str) -> Result<HeaderName, String> {
    let name = HeaderName::try_from(text).map_err(|_| invalid(text, "a header name"))?;
    // A wrong length or encoding would let one message pass for two.
    match headers::is_hop_by_hop(&name) || name == header::CONTENT_LENGTH {
        true => Err(format!("header `{name}` belongs to the connection")),
        false => Ok(name),
    }
}

/// Headers to set, or to remove if their value is empty.
pub(crate) struct Edits(Vec<(HeaderName, HeaderValue)>);

impl Edits {
    fn new(headers: &BTreeMap<String, String>) -> Result<Self, String> {
        let parse = |(name, value): (&String, &String)| {
            let name = header_name(name)?;
            // The value may be a secret, so the message omits it.
            let invalid = |_| format!("the value of header `{name}` has a control character");
            let value = value.parse().map_err(invalid)?;
            Ok((name, value))
        };
        let edits = headers.iter().map(parse);
        edits.collect::<Result<_, _>>().map(Self)
    }

    pub(crate) fn apply(&self, headers: &mut HeaderMap) {
        for (name, value) in &self.0 {
            match value.is_empty() {
                true => headers.remove(name),
                false => headers.insert(name, value.clone()),
            };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_routes_say_why() {
        for (route, expect) in [
            (r#"{"action":{"redirect":"a.test/b"}}"#, None),
            (
                r#"{"action":{"redirect":"https://a.test/?b"}}"#,
                Some("`https://a.test/?b` is not a host name or a URL without a query"),
            ),
            (
                r#"{"request_headers":{"a b":"c"}}"#,
                Some("`a b` is not a header name"),
            ),
            (
                r#"{"request_headers":{"a":"b\r\nc: d"}}"#,
                Some("the value of header `a` has a control character"),
            ),
            (
                r#"{"response_headers":{"Content-Length":"1"}}"#,
                Some("header `content-length` belongs to the connection"),
            ),
            (
                r#"{"auth":{"basic":{"ann":"secret"}}}"#,
                Some("the password of `ann` is not a bcrypt hash with a cost from 4 to 15"),
            ),
            (
                r#"{"auth":{"forward":{"service":"a","port":1,"path":"b","headers":[]}}}"#,
                Some("`b` is not a path"),
            ),
        ] {
            let problem = Policy::new("", &serde_json::from_str(route).unwrap()).err();
            assert_eq!(problem.as_deref(), expect, "{route}");
        }
    }
}
