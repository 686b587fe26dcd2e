//! `orc git plan`: shows what a commit would change.

use client::api::sources::StackPlan;
use client::cluster::{SourceSettings, short_commit};
use client::failure::{Failure, Outcome};
use client::source::Sources;
use serde_json::{Value, json};

use super::find;
use crate::output::Output;
use crate::output::form::Form;

/// The exit code if anything would change.
const CHANGES: u8 = 2;

/// Flags of `orc git plan`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Branch, tag or commit to preview [default: the source's configured ref]
    #[arg(long = "ref", value_name = "REF")]
    reference: Option<String>,
    /// Output format: `table`, `markdown` for a pull request comment, `json`, `jsonl`, or a Go template
    #[arg(long, value_name = "FORMAT", default_value = "table", value_parser = Format::parse)]
    format: Format,
    /// Name of the source
    source: String,
}

#[derive(Clone, Debug)]
pub(super) enum Format {
    Markdown,
    Common(Form),
}

impl Format {
    pub(super) const TABLE: Self = Self::Common(Form::Table);

    fn parse(text: &str) -> Result<Self, String> {
        match text {
            "markdown" => Ok(Self::Markdown),
            _ => Form::parse(text).map(Self::Common),
        }
    }
}

/// Prints the plan. The exit code is 2 if anything would change, and 1 if a stack would be rejected.
pub(super) async fn run(args: &Args, sources: &mut Sources, output: &Output) -> Outcome {
    let mut settings = find(sources, &args.source).await?.settings;
    settings.reference = args.reference.clone().or(settings.reference);
    match show(&args.source, &settings, &args.format, sources, output).await? {
        true => Err(Failure::Exit(CHANGES)),
        false => Ok(()),
    }
}

/// Prints the plan for a source with these options. Returns whether anything would change.
pub(super) async fn show(
    name: &str,
    settings: &SourceSettings,
    format: &Format,
    sources: &mut Sources,
    output: &Output,
) -> Outcome<bool> {
    let (commit, stacks) = sources.plan(name, settings, output).await?;
    if stacks.is_empty() {
        output.warning("`orc.yaml` defines no stacks; list them below `stacks`, or set `discover`");
    }
    let changed = stacks
        .iter()
        .filter(|stack| !stack.steps.is_empty())
        .count();
    let rejected = stacks
        .iter()
        .filter(|stack| !stack.mistake.is_empty())
        .count();
    let noun = if stacks.len() == 1 { "stack" } else { "stacks" };
    let mut summary = format!(
        "`{name}` at {}: {changed} of {} {noun} would change",
        short_commit(&commit.id),
        stacks.len()
    );
    if rejected > 0 {
        summary += &format!(", {rejected} would be rejected");
    }
    let sections = stacks
        .iter()
        .map(|stack| (&stack.stack, lines(stack)))
        .filter(|(_, lines)| !lines.is_empty());
    match format {
        Format::Common(Form::Table) => {
            sections.for_each(|(stack, lines)| {
                output.line(&format!("{stack}\n  {}", lines.join("\n  ")))
            });
            output.line(&summary);
        }
        Format::Markdown => {
            output.line(&format!("### {summary}"));
            // Text from the repository cannot leave an indented block, but could close a fence.
            sections.for_each(|(stack, lines)| {
                output.line(&format!("\n#### `{stack}`\n\n    {}", lines.join("\n    ")))
            });
        }
        Format::Common(format) => {
            let stacks: Value = stacks.iter().map(object).collect();
            let plan = json!({"source": name, "commit": commit.id, "changed": changed > 0, "stacks": stacks});
            format.objects(&[plan], output)?;
        }
    }
    match rejected {
        0 => Ok(changed > 0),
        _ => Err(Failure::Exit(1)),
    }
}

fn lines(stack: &StackPlan) -> Vec<String> {
    let mistake = stack
        .mistake
        .lines()
        .map(|line| format!("rejected: {line}"));
    let rest = stack
        .note
        .lines()
        .chain(stack.steps.lines())
        .map(str::to_owned);
    let downtime = stack
        .downtime
        .iter()
        .map(|service| format!("downtime: `{service}` stops before its new version is ready"));
    let warnings = stack.warnings.iter().flat_map(|text| text.lines());
    let warnings = warnings.map(|line| format!("warning: {line}"));
    mistake
        .chain(rest)
        .chain(downtime)
        .chain(warnings)
        .collect()
}

fn object(stack: &StackPlan) -> Value {
    let steps: Vec<Value> = serde_json::from_slice(&stack.steps_json).unwrap_or_default();
    json!({"stack": stack.stack, "steps": steps, "downtime": stack.downtime, "mistake": stack.mistake, "note": stack.note, "warnings": stack.warnings})
}
