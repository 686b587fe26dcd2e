//! `orc version`: shows the version.

use serde_json::json;

use crate::output::Output;
use crate::output::form::Form;
use client::failure::Outcome;

/// Flags of `orc version`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Only print the version number
    #[arg(long)]
    short: bool,
    /// Output format: `pretty`, `json`, `jsonl`, or a Go template
    #[arg(short, long, value_name = "FORMAT", default_value = "pretty", value_parser = parse_format)]
    format: Form,
}

/// Also accepts `pretty`, as docker compose calls the format for people.
fn parse_format(text: &str) -> Result<Form, String> {
    Form::parse(if text == "pretty" { "table" } else { text })
}

/// The commit that the program was built from; empty if that is unknown.
const COMMIT: &str = env!("ORC_COMMIT");

/// Prints the version of the command line; `orc engine status` prints the engine's.
pub(crate) fn run(args: &Args, output: &Output) -> Outcome {
    let version = env!("CARGO_PKG_VERSION");
    let line = match COMMIT {
        "" => format!("orc version {version}"),
        _ => format!("orc version {version} (commit {COMMIT})"),
    };
    print(args, ("", version), &line, output)
}

/// Prints a version in the requested format. In JSON, it has a prefix. `line` is the format for people.
pub(crate) fn print(
    args: &Args,
    (prefix, version): (&str, &str),
    line: &str,
    output: &Output,
) -> Outcome {
    match (args.short, &args.format) {
        (true, _) => output.line(version),
        (false, Form::Table) => output.line(line),
        (false, format) => {
            let object = json!({"version": format!("{prefix}{version}"), "commit": COMMIT});
            format.objects(&[object], output)?;
        }
    }
    Ok(())
}
