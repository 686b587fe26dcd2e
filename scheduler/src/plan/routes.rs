//! The steps for routes. They change no container, so no decision shows them.

use std::collections::BTreeMap;

use cluster::compose_spec::Route;
use cluster::{ServiceKey, StackName, State};

use super::{Step, StepKind};

/// The routes of a stack, or all routes.
pub(super) struct Declared {
    /// By their IDs and services.
    routes: BTreeMap<(String, ServiceKey), Route>,
    has_proxy: bool,
}

impl Declared {
    pub(super) fn of(state: &State, stack: Option<&StackName>) -> Self {
        let services = super::before::services(state, stack);
        let services = services.filter(|(_, service)| !service.removing);
        let routes = services.flat_map(|(key, service)| {
            let routes = service.spec.routes().into_iter();
            routes.map(move |route| ((route.id(), key.clone()), route))
        });
        let proxy = state.service(&ServiceKey::proxy());
        Self {
            routes: routes.collect(),
            has_proxy: proxy.is_some_and(|proxy| !proxy.removing),
        }
    }
}

/// Returns the steps from earlier routes to a state's routes, including the proxy's steps.
pub(super) fn steps(before: Declared, after: &State, stack: Option<&StackName>) -> Vec<Step> {
    let declared = Declared::of(after, stack);
    let (mut old, mut steps) = (before.routes, Vec::new());
    let mut add = |kind, object: String, cause: String| {
        steps.push(Step {
            kind,
            object,
            cause,
        })
    };
    for (key, new) in declared.routes {
        let object = format!("route {}", key.0);
        let Some(old) = old.remove(&key) else {
            let to = new
                .redirect
                .unwrap_or_else(|| format!("{}:{}", key.1.service, new.port));
            add(StepKind::Create, object, format!("to {to}"));
            continue;
        };
        if old != new {
            add(
                StepKind::Replace,
                object,
                format!("{} changed", changed_keys(&old, &new)),
            );
        }
    }
    for (id, key) in old.into_keys() {
        add(
            StepKind::Remove,
            format!("route {id}"),
            format!("of `{}`", key.service),
        );
    }
    if before.has_proxy != declared.has_proxy {
        let kind = if declared.has_proxy {
            StepKind::Create
        } else {
            StepKind::Remove
        };
        let (http, https) = after.routing.settings.ports();
        add(
            kind,
            "the proxy".to_owned(),
            format!("ports {http} and {https}"),
        );
    }
    steps
}

fn changed_keys(old: &Route, new: &Route) -> String {
    let keys = [
        ("port", old.port != new.port),
        (
            "protocol",
            (old.is_h2c, old.is_https) != (new.is_h2c, new.is_https),
        ),
        ("strip_path", old.strip_path != new.strip_path),
        ("redirect", old.redirect != new.redirect),
        ("share", old.share != new.share),
        ("allow", old.allow != new.allow),
        ("auth", (&old.users, &old.login) != (&new.users, &new.login)),
        (
            "headers",
            (&old.request_headers, &old.response_headers)
                != (&new.request_headers, &new.response_headers),
        ),
        ("certificate", old.certificate != new.certificate),
        ("tls", old.is_plain != new.is_plain),
        ("sticky", old.is_sticky != new.is_sticky),
        ("max_body_size", old.max_body_bytes != new.max_body_bytes),
        ("takeover", old.takes_over != new.takes_over),
        ("cors", old.cors != new.cors),
        ("compress", old.compresses != new.compresses),
        ("rate_limit", old.rate_limit != new.rate_limit),
        ("rewrite", old.rewrites != new.rewrites),
        ("x-error-page", old.error_page != new.error_page),
    ];
    let changed = Vec::from_iter(
        keys.iter()
            .filter(|(_, differs)| *differs)
            .map(|(key, _)| *key),
    );
    changed.join(", ")
}
