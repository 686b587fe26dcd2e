//! `down --rmi`: removes the images of a stack.

use std::collections::BTreeSet;

use cluster::view::StackView;
use compose_spec::{Project, Service};

use super::{Images, Options};
use crate::Client;
use crate::failure::Failure;
use crate::ops::scope::{Scope, declared_name};
use crate::report::Report;
use crate::report::event::{Action, Object};
use crate::report::progress::Status;

/// Returns the images of the services that `down` removes, both as deployed and as the file defines them. A service that
/// was only built or pulled is not deployed.
pub(super) fn select(
    scope: &Scope,
    view: Option<&StackView>,
    options: &Options,
) -> BTreeSet<String> {
    let Some(which) = options.images else {
        return BTreeSet::new();
    };
    let stored = view.into_iter().flat_map(|view| &view.services);
    let stored =
        stored.map(|(name, service)| (declared_name(name, service), &service.spec.compose));
    let kept = super::part::kept(scope, options, view);
    let is_removed = |name: &str, is_stored: bool| match options.services.as_slice() {
        [] if is_stored => !kept.contains(name),
        [] => scope.includes(name),
        named => named.iter().any(|other| other == name),
    };
    let stored = stored.filter(|(name, _)| is_removed(name, true));
    let declared = scope
        .declared_services()
        .filter(|(name, _)| is_removed(name, false));
    let stored_project = Project {
        name: scope.stack.name.clone(),
        ..Project::default()
    };
    let project = scope.project().unwrap_or(&stored_project);
    let image = |(name, service): (&str, &Service)| {
        let built = service.build.as_ref().map(|_| project.image_name(name));
        let image = service.image.as_ref().or(built.as_ref())?;
        // A built image goes with all its platforms.
        let platform = service.platform.as_deref().filter(|_| built.is_none());
        (which == Images::All || built.as_ref() == Some(image))
            .then(|| units::variant(image, platform))
    };
    stored.chain(declared).filter_map(image).collect()
}

/// Removes the images that exist, except those that are still in use.
pub(super) async fn remove(
    client: &mut Client,
    names: BTreeSet<String>,
    dry_run: bool,
    output: &dyn Report,
) {
    for name in names {
        if (client.images(Some(name.clone())).await).is_ok_and(|found| found.is_empty()) {
            continue;
        }
        let removal = |status| Object::Image.event(&name, Action::Remove, status);
        if dry_run {
            let text = format!("remove  image {name}, unless it is in use");
            output.planned(&[removal(Status::Done)], &text);
            continue;
        }
        match client.remove_images(vec![name.clone()], false).await {
            Ok(_) => {
                output.event_or_note(removal(Status::Done), &format!("image `{name}` removed"))
            }
            Err(Failure::Problem(problem)) => {
                let why = problem.causes.first().unwrap_or(&problem.message);
                output.warning(&format!("image `{name}` was kept: {why}"));
            }
            Err(Failure::Exit(_)) => {}
        }
    }
}
