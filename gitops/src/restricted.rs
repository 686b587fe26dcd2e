//! Checks the stack of a restricted source before anything is built or pulled for it. The state checks the spec again.

use std::collections::BTreeSet;
use std::path::Path;

use api::node::Restriction;
use client::Client;
use client::failure::{Failure, Outcome};
use cluster::attributes::permitted::without_permitted;
use cluster::attributes::user_namespace::obstacles;
use cluster::compose_spec::{Code, Diagnostic, Loaded};
use cluster::{Permit, Refusal, StackSpec, State};

use crate::Follower;
use crate::prepare::Prepared;

impl Follower {
    /// Refuses what a restricted source must not use, and confines the builds of the client.
    pub(crate) async fn restrict(
        &self,
        source: &str,
        prepared: &mut Prepared,
        client: &mut Client,
    ) -> Outcome {
        let (source, spec) = (source.to_owned(), prepared.request.put.spec.clone());
        let found = self
            .0
            .sources
            .read(move |state| restriction(state, source, &spec));
        let found = found
            .await
            .map_err(|status| Failure::new(status.message()))?;
        let found = found.map_err(|refusal| Failure::new(refusal.with_hint()))?;
        let Some((mut restriction, images)) = found else {
            return Ok(());
        };
        restriction.given.extend(prepared.built_images().cloned());
        let images = Vec::from_iter(images.iter().map(String::as_str));
        client.restrict(restriction, &images).await
    }
}

/// Returns the rights of a restricted source, and the images that are new to the stack. The others need no registry.
fn restriction(
    state: &State,
    name: String,
    spec: &StackSpec,
) -> Result<Option<(Restriction, BTreeSet<String>)>, Refusal> {
    let Some(source) = state
        .sources
        .get(&name)
        .filter(|own| own.settings.restricted)
    else {
        return Ok(None);
    };
    state.check_restricted(&name, spec)?;
    let running = state.stacks.get(&spec.name).into_iter();
    let running = running.flat_map(|stack| stack.services.values());
    let running = BTreeSet::from_iter(running.flat_map(|service| service.spec.images()));
    let images = spec.services.values().flat_map(|service| service.images());
    let images = images
        .filter(|image| !running.contains(image))
        .map(str::to_owned);
    let given = source.permits.iter().filter_map(Permit::image);
    let foreign = state.images_built_by_others(&name).into_iter();
    let restriction = Restriction {
        cache: format!("{} {}", source.first_name, source.settings.url),
        given: given.map(str::to_owned).collect(),
        foreign: foreign.map(str::to_owned).collect(),
        is_kept_from_nodes: source.preview.is_some() && !source.permits.contains(&Permit::host()),
        source: (source.preview.as_ref()).map_or(name, |it| Restriction::previews_of(&it.source)),
    };
    Ok(Some((restriction, images.collect())))
}

/// Refuses the attributes that cannot work in a user namespace, with their location.
pub(crate) fn check_user_namespaces(
    spec: &StackSpec,
    loaded: &Loaded,
    root: &Path,
) -> Result<(), String> {
    for (name, service) in &spec.services {
        if let Some(attribute) = obstacles(&without_permitted(&service.compose)).next() {
            let message = format!(
                "service `{name}`: `{attribute}` needs the host's user namespace, and the source is restricted"
            );
            let place = loaded.place_of(&["services", name, attribute]);
            return Err(client::source::located(
                &Diagnostic::error(Code::Value, place, message),
                loaded,
                root,
            ));
        }
    }
    Ok(())
}
