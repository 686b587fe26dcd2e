//! The `cors` of a route: the origins whose scripts may use it.

use serde::{Deserialize, Serialize};

use super::fields::CorsFields;
use super::{HEADER, headers, split};
use crate::project::place::Place;
use crate::{RuleError, limits};

/// The `cors` of a route.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Cors {
    /// Origins as browsers send them, or `*`.
    pub origins: Vec<String>,
    /// The methods that they may use; `None` allows all.
    pub methods: Option<Vec<String>>,
    /// The headers that they may send; `None` allows all.
    pub headers: Option<Vec<String>>,
    /// The headers of responses that they may read, beyond the standard ones.
    pub expose_headers: Vec<String>,
    /// Whether their requests may have cookies.
    pub credentials: bool,
    /// The time for which a browser may keep the answer to a preflight.
    pub max_age_seconds: Option<u64>,
}

impl Cors {
    pub(super) fn read(place: &Place<'_>) -> Result<Option<Self>, RuleError> {
        if place.value.is_none() {
            return Ok(None);
        }
        let fields = CorsFields::of(place)?;
        let expected = "`*` or an origin without a path, such as `https://app.example.org`";
        let origins = fields.origins.items(limits::ROUTE_ENTRIES)?;
        let origins = origins.iter().map(|item| item.read(expected, origin));
        let methods = headers::names(&fields.methods, "an HTTP method")?;
        let nanos = |text: &str| u64::try_from(units::parse_duration(text).ok()?).ok();
        let max_age = fields
            .max_age
            .optional("a duration, such as `10m`", nanos)?;
        let cors = Self {
            origins: origins.collect::<Result<_, _>>()?,
            methods: methods.map(|all| all.iter().map(|name| name.to_uppercase()).collect()),
            headers: headers::names(&fields.headers, HEADER)?,
            expose_headers: headers::names(&fields.expose_headers, HEADER)?.unwrap_or_default(),
            credentials: fields.credentials.flag()?,
            max_age_seconds: max_age.map(|nanos| nanos / 1_000_000_000),
        };
        if cors.origins.is_empty() {
            return Err(fields
                .origins
                .error("must list at least one origin".to_owned()));
        } else if cors.credentials && cors.origins.iter().any(|origin| origin == "*") {
            let reason = "would let every site act as your users; list the origins instead of `*`";
            return Err(fields.credentials.error(reason.to_owned()));
        }
        Ok(Some(cors))
    }
}

/// Returns an origin as a browser writes it: in lower case, and without the default port.
fn origin(text: &str) -> Option<String> {
    if text == "*" {
        return Some(text.to_owned());
    }
    let text = text.to_ascii_lowercase();
    let (scheme, address) = text.split_once("://")?;
    let (name, port, path) = split(address)?;
    let is_host = super::is_host_name(name) || name.parse::<std::net::Ipv4Addr>().is_ok();
    let is_valid = super::is_host_name(scheme) && is_host && matches!(path, "" | "/");
    is_valid.then(|| match (scheme, port) {
        (_, None) | ("http", Some(80)) | ("https", Some(443)) => format!("{scheme}://{name}"),
        (_, Some(port)) => format!("{scheme}://{name}:{port}"),
    })
}
