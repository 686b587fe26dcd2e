//! Checks that the keys of a route fit together.

use super::{Route, RouteFields};
use crate::RuleError;
use crate::project::place::Place;

/// Refuses keys that contradict each other or would have no effect.
pub(super) fn check(route: &Route, fields: &RouteFields<'_>) -> Result<(), RuleError> {
    let exclude = |applies: bool, places: &[&Place<'_>], reason: &str| {
        let present = places.iter().find(|place| applies && place.value.is_some());
        present.map_or(Ok(()), |place| Err(place.error(reason.to_owned())))
    };
    exclude(
        route.share.is_some(),
        &[
            &fields.strip_path,
            &fields.redirect,
            &fields.allow,
            &fields.auth,
            &fields.headers,
            &fields.certificate,
            &fields.tls,
            &fields.sticky,
            &fields.max_body_size,
            &fields.cors,
            &fields.compress,
            &fields.rate_limit,
            &fields.rewrite,
            &fields.takeover,
        ],
        "belongs to the route without `share`, whose settings apply to all shares",
    )?;
    exclude(
        redirects_to_itself(route),
        &[&fields.redirect],
        "points to the route itself; HTTP is redirected to HTTPS anyway",
    )?;
    exclude(
        route.redirect.is_some(),
        &[
            &fields.port,
            &fields.protocol,
            &fields.sticky,
            &fields.max_body_size,
            &fields.compress,
        ],
        "has no effect beside `redirect`",
    )?;
    exclude(
        route.redirect.is_some() && route.is_exact,
        &[&fields.rewrite],
        "has no effect beside `redirect` and `exact`",
    )?;
    exclude(
        route.strip_path && !route.rewrites.is_empty(),
        &[&fields.strip_path],
        "cannot be combined with `rewrite`; remove the prefix in the rules instead",
    )?;
    exclude(
        route.is_plain,
        &[&fields.certificate],
        "has no effect beside `tls: false`",
    )
}

fn redirects_to_itself(route: &Route) -> bool {
    let Some(to) = &route.redirect else {
        return false;
    };
    let to = to
        .trim_start_matches("https://")
        .trim_start_matches("http://");
    let (host, path) = to.split_at(to.find('/').unwrap_or(to.len()));
    let is_same_path = match route.is_exact {
        true => path == route.path || path.is_empty() && route.path == "/",
        false => matches!(path, "" | "/") && !route.strip_path,
    };
    is_same_path && (host.is_empty() || host.eq_ignore_ascii_case(&route.host))
}
