//! Warns about requests that are valid, but put data at risk or will not work as intended.

use std::path::Path;

use cluster::access::RightsView;
use cluster::view::{ServiceView, StackView};
use cluster::{ApplyStack, RevisionOrigin};

use crate::Client;
use crate::ops::lifecycle::warn_of_writers;
use crate::ops::other_project;
use crate::report::Report;

/// `before` is the stack before the request.
pub(super) fn warn(before: Option<&StackView>, put: &ApplyStack, output: &dyn Report) {
    if put.note.origin != RevisionOrigin::Up {
        return;
    }
    for (name, size) in &put.scale {
        let running = before.and_then(|view| view.services.get(name));
        if let Some(spec) = put.spec.services.get(name) {
            let sizes = (running.map_or(0, ServiceView::size), *size);
            warn_of_writers(name, spec, sizes, output);
        }
    }
}

/// Warns if another project has deployed a stack with the same name.
pub(super) async fn warn_of_other_project(
    client: &mut Client,
    before: Option<&StackView>,
    put: &ApplyStack,
    output: &dyn Report,
) {
    let is_up = put.note.origin == RevisionOrigin::Up;
    let Some(file) = put.config_files.first().filter(|_| is_up).map(Path::new) else {
        return;
    };
    let stack = &put.spec.name.0;
    if let Some(old) = other_project::find(client, stack, before, file).await {
        output.warning(&format!(
            "stack `{stack}` was started from {}, and {} takes it over; if these are two projects, give one of them another `name:`",
            old.display(),
            file.parent().unwrap_or(file).display()
        ));
    }
}

/// Warns about the services that name their host, although their stack is confined and must not connect to it.
pub(super) async fn warn_of_host_access(
    client: &mut Client,
    put: &ApplyStack,
    output: &dyn Report,
) {
    let mut services = put.spec.services.iter();
    let Some((name, _)) = services.find(|(name, spec)| put.selects(name) && spec.names_its_host())
    else {
        return;
    };
    let (stack, stacks) = (
        &put.spec.name,
        client.stack_rights().await.unwrap_or_default(),
    );
    if put.note.origin == RevisionOrigin::Up
        && stacks.get(stack).is_some_and(RightsView::is_kept_from_host)
    {
        output.warning(&format!(
            "`{name}` cannot connect to the host, because the stack is confined; an admin can allow it with `orc access grant --stack {stack} host:services`"
        ));
    }
}
