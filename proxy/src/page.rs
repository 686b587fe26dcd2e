//! Turns the proxy's own errors into an HTML page, JSON or plain text, whichever the client prefers.

use http::{HeaderValue, Response, StatusCode, header};

use crate::body::Content;
use crate::failures::Refusal;
use crate::limits::PLACEHOLDERS;
use crate::worker::Site;

/// The answer of maintenance mode. Its text is the default message.
pub(crate) const MAINTENANCE: Refusal = Refusal(
    StatusCode::SERVICE_UNAVAILABLE,
    "This site is undergoing maintenance. Please try again later.\n",
);
const MAINTENANCE_TITLE: &str = "Down for maintenance";

/// The page for status 503 if a route has none of its own.
const BUILT_IN: &str = include_str!("page.html");

/// Replaces the body of an error that the proxy itself has produced. The responses of services stay as they are.
pub(crate) fn apply(
    site: &Site,
    is_maintenance: bool,
    accept: Option<&HeaderValue>,
    response: &mut Response<Content>,
) {
    let (status, Content::Text(text)) = (response.status(), response.body()) else {
        return;
    };
    let page = match (&site.page, status.as_u16()) {
        (Some(page), 400..) => page,
        (None, 503) => BUILT_IN,
        _ => return,
    };
    let mut title = status.canonical_reason().unwrap_or_default();
    let mut message = String::from_utf8_lossy(text).trim_end().to_owned();
    if is_maintenance && let Some(mode) = &*site.state.maintenance.borrow() {
        let seconds = mode.retry_after_seconds.into();
        response.headers_mut().insert(header::RETRY_AFTER, seconds);
        title = MAINTENANCE_TITLE;
        if !mode.message.is_empty() {
            message.clone_from(&mode.message);
        }
    }
    let accept = accept.and_then(|value| value.to_str().ok());
    let accept = accept.unwrap_or_default().to_ascii_lowercase();
    // A user who tries their page with curl expects to see it.
    let (kind, body) = if accept.contains("text/html") || accept == "*/*" && site.page.is_some() {
        if !is_maintenance {
            message = sentence(message);
        }
        let mut pages = site.filled_pages.borrow_mut();
        let filled = (pages.entry((status, message)))
            .or_insert_with_key(|(_, message)| fill(page, status, title, message).into());
        ("text/html; charset=utf-8", filled.clone())
    } else if accept.contains("json") {
        let json = serde_json::json!({"status": status.as_u16(), "message": message});
        ("application/json", format!("{json}\n").into())
    } else {
        ("text/plain; charset=utf-8", (message + "\n").into())
    };
    // These replace a route's own values, which are meant for the responses of its service.
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(kind));
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    *response.body_mut() = Content::Text(body);
}

fn sentence(mut text: String) -> String {
    if let Some(first) = text.get_mut(..1) {
        first.make_ascii_uppercase();
    }
    text + "."
}

/// Fills in the placeholders of a page in one pass, so that a value is never searched for more of them.
fn fill(page: &str, status: StatusCode, title: &str, message: &str) -> String {
    let (message, mut count) = (escape(message), 0);
    let mut parts = page.split("{{");
    let mut filled = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (name, rest) = part.split_once("}}").unwrap_or_default();
        let value = match name.trim() {
            "status" => Some(status.as_str()),
            "title" => Some(title),
            "message" => Some(message.as_str()),
            _ => None,
        };
        match value {
            Some(value) if count < PLACEHOLDERS => {
                filled.extend([value, rest]);
                count += 1;
            }
            _ => filled.extend(["{{", part]),
        }
    }
    filled
}

/// Escapes a text for the content of an element, or for an attribute in quotes.
fn escape(text: &str) -> String {
    let text = text.replace('&', "&amp;");
    let text = text.replace('<', "&lt;").replace('>', "&gt;");
    text.replace('"', "&quot;").replace('\'', "&#39;")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_known_placeholders_are_filled_and_a_message_stays_text() {
        let fill = |page: &str, message| fill(page, StatusCode::BAD_GATEWAY, "Title", message);
        for (page, message, expect) in [
            ("{{status}} {{ title }}: {{message}}", "a", "502 Title: a"),
            ("{{other}} {{ {{status", "", "{{other}} {{ {{status"),
            ("{{message}}", "{{status}}", "{{status}}"),
            (
                "{{message}}",
                "<a b=\"'&\">é",
                "&lt;a b=&quot;&#39;&amp;&quot;&gt;é",
            ),
        ] {
            assert_eq!(fill(page, message), expect);
        }
        let many = fill(&"{{message}}".repeat(PLACEHOLDERS + 1), "a");
        assert_eq!(many, "a".repeat(PLACEHOLDERS) + "{{message}}");
    }
}
