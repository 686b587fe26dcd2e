//! `orc git rm`: stops following a source.

use client::cluster::{SourceAction, StackName, start_order};
use client::failure::Outcome;
use client::source::Sources;

use super::{previews, resolve_name, set, unknown_source};
use crate::command::down;
use crate::global::Global;
use crate::output::Output;

/// Flags of `orc git rm`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Also stop and remove the source's stacks; their volumes are kept
    ///
    /// This has no effect for a preview.
    #[arg(long)]
    down: bool,
    /// Name of the source, or the name or branch of a preview
    source: String,
}

/// Removes the source. Its stacks belong to `orc up` again.
pub(super) async fn run(
    args: &Args,
    sources: &mut Sources,
    global: &Global,
    output: &Output,
) -> Outcome {
    let views = sources.list().await?;
    let name = resolve_name(&views, &args.source)?;
    let view = views.iter().find(|view| view.name == name);
    let view = view.ok_or_else(|| unknown_source(&args.source))?;
    let previews = previews::of_source(&views, &view.name);
    let volumes = match view.preview.iter().any(|preview| preview.deletes_volumes) {
        true => ", including volumes",
        false => "",
    };
    let question = match (&view.preview, args.down) {
        (Some(_), _) => format!("Remove preview `{}`{volumes}?", view.name),
        (None, true) => format!("Remove source `{}` and take down its stacks?", view.name),
        (None, false) => format!(
            "Remove source `{}` and stop updating its stacks?",
            view.name
        ),
    };
    if view.preview.is_none() && !previews.is_empty() {
        output.warning("this also removes the source's previews; their volumes stay");
    }
    global.confirm_on_terminal(&question)?;
    let mut client = global.connect().await?;
    let jobs_before = client.jobs().await.unwrap_or_default();
    let stacks = client.list(None).await?;
    sources.change(&view.name, &SourceAction::Unfollow).await?;
    if let Some(preview) = &view.preview {
        output.note(&format!(
            "removing preview `{}`{volumes}; the next push to `{}` brings it back",
            view.name, preview.branch
        ));
        return Ok(());
    }
    let is_owned = |name: &StackName| view.stacks.get(name).is_some_and(|stack| stack.is_owned);
    if !stacks.iter().any(|stack| is_owned(&stack.name)) {
        output.note(&format!("removed source `{}`", view.name));
        return Ok(());
    }
    if !args.down {
        let jobs_after = client.jobs().await.unwrap_or_default();
        set::warn_of_moved_backups(&jobs_before, &jobs_after, output);
        output.note(&format!(
            "removed source `{}`; its stacks keep running",
            view.name
        ));
        return Ok(());
    }
    let owned = view.stacks.iter().filter(|(_, stack)| stack.is_owned);
    for name in start_order(owned.map(|(name, stack)| (name, &stack.depends_on)))
        .into_iter()
        .rev()
    {
        output.note(&format!("taking down stack `{name}`"));
        let global = Global {
            project_name: Some(name.0.clone()),
            files: Vec::new(),
            ..global.clone()
        };
        down::run(&down::Args::default(), &global, output).await?;
    }
    output.note(&format!(
        "removed source `{}` and its stacks; their volumes stay",
        view.name
    ));
    Ok(())
}
