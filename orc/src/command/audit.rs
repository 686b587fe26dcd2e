//! `orc audit`: checks a file or a running stack against rules for safety.

use anstyle::AnsiColor;
use serde_json::json;

use crate::global::Global;
use crate::output::form::Form;
use crate::output::{Output, paint};
use crate::project;
use client::audit::{self, ACCEPT, Finding, NOT_CHECKED, Risk};
use client::failure::{Failure, Outcome};

/// The exit code if there are findings. Errors have 1.
const HAS_FINDINGS: u8 = 2;

/// Flags of `orc audit`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  orc audit                    Audit the Compose file
  orc audit --running --all    Audit the running stack, with all details
  orc audit --fail-on high     Fail only on high-risk findings")]
pub(crate) struct Args {
    /// Audit the running stack instead of the Compose file
    ///
    /// This is the default if you pass `-p NAME` without `-f`. It needs the role `deploy`.
    #[arg(long)]
    running: bool,
    /// Exit with code 2 if a finding has this risk level or a higher one
    #[arg(long, value_name = "RISK", value_parser = ["low", "medium", "high"], default_value = "low")]
    fail_on: String,
    /// Show the location and fix of every finding, not only the high-risk ones
    #[arg(short, long)]
    all: bool,
    #[command(flatten)]
    format: Form,
}

pub(crate) async fn run(args: &Args, global: &Global, output: &Output) -> Outcome {
    let findings = if args.running || global.project_name.is_some() && global.files.is_empty() {
        let name = project::existing_stack(global, output).await?.name;
        let mut client = global.connect().await?;
        let missing = || {
            Failure::new(format!("stack `{name}` is not running"))
                .hint("check its file with `orc -f FILE audit`")
        };
        let view = client.stack(&name).await?.ok_or_else(missing)?;
        audit::of_stack(&mut client, &view).await?
    } else {
        let mut request = project::request(global, &[])?;
        request
            .profiles
            .extend(global.profiles.is_empty().then(|| "*".to_owned()));
        // The next bundle would replace a fix in this file.
        request
            .files
            .retain(|file| !file.ends_with(client::ops::offline::SETTINGS));
        audit::of_files(&project::load_briefly(&request, output)?)?
    };
    match &args.format {
        Form::Table => print(&findings, args.all, output),
        format => {
            let report = json!({"Findings": findings, "NotChecked": NOT_CHECKED});
            format.objects(&[report], output)?;
        }
    }
    let least = match args.fail_on.as_str() {
        "high" => Risk::High,
        "medium" => Risk::Medium,
        _ => Risk::Low,
    };
    match findings
        .iter()
        .any(|finding| finding.accepted.is_none() && finding.risk >= least)
    {
        true => Err(Failure::Exit(HAS_FINDINGS)),
        false => Ok(()),
    }
}

fn look(risk: Risk) -> (&'static str, AnsiColor) {
    match risk {
        Risk::High => ("high", AnsiColor::Red),
        Risk::Medium => ("medium", AnsiColor::Yellow),
        Risk::Low => ("low", AnsiColor::Blue),
    }
}

/// Lists the rules in one line each, with the services that break them.
fn print_briefly(findings: &[&Finding], output: &Output) {
    for same in findings.chunk_by(|one, other| one.rule == other.rule) {
        let (risk, color) = look(same[0].risk);
        let mut services = Vec::from_iter(same.iter().map(|finding| finding.service.as_str()));
        services.dedup();
        output.painted_line(
            &paint(&format!("{risk:<6}"), color, output.color()),
            &format!(" {:<21} {}", same[0].rule, services.join(", ")),
        );
    }
    if !findings.is_empty() {
        output.line("");
    }
}

/// Lists the places of each rule together. It quotes no line, because that could hold a password.
fn print(findings: &[Finding], all: bool, output: &Output) {
    let place = |finding: &Finding| {
        let line = finding
            .file
            .as_ref()
            .zip(finding.line)
            .map(|(file, line)| format!("{file}:{line}: "));
        format!(
            "{}{}.{}",
            line.unwrap_or_default(),
            finding.service,
            finding.attribute
        )
    };
    let (mut open, accepted): (Vec<_>, Vec<_>) = findings
        .iter()
        .partition(|finding| finding.accepted.is_none());
    open.sort_by_key(|finding| (std::cmp::Reverse(finding.risk), finding.rule));
    let high = open.partition_point(|finding| finding.risk == Risk::High);
    let (detailed, others) = open.split_at(if all { open.len() } else { high });
    for same in detailed.chunk_by(|one, other| one.rule == other.rule) {
        let (first, (risk, color)) = (same[0], look(same[0].risk));
        output.painted_line(
            &paint(risk, color, output.color()),
            &format!(" {}: {}", first.rule, first.message),
        );
        same.iter()
            .for_each(|finding| output.line(&format!("  {}", place(finding))));
        output.line(&format!("  fix: {}", first.fix));
        output.line("");
    }
    print_briefly(others, output);
    for finding in &accepted {
        output.line(&format!(
            "accepted {}: {}: {}",
            finding.rule,
            place(finding),
            finding.accepted.as_deref().unwrap_or_default()
        ));
    }
    if all {
        output.line("not checked:");
        NOT_CHECKED
            .iter()
            .for_each(|text| output.line(&format!("  {text}")));
        output.line("");
    } else {
        output.line("not checked: images and the host; `--all` shows all details and fixes");
    }
    output.line(&match open.len() {
        0 => "no findings".to_owned(),
        count => format!("{count} finding{}, {high} of high risk; to accept one, add `deploy: {{labels: {{{ACCEPT}RULE: REASON}}}}` to its service", if count == 1 { "" } else { "s" }),
    });
}
