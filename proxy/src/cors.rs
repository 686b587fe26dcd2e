//! Answers CORS preflights, and tells browsers which origins may read the responses of a route.

use http::header::{
    ACCESS_CONTROL_ALLOW_CREDENTIALS, ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS,
    ACCESS_CONTROL_ALLOW_ORIGIN, ACCESS_CONTROL_EXPOSE_HEADERS, ACCESS_CONTROL_MAX_AGE,
    ACCESS_CONTROL_REQUEST_HEADERS, ACCESS_CONTROL_REQUEST_METHOD, ORIGIN, RETRY_AFTER, VARY,
};
use http::request::Parts;
use http::{HeaderMap, HeaderValue, Method};

use crate::table;

/// The compiled form of [`table::Cors`].
pub(crate) struct Cors {
    origins: Vec<String>,
    methods: Option<HeaderValue>,
    headers: Option<HeaderValue>,
    expose_headers: Option<HeaderValue>,
    credentials: bool,
    max_age: Option<HeaderValue>,
}

impl Cors {
    pub(crate) fn new(cors: &table::Cors) -> Result<Self, String> {
        let list = |items: Option<&Vec<String>>| {
            let value = items.map(|items| HeaderValue::try_from(items.join(", ")));
            let invalid = |_| "a list in `cors` has a control character".to_owned();
            value.transpose().map_err(invalid)
        };
        Ok(Self {
            origins: cors.origins.clone(),
            methods: list(cors.methods.as_ref())?,
            headers: list(cors.headers.as_ref())?,
            expose_headers: list(Some(&cors.expose_headers).filter(|names| !names.is_empty()))?,
            credentials: cors.credentials,
            max_age: cors.max_age_seconds.map(HeaderValue::from),
        })
    }

    /// Returns the headers of the answer if a request is a preflight. [`Cors::apply`] decides about its origin.
    pub(crate) fn preflight(&self, request: &Parts) -> Option<HeaderMap> {
        let asked = &request.headers;
        if request.method != Method::OPTIONS || !asked.contains_key(ORIGIN) {
            return None;
        }
        let method = asked.get(ACCESS_CONTROL_REQUEST_METHOD)?;
        let names = self
            .headers
            .as_ref()
            .or(asked.get(ACCESS_CONTROL_REQUEST_HEADERS));
        let vary = "Access-Control-Request-Method, Access-Control-Request-Headers";
        let mut answer = HeaderMap::from_iter([(VARY, HeaderValue::from_static(vary))]);
        for (name, value) in [
            (
                ACCESS_CONTROL_ALLOW_METHODS,
                self.methods.as_ref().or(Some(method)),
            ),
            (ACCESS_CONTROL_ALLOW_HEADERS, names),
            (ACCESS_CONTROL_MAX_AGE, self.max_age.as_ref()),
        ] {
            answer.extend(value.map(|value| (name, value.clone())));
        }
        Some(answer)
    }

    /// Replaces the service's own decision about the origin of a request.
    pub(crate) fn apply(&self, origin: Option<HeaderValue>, response: &mut HeaderMap) {
        response.remove(ACCESS_CONTROL_ALLOW_ORIGIN);
        response.remove(ACCESS_CONTROL_ALLOW_CREDENTIALS);
        let allowed = if self.origins.iter().any(|listed| listed == "*") {
            Some(HeaderValue::from_static("*"))
        } else {
            response.append(VARY, HeaderValue::from_static("Origin"));
            origin.filter(|origin| self.origins.iter().any(|listed| origin == listed))
        };
        let Some(allowed) = allowed else {
            return;
        };
        response.insert(ACCESS_CONTROL_ALLOW_ORIGIN, allowed);
        if self.credentials {
            response.insert(
                ACCESS_CONTROL_ALLOW_CREDENTIALS,
                HeaderValue::from_static("true"),
            );
        }
        if let Some(names) = &self.expose_headers {
            response.insert(ACCESS_CONTROL_EXPOSE_HEADERS, names.clone());
        }
        // A script needs `Retry-After` to obey a rate limit.
        if response.contains_key(RETRY_AFTER) {
            response.append(ACCESS_CONTROL_EXPOSE_HEADERS, RETRY_AFTER.into());
        }
    }
}
