//! The steps for routes. They change no container, so no decision shows them.

use std::collections::BTreeMap;

use cluster::compose_spec::Route;
use cluster::{ServiceKey, State};

use super::{Step, StepKind};

/// Returns the steps between the routes of two states, and those of their proxy.
pub(super) fn steps(before: &State, after: &State) -> Vec<Step> {
    let declared = |state: &State| {
        let services = state.services().filter(|(_, own)| !own.removing);
        BTreeMap::from_iter(services.flat_map(|(key, own)| {
            let routes = own.spec.routes().into_iter();
            routes.map(move |route| ((route.id(), key.clone()), route))
        }))
    };
    let (mut old, mut steps) = (declared(before), Vec::new());
    let mut add = |kind, object: String, cause: String| {
        steps.push(Step {
            kind,
            object,
            cause,
        })
    };
    for (key, new) in declared(after) {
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
    let has_proxy = |state: &State| {
        state
            .service(&ServiceKey::proxy())
            .is_some_and(|own| !own.removing)
    };
    if has_proxy(before) != has_proxy(after) {
        let kind = if has_proxy(after) {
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
    ];
    let changed = Vec::from_iter(
        keys.iter()
            .filter(|(_, differs)| *differs)
            .map(|(key, _)| *key),
    );
    changed.join(", ")
}
