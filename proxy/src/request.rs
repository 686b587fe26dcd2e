//! Answers a request: finds its route, checks the client, and redirects or forwards it.

use std::borrow::Cow;
use std::ops::ControlFlow::{self, Break, Continue};
use std::rc::Rc;

use bytes::Bytes;
use http::request::Parts;
use http::uri::PathAndQuery;
use http::{HeaderValue, Method, Request, Response, StatusCode, Uri, Version, header};
use hyper::body::{Body, Incoming};
use hyper::upgrade::OnUpgrade;
use tokio::time::timeout;

use crate::body::{Content, Download, Upload};
use crate::connection::{Client, Exchange};
use crate::forward::{BROKEN, forward};
use crate::headers::{self, Origin};
use crate::routing::Match;
use crate::rule::Policy;
use crate::table::Action;
use crate::worker::Site;
use crate::{access_log, host, path, tunnel};

/// A response of the proxy itself. Its text is constant, so it reflects nothing and reveals no name or address.
pub(crate) struct Refusal(pub(crate) StatusCode, pub(crate) &'static str);

pub(crate) const NO_ROUTE: Refusal =
    Refusal(StatusCode::NOT_FOUND, "no route has this host and path\n");
const BAD_HOST: Refusal = Refusal(
    StatusCode::BAD_REQUEST,
    "the request needs one valid host\n",
);
const BAD_PATH: Refusal = Refusal(
    StatusCode::BAD_REQUEST,
    "the path is invalid or ambiguous\n",
);
const NO_CONNECT: Refusal = Refusal(StatusCode::NOT_IMPLEMENTED, "CONNECT is not supported\n");
const FORBIDDEN: Refusal = Refusal(StatusCode::FORBIDDEN, "this address is not allowed\n");
const NO_PASSWORD: Refusal = Refusal(StatusCode::UNAUTHORIZED, "a valid password is required\n");
const BUSY: Refusal = Refusal(
    StatusCode::TOO_MANY_REQUESTS,
    "too many passwords are being checked\n",
);
const BAD_ROUTE: Refusal = Refusal(StatusCode::INTERNAL_SERVER_ERROR, "the route is invalid\n");

const CHALLENGES: &str = "/.well-known/acme-challenge/";

/// The result of a step: the response, a refusal, or the input of the next step.
type Step<T> = Result<ControlFlow<Response<Content>, T>, Refusal>;

/// A request that has found its route.
struct Routed {
    site: Rc<Site>,
    /// The resolved path with its prefix, for the login service. The request itself has the path for the route's action.
    full_uri: Option<Uri>,
    /// The scheme and port that a redirect keeps.
    scheme: &'static str,
    port: Option<u16>,
    upgrade: Option<OnUpgrade>,
}

pub(crate) async fn answer(
    mut exchange: Exchange,
    request: Request<Incoming>,
) -> Response<Download> {
    let (mut head, body) = request.into_parts();
    let (is_http1, is_head) = (head.version < Version::HTTP_2, head.method == Method::HEAD);
    let result = match route(&mut exchange, &mut head, body.is_end_stream()) {
        Ok(Continue(routed)) => serve(&exchange.client, routed, head, body).await,
        Ok(Break(response)) => Ok(response),
        Err(refusal) => Err(refusal),
    };
    let mut response = result.unwrap_or_else(|Refusal(status, reason)| text(status, reason));
    if let Some(Ok(policy)) = exchange.site.as_ref().map(|site| &site.rule.policy) {
        policy.response_headers.apply(response.headers_mut());
    }
    // Otherwise a service that speaks HTTP/1.0 would end the client's connection.
    *response.version_mut() = Version::HTTP_11;
    if is_http1 && exchange.client.worker.is_stopping.get() {
        let connection = response.headers_mut().entry(header::CONNECTION);
        connection.or_insert(HeaderValue::from_static("close"));
    }
    // Over HTTP/2, hyper would send the body.
    if let (true, Content::Text(text)) = (is_head, response.body_mut()) {
        text.clear();
    }
    exchange.note_status(response.status().as_u16());
    response.map(|content| Download { content, exchange })
}

/// Finds the route, and rewrites the request for it. Only this step reads the table, so an open request keeps no old table alive.
fn route(exchange: &mut Exchange, head: &mut Parts, is_empty: bool) -> Step<Routed> {
    let client = &exchange.client;
    let view = client.worker.view.borrow();
    let (routing, settings) = (&view.routing, &view.routing.table.settings);
    let origin = Origin::new(&client.peer, &head.headers, &settings.trusted_proxies);
    if settings.access_log {
        exchange.line = Some(access_log::begin(origin.address, head));
    }
    if head.method == Method::CONNECT {
        return Err(NO_CONNECT);
    }
    // The name in the TLS handshake does not count: a browser reuses a connection for all names of its certificate.
    let authority = authority(head).ok_or(BAD_HOST)?;
    let (name, port) = (authority.to_str().ok().and_then(host::parse)).ok_or(BAD_HOST)?;
    let path = path::resolve(head.uri.path()).ok_or(BAD_PATH)?;
    let token = path.strip_prefix(CHALLENGES);
    if let Some(answer) = token.and_then(|token| routing.table.challenges.get(token)) {
        return Ok(Break(text(StatusCode::OK, answer.to_string())));
    }
    let host = routing.hosts.get(&name).ok_or(NO_ROUTE)?;
    let (site, rest) = match routing.find(host, &path) {
        Match::Rule(index, rest) => (view.sites[index].clone(), rest),
        Match::Ambiguous => return Err(BAD_PATH),
        Match::Missing => return Err(NO_ROUTE),
    };
    site.state.counters.borrow_mut().requests += 1;
    exchange.site = Some(site.clone());
    if !site.rule.allows(origin.address) {
        return Err(FORBIDDEN);
    }
    let mut uri = with_path(&head.uri, &path)?;
    if !origin.is_https && !host::is_local(&name) {
        return redirect(&with_scheme(&name, "https", settings.https_port), &uri).map(Break);
    }
    let full_uri = site.rule.route.auth.is_some().then(|| uri.clone());
    if site.rule.route.strip_path {
        uri = with_path(&head.uri, if rest.is_empty() { "/" } else { rest })?;
    }
    head.uri = uri;
    let upgrade = head.extensions.remove();
    let upgrade = upgrade.filter(|_| is_empty && headers::wants_websocket(head));
    headers::clean_request(&mut head.headers, origin, &host.login_headers);
    headers::describe_client(&mut head.headers, &client.peer, origin, (authority, port));
    Ok(Continue(Routed {
        site,
        full_uri,
        scheme: origin.scheme(),
        port,
        upgrade,
    }))
}

/// Returns the host of a request. That of the URI takes precedence, and becomes the service's `Host`.
fn authority(head: &Parts) -> Option<HeaderValue> {
    let mut hosts = head.headers.get_all(header::HOST).iter();
    match (head.uri.authority(), hosts.next(), hosts.next()) {
        (Some(authority), _, None) => authority.as_str().parse().ok(),
        (None, host, None) => host.cloned(),
        _ => None,
    }
}

/// Returns a URI that consists of this path and the query of another URI.
fn with_path(uri: &Uri, path: &str) -> Result<Uri, Refusal> {
    let target = match (uri.path_and_query(), uri.query()) {
        (Some(same), _) if same.path() == path && same.as_str().starts_with('/') => {
            Ok(same.clone())
        }
        (_, Some(query)) => PathAndQuery::try_from(format!("{path}?{query}")),
        (_, None) => PathAndQuery::try_from(path),
    };
    target.map(Uri::from).map_err(|_| BAD_PATH)
}

async fn serve(
    client: &Rc<Client>,
    routed: Routed,
    mut head: Parts,
    body: Incoming,
) -> Result<Response<Content>, Refusal> {
    let (rule, state) = (&routed.site.rule, &routed.site.state);
    let policy = rule.policy.as_ref().map_err(|_| BAD_ROUTE)?;
    if let Some(uri) = &routed.full_uri {
        let check = Box::pin(authenticate(client, &routed, policy, &mut head, uri));
        if let Break(response) = check.await? {
            return Ok(response);
        }
    }
    if let Action::Redirect(to) = &rule.route.action {
        return redirect(&with_scheme(to, routed.scheme, routed.port), &head.uri);
    }
    if let Some(prefix) = &policy.stripped {
        head.headers.insert(headers::PREFIX, prefix.clone());
    }
    policy.request_headers.apply(&mut head.headers);
    if routed.upgrade.is_some() {
        headers::set_websocket(&mut head.headers);
    }
    let request = Request::from_parts(head, Upload::new(body, client));
    let mut response = forward(client, state, &state.backends, request).await?;
    let is_switching = response.status() == StatusCode::SWITCHING_PROTOCOLS;
    let is_websocket = is_switching && headers::names_websocket(response.headers());
    headers::clean_response(response.headers_mut());
    if is_switching {
        let front = routed.upgrade.filter(|_| is_websocket).ok_or(BROKEN)?;
        let back = hyper::upgrade::on(&mut response);
        headers::set_websocket(response.headers_mut());
        tokio::task::spawn_local(tunnel::carry(client.clone(), front, back));
    }
    Ok(response)
}

async fn authenticate(
    client: &Client,
    routed: &Routed,
    policy: &Policy,
    head: &mut Parts,
    full_uri: &Uri,
) -> Step<()> {
    if let Some(basic) = &policy.basic {
        let check = timeout(client.worker.limits.hold, basic.check(&head.headers));
        let Some(user) = check.await.map_err(|_| BUSY)? else {
            let mut response = text(NO_PASSWORD.0, NO_PASSWORD.1);
            let demand = HeaderValue::from_static(r#"Basic realm="restricted", charset="UTF-8""#);
            let headers = response.headers_mut();
            headers.insert(header::WWW_AUTHENTICATE, demand);
            return Ok(Break(response));
        };
        head.headers.remove(header::AUTHORIZATION);
        head.headers.insert(headers::USER, user);
    }
    if let Some(login) = &policy.login {
        let question = login
            .question(head, full_uri, routed.scheme)
            .ok_or(BAD_PATH)?;
        let state = &routed.site.state;
        let mut answer = forward(client, state, &state.logins, question).await?;
        headers::clean_response(answer.headers_mut());
        match answer.status().as_u16() {
            ..200 => return Err(BROKEN),
            200..300 => login.copy_headers(answer.headers(), &mut head.headers),
            _ => return Ok(Break(answer)),
        }
    }
    Ok(Continue(()))
}

/// Completes a destination that has no scheme. It gets the port too, unless it has its own.
fn with_scheme<'a>(to: &'a str, scheme: &str, port: Option<u16>) -> Cow<'a, str> {
    let (host, path) = to.split_at(to.find('/').unwrap_or(to.len()));
    let has_port = host::parse(host).is_some_and(|(_, port)| port.is_some());
    match port.filter(|port| !has_port && (scheme, *port) != ("https", 443)) {
        _ if to.contains("://") => to.into(),
        Some(port) => format!("{scheme}://{host}:{port}{path}").into(),
        None => format!("{scheme}://{to}").into(),
    }
}

/// Redirects with the status 308, after which a client keeps its method and body.
fn redirect(base: &str, uri: &Uri) -> Result<Response<Content>, Refusal> {
    let location = format!("{}{uri}", base.trim_end_matches('/'));
    let location = location.try_into().map_err(|_| BAD_PATH)?;
    let mut response = Response::new(Content::Text(Bytes::new()));
    *response.status_mut() = StatusCode::PERMANENT_REDIRECT;
    response.headers_mut().insert(header::LOCATION, location);
    Ok(response)
}

fn text(status: StatusCode, text: impl Into<Bytes>) -> Response<Content> {
    let mut response = Response::new(Content::Text(text.into()));
    *response.status_mut() = status;
    let plain = HeaderValue::from_static("text/plain; charset=utf-8");
    response.headers_mut().insert(header::CONTENT_TYPE, plain);
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn destinations_keep_what_they_specify() {
        for (to, port, expect) in [
            ("a.test", None, "https://a.test"),
            ("a.test", Some(443), "https://a.test"),
            ("a.test/b", Some(8443), "https://a.test:8443/b"),
            ("a.test:1", Some(8443), "https://a.test:1"),
            ("http://a.test/b", Some(8443), "http://a.test/b"),
        ] {
            assert_eq!(with_scheme(to, "https", port), expect);
        }
    }
}
