//! Checks the volumes of a new spec against the existing ones.

use crate::apply::conflict_with_hint;
use crate::{ApplyStack, Refusal, State};

pub(crate) fn check_volumes(state: &State, request: &ApplyStack) -> Result<(), Refusal> {
    for spec in request.spec.volumes.values() {
        let name = &spec.name;
        if crate::has_template(&name.0) {
            check_template(state, &request.spec.name, spec)?;
            continue;
        }
        match state.volumes.get(name) {
            None if spec.compose.external => {
                return Err(conflict_with_hint(
                    format!("external volume `{name}` does not exist"),
                    &format!(
                        "create it with `orc volume create {name}`, or start the stack that declares it"
                    ),
                ));
            }
            Some(found)
                if !spec.compose.external && !found.removing && !found.spec.has_same_data(spec) =>
            {
                return Err(conflict_with_hint(
                    format!("volume `{name}` exists with a different driver or driver options"),
                    "recreate it with `orc up -y`, or set another `name`, which keeps this volume",
                ));
            }
            _ => {}
        }
    }
    Ok(())
}

/// Refuses a name with a template that would hide data, or that would keep other options than the file has.
fn check_template(
    state: &State,
    stack: &crate::StackName,
    spec: &crate::VolumeSpec,
) -> Result<(), Refusal> {
    let name = &spec.name;
    if state
        .volumes
        .get(name)
        .is_some_and(|literal| literal.node.is_some() && !literal.removing)
    {
        return Err(conflict_with_hint(
            format!(
                "orc 0.1 did not expand the name of volume `{name}`, so its replicas would start without that data"
            ),
            "copy it with `orc volume export` and `orc volume import`, and write the name in another way, such as `{{ .Task.Slot }}`",
        ));
    }
    let mut declared = state
        .stacks
        .get(stack)
        .into_iter()
        .flat_map(|stack| stack.volumes.values());
    let is_of_template = |volume: &&crate::Volume| {
        volume.stack == *stack
            && !volume.removing
            && volume.spec.compose.labels.get(crate::TEMPLATE_LABEL) == Some(&name.0)
    };
    let has_changed = declared.any(|old| old.name == *name && !old.has_same_data(spec));
    match state
        .volumes
        .values()
        .find(is_of_template)
        .filter(|_| has_changed)
    {
        Some(volume) => Err(conflict_with_hint(
            format!(
                "volume `{}` exists with a different driver or driver options",
                volume.spec.name
            ),
            "keep the old options, or give the volume another name",
        )),
        None => Ok(()),
    }
}
