//! Keeps a client with one backend by a cookie. The cookie depends only on the table, so it works on every node.

use http::{HeaderMap, HeaderValue, header};
use ring::digest::SHA256;

use crate::pool::Pool;

/// The cookie of a route.
pub(crate) struct Sticky {
    name: String,
    /// Whether the route lets scripts on other sites send cookies.
    is_cross_site: bool,
}

impl Sticky {
    pub(crate) fn new(route_id: &str, is_cross_site: bool) -> Self {
        Self {
            name: format!("orc_replica_{}", &digest(route_id)[..8]),
            is_cross_site,
        }
    }

    /// Returns the [`Pool::tag`] that a request asks for.
    pub(crate) fn wanted(&self, request: &HeaderMap) -> Option<String> {
        // Another cookie may have bytes that are not ASCII.
        let cookies = String::from_utf8_lossy(request.get(header::COOKIE)?.as_bytes());
        let mut pairs = cookies
            .split(';')
            .filter_map(|pair| pair.trim().split_once('='));
        let (_, tag) = pairs.find(|(name, _)| *name == self.name)?;
        Some(tag.to_owned())
    }

    /// Returns the `Set-Cookie` that brings the client back to this backend.
    pub(crate) fn cookie(&self, backend: &Pool, is_https: bool) -> HeaderValue {
        // Browsers accept `SameSite=None` only with `Secure`.
        let scope = match (is_https, self.is_cross_site) {
            (true, true) => "SameSite=None; Secure",
            (true, false) => "SameSite=Lax; Secure",
            (false, _) => "SameSite=Lax",
        };
        let cookie = format!("{}={}; Path=/; HttpOnly; {scope}", self.name, backend.tag);
        HeaderValue::try_from(cookie).expect("digests are printable")
    }
}

/// Returns 16 hexadecimal digits that identify a text.
pub(crate) fn digest(text: &str) -> String {
    let digest = ring::digest::digest(&SHA256, text.as_bytes());
    let start = digest
        .as_ref()
        .first_chunk()
        .expect("a digest has 32 bytes");
    format!("{:016x}", u64::from_be_bytes(*start))
}
