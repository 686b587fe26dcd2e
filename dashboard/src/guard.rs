//! Lets only the user's own browser in, and restricts what a page can do there.

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::{HeaderValue, Method, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};

use crate::Ui;

/// The policy of the page with a shell. xterm.js writes its own styles.
pub(crate) const TERMINAL_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self' 'unsafe-inline'; img-src 'self'; connect-src 'self'; form-action 'self'; base-uri 'none'; frame-ancestors 'none'";

const HEADERS: [(&str, &str); 6] = [
    (
        "content-security-policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; form-action 'self'; base-uri 'none'; frame-ancestors 'none'",
    ),
    ("referrer-policy", "same-origin"),
    ("x-content-type-options", "nosniff"),
    ("cross-origin-resource-policy", "same-origin"),
    ("cross-origin-opener-policy", "same-origin"),
    ("cache-control", "no-store"),
];

pub(crate) const OTHER_SITE: (StatusCode, &str) = (
    StatusCode::FORBIDDEN,
    "The request comes from another site.\n",
);

pub(crate) async fn check(State(ui): State<Arc<Ui>>, mut request: Request, next: Next) -> Response {
    if let Some(refusal) = refusal(&ui, &request) {
        return with_headers(refusal.into_response());
    }
    request.extensions_mut().insert(ui);
    with_headers(next.run(request).await)
}

pub(crate) fn with_headers(mut response: Response) -> Response {
    for (name, value) in HEADERS {
        response
            .headers_mut()
            .entry(name)
            .or_insert(HeaderValue::from_static(value));
    }
    response
}

fn header<'a>(request: &'a Request, name: &str) -> Option<&'a str> {
    let value = request.headers().get(name)?;
    Some(value.to_str().unwrap_or_default())
}

/// Returns the name that the browser has asked for. The port differs behind `ssh -L` and load balancers.
pub(crate) fn host_name(request: &Request) -> &str {
    let host = header(request, "host").unwrap_or_default();
    host.rsplit_once(':')
        .filter(|(_, port)| port.parse::<u16>().is_ok())
        .map_or(host, |(name, _)| name)
}

fn is_reading(request: &Request) -> bool {
    // The WebSocket of a shell begins with a GET.
    [Method::GET, Method::HEAD].contains(request.method()) && header(request, "upgrade").is_none()
}

/// Returns whether a request comes from one of the dashboard's pages, or is a plain visit.
pub(crate) fn is_same_origin(request: &Request, scheme: &str) -> bool {
    let own = format!("{scheme}://{}", header(request, "host").unwrap_or_default());
    // Another site may link to a page, but must not load it as a script or an image, which send no origin.
    let is_embedded = matches!(
        header(request, "sec-fetch-site"),
        Some("same-site" | "cross-site")
    ) && header(request, "sec-fetch-dest") != Some("document");
    !is_embedded && header(request, "origin").map_or(is_reading(request), |origin| origin == own)
}

fn refusal(ui: &Ui, request: &Request) -> Option<(StatusCode, &'static str)> {
    // The time of the comparison does not depend on the number of correct digits.
    let given = request.uri().path().bytes().chain(std::iter::repeat(0));
    let difference = ui
        .root
        .bytes()
        .chain(*b"/")
        .zip(given)
        .fold(0, |sum, (own, given)| sum | (own ^ given));
    // Any other name may belong to a site that has pointed its DNS record at this host.
    if !["127.0.0.1", "localhost", "[::1]"].contains(&host_name(request))
        || !is_same_origin(request, "http")
    {
        Some(OTHER_SITE)
    } else if difference != 0 {
        Some((
            StatusCode::UNAUTHORIZED,
            "Open the complete link that `orc ui` printed.\n",
        ))
    } else if ui.is_read_only() && !is_reading(request) {
        Some((
            StatusCode::FORBIDDEN,
            "This dashboard is read-only: it was started with `--read-only`, or uses a read-only SSH key.\n",
        ))
    } else {
        None
    }
}
