//! Plans a sync on a copy of the state. Each stack sees the networks, volumes and ports of those before it.

use api::sources::StackPlan;
use cluster::{
    Change, ChangeKind, Refusal, SourceAction, StackName, State, StopOptions, SyncState, Timestamp,
    start_order,
};

use crate::Manager;
use crate::load::{CommitReader, KnownStacks, Reading};

/// Returns the plan for each stack of a commit, and for those that it lacks, with the loaded stacks.
/// `state` must have the source. This blocks.
pub(crate) fn plan(
    manager: &dyn Manager,
    reader: &CommitReader<'_>,
    mut state: State,
    now: Timestamp,
) -> Result<(Vec<StackPlan>, KnownStacks), String> {
    let mut known = KnownStacks::new();
    let Reading { shared, action } = reader.read(&mut known)?;
    crate::storage::warn_of_shared_paths(&mut known);
    for kind in crate::shared::missing(&state, reader.name, shared)? {
        let created = manager.simulate(
            &mut state,
            Change { at: now, kind },
            &mut StackPlan::default(),
        );
        created.map_err(|refusal| format!("orc.yaml: {refusal}"))?;
    }
    change_source(&mut state, reader.name, action, now).map_err(|refusal| refusal.to_string())?;
    let real = state
        .source_view(reader.name, now)
        .map(|view| view.stacks)
        .unwrap_or_default();
    // The plan shows what happens once nothing has to wait.
    if let Some(source) = state.sources.get_mut(reader.name) {
        source.suspension = None;
        for stack in source.stacks.values_mut() {
            (stack.suspension, stack.rejection) = (None, None);
            stack.definition.depends_on.clear();
        }
    }
    let mut free = state
        .source_view(reader.name, now)
        .map(|view| view.stacks)
        .unwrap_or_default();
    let mut order = start_order(real.iter().map(|(name, stack)| (name, &stack.depends_on)));
    // Removed stacks come first, because they free their ports.
    order.sort_by_key(|name| known.contains_key(name));
    let mut plans = Vec::new();
    for (name, view) in order.into_iter().filter_map(|name| free.remove_entry(name)) {
        let mut plan = StackPlan {
            stack: name.0.clone(),
            warnings: unknown_variables(&state, reader.name, &name),
            ..StackPlan::default()
        };
        match view.state {
            SyncState::Rejected => plan.mistake.clone_from(&view.detail),
            _ if real[&name].suspension.is_some() => plan.note = SyncState::Suspended.to_string(),
            SyncState::Orphaned | SyncState::Unconfirmed | SyncState::RolledBack => {
                plan.note = format!("{}: {}", view.state, view.detail)
            }
            _ => {}
        }
        if let Some(kind) = change_of(name, view.state, &known)
            && let Err(refusal) = manager.simulate(&mut state, Change { at: now, kind }, &mut plan)
        {
            plan.mistake = refusal.with_hint();
        }
        plans.push(plan);
    }
    Ok((plans, known))
}

/// Warns about values in `previews.env` that look like orc's variables, but would stay as they are.
fn unknown_variables(state: &State, source: &str, stack: &StackName) -> Vec<String> {
    let stack = state
        .sources
        .get(source)
        .and_then(|source| source.stacks.get(stack));
    let rule = stack.and_then(|stack| stack.definition.previews.as_ref());
    let variables = rule.iter().flat_map(|rule| &rule.entry.env);
    let unknown = variables.filter(|(_, value)| {
        let rest = value
            .replace("${ORC_PREVIEW}", "")
            .replace("${ORC_COMMIT}", "");
        rest.contains("${")
    });
    let warning = |(name, _)| {
        format!(
            "orc.yaml: `previews.env.{name}` has a variable that stays as it is; orc replaces only `${{ORC_PREVIEW}}` and `${{ORC_COMMIT}}`"
        )
    };
    unknown.map(warning).collect()
}

/// Returns the change that a sync requests for a stack in this state.
fn change_of(stack: StackName, state: SyncState, known: &KnownStacks) -> Option<ChangeKind> {
    match state {
        SyncState::Applying => {
            let known = known.get(&stack)?;
            let mut put = known.prepared.as_ref()?.request.put.clone();
            put.inputs.clone_from(&known.definition.inputs);
            Some(ChangeKind::ApplyStack(Box::new(put)))
        }
        SyncState::Removing | SyncState::Unconfirmed => Some(ChangeKind::RemoveStack {
            stack,
            volumes: false,
            only: None,
            stop_options: StopOptions::default(),
        }),
        _ => None,
    }
}

/// Changes a source in a copy of the state.
pub(crate) fn change_source(
    state: &mut State,
    name: &str,
    action: SourceAction,
    at: Timestamp,
) -> Result<(), Refusal> {
    let kind = ChangeKind::SetSource {
        name: name.to_owned(),
        action: Box::new(action),
    };
    state.apply(Change { at, kind }).map(drop)
}
