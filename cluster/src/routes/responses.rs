//! Whether the requests of a route succeed, according to its proxies.

use serde::{Deserialize, Serialize};

use super::ProxyStatus;
use crate::Timestamp;
use crate::limits::{ROUTE_ERRORS, ROUTE_ERRORS_MS};

/// The latest results of the requests that a proxy has sent to the services of a route.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Responses {
    /// The last response that was no server error.
    pub worked_at: Option<Timestamp>,
    /// The server errors since then, unless their replica is gone.
    pub errors: Option<Errors>,
}

/// Server errors in a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Errors {
    pub count: u64,
    pub first_at: Timestamp,
    pub last_at: Timestamp,
}

impl Responses {
    /// Combines the reports of all proxies about a route. A success anywhere ends the errors that began before it.
    pub(crate) fn of<'a>(id: &str, proxies: impl Iterator<Item = &'a ProxyStatus>) -> Self {
        let all = Vec::from_iter(proxies.filter_map(|proxy| proxy.responses.get(id)));
        let worked_at = all.iter().filter_map(|responses| responses.worked_at).max();
        let streaks = all.iter().filter_map(|responses| responses.errors);
        let errors = streaks
            .filter(|errors| Some(errors.first_at) >= worked_at)
            .max_by_key(|errors| (errors.are_lasting(), errors.last_at));
        Self { worked_at, errors }
    }
}

impl Errors {
    /// Returns whether they are more than a short burst, which any hiccup of a database causes.
    pub(crate) fn are_lasting(&self) -> bool {
        self.count >= ROUTE_ERRORS && self.last_at.ms_since(self.first_at) >= ROUTE_ERRORS_MS
    }
}

impl std::fmt::Display for Errors {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("all requests fail with a server error")
    }
}
