//! Sends clients to HTTPS, or to the destination of a route.

use std::borrow::Cow;

use bytes::Bytes;
use http::{Response, StatusCode, Uri, header};

use crate::body::Content;
use crate::host;
use crate::table::{Route, Settings};

/// Redirects a request for a name and a port to HTTPS.
pub(crate) fn to_https(
    settings: &Settings,
    (name, port): (&str, Option<u16>),
    uri: &Uri,
) -> Option<Response<Content>> {
    let is_forwarded = settings.front.forwards_standard_ports && port.is_none_or(|port| port == 80);
    let port = settings.https_port.filter(|_| !is_forwarded);
    respond(format!("{}{uri}", with_scheme(name, "https", port)))
}

/// Redirects a request to the destination of its route. The scheme and the port stay, unless that has its own.
pub(crate) fn to_destination(
    route: &Route,
    to: &str,
    (scheme, port): (&str, Option<u16>),
    uri: &Uri,
) -> Option<Response<Content>> {
    let base = with_scheme(to, scheme, port);
    respond(match (route.options.is_exact, uri.query()) {
        (true, Some(query)) => format!("{base}?{query}"),
        (true, None) => base.into_owned(),
        (false, _) => format!("{}{uri}", base.trim_end_matches('/')),
    })
}

/// Completes a destination that has no scheme. It gets the port too, unless it has its own.
fn with_scheme<'a>(to: &'a str, scheme: &str, port: Option<u16>) -> Cow<'a, str> {
    let (host, path) = to.split_at(to.find('/').unwrap_or(to.len()));
    let has_port = host::parse(host).is_some_and(|(_, port)| port.is_some());
    match port.filter(|port| !has_port && (scheme, *port) != ("https", 443)) {
        _ if to.contains("://") || host.is_empty() => to.into(),
        Some(port) => format!("{scheme}://{host}:{port}{path}").into(),
        None => format!("{scheme}://{to}").into(),
    }
}

/// Redirects with the status 308, after which a client keeps its method and body.
fn respond(location: String) -> Option<Response<Content>> {
    with_status(StatusCode::PERMANENT_REDIRECT, location)
}

pub(crate) fn with_status(status: StatusCode, location: String) -> Option<Response<Content>> {
    let mut response = Response::new(Content::Text(Bytes::new()));
    *response.status_mut() = status;
    let location = location.try_into().ok()?;
    response.headers_mut().insert(header::LOCATION, location);
    Some(response)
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
