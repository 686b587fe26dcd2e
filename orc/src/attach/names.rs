//! Names the containers that `up` attaches to.

use std::collections::BTreeSet;

use client::cluster::view::StackView;
use client::cluster::{RunState, ServiceKey};

/// Returns the names of the containers that some services have or will get, without the stack's prefix.
pub(super) fn short_names(view: Option<&StackView>, services: &BTreeSet<String>) -> Vec<String> {
    let Some(view) = view else { return Vec::new() };
    let mut names = Vec::new();
    for (name, service) in view
        .services
        .iter()
        .filter(|(name, _)| services.contains(*name))
    {
        let key = ServiceKey::new(&view.name, name);
        let slots =
            (1..=service.replicas).filter(|slot| *service.run_of(*slot) != RunState::Absent);
        for name in slots.map(|slot| service.spec.container_name(&key, slot)) {
            let rest = name.strip_prefix(&view.name.0);
            let short = rest.and_then(|rest| rest.strip_prefix(['-', '_']));
            names.push(short.unwrap_or(&name).to_owned());
        }
    }
    names
}
